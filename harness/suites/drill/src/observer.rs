//! Counts the ready replicas of each subject during a run.
//!
//! A pod counts while the API shows it as ready and not terminating, and it can really serve: its node is up, and its
//! start time has passed. So an outage begins when a node dies, not when the control plane notices.

use crate::Event;
use crate::causes::{self, Cause, Disruption};
use crate::cluster::containers::{Version, parse_image, pre_stop_seconds};
use crate::course::Course;
use crate::workload::{Kind, Model, Workload};
use api::apps::v1::DaemonSet;
use api::core::v1::{Node, Pod};
use api::{ObjectExt, is_node_ready};
use client::Change;
use controllers::pod;
use simulator::World;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

/// Time in which the control plane notices a lost node, and retries what it could not do.
const REACTION: Duration = Duration::from_secs(75);
/// Time after which a volume is taken from a lost node.
const FORCED_DETACH: Duration = Duration::from_secs(360);
/// The longest wait for the next step of any pod. Anything slower counts as never.
pub(crate) const MAX_PATIENCE: Duration = Duration::from_secs(2 * 3_600);
/// Number of failed pods that ends all waiting. A controller replaces the pods that a node rejects without pause.
const MAX_FAILED_PODS: usize = 100;

pub(crate) struct Observer {
    pub model: Arc<Model>,
    /// By subject.
    pub courses: Vec<Course>,
    /// Each with the workload that it concerns, unless it concerns all.
    pub events: Vec<(Option<usize>, Event)>,
    /// The latest action of the drill.
    pub disruption: Option<Disruption>,
    /// The version that workloads should have.
    pub version: Version,
    /// Nodes without power or network.
    pub down: BTreeSet<String>,
    /// Workloads of which the scheduler has preempted a pod.
    pub preempted: BTreeSet<usize>,
    world: World,
    /// The longest time that one pod takes to stop and another to start.
    slowest: Duration,
    /// By UID.
    replicas: BTreeMap<String, Replica>,
    /// By the pod's UID: the number of container starts, and true once the latest has taken its time.
    starts: BTreeMap<String, (u32, bool)>,
    /// Number of pods that count, by subject.
    ready: Vec<u32>,
    failed_pods: usize,
    began_ns: Option<u64>,
    progress_ns: u64,
}

/// A pod of the application.
pub(crate) struct Replica {
    pub pod: Arc<Pod>,
    pub workload: usize,
    pub version: Version,
    pub counts: bool,
    /// Its workload and the Services that select it.
    subjects: Vec<usize>,
    stage: Stage,
}

/// The furthest point that a pod has reached. Only a later one is progress, so a crash loop is none.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Stage {
    Created,
    Unschedulable,
    Bound,
    Ready,
    Failed,
    Terminating,
}

impl Observer {
    pub(crate) fn new(model: Arc<Model>, world: World) -> Self {
        let turnover = |it: &Workload| {
            let hook = api::pod::long_running_containers(&it.pod).filter_map(pre_stop_seconds).max().unwrap_or(0);
            it.start_time().min(MAX_PATIENCE)
                + Duration::from_secs(u64::from(hook) + u64::from(it.timing.shutdown_seconds))
        };
        let wanted = model.workloads.iter().map(|it| it.replicas).chain(model.services.iter().map(|_| 0));
        Self {
            courses: wanted.map(|wanted| Course { wanted, ready: vec![(0, 0)], ..Course::default() }).collect(),
            events: Vec::new(),
            disruption: None,
            version: Version::First,
            down: BTreeSet::new(),
            preempted: BTreeSet::new(),
            world,
            slowest: model.workloads.iter().map(turnover).max().unwrap_or_default(),
            replicas: BTreeMap::new(),
            starts: BTreeMap::new(),
            ready: model.subjects().map(|_| 0).collect(),
            failed_pods: 0,
            began_ns: None,
            progress_ns: 0,
            model,
        }
    }

    /// Forgets the start of the application, and measures from now on.
    pub(crate) fn begin(&mut self) {
        self.began_ns = Some(self.world.now_ns());
        self.events.clear();
        self.preempted.clear();
        for (course, ready) in self.courses.iter_mut().zip(&self.ready) {
            let workloads = std::mem::take(&mut course.workloads);
            *course =
                Course { workloads, replicas: *ready, wanted: *ready, ready: vec![(0, *ready)], ..Course::default() };
        }
    }

    pub(crate) fn now_ms(&self) -> u64 {
        (self.world.now_ns() - self.began_ns.unwrap_or(0)) / 1_000_000
    }

    /// Records an action of the drill.
    pub(crate) fn act(&mut self, text: String) {
        self.events.push((None, Event { at_ms: self.now_ms(), is_fault: true, text }));
        self.note_progress();
    }

