//! C20: a rolling update keeps enough pods available, and its ReplicaSets never request too many. With `Recreate`, old
//! pods terminate first.

use crate::cluster::facts::{SECOND_NS, controller_uid, is_active, is_ready, is_terminal, is_terminating};
use crate::cluster::workload_facts::{Bounds, controller_of, is_being_deleted, set_size, uid_of};
use crate::cluster::{Commit, Deployment, Object, ReplicaSet, World};
use crate::findings::Findings;
use faults::Ns;
use record::{Guarantee, Verdict};
use std::collections::{BTreeMap, VecDeque};

/// Time for which a status may still count a pod that is no longer ready. This bounds the cache age of a leader whose
/// writes are still accepted. Pods lost since then are involuntary losses.
const MAX_STATUS_AGE_NS: Ns = 30 * SECOND_NS;

/// Checks every step of a rolling update: every change of the size of a Deployment's ReplicaSet. It uses the state that
/// the controller may have known:
/// - Of the Deployment, any spec since the one in `status.observedGeneration`. The status is the last write of a plan,
///   and the next plan waits until it is in the cache. So a controller that reported a generation has read it.
/// - Of the changed ReplicaSet, exactly the version that the update replaces, because the update names it.
/// - Of the other ReplicaSets, their current sizes, because only the controller changes them and it waits for its own
///   changes; and any of their statuses since that version of the changed ReplicaSet, because all of them come in order
///   through one watch. For the same reason, one that was deleted since that version may still have been counted.
///
/// **Up.** The sum of the sizes is at most replicas + maxSurge of one of these specs. If a change of the spec leaves
/// the sum above that, the sum may only decrease.
///
/// **Down.** A ReplicaSet has as many available pods as its status says, but at most as many as its size, and at most
/// as many as were really ready when they were counted. After the step, the sum is at least replicas − maxUnavailable,
/// or as high as before, when the step only removes pods that were not available. This applies to rollouts only. If the
/// controller may have read specs with different sizes or a paused one, the step may be proportional scaling. As
/// documented, that distributes a new size among all ReplicaSets regardless of available pods, so the step is not
/// checked.
///
/// Pods that are lost after a step do not count against it.
///
/// **Recreate.** A ReplicaSet gets its first pods only when the terminating pods of the others have stopped.
/// Proportional scaling is excepted here, too.
pub(crate) fn check(world: &World<'_>) -> Verdict {
    let mut findings = Findings::of(Guarantee::C20);
    let mut apps: BTreeMap<&str, App> = BTreeMap::new();
    let mut sets: BTreeMap<&str, Set<'_>> = BTreeMap::new();
    for commit in world.commits {
        if let Some(gone) = commit.old.as_deref().filter(|_| commit.removes()) {
            apps.remove(gone.uid());
            if let Some(set) = sets.get_mut(gone.uid()) {
                set.removed = Some(commit.revision);
            }
        }
        match commit.new.as_deref() {
            Some(Object::Deployment(deployment)) => {
                apps.entry(uid_of(&deployment.metadata)).or_default().changes(deployment);
            }
            Some(Object::ReplicaSet(set)) => step(commit, set, &apps, &mut sets, &mut findings),
            _ => pods_change(commit, &mut sets),
        }
    }
    super::c20_daemons::judge(world, &mut findings);
    findings.verdict()
}

/// The specs of a Deployment that its controller may have read.
#[derive(Default)]
struct App {
    /// Generations and limits, oldest first.
    specs: Vec<(i64, Bounds)>,
}

impl App {
    fn changes(&mut self, deployment: &Deployment) {
        let (Some(spec), false) = (&deployment.spec, is_being_deleted(&deployment.metadata)) else {
            // The controller takes no more steps, and those that it had already started are not checked.
            self.specs.clear();
            return;
        };
        let (generation, bounds) = (deployment.metadata.generation.unwrap_or(0), Bounds::of(spec));
        if self.specs.last() != Some(&(generation, bounds)) {
            self.specs.push((generation, bounds));
        }
        let observed_generation = deployment.status.as_ref().and_then(|status| status.observed_generation).unwrap_or(0);
        self.specs.retain(|(of, _)| *of >= observed_generation.min(generation));
    }

    /// Returns the specs that may have been read, if all of them ask for a rolling update.
    fn rolling(&self) -> Option<&[(i64, Bounds)]> {
        (!self.specs.is_empty() && self.specs.iter().all(|(_, bounds)| bounds.rolling)).then_some(&self.specs)
    }

