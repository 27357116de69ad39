//! C69: the containers of a pod start and stop in order, and none is stopped without a reason.

use crate::cluster::World;
use crate::cluster::facts::{
    PodLife, SECOND_NS, deletion_grace_ns, fails_hook, grace_ns, hangs, hogged_mib, is_active, is_sidecar,
    is_terminating,
};
use crate::cluster::runs::{Run, instances};
use crate::findings::Findings;
use api::core::v1::{Container, PodSpec};
use faults::Ns;
use record::Assumption::{Clocks, Disks, LiveSandboxes, NoShutdown, Processes, Runtime, WholeSteps};
use record::Guarantee::C69;
use record::{ClusterEvent, Guarantee, Verdict};
use std::collections::BTreeMap;

/// Shortest delay of a container's second restart, less the rounding of times to seconds.
const BACKOFF_NS: Ns = 8 * SECOND_NS;

/// Checks each start of a container, considering only events since its node last lost its containers:
/// - The init containers before it have succeeded, and the sidecars before it have started.
/// - It has not succeeded before, unless it always restarts. After its second failure it has waited for a backoff.
///
/// Checks each first signal to a container:
/// - Its pod is terminal, is being deleted or may be evicted (C79), or the container was changed, may have failed a
///   probe or a hook, has lost its sandbox, or is a sidecar.
/// - A sidecar gets it only when the regular containers have exited, or the grace period is over.
pub(crate) fn check(world: &World<'_>) -> Verdict {
    let mut findings = Findings::of(Guarantee::C69);
    let mut signalled: BTreeMap<&str, Ns> = BTreeMap::new();
    let mut losses: Vec<(u32, Ns)> = Vec::new();
    for cluster_event in &world.record.cluster.cluster_events {
        match cluster_event {
            ClusterEvent::Signalled { container, .. } => {
                signalled.entry(&container.id).or_insert(container.at_ns);
            }
            ClusterEvent::NodeDown { at_ns, node, .. } => losses.push((*node, *at_ns)),
            _ => {}
        }
    }
    for life in &world.lives {
        let Some(spec) = life.born().pod.spec.as_deref() else { continue };
        let pod = Containers { world, life, spec, losses: &losses };
        for container in pod.all() {
            for run in pod.instances(container) {
                findings.tested(1);
                let stop = signalled.get(run.container.id.as_str()).filter(|at_ns| **at_ns <= run.until_ns);
                let wrong_stop = stop.and_then(|at_ns| Some((*at_ns, pod.wrong_stop(container, run, *at_ns)?)));
                for (at_ns, what) in
                    pod.wrong_start(container, run).map(|it| (run.from_ns, it)).into_iter().chain(wrong_stop)
                {
                    let (name, id) = (&container.name, &run.container.id);
                    findings.violated(at_ns, format!("container {name} ({id}) of {} ({}) {what}", life.key, life.uid));
                }
            }
        }
    }
    findings.verdict()
}

/// The containers of one pod.
struct Containers<'a> {
    world: &'a World<'a>,
    life: &'a PodLife<'a>,
    /// The first version of its spec.
    spec: &'a PodSpec,
    /// The times at which nodes lost their containers.
    losses: &'a [(u32, Ns)],
}