    /// Records a reaction of the cluster.
    pub(crate) fn note(&mut self, workload: Option<usize>, text: String) {
        self.events.push((workload, Event { at_ms: self.now_ms(), is_fault: false, text }));
    }

    pub(crate) fn note_progress(&mut self) {
        self.progress_ns = self.world.now_ns();
    }

    pub(crate) fn apply(&mut self, changes: &[Change]) {
        for change in changes {
            let new = change.new::<Pod>();
            if let Some(old) = change.old::<Pod>().filter(|old| new.as_ref().is_none_or(|new| new.uid() != old.uid())) {
                self.starts.remove(old.uid());
                self.recount(old.uid());
                self.replicas.remove(old.uid());
                self.note_progress();
            }
            if let Some(pod) = new {
                self.pod_changed(pod);
            }
            if let (Some(old), Some(new)) = (change.old::<Node>(), change.new::<Node>()) {
                self.node_changed(&old, &new);
            }
            if let Some(set) = change.new::<DaemonSet>().filter(|_| self.began_ns.is_none()) {
                self.daemon_set_changed(&set);
            }
        }
        self.sample();
    }

    fn pod_changed(&mut self, pod: Arc<Pod>) {
        let image = pod.spec.as_ref().and_then(|spec| spec.containers.first()?.image.as_deref());
        let Some((workload, version)) = image.and_then(parse_image) else { return };
        let replica = self.replicas.entry(pod.uid().to_owned()).or_insert_with(|| {
            let services =
                (self.model.workloads.len()..).zip(&self.model.services).filter(|(_, (service, selector))| {
                    service.namespace == pod.namespace() && api::selector::matches_map(selector, pod.labels())
                });
            let subjects: Vec<_> = services.map(|(index, _)| index).chain([workload]).collect();
            for subject in &subjects {
                self.courses[*subject].workloads.insert(workload);
            }
            Replica { pod: pod.clone(), workload, version, counts: false, subjects, stage: Stage::Created }
        });
        replica.pod = pod.clone();
        let (stage, text) = stage(&pod);
        if stage > replica.stage {
            replica.stage = stage;
            self.failed_pods += usize::from(stage == Stage::Failed);
            self.note(Some(workload), format!("{} {text}", pod.name()));
            self.note_progress();
        }
        if disruption_reason(&pod) == Some("PreemptionByScheduler") {
            self.preempted.insert(workload);
        }
        self.recount(pod.uid());
    }

    fn node_changed(&mut self, old: &Node, new: &Node) {
        if is_node_ready(old) != is_node_ready(new) {
            let state = if is_node_ready(new) { "Ready" } else { "NotReady" };
            self.note(None, format!("node {} is {state}", new.name()));
        }
        // The nodes of a large zone are tainted one by one.
        if old.spec != new.spec {
            self.note_progress();
        }
    }

    fn daemon_set_changed(&mut self, set: &DaemonSet) {
        let is_it = |it: &Workload| {
            it.kind == Kind::DaemonSet && it.subject.name == set.name() && it.subject.namespace == set.namespace()
        };
        let status = set.status.as_ref().filter(|status| status.observed_generation.is_some());
        if let (Some(index), Some(status)) = (self.model.workloads.iter().position(is_it), status) {
            self.courses[index].wanted = status.desired_number_scheduled.unsigned_abs();
        }
    }

    /// Returns the number of this start, for [`Self::container_serves`].
    pub(crate) fn container_started(&mut self, uid: &str) -> u32 {
        let start = self.starts.get(uid).map_or(0, |(start, _)| start + 1);
        self.starts.insert(uid.to_owned(), (start, false));
        self.recount(uid);
        self.sample();
        start
    }

    pub(crate) fn container_serves(&mut self, uid: &str, start: u32) {
        if let Some((latest, serves)) = self.starts.get_mut(uid) {
            *serves |= *latest == start;
        }
        self.recount(uid);
        self.sample();
    }

    /// Sets the nodes that are down.
    pub(crate) fn set_down(&mut self, nodes: BTreeSet<String>) {
        self.down = nodes;
        for uid in self.replicas.keys().cloned().collect::<Vec<_>>() {
            self.recount(&uid);
        }
        self.sample();
    }

    /// Records that the containers of a node that is down have died.
    pub(crate) fn containers_died(&mut self, node: &str) {
        for (_, pod) in self.pods_on(node) {
            self.starts.remove(pod.uid());
        }
    }

