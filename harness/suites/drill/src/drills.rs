//! The drills. Each trial and each loss has a branch of the simulation to itself, so it can be repeated alone.

use crate::branches::{self, Branches, Explored};
use crate::causes;
use crate::cluster::{Cluster, release};
use crate::course::{Defect, Run};
use crate::drain;
use crate::hooks::{ROLLBACK, UPGRADE};
use crate::observer::Observer;
use crate::outcome::{Case, Drill, Violation};
use crate::state::Disruption;
use crate::targets;
use crate::trials::{Batch, RunError, Trial};
use crate::workload::Model;
use crate::workload::containers::Version;
use api::ObjectExt;
use api::core::v1::Pod;
use rt::lock;
use rt::random::Random;
use rt::time::sleep;
use serde_json::json;
use std::collections::BTreeSet;
use std::sync::{Arc, Mutex};
use std::time::Duration;

/// Longer than it takes to notice a lost node and evict its pods, so that a control plane that did so would show.
const CONTROL_PLANE_OUTAGE: Duration = Duration::from_secs(400);
/// Time for all clients to reconnect, and for a silent node to be noticed.
const RECOVERY: Duration = Duration::from_secs(60);
/// Maximum number of further rollouts before a loss. A single rollout moves two replicas into one zone too seldom for
/// three seeds to show it.
const MAX_RESTARTS: u32 = 4;
const STORM_FAULTS: usize = 5;
/// Durations of a storm's faults in seconds: unnoticed, noticed, and long enough for evictions.
const STORM_SECONDS: [u64; 4] = [20, 40, 90, 380];

/// The result of a run, or the error that ended its trial.
type Played = Result<Run, (Trial, RunError)>;

/// Returns the runs of a batch, sorted by trial. A trial gives the same runs in any batch, and with any number of
/// `processes`, which is that of [`branches::explore`].
pub(crate) fn simulate(model: &Arc<Model>, batch: &Batch, processes: usize) -> Result<Vec<Run>, RunError> {
    let mut played = branches::explore(processes, |branches| simulate_once(model.clone(), batch.clone(), branches))?;
    played.sort_by_cached_key(|it| match it {
        Ok(Run { trial, case, .. }) => (trial.clone(), case.target.is_some().then(|| case.clone())),
        Err((trial, _)) => (trial.clone(), None),
    });
    played.into_iter().map(|it| it.map_err(|(_, error)| error)).collect()
}

fn simulate_once(
    model: Arc<Model>,
    batch: Batch,
    mut branches: Branches<Played>,
) -> Result<Explored<Played>, RunError> {
    let seed = batch.first.seed;
    let config = simulator::Config { seed, executor_seed: seed, ..simulator::Config::default() };
    let result = simulator::run(config, move |world| async move {
        let observer = Arc::new(Mutex::new(Observer::new(model, world.clone())));
        let notified = observer.clone();
        let _listening = simcluster::on_container_stop(move |stop| {
            let uid = &stop.pod_uid;
            lock(&notified).change_containers(uid, |it| it.container_stopped(uid, Some(&stop.container)));
        });
        let mut trial = batch.first.clone();
        let played = async {
            let cluster = Cluster::start(world.clone(), observer, trial.is_upgrade()).await?;
            if let Some(run) = install(&cluster, &trial).await? {
                branches.record(Ok(run));
                return Ok(());
            }
            trial = branches.split(batch.trials().cloned().collect()).expect("a batch has a trial");
            play(&cluster, &trial, &mut branches).await
        }
        .await;
        let panic = world.panics().first().map(|panic| RunError::Simulation(format!("{trial}: {panic}")));
        if let Some(error) = panic.or(played.err()) {
            branches.record(Err((trial, error)));
        }
        branches.finish()
    });
    result.map_err(|panic| RunError::Simulation(panic.to_string()))
}

/// Installs the application. Returns the run if it does not come up.
async fn install(cluster: &Cluster, trial: &Trial) -> Result<Option<Run>, RunError> {
    cluster.install(if trial.is_upgrade() { Version::Previous } else { Version::First }).await?;
    if cluster.observer().incomplete().is_empty() {
        begin(cluster).await;
        return Ok(None);
    }
    let case = Case { drill: None, seed: trial.seed, target: None, after: None };
    let run = finish(cluster, trial, case, Vec::new()).await?;
    match run.defects.first().filter(|_| trial.is_upgrade()) {
        Some(Defect { subject, cause, .. }) => Err(RunError::Input(format!(
            "{} of --upgrade-from does not come up, so its upgrade cannot be drilled: {}",
            cluster.model.subject(*subject),
            cause.text
        ))),
        None => Ok(Some(run)),
    }
}

