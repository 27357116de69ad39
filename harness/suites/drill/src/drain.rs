//! The drill `drain`: each node in turn is cordoned, drained and uncordoned, as in an upgrade of the nodes.

use crate::causes;
use crate::cluster::{Admin, Cluster, RETRY_DELAY, TICK};
use crate::course::{Cause, Defect};
use crate::outcome::{Violation, Weakness};
use crate::state::Disruption;
use crate::trials::{DRAIN_PAUSE, RunError};
use crate::workload::Kind;
use api::ObjectExt;
use rt::time::sleep;
use std::collections::{BTreeMap, BTreeSet};

/// Drains all nodes, and returns the workloads that blocked or undid this. The pods of a blocker are left alone from
/// then on, so that one does not hide the next.
pub(crate) async fn drain_all(cluster: &Cluster, seed: u64) -> Result<Vec<Defect>, RunError> {
    let mut blockers: BTreeMap<usize, Cause> = BTreeMap::new();
    let mut returned = BTreeSet::new();
    let mut evictions = Evictions::new(cluster);
    for node in cluster.model.application.nodes.iter().map(|node| &node.name) {
        cluster.observer().announce(Disruption::Drain, format!("node {node} is drained"));
        if let Some(cause) = set_cordoned(cluster, node, true).await? {
            blockers.insert(cause.workload, cause);
            break;
        }
        sleep(TICK).await;
        let refusals = evict_all(cluster, node, &blockers, &mut evictions).await;
        let obstacles = if refusals.is_empty() { BTreeMap::new() } else { cluster.obstacles().await? };
        for (workload, refusal) in refusals {
            let mut observer = cluster.observer();
            let cause = causes::of_refusal(&observer, workload, refusal.as_ref(), &obstacles);
            observer.note(Some(workload), format!("the drain of {node} is stuck: {}", cause.text));
            blockers.insert(workload, cause);
        }
        if !seed.is_multiple_of(2) {
            sleep(DRAIN_PAUSE).await;
        }
        let left = cluster.observer().pods_on(node).into_iter().filter(|(_, pod)| controllers::pod::is_active(pod));
        returned.extend(left.map(|(workload, _)| workload).filter(|it| !blockers.contains_key(it)));
        if let Some(cause) = set_cordoned(cluster, node, false).await? {
            blockers.insert(cause.workload, cause);
            break;
        }
    }
    returned.retain(|it| cluster.model.is_judged(*it) && cluster.model.workloads[*it].kind != Kind::DaemonSet);
    let returned = returned.into_iter().map(|workload| {
        let text =
            "its new pods run on the drained node, and would stop with it; tolerate no cordon, and set no nodeName";
        Defect::new(
            workload,
            Violation::Suspect,
            Cause { workload, weakness: Weakness::IgnoredCordon, text: text.into() },
        )
    });
    let stuck = blockers.into_iter().map(|(subject, cause)| Defect::new(subject, Violation::DrainStuck, cause));
    Ok(stuck.chain(returned).collect())
}

/// Cordons or uncordons a node. Returns the cause if a webhook prevents that.
async fn set_cordoned(cluster: &Cluster, node: &str, is_cordoned: bool) -> Result<Option<Cause>, RunError> {
    let result = cluster.set_cordoned(node, is_cordoned).await;
    let mut observer = cluster.observer();
    observer.set_clients(node, !is_cordoned);
    let Err(error) = result else { return Ok(None) };
    Ok(Some(causes::of_webhook(&observer, "nodes cannot be changed").ok_or(error)?))
}

/// Evicts the pods of a node. Returns the workloads whose pods stay, each with the last refusal if there is one.
pub(crate) async fn evict_all(
    cluster: &Admin,
    node: &str,
    skipped: &BTreeMap<usize, Cause>,
    evictions: &mut Evictions,
) -> BTreeMap<usize, Option<client::Error>> {
    let mut pods = cluster.observer().pods_on(node);
    pods.retain(|(it, _)| cluster.model.workloads[*it].kind != Kind::DaemonSet && !skipped.contains_key(it));
    // Like kubectl, it ignores pods that arrive later because they tolerate the cordon.
    let uids: BTreeSet<String> = pods.iter().map(|(_, pod)| pod.uid().to_owned()).collect();
    loop {
        let mut staying = BTreeMap::new();
        for (workload, pod) in &pods {
            let refusal: &mut Option<_> = staying.entry(*workload).or_default();
            if pod.is_terminating() {
                continue;
            }
            match cluster.evict(pod).await {
                Ok(()) => evictions.record(cluster, *workload, pod.uid()),
                Err(error) => *refusal = Some(error),
            }
        }
        if staying.is_empty() || cluster.observer().is_stalled() {
            return staying;
        }
        sleep(if staying.values().any(Option::is_some) { RETRY_DELAY } else { TICK }).await;
        pods = cluster.observer().pods_on(node);
        pods.retain(|(_, pod)| uids.contains(pod.uid()));
    }
}

/// Measures how quickly a drain takes all pods of each workload.
pub(crate) struct Evictions {
    /// By workload: the UIDs of the pods from before the drain that are not evicted yet.
    remaining: BTreeMap<usize, BTreeSet<String>>,
    /// By workload: the time of its first eviction, in milliseconds.
    first: BTreeMap<usize, u64>,
}

impl Evictions {
    pub(crate) fn new(cluster: &Admin) -> Self {
        let mut remaining: BTreeMap<_, BTreeSet<_>> = BTreeMap::new();
        let observer = cluster.observer();
        for replica in observer.replicas() {
            remaining.entry(replica.workload).or_default().insert(replica.pod.uid().to_owned());
        }
        Self { remaining, first: BTreeMap::new() }
    }

    fn record(&mut self, cluster: &Admin, workload: usize, uid: &str) {
        let mut observer = cluster.observer();
        observer.note_progress();
        let now_ms = observer.now_ms();
        let first_ms = *self.first.entry(workload).or_insert(now_ms);
        if self.remaining.get_mut(&workload).is_some_and(|pods| pods.remove(uid) && pods.is_empty()) {
            let pre_stop_ms = u64::from(cluster.model.workloads[workload].pre_stop_seconds()) * 1_000;
            observer.courses[workload].drained_ms = Some(first_ms..now_ms + pre_stop_ms);
        }
    }
}