    /// Stops expecting the pods of DaemonSets on the nodes that are down.
    pub(crate) fn write_off_nodes(&mut self) {
        let lost = self.replicas.values().filter(|it| self.down.contains(pod::node(&it.pod)));
        for replica in lost.filter(|it| self.model.workloads[it.workload].kind == Kind::DaemonSet) {
            for subject in &replica.subjects {
                let wanted = &mut self.courses[*subject].wanted;
                *wanted = wanted.saturating_sub(1).max(1);
            }
        }
    }

    fn recount(&mut self, uid: &str) {
        let Some(replica) = self.replicas.get_mut(uid) else { return };
        let counts = pod::is_ready(&replica.pod)
            && pod::is_active(&replica.pod)
            && !self.down.contains(pod::node(&replica.pod))
            && self.starts.get(uid).is_some_and(|(_, serves)| *serves);
        for subject in &replica.subjects {
            self.ready[*subject] = self.ready[*subject] + u32::from(counts) - u32::from(replica.counts);
        }
        replica.counts = counts;
    }

    /// Extends the courses whose count has changed, and explains each new low while the evidence is there.
    fn sample(&mut self) {
        let now_ms = self.now_ms();
        for subject in 0..self.courses.len() {
            let (course, ready) = (&self.courses[subject], self.ready[subject]);
            if course.ready.last().is_some_and(|(_, last)| *last == ready) {
                continue;
            }
            if ready < course.fewest() {
                let causes = course.workloads.iter().filter_map(|workload| causes::of_loss(self, *workload, subject));
                self.courses[subject].loss = causes.min_by_key(|cause: &Cause| cause.weakness);
            }
            self.courses[subject].ready.push((now_ms, ready));
        }
    }

    pub(crate) fn replicas(&self) -> impl Iterator<Item = &Replica> {
        self.replicas.values()
    }

    /// Returns the pods of a node with their workloads. The empty name gives those without a node.
    pub(crate) fn pods_on(&self, node: &str) -> Vec<(usize, Arc<Pod>)> {
        self.replicas().filter(|it| pod::node(&it.pod) == node).map(|it| (it.workload, it.pod.clone())).collect()
    }

    /// Returns the workloads that lack ready replicas, or have pods that a rollout should replace.
    pub(crate) fn incomplete(&self) -> Vec<usize> {
        let mut outdated = vec![0; self.model.workloads.len()];
        for replica in self.replicas().filter(|it| it.version != self.version && pod::is_active(&it.pod)) {
            outdated[replica.workload] += 1;
        }
        let is_incomplete = |&index: &usize| {
            let workload = &self.model.workloads[index];
            self.ready[index] < self.courses[index].wanted
                || (outdated[index] > 0 && workload.rolls() && outdated[index] > workload.partition())
        };
        (0..self.model.workloads.len()).filter(is_incomplete).collect()
    }

    /// Returns whether no pod has made progress for longer than any timeout that could still expire.
    pub(crate) fn is_stalled(&self) -> bool {
        let (quiet, usual) = (Duration::from_nanos(self.world.now_ns() - self.progress_ns), REACTION + self.slowest);
        let patience = || usual + self.replicas().map(|it| self.timeout_of(it)).max().unwrap_or_default();
        self.failed_pods > MAX_FAILED_PODS || quiet > MAX_PATIENCE || (quiet > usual && quiet > patience())
    }

    /// Returns the time for which a lost node may keep a pod, or the volume that it waits for.
    fn timeout_of(&self, replica: &Replica) -> Duration {
        let pod = &replica.pod;
        if self.down.is_empty() || pod.is_terminating() {
            Duration::ZERO
        } else if self.down.contains(pod::node(pod)) {
            causes::toleration(pod).unwrap_or_default().min(MAX_PATIENCE)
        } else if replica.stage == Stage::Bound && api::volume::claims_of(pod).next().is_some() {
            FORCED_DETACH + REACTION
        } else {
            Duration::ZERO
        }
    }
}

/// Returns a pod's stage, and its description for the timeline.
fn stage(pod: &Pod) -> (Stage, String) {
    if pod.is_terminating() {
        let reason = disruption_reason(pod).map(|reason| format!(" ({reason})")).unwrap_or_default();
        (Stage::Terminating, format!("is terminating{reason}"))
    } else if api::pod::is_terminal(pod) {
        (Stage::Failed, "has failed".to_owned())
    } else if pod::is_ready(pod) {
        (Stage::Ready, "is ready".to_owned())
    } else if !pod::node(pod).is_empty() {
        (Stage::Bound, format!("is scheduled on {}", pod::node(pod)))
    } else if let Some(reason) = causes::scheduler_reason(pod) {
        (Stage::Unschedulable, format!("cannot be scheduled: {reason}"))
    } else {
        (Stage::Created, String::new())
    }
}

fn disruption_reason(pod: &Pod) -> Option<&str> {
    pod::condition(pod, "DisruptionTarget")?.reason.as_deref()
}
