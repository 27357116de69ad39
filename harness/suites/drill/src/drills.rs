//! The drills. Each run starts its own cluster, so it can be repeated alone.

use crate::causes::{self, Cause, Disruption};
use crate::cluster::containers::{Version, hollow_object};
use crate::cluster::{Cluster, TICK};
use crate::course::Run;
use crate::workload::{Kind, Model};
use crate::{Case, Drill, RunError, Violation};
use api::ObjectExt;
use api::core::v1::Node;
use rt::random::Random;
use rt::time::sleep;
use serde_json::json;
use std::collections::{BTreeMap, BTreeSet};
use std::mem::take;
use std::sync::Arc;
use std::time::Duration;

/// Pause between attempts to evict a pod, as in `kubectl drain`.
const EVICTION_RETRY: Duration = Duration::from_secs(5);
/// Time for which a drained node stays cordoned. A fast upgrade is the harder test.
pub(crate) const UPGRADE: Duration = Duration::from_secs(30);
/// Longer than it takes to notice a lost node and evict its pods, so that a control plane that did so would show.
const CONTROL_PLANE_OUTAGE: Duration = Duration::from_secs(400);
/// Time for all clients to reconnect, and for a silent node to be noticed.
const RECOVERY: Duration = Duration::from_secs(60);
const STORM_FAULTS: usize = 5;
/// Durations of a storm's faults in seconds: unnoticed, noticed, and long enough for evictions.
const STORM_SECONDS: [u64; 4] = [20, 40, 90, 380];

/// Runs one case in a new simulation.
pub(crate) fn simulate(model: &Arc<Model>, case: &Case) -> Result<Run, RunError> {
    let config = simulator::Config { seed: case.seed, executor_seed: case.seed, ..simulator::Config::default() };
    let (model, case) = (model.clone(), case.clone());
    let result = simulator::run(config, move |world| async move {
        let run = async { play(&Cluster::start(world.clone(), model).await?, case).await }.await;
        world.panics().into_iter().next().map_or(Ok(run), Err)
    });
    result.flatten().map_err(|panic| RunError::Simulation(panic.to_string()))?
}

async fn play(cluster: &Cluster, mut case: Case) -> Result<Run, RunError> {
    cluster.install().await?;
    cluster.settle().await;
    let mut stuck: Vec<_> = cluster.obstacles().await?.into_iter().map(|cause| (Violation::NotUp, cause)).collect();
    if stuck.is_empty() {
        // Rollouts treat pods as unavailable until `minReadySeconds` have passed.
        let waits = cluster.model.workloads.iter().filter_map(|it| it.spec()["minReadySeconds"].as_u64());
        sleep(TICK + Duration::from_secs(waits.max().unwrap_or(0)).min(crate::observer::MAX_PATIENCE)).await;
        cluster.observer().begin();
    } else {
        (case.drill, case.target) = (None, None);
    }
    let target = case.target.as_deref().unwrap_or_default();
    match case.drill {
        None => {}
        Some(Drill::NodeLoss) => {
            lose(cluster, Disruption::Node, format!("node {target}"), [target.to_owned()].into()).await
        }
        Some(Drill::ZoneLoss) => {
            let nodes = cluster.model.application.nodes.iter().filter(|node| node.zone() == Some(target));
            lose(cluster, Disruption::Zone, format!("zone {target}"), nodes.map(|it| it.name.clone()).collect()).await;
        }
        Some(Drill::Drain) => stuck.extend(drain(cluster).await?.into_values().map(|it| (Violation::DrainStuck, it))),
        Some(Drill::Rollout) => roll(cluster, Version::Next, "a new version is rolled out").await?,
        Some(Drill::BadRollout) => {
            roll(cluster, Version::Broken, "a version that never serves is rolled out").await?;
            roll(cluster, Version::First, "the rollout is undone").await?;
        }
        Some(Drill::ControlPlaneLoss) => {
            interrupt_control_plane(cluster, CONTROL_PLANE_OUTAGE).await;
            sleep(RECOVERY).await;
            cluster.settle().await;
        }
        Some(Drill::Storm) => storm(cluster).await?,
    }
    let obstacles = cluster.obstacles().await?;
    if case.drill == Some(Drill::Rollout) {
        stuck.extend(obstacles.iter().map(|cause| (Violation::RolloutStuck, cause.clone())));
    }
    let mut observer = cluster.observer();
    let (courses, events) = (observer.courses.clone(), take(&mut observer.events));
    Ok(Run { case, duration_ms: observer.now_ms(), courses, events, stuck, obstacles })
}

fn announce(cluster: &Cluster, disruption: Disruption, text: String) {
    let mut observer = cluster.observer();
    observer.disruption = Some(disruption);
    observer.act(text);
}

async fn lose(cluster: &Cluster, disruption: Disruption, place: String, nodes: BTreeSet<String>) {
    announce(cluster, disruption, format!("{place} loses power"));
    nodes.iter().for_each(|node| cluster.world.power_off(cluster.nodes[node]));
    cluster.observer().set_down(nodes);
    cluster.observer().write_off_nodes();
    cluster.settle().await;
}