impl<'a> Containers<'a> {
    fn initial(&self) -> &'a [Container] {
        self.spec.init_containers.as_deref().unwrap_or_default()
    }

    fn all(&self) -> impl Iterator<Item = &'a Container> + use<'a> {
        self.initial().iter().chain(&self.spec.containers)
    }

    fn instances(&self, container: &'a Container) -> &'a [Run<'a>] {
        instances(&self.world.runs, self.life.uid, &container.name)
    }

    fn wrong_start(&self, container: &'a Container, run: &Run<'_>) -> Option<String> {
        let node = run.container.node;
        let losses = self.losses.iter().filter(|(of, at_ns)| *of == node && *at_ns <= run.from_ns);
        let since_ns = losses.map(|(_, at_ns)| *at_ns).max().unwrap_or(0);
        let earlier = |container| {
            let all = self.instances(container).iter();
            all.filter(|it| (since_ns..=run.from_ns).contains(&it.from_ns) && it.container.id != run.container.id)
        };
        let has_succeeded = |it: &Run<'_>| it.code == Some(0) && it.until_ns <= run.from_ns;
        let mut before = self.initial().iter().take_while(|it| it.name != container.name);
        if let Some(skipped) = before.find(|it| !earlier(it).any(|run| is_sidecar(it) || has_succeeded(run))) {
            return Some(format!("started before its init container {}", skipped.name));
        }
        if self.is_changed(container, run.from_ns) {
            return None;
        }
        let is_regular = self.spec.containers.iter().any(|it| it.name == container.name);
        let restarts_always =
            is_sidecar(container) || (is_regular && self.spec.restart_policy.as_deref() == Some("Always"));
        // In a new sandbox, all init containers run again, and so do those that were stopped with the old one.
        let is_repeated =
            |it: &&Run<'_>| self.may_have_lost_sandbox(it, if is_regular { it.until_ns } else { run.from_ns });
        let own: Vec<&Run<'_>> = earlier(container).filter(|it| !is_repeated(it)).collect();
        if !restarts_always && own.iter().any(|it| has_succeeded(it)) {
            return Some("started again after it had succeeded".to_owned());
        }
        let [.., _, last] = own[..] else { return None };
        let has_true_clock = !self.world.is_broken_on(node, 0, run.from_ns, &C69.assumed(Clocks));
        // A hollow runtime reports an exit once it is on disk, but the backoff counts from the exit itself.
        let is_end_exact = !self.world.is_broken_on(node, last.from_ns, last.until_ns, &C69.assumed(Disks));
        let (ran_ns, waited_ns) = (last.until_ns - last.from_ns, run.from_ns.saturating_sub(last.until_ns));
        (has_true_clock && is_end_exact && ran_ns < 60 * SECOND_NS && waited_ns < BACKOFF_NS).then(|| {
            format!("started {} ms after its end number {}, without a backoff", waited_ns / 1_000_000, own.len())
        })
    }

    fn wrong_stop(&self, container: &'a Container, run: &Run<'_>, at_ns: Ns) -> Option<String> {
        let (life, seen_ns) = (self.life, at_ns + self.world.sample_ns());
        let ended_ns = life.first(|pod| !is_active(pod)).map(|it| it.at_ns).or(life.gone.map(|(at_ns, _)| at_ns));
        let has_deadline = life.last().pod.spec.as_ref().is_some_and(|spec| spec.active_deadline_seconds.is_some());
        let is_shut_down = self.world.is_broken_on(run.container.node, at_ns, at_ns, &C69.assumed(NoShutdown));
        let may_be_evicted = hogged_mib(life.born().pod).is_some() || container.name == record::FILLER || is_shut_down;
        if has_deadline
            || may_be_evicted
            || self.is_changed(container, at_ns)
            || self.may_be_unhealthy(container, run, at_ns)
            || self.may_have_lost_sandbox(run, at_ns)
        {
            return None;
        }
        let mut regular = self.spec.containers.iter().flat_map(|it| self.instances(it));
        let running = regular.find(|it| it.from_ns <= at_ns && at_ns < it.until_ns);
        if is_sidecar(container) && running.is_none() {
            return None;
        }
        let Some(ended_ns) = ended_ns.filter(|ended_ns| *ended_ns <= seen_ns) else {
            return Some("was stopped although its pod had to run".to_owned());
        };
        let running = running.filter(|_| is_sidecar(container))?;
        let graces = life.versions.iter().map(|it| deletion_grace_ns(it.pod).unwrap_or_else(|| grace_ns(it.pod)));
        let is_graceful = life.first(is_terminating).is_some() && life.until_ns(self.world) > seen_ns;
        let has_true_clock = !self.world.is_broken_on(run.container.node, 0, at_ns, &C69.assumed(Clocks));
        (is_graceful && has_true_clock && seen_ns + SECOND_NS < ended_ns + graces.min().unwrap_or(0))
            .then(|| format!("is a sidecar and was stopped while {} still ran", running.container.name))
    }

    /// Returns whether the sandboxes of a container's node crashed between its start and this time.
    fn may_have_lost_sandbox(&self, run: &Run<'_>, until_ns: Ns) -> bool {
        self.world.is_broken_on(run.container.node, run.from_ns, until_ns, &C69.assumed(LiveSandboxes))
    }

    /// Returns whether a user had changed the container by this time.
    fn is_changed(&self, container: &Container, at_ns: Ns) -> bool {
        let known = self.life.versions.iter().filter(|it| it.at_ns <= at_ns + self.world.sample_ns());
        let specs = known.filter_map(|it| it.pod.spec.as_ref());
        let mut all = specs.flat_map(|spec| spec.containers.iter().chain(spec.init_containers.iter().flatten()));
        all.any(|it| {
            it.name == container.name && (&it.image, &it.resources) != (&container.image, &container.resources)
        })
    }

    /// Returns whether a probe or a hook of the container may have failed, by configuration or because of a fault.
    /// Faults of the agent and of the runtime do not count.
    fn may_be_unhealthy(&self, container: &Container, run: &Run<'_>, at_ns: Ns) -> bool {
        let has_hook = container.lifecycle.as_ref().is_some_and(|hooks| hooks.post_start.is_some());
        let is_checked = has_hook || container.liveness_probe.is_some() || container.startup_probe.is_some();
        let mut injections = self.world.injections_on_node(run.container.node, run.from_ns, at_ns);
        is_checked
            && (hangs(container)
                || fails_hook(container)
                || injections.any(|it| {
                    !self.world.record.breaks(it, &[Processes, Runtime]) || self.world.record.breaks(it, &[WholeSteps])
                }))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cluster::history_builder::ClusterHistoryBuilder;
    use faults::{ContainerFault, FaultAction, Kind, Target};
    use serde_json::{Value, json};

    fn pod(metadata: &Value) -> Value {
        let initial = json!([{"name": "sidecar", "restartPolicy": "Always"}, {"name": "init"}]);
        let spec = json!({
            "nodeName": "n1", "restartPolicy": "Always", "initContainers": initial, "containers": [{"name": "main"}],
        });
        json!({"metadata": metadata, "spec": spec})
    }

    /// Returns a history in which a pod's sidecar and init container have started.
    fn initializing() -> ClusterHistoryBuilder {
        let mut history = ClusterHistoryBuilder::new();
        history.object("core/pods", "p", None, pod(&json!({})));
        history.starts(0, "p", "sidecar", "s1").at(2).starts(0, "p", "init", "i1").at(3);
        history
    }

    fn running() -> ClusterHistoryBuilder {
        let mut history = initializing();
        history.exits(0, "p", "init", "i1", 0).starts(0, "p", "main", "m1").at(10);
        history
    }

    #[test]
    fn init_containers_succeed_first_and_once() {
        running().passes(check, Guarantee::C69, 3);
        initializing().starts(0, "p", "main", "m1").flags(check, "before its init container init");
        initializing().exits(0, "p", "init", "i1", 1).starts(0, "p", "main", "m1").flags(check, "before its init");
        running().starts(0, "p", "init", "i2").flags(check, "again after it had succeeded");
    }

    #[test]
    fn the_second_restart_waits_for_a_backoff() {
        let restarted_at = |s| {
            let mut history = running();
            history.exits(0, "p", "main", "m1", 1).starts(0, "p", "main", "m2").at(11).exits(0, "p", "main", "m2", 1);
            history.at(s).starts(0, "p", "main", "m3");
            history
        };
        restarted_at(21).passes(check, Guarantee::C69, 5);
        restarted_at(12).flags(check, "without a backoff");
        let mut reported_late = restarted_at(12);
        reported_late.inject(Kind::NodeDisk, 5, 11).nodes = vec![0];
        reported_late.passes(check, Guarantee::C69, 5);
    }

    #[test]
    fn a_fault_of_the_runtime_is_no_reason_to_fail_a_probe() {
        let stopped_during = |kind| {
            let mut history = ClusterHistoryBuilder::new();
            let spec = json!({"nodeName": "n1", "containers": [{"name": "main", "livenessProbe": {}}]});
            history.object("core/pods", "p", None, json!({"spec": spec}));
            history.starts(0, "p", "main", "m1").at(10).signals(0, "p", "main", "m1", false);
            history.inject(kind, 5, 11).nodes = vec![0];
            history
        };
        stopped_during(Kind::NodePause).passes(check, Guarantee::C69, 1);
        stopped_during(Kind::ContainerRuntime).flags(check, "although its pod had to run");
    }

    #[test]
    fn only_the_crash_of_its_sandbox_lets_a_pod_start_over() {
        let started_over = |fault| {
            let mut history = running();
            let action = FaultAction::Containers { target: Target::Node(0), fault };
            history.injects(Kind::ContainerCrash, action, 8, 9).nodes = vec![0];
            history.signals(0, "p", "main", "m1", false).exits(0, "p", "main", "m1", 0).starts(0, "p", "init", "i2");
            history
        };
        started_over(ContainerFault::SandboxCrash).passes(check, Guarantee::C69, 4);
        started_over(ContainerFault::Crash).flags(check, "again after it had succeeded");
    }

    #[test]
    fn containers_are_stopped_for_a_deletion_and_sidecars_last() {
        running().signals(0, "p", "main", "m1", false).flags(check, "although its pod had to run");
        let deleted = || {
            let mut history = running();
            history.object("core/pods", "p", None, pod(&json!({"deletionTimestamp": "2025-01-01T00:00:00Z"})));
            history.signals(0, "p", "main", "m1", false).at(11);
            history
        };
        deleted().exits(0, "p", "main", "m1", 0).signals(0, "p", "sidecar", "s1", false).passes(
            check,
            Guarantee::C69,
            3,
        );
        deleted().signals(0, "p", "sidecar", "s1", false).flags(check, "while main still ran");
    }
}