/// Plays a trial on the installed application, with a branch for each loss.
async fn play(cluster: &Cluster, trial: &Trial, branches: &mut Branches<Played>) -> Result<(), RunError> {
    let mut defects = if trial.is_upgrade() { Vec::new() } else { causes::broken_services(&cluster.observer()) };
    if let Some(drill) = trial.drill {
        defects.extend(perform(cluster, drill, trial.seed, "").await?);
        let case = Case { drill: Some(drill), seed: trial.seed, target: None, after: None };
        let run = finish(cluster, trial, case, std::mem::take(&mut defects)).await?;
        if trial.judges_drill {
            branches.record(Ok(run));
        }
        if drill == Drill::Rollout && !trial.losses.is_empty() {
            restart_until_drifted(cluster, trial.seed).await;
        }
        if trial.losses.is_empty() || !cluster.observer().incomplete().is_empty() {
            return Ok(());
        }
        begin(cluster).await;
    }
    let losses = targets::choose(&cluster.observer(), trial);
    if let Some(case) = branches.split(losses)
        && let (Some(drill), Some(target)) = (case.drill, &case.target)
    {
        defects.extend(perform(cluster, drill, trial.seed, target).await?);
        branches.record(Ok(finish(cluster, trial, case, defects).await?));
    }
    Ok(())
}

/// Restarts small Deployments, as `kubectl rollout restart` does, until their pods are in too few places.
async fn restart_until_drifted(cluster: &Cluster, seed: u64) {
    for round in 0..MAX_RESTARTS {
        let drifting = targets::may_drift(&cluster.observer(), seed);
        if drifting.is_empty() || !cluster.observer().incomplete().is_empty() {
            return;
        }
        let annotations = json!({"drill.seaworthy.io/restart": round.to_string()});
        let patch = json!({"spec": {"template": {"metadata": {"annotations": annotations}}}});
        for index in drifting {
            let manifest = &cluster.model.workloads[index].manifest;
            cluster.observer().expect_restart(index);
            // After a refusal the workload stays incomplete, which ends the trial.
            drop(cluster.patch(&manifest.path(), &patch).await);
        }
        cluster.settle().await;
    }
}

async fn begin(cluster: &Cluster) {
    cluster.await_availability().await;
    cluster.observer().begin();
}

/// Performs a drill until nothing changes any more, and returns the operations that did not succeed.
async fn perform(cluster: &Cluster, drill: Drill, seed: u64, target: &str) -> Result<Vec<Defect>, RunError> {
    let model = &cluster.model;
    let first = || release::render(model, Version::First);
    let mut defects = Vec::new();
    match drill {
        Drill::NodeLoss => lose(cluster, Disruption::Node, format!("node {target}"), [target.to_owned()].into()).await,
        Drill::ZoneLoss => {
            let nodes = model.application.nodes.iter().filter(|node| node.zone() == Some(target));
            lose(cluster, Disruption::Zone, format!("zone {target}"), nodes.map(|it| it.name.clone()).collect()).await;
        }
        Drill::Drain => defects = drain::drain_all(cluster, seed).await?,
        Drill::Rollout => {
            announce_rollout(cluster, Version::Next, "a new version is rolled out");
            defects = cluster.release(&first(), &release::render_next(model), UPGRADE).await;
        }
        Drill::BadRollout => {
            let broken = release::render(model, Version::Broken);
            announce_rollout(cluster, Version::Broken, "a version that never serves is rolled out");
            defects = cluster.release(&first(), &broken, UPGRADE).await;
            cluster.settle().await;
            announce_rollout(cluster, Version::First, "the rollout is undone");
            defects.extend(cluster.release(&broken, &first(), ROLLBACK).await);
        }
        Drill::ControlPlaneLoss => {
            interrupt_control_plane(cluster, CONTROL_PLANE_OUTAGE).await;
            sleep(RECOVERY).await;
        }
        Drill::Storm => {
            storm(cluster).await;
            return Ok(defects);
        }
        Drill::Upgrade => {
            cluster.observer().announce(Disruption::Rollout, "the chart is upgraded".to_owned());
            cluster.observer().expect_rendering(Version::First);
            defects = cluster.release(&release::render(model, Version::Previous), &first(), UPGRADE).await;
        }
    }
    cluster.settle().await;
    Ok(defects)
}