/// Drains all nodes in turn, and returns the workloads that blocked this. Their pods are left alone from then on, so
/// that one does not hide the next.
async fn drain(cluster: &Cluster) -> Result<BTreeMap<usize, Cause>, RunError> {
    let mut blockers = BTreeMap::new();
    for node in cluster.model.application.nodes.iter().map(|node| &node.name) {
        let path = Node::resource().path("", node);
        announce(cluster, Disruption::Drain, format!("node {node} is drained"));
        cluster.patch(&path, &json!({"spec": {"unschedulable": true}})).await?;
        sleep(TICK).await;
        let refusals = evict_all(cluster, node, &blockers).await;
        let obstacles = if refusals.is_empty() { Vec::new() } else { cluster.obstacles().await? };
        for (workload, refusal) in refusals {
            cluster.observer().note(Some(workload), format!("the drain of {node} is stuck"));
            blockers.insert(workload, causes::of_refusal(&cluster.model, workload, refusal.as_ref(), &obstacles));
        }
        sleep(UPGRADE).await;
        cluster.patch(&path, &json!({"spec": {"unschedulable": null}})).await?;
    }
    cluster.settle().await;
    Ok(blockers)
}

/// Evicts the pods of a node. Returns the workloads whose pods stay, each with the last refusal if there is one.
async fn evict_all(
    cluster: &Cluster,
    node: &str,
    skipped: &BTreeMap<usize, Cause>,
) -> BTreeMap<usize, Option<client::Error>> {
    let mut pods = cluster.observer().pods_on(node);
    pods.retain(|(it, _)| cluster.model.workloads[*it].kind != Kind::DaemonSet && !skipped.contains_key(it));
    // Like kubectl, it ignores pods that arrive later because they tolerate the cordon.
    let uids: BTreeSet<String> = pods.iter().map(|(_, pod)| pod.uid().to_owned()).collect();
    loop {
        let mut staying = BTreeMap::new();
        for (workload, pod) in &pods {
            let refusal: &mut Option<_> = staying.entry(*workload).or_default();
            if !pod.is_terminating() {
                *refusal = cluster.evict(pod).await.err();
                if refusal.is_none() {
                    cluster.observer().note_progress();
                }
            }
        }
        if staying.is_empty() || cluster.observer().is_stalled() {
            return staying;
        }
        sleep(EVICTION_RETRY).await;
        pods = cluster.observer().pods_on(node);
        pods.retain(|(_, pod)| uids.contains(pod.uid()));
    }
}

/// Changes the images of all workloads at once, as an upgrade of a chart does.
async fn roll(cluster: &Cluster, version: Version, text: &str) -> Result<(), RunError> {
    announce(cluster, Disruption::Rollout, text.to_owned());
    cluster.observer().version = version;
    for (index, workload) in cluster.model.workloads.iter().enumerate().filter(|(_, it)| it.rolls()) {
        let containers = hollow_object(workload, index, version)["spec"]["template"]["spec"]["containers"].take();
        let path = workload.manifest.resource().path(&workload.subject.namespace, &workload.subject.name);
        cluster.patch(&path, &json!({"spec": {"template": {"spec": {"containers": containers}}}})).await?;
    }
    cluster.settle().await;
    Ok(())
}

async fn interrupt_control_plane(cluster: &Cluster, duration: Duration) {
    cluster.observer().act("the control plane stops".to_owned());
    cluster.stop_control_plane();
    sleep(duration).await;
    cluster.observer().act("the control plane starts".to_owned());
    cluster.restart_control_plane().await;
}

/// Strikes one node or pod at a time, since no number of replicas survives arbitrary faults at once.
async fn storm(cluster: &Cluster) -> Result<(), RunError> {
    let mut random = rt::random::stream("storm");
    for _ in 0..STORM_FAULTS {
        let pods: Vec<_> = cluster.observer().replicas().filter(|it| it.counts).map(|it| it.pod.clone()).collect();
        let Some(pod) = pods.get(random.below(pods.len().max(1) as u64) as usize) else { break };
        if random.chance(250) {
            announce(cluster, Disruption::Deletion, format!("pod {} is deleted", pod.name()));
            cluster.delete(pod).await?;
        } else {
            interrupt_node(cluster, controllers::pod::node(pod), &mut random).await;
        }
        cluster.settle().await;
    }
    Ok(())
}

/// Takes a node's power or network for a while, sometimes together with the control plane.
async fn interrupt_node(cluster: &Cluster, node: &str, random: &mut Random) {
    let (world, host, reboots) = (&cluster.world, cluster.nodes[node], random.chance(500));
    let links = [(host, cluster.server), (cluster.server, host)];
    announce(cluster, Disruption::Node, format!("node {node} loses {}", if reboots { "power" } else { "its network" }));
    cluster.observer().set_down([node.to_owned()].into());
    if reboots {
        world.power_off(host);
        cluster.observer().containers_died(node);
    } else {
        links.into_iter().for_each(|(from, to)| world.cut(from, to));
    }
    let duration = Duration::from_secs(STORM_SECONDS[random.below(STORM_SECONDS.len() as u64) as usize]);
    if random.chance(250) {
        interrupt_control_plane(cluster, duration).await;
    } else {
        sleep(duration).await;
    }
    if reboots {
        world.power_on(host);
    } else {
        links.into_iter().for_each(|(from, to)| world.heal(from, to));
    }
    cluster.observer().act(format!("node {node} returns"));
    cluster.observer().set_down(BTreeSet::new());
    sleep(RECOVERY).await;
}