    /// Returns the required number of available pods, if a step can only belong to a rollout.
    fn least(&self) -> Option<i64> {
        self.rolling()?.iter().filter(|_| !self.may_scale()).map(|(_, bounds)| bounds.least()).min()
    }

    /// Returns whether a step can only belong to a rollout with the strategy `Recreate`.
    fn recreates(&self) -> bool {
        !self.specs.is_empty() && !self.may_scale() && self.specs.iter().all(|(_, bounds)| !bounds.rolling)
    }

    fn may_scale(&self) -> bool {
        self.specs.iter().any(|(_, bounds)| bounds.replicas != self.specs[0].1.replicas || bounds.paused)
    }
}

/// A ReplicaSet of a Deployment.
#[derive(Default)]
struct Set<'a> {
    deployment: &'a str,
    key: &'a str,
    /// Revision at which it was removed.
    removed: Option<i64>,
    size: i64,
    /// Revisions, each with the number of available pods from then on.
    available: Vec<(i64, i64)>,
    /// Number of available pods in the last status.
    reported: i64,
    /// Times, each with the number of ready pods from then on. Only recent ones are kept.
    ready: VecDeque<(Ns, i64)>,
    /// Number of pods that are being deleted and have not ended.
    terminating: i64,
}

impl Set<'_> {
    /// Returns the largest number of pods that were really ready within the last [`MAX_STATUS_AGE_NS`].
    fn recently_ready(&mut self, at_ns: Ns) -> i64 {
        let from_ns = at_ns.saturating_sub(MAX_STATUS_AGE_NS);
        while self.ready.len() > 1 && self.ready[1].0 <= from_ns {
            self.ready.pop_front();
        }
        self.ready.iter().map(|(_, count)| *count).max().unwrap_or(0)
    }

    /// Returns the largest number of available pods in a status since `revision`.
    fn available_since(&self, revision: i64) -> i64 {
        let first = self.available.partition_point(|(at, _)| *at <= revision).saturating_sub(1);
        self.available[first..].iter().map(|(_, count)| *count).max().unwrap_or(0)
    }

    fn record_status(&mut self, commit: &Commit, status: i64) {
        let real = self.recently_ready(commit.at_ns);
        let before = self.available.last().map_or(0, |(_, count)| *count);
        // An unchanged number may have been counted as early as the previous status.
        let count = if status == self.reported { status.min(real.max(before)) } else { status.min(real) };
        self.reported = status;
        self.available.push((commit.revision, count));
    }
}

/// Applies a change of a ReplicaSet, and checks it if it changes the size.
fn step<'a>(
    commit: &'a Commit,
    set: &'a ReplicaSet,
    apps: &BTreeMap<&'a str, App>,
    sets: &mut BTreeMap<&'a str, Set<'a>>,
    findings: &mut Findings,
) {
    let uid = uid_of(&set.metadata);
    let Some(deployment) = controller_of(&set.metadata) else { return };
    let state = sets.entry(uid).or_default();
    let (before, after) = (state.size, set_size(set));
    let read = state.available.last().copied();
    (state.deployment, state.key, state.size) = (deployment, &commit.key, after);
    if let Some(app) = apps.get(deployment).filter(|_| before != after) {
        let (key, revision) = (&commit.key, commit.revision);
        if let Some(specs) = app.rolling() {
            findings.tested(1);
            let sum: i64 = of(sets, deployment, revision).map(|set| set.size).sum();
            let most = specs.iter().map(|(_, bounds)| bounds.most()).max().unwrap_or(0);
            if after > before && sum > most {
                let text = format!(
                    "{key} went from {before} to {after} at revision {revision}: the Deployment's ReplicaSets request \
                     {sum} pods, but at most {most} are allowed"
                );
                findings.violated(commit.at_ns, text);
            }
        }
        if app.recreates() && before == 0 {
            findings.tested(1);
            if let Some(old) = of(sets, deployment, revision).find(|other| other.key != &**key && other.terminating > 0)
            {
                let text = format!("{key} was scaled up at revision {revision} while pods of {} still ran", old.key);
                findings.violated(commit.at_ns, text);
            }
        }
        if let (Some(least), Some((version, available)), true) = (app.least(), read, after < before) {
            let others = of(sets, deployment, version).filter(|other| other.key != &**key);
            let others: i64 = others.map(|other| other.size.min(other.available_since(version))).sum();
            let (had, left) = (others + available.min(before), others + available.min(after));
            if left < least && left < had {
                let text = format!(
                    "{key} went from {before} to {after} at revision {revision}: {left} of {had} available pods are \
                     left, but at least {least} are required"
                );
                findings.violated(commit.at_ns, text);
            }
        }
    }
    let status = set.status.as_ref().and_then(|status| status.available_replicas).unwrap_or(0);
    sets.entry(uid).or_default().record_status(commit, status.into());
}