/// Returns the record of the run that has just ended.
async fn finish(cluster: &Cluster, trial: &Trial, case: Case, mut defects: Vec<Defect>) -> Result<Run, RunError> {
    let obstacles = cluster.obstacles().await?;
    let mut observer = cluster.observer();
    let is_refused = defects.iter().any(|it| it.violation == Violation::UpgradeRefused);
    let violation = match case.drill {
        None => Some(Violation::NotUp),
        Some(Drill::Rollout | Drill::Upgrade) if !is_refused => Some(Violation::RolloutStuck),
        Some(_) => None,
    };
    let courses = observer.finish();
    for (&subject, cause) in &obstacles {
        observer.note(Some(subject), format!("nothing changes any more: {}", cause.text));
        defects.extend(violation.map(|violation| Defect::new(subject, violation, cause.clone())));
    }
    if case.drill == Some(Drill::Upgrade) && defects.is_empty() {
        defects = causes::broken_services(&observer);
    }
    if matches!(case.drill, Some(Drill::Rollout | Drill::Upgrade)) {
        defects.extend(causes::of_data(&observer, obstacles.is_empty()));
        defects.extend(causes::of_circular_webhooks(&observer));
    }
    if let Some(drill) = case.drill {
        defects.extend(causes::of_manifests(&cluster.model, drill));
    }
    let events = std::mem::take(&mut observer.events);
    Ok(Run { trial: trial.clone(), case, duration_ms: observer.now_ms(), courses, events, defects, obstacles })
}

fn announce_rollout(cluster: &Cluster, version: Version, text: &str) {
    cluster.observer().announce(Disruption::Rollout, text.to_owned());
    cluster.observer().expect_version(version);
}

async fn lose(cluster: &Cluster, disruption: Disruption, place: String, nodes: BTreeSet<String>) {
    if let Some(node) = nodes.first() {
        cluster.await_heartbeat(node).await;
    }
    // Times count from the loss.
    cluster.observer().begin();
    cluster.observer().announce(disruption, format!("{place} loses power"));
    nodes.iter().for_each(|node| cluster.world.power_off(cluster.nodes[node]));
    cluster.observer().set_down(nodes);
    cluster.observer().write_off_nodes();
}

async fn interrupt_control_plane(cluster: &Cluster, duration: Duration) {
    cluster.observer().act("the control plane stops".to_owned());
    cluster.stop_control_plane();
    sleep(duration).await;
    cluster.observer().act("the control plane starts".to_owned());
    cluster.restart_control_plane().await;
}

/// Disrupts one node or pod at a time, since no number of replicas survives arbitrary faults at once.
async fn storm(cluster: &Cluster) {
    let mut random = rt::random::stream("storm");
    for _ in 0..STORM_FAULTS {
        let pods: Vec<_> = {
            let observer = cluster.observer();
            let replicas = observer.replicas().filter(|it| it.counts && cluster.model.is_judged(it.workload));
            replicas.map(|it| it.pod.clone()).collect()
        };
        let Some(pod) = pods.get(random.below(pods.len().max(1) as u64) as usize) else { break };
        let node = controllers::pod::node(pod);
        // No manifest can keep a Service that is local to a node working while its pod there is gone.
        cluster.observer().set_clients(node, false);
        if random.chance(250) {
            cluster.observer().announce(Disruption::Deletion, format!("pod {} is deleted", pod.name()));
            if let Err(error) = cluster.delete(&Pod::resource().path(pod.namespace(), pod.name())).await {
                cluster.observer().note(None, format!("the deletion is refused: {error}"));
            }
        } else {
            interrupt_node(cluster, node, &mut random).await;
        }
        cluster.settle().await;
        cluster.observer().set_clients(node, true);
    }
}

/// Cuts a node's power or network for a while, sometimes together with the control plane.
async fn interrupt_node(cluster: &Cluster, node: &str, random: &mut Random) {
    let world = &cluster.world;
    let host = cluster.nodes[node];
    let reboots = random.chance(500);
    let links = [(host, cluster.server), (cluster.server, host)];
    cluster
        .observer()
        .announce(Disruption::Node, format!("node {node} loses {}", if reboots { "power" } else { "its network" }));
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