/// Returns the ReplicaSets of a Deployment that were not removed up to `revision`.
fn of<'b, 'a>(
    sets: &'b BTreeMap<&'a str, Set<'a>>,
    deployment: &'b str,
    revision: i64,
) -> impl Iterator<Item = &'b Set<'a>> {
    sets.values()
        .filter(move |set| set.removed.is_none_or(|removed| removed > revision) && set.deployment == deployment)
}

fn pods_change<'a>(commit: &'a Commit, sets: &mut BTreeMap<&'a str, Set<'a>>) {
    let (old, new) = commit.pods();
    for (pod, times) in [(old, -1), (new, 1)] {
        let ending = pod.filter(|pod| is_terminating(pod) && !is_terminal(pod));
        if let Some(set) = ending.and_then(controller_uid).and_then(|set| sets.get_mut(set)) {
            set.terminating += times;
        }
        let counts = pod.filter(|pod| is_active(pod) && is_ready(pod));
        let Some(set) = counts.and_then(controller_uid).and_then(|set| sets.get_mut(set)) else { continue };
        let ready = set.ready.back().map_or(0, |(_, count)| *count);
        set.ready.push_back((commit.at_ns, ready + times));
    }
    // If a pod only changes, it is removed from the count and added again.
    for pod in [old, new].into_iter().flatten() {
        let Some(set) = controller_uid(pod).and_then(|set| sets.get_mut(set)) else { continue };
        set.recently_ready(commit.at_ns);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cluster::history_builder::ClusterHistoryBuilder;
    use serde_json::json;

    /// Stores a Deployment with maxSurge 1 and maxUnavailable 0.
    fn deployment(history: &mut ClusterHistoryBuilder, replicas: u32, generation: u32, observed: u32, more: &str) {
        let json = format!(
            r#"{{"metadata":{{"name":"d","uid":"uid-d","generation":{generation}}},"spec":{{"replicas":{replicas},"strategy":{{"type":"RollingUpdate","rollingUpdate":{{"maxSurge":1,"maxUnavailable":0}}}},"selector":{{}},"template":{{}}{more}}},"status":{{"observedGeneration":{observed}}}}}"#
        );
        history.put("apps/deployments/default/d", &json);
    }

    fn set(history: &mut ClusterHistoryBuilder, name: &str, replicas: u32, available: u32) {
        let json = format!(
            r#"{{"metadata":{{"name":"{name}","uid":"uid-{name}","ownerReferences":[{{"apiVersion":"apps/v1","kind":"Deployment","name":"d","uid":"uid-d","controller":true}}]}},"spec":{{"replicas":{replicas},"selector":{{}}}},"status":{{"replicas":{available},"availableReplicas":{available}}}}}"#
        );
        history.put(&format!("apps/replicasets/default/{name}"), &json);
    }

    fn pod(history: &mut ClusterHistoryBuilder, name: &str, set: &str, ready: &str) {
        let json = format!(
            r#"{{"metadata":{{"name":"{name}","uid":"uid-{name}","ownerReferences":[{{"apiVersion":"apps/v1","kind":"ReplicaSet","name":"{set}","uid":"uid-{set}","controller":true}}]}},"status":{{"conditions":[{{"type":"Ready","status":"{ready}"}}]}}}}"#
        );
        history.put(&format!("core/pods/default/{name}"), &json);
    }

    /// An old ReplicaSet with four available pods, and a new one of size one.
    fn history() -> ClusterHistoryBuilder {
        let mut history = ClusterHistoryBuilder::new();
        deployment(&mut history, 4, 1, 0, "");
        set(&mut history, "old", 4, 0);
        for name in ["a", "b", "c", "e"] {
            pod(&mut history, name, "old", "True");
        }
        set(&mut history, "old", 4, 4);
        deployment(&mut history, 4, 1, 1, "");
        set(&mut history, "new", 1, 0);
        history
    }

    fn arrives(history: &mut ClusterHistoryBuilder) {
        pod(history, "n", "new", "True");
        set(history, "new", 1, 1);
    }

    #[test]
    fn gradual_rollout_passes() {
        let mut history = history();
        arrives(&mut history);
        set(&mut history, "old", 3, 4);
        set(&mut history, "new", 2, 1);
        history.passes(check, Guarantee::C20, 4);
    }

    #[test]
    fn recreate_waits_until_the_old_pods_have_ended() {
        let recreated_beside = |phase: &str| {
            let mut history = ClusterHistoryBuilder::new();
            let spec = json!({"replicas": 1, "strategy": {"type": "Recreate"}, "selector": {}, "template": {}});
            history.object("apps/deployments", "d", None, json!({"metadata": {"uid": "uid-d"}, "spec": spec}));
            set(&mut history, "old", 0, 0);
            let pod = json!({"metadata": {"deletionTimestamp": "2025-01-01T00:00:00Z"}, "status": {"phase": phase}});
            history.object("core/pods", "a", Some("apps/ReplicaSet/uid-old"), pod);
            set(&mut history, "new", 1, 0);
            history
        };
        recreated_beside("Succeeded").passes(check, Guarantee::C20, 1);
        recreated_beside("Running").flags(check, "replicasets/default/old still ran");
    }

    #[test]
    fn a_set_that_grows_too_far_is_flagged() {
        let mut history = history();
        set(&mut history, "new", 2, 0);
        history.flags(
            check,
            "replicasets/default/new went from 1 to 2 at revision 11: the Deployment's ReplicaSets request 6 pods",
        );
    }

    #[test]
    fn a_spec_that_may_have_been_read_still_counts() {
        // The Deployment is scaled up by two and back, while a step for the larger size is in flight.
        let mut history = history();
        deployment(&mut history, 6, 2, 1, "");
        deployment(&mut history, 4, 3, 1, "");
        set(&mut history, "new", 3, 0);
        history.passes(check, Guarantee::C20, 3);
        deployment(&mut history, 4, 3, 3, "");
        set(&mut history, "new", 2, 0);
        set(&mut history, "new", 3, 0);
        history.flags(
            check,
            "went from 2 to 3 at revision 16: the Deployment's ReplicaSets request 7 pods, but at most 5 are allowed",
        );
    }

    #[test]
    fn a_set_that_shrinks_too_early_is_flagged() {
        let mut history = history();
        set(&mut history, "old", 3, 4);
        let text = "old went from 4 to 3 at revision 11: 3 of 4 available pods are left, but at least 4 are required";
        history.flags(check, text);
    }

    #[test]
    fn status_that_counts_never_ready_pods_is_not_trusted() {
        let mut history = history();
        pod(&mut history, "n", "new", "False");
        set(&mut history, "new", 1, 1);
        set(&mut history, "old", 3, 4);
        history.flags(check, "3 of 4 available pods are left, but at least 4 are required");
    }

    #[test]
    fn concurrently_lost_pods_do_not_count_against_a_step() {
        let mut history = history();
        arrives(&mut history);
        // The controller has not seen this change yet.
        pod(&mut history, "n", "new", "False");
        set(&mut history, "new", 1, 0);
        set(&mut history, "old", 3, 4);
        history.passes(check, Guarantee::C20, 3);
    }

    #[test]
    fn unavailable_pods_may_be_removed() {
        let mut history = history();
        pod(&mut history, "a", "old", "False");
        set(&mut history, "old", 4, 3);
        set(&mut history, "old", 3, 3);
        history.passes(check, Guarantee::C20, 3);
    }

    #[test]
    fn scaling_and_recreation_are_not_rollouts() {
        let mut scaled = history();
        deployment(&mut scaled, 3, 2, 1, "");
        set(&mut scaled, "old", 2, 4);
        scaled.passes(check, Guarantee::C20, 3);
        let mut paused = history();
        deployment(&mut paused, 4, 2, 1, r#","paused":true"#);
        set(&mut paused, "old", 2, 4);
        paused.passes(check, Guarantee::C20, 3);
    }

    #[test]
    fn deleted_set_counts_until_the_controller_has_seen_the_deletion() {
        let deleted = || {
            let mut history = history();
            arrives(&mut history);
            history.delete("apps/replicasets/default/new");
            history
        };
        let mut unseen = deleted();
        set(&mut unseen, "old", 3, 4);
        unseen.passes(check, Guarantee::C20, 3);
        let mut seen = deleted();
        set(&mut seen, "old", 4, 4);
        set(&mut seen, "old", 3, 4);
        seen.flags(check, "3 of 4 available pods are left");
    }
}
