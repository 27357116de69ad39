//! C21: a rollout or rollback completes, or reports `ProgressDeadlineExceeded` if its template cannot run.

use crate::cluster::facts::{SECOND_NS, controller_uid, is_active, is_ready, skew_ns};
use crate::cluster::workload_facts::{
    BACKOFF_NS, Bounds, Pods, Settling, can_run, deployment_size, deployments_of_sets, images, is_being_deleted,
    min_ready_ns, uid_of,
};
use crate::cluster::{Commit, Deployment, Object, Pod, World};
use crate::findings::Findings;
use api::apps::v1::DeploymentSpec;
use faults::Ns;
use record::{Guarantee, Verdict};
use std::collections::{BTreeMap, BTreeSet};

/// Default interval between two checks of a probe, in seconds.
const PROBE_PERIOD_S: i64 = 10;

/// Checks that the rollout of each Deployment that is not paused is over at the end of the trial.
///
/// A rollout is over when the status reports this spec and only updated, available pods, and when its ReplicaSets have
/// the desired number of active pods, all ready and with the images of its template. The time limit is extended by the
/// interval of the readiness probes and by `minReadySeconds` for each round of the rolling update. Crashed containers
/// and pods that fit on no node are tolerated as in C19. If the template cannot run, the rollout is also over when the
/// status reports that. In that case the limit is extended by the progress deadline and by the possible clock skew. As
/// in Kubernetes, a rollout that has completed at zero replicas stays complete when the Deployment is scaled up, and no
/// longer has a deadline.
pub(crate) fn check(world: &World<'_>) -> Verdict {
    let mut findings = Findings::of(Guarantee::C21);
    let deployments = deployments_of_sets(world);
    let mut rollouts = last_specs(world);
    for commit in world.commits {
        match commit.new.as_deref() {
            Some(Object::Deployment(deployment)) => {
                let Some(rollout) = rollouts.get_mut(uid_of(&deployment.metadata)) else { continue };
                rollout.reported = rollout.reported_state(deployment);
                rollout.settle(commit.at_ns);
            }
            _ => pods_change(world, commit, &deployments, &mut rollouts),
        }
    }
    for rollout in rollouts.values_mut() {
        rollout.exclusion(world, world.record.ended_ns);
        let Some(extra_ns) = rollout.extra_ns(world) else { continue };
        let Rollout { key, pods, updated, reported, .. } = &*rollout;
        let wanted = deployment_size(rollout.spec);
        let says = || {
            format!(
                "{key}: its rollout to {wanted} pods (now {} active, {updated} updated and ready; status: \
                 {reported:?})",
                pods.active
            )
        };
        rollout.settling.judge(world, extra_ns, &mut findings, says);
    }
    findings.verdict()
}

/// The state of the rollout of the last spec, according to the Deployment's status.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum RolloutState {
    /// The status does not say that the rollout is over.
    Underway,
    Complete,
    /// The status reports that there was no progress for too long.
    Exceeded,
    /// The rollout completed without any pods, and the Deployment has only been scaled since.
    ScaledFromZero,
}

struct Rollout<'a> {
    key: &'a str,
    spec: &'a DeploymentSpec,
    generation: i64,
    runs: bool,
    /// True if this or an earlier spec had no replicas.
    was_empty: bool,
    reported: RolloutState,
    pods: Pods,
    /// Ready active pods with the images of the last template.
    updated: i64,
    settling: Settling,
}

impl Rollout<'_> {
    fn reported_state(&self, deployment: &Deployment) -> RolloutState {
        let Some(status) = &deployment.status else { return RolloutState::Underway };
        if deployment.spec.as_deref() != Some(self.spec) || status.observed_generation.unwrap_or(0) < self.generation {
            return RolloutState::Underway;
        }
        let wanted = deployment_size(self.spec);
        let all = |count: Option<i32>| i64::from(count.unwrap_or(0)) == wanted;
        let progressing =
            status.conditions.iter().flatten().find(|condition| condition.type_.as_deref() == Some("Progressing"));
        let is_updated = all(status.replicas) && all(status.updated_replicas);
        let reason = progressing.and_then(|progressing| progressing.reason.as_deref());
        if is_updated && all(status.available_replicas) {
            RolloutState::Complete
        } else if is_updated && self.was_empty && reason == Some("NewReplicaSetAvailable") {
            RolloutState::ScaledFromZero
        } else if reason == Some("ProgressDeadlineExceeded")
            && progressing.is_some_and(|it| it.status.as_deref() == Some("False"))
        {
            RolloutState::Exceeded
        } else {
            RolloutState::Underway
        }
    }

    fn settle(&mut self, at_ns: Ns) {
        let wanted = deployment_size(self.spec);
        let over = match self.reported {
            RolloutState::Underway => false,
            RolloutState::Complete => self.pods.active == wanted && self.updated == wanted,
            RolloutState::Exceeded | RolloutState::ScaledFromZero => !self.runs,
        };
        self.settling.is(at_ns, over);
    }

    fn exclusion(&mut self, world: &World<'_>, at_ns: Ns) {
        if self.pods.unplaced > 0 {
            self.settling.not_before(at_ns);
        }
        if self.pods.backing_off > 0 {
            self.settling.not_before(at_ns.min(world.quiet_ns.saturating_add(BACKOFF_NS)));
        }
    }

    /// Returns the extension of the time limit, or `None` if nothing is promised.
    fn extra_ns(&self, world: &World<'_>) -> Option<Ns> {
        if !self.runs {
            let deadline_s = self.spec.progress_deadline_seconds.filter(|seconds| *seconds != i32::MAX)?;
            let injections = world.record.injections.iter();
            let skew_ns = injections.map(|injection| skew_ns(world.record, injection.until_ns)).max().unwrap_or(0);
            return Some((u64::try_from(deadline_s).unwrap_or(0) * SECOND_NS).saturating_add(skew_ns));
        }
        let bounds = Bounds::of(self.spec);
        let at_once = if bounds.rolling { (bounds.surge + bounds.unavailable).max(1) } else { bounds.replicas.max(1) };
        let rounds = u64::try_from((bounds.replicas + at_once - 1) / at_once).unwrap_or(0);
        let probed = self.spec.template.spec.iter().flat_map(|spec| &spec.containers);
        let periods = probed.filter_map(|container| container.readiness_probe.as_ref());
        let period_s = periods.map(|probe| probe.period_seconds.map_or(PROBE_PERIOD_S, i64::from)).max().unwrap_or(0);
        let probes_ns = rounds * u64::try_from(period_s).unwrap_or(0) * SECOND_NS;
        Some(probes_ns.saturating_add(rounds.saturating_mul(min_ready_ns(world, self.spec.min_ready_seconds))))
    }
}

/// Returns the last spec of each Deployment that exists at the end of the trial, by UID, with the time of its last
/// change.
fn last_specs<'a>(world: &'a World<'_>) -> BTreeMap<&'a str, Rollout<'a>> {
    let mut last: BTreeMap<&str, Rollout<'a>> = BTreeMap::new();
    let mut emptied: BTreeSet<&str> = BTreeSet::new();
    for commit in world.commits {
        if let Some(gone) = commit.old.as_deref().filter(|_| commit.removes()) {
            last.remove(gone.uid());
        }
        let Some(Object::Deployment(deployment)) = commit.new.as_deref() else { continue };
        let uid = uid_of(&deployment.metadata);
        if deployment.spec.as_deref().is_some_and(|spec| deployment_size(spec) == 0) {
            emptied.insert(uid);
        }
        let Some(spec) = deployment
            .spec
            .as_deref()
            .filter(|spec| !is_being_deleted(&deployment.metadata) && spec.paused != Some(true))
        else {
            last.remove(uid);
            continue;
        };
        if last.get(uid).is_some_and(|rollout| rollout.spec == spec) {
            continue;
        }
        let mut settling = Settling::default();
        settling.not_before(commit.at_ns);
        let generation = deployment.metadata.generation.unwrap_or(0);
        let (runs, reported) = (can_run(Some(&spec.template)), RolloutState::Underway);
        let (key, pods, updated, was_empty) = (&*commit.key, Pods::default(), 0, emptied.contains(uid));
        last.insert(uid, Rollout { key, spec, generation, runs, was_empty, reported, pods, updated, settling });
    }
    last
}

fn pods_change<'a>(
    world: &World<'_>,
    commit: &'a Commit,
    deployments: &BTreeMap<&'a str, &'a str>,
    rollouts: &mut BTreeMap<&'a str, Rollout<'a>>,
) {
    let (old, new) = commit.pods();
    let is_displaced = old.is_some_and(|pod| world.is_displaced(pod, commit.at_ns));
    let mut touched: BTreeSet<&str> = BTreeSet::new();
    for (pod, times) in [(old, -1), (new, 1)] {
        let Some((pod, set)) = pod.and_then(|pod| Some((pod, controller_uid(pod)?))) else { continue };
        let Some(uid) = deployments.get(set).copied() else { continue };
        let Some(rollout) = rollouts.get_mut(uid) else { continue };
        if touched.insert(uid) {
            rollout.exclusion(world, commit.at_ns);
        }
        if is_displaced {
            rollout.settling.not_before(commit.at_ns);
        }
        rollout.pods.add(Pods::of(pod), times);
        rollout.updated += times * i64::from(is_updated(pod, rollout.spec));
    }
    for uid in touched {
        if let Some(rollout) = rollouts.get_mut(uid) {
            rollout.settle(commit.at_ns);
        }
    }
}

fn is_updated(pod: &Pod, spec: &DeploymentSpec) -> bool {
    is_active(pod) && is_ready(pod) && images(pod.spec.as_deref()) == images(spec.template.spec.as_ref())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cluster::history_builder::ClusterHistoryBuilder;

    const COMPLETE: &str = r#""replicas":1,"updatedReplicas":1,"availableReplicas":1"#;
    const EXCEEDED: &str =
        r#""replicas":1,"conditions":[{"type":"Progressing","status":"False","reason":"ProgressDeadlineExceeded"}]"#;

    /// Stores a Deployment with one pod, a probe interval of ten seconds and a progress deadline of 40 s.
    fn deployment(history: &mut ClusterHistoryBuilder, image: &str, more: &str, observed: u32, status: &str) {
        let json = format!(
            r#"{{"metadata":{{"name":"d","uid":"uid-d","generation":2}},"spec":{{"replicas":1,"progressDeadlineSeconds":40,"selector":{{}},"template":{{"spec":{{"containers":[{{"name":"web","image":"{image}","readinessProbe":{{"periodSeconds":10}}}}]}}}}{more}}},"status":{{"observedGeneration":{observed},{status}}}}}"#
        );
        history.put("apps/deployments/default/d", &json);
    }

    fn pod(history: &mut ClusterHistoryBuilder, image: &str) {
        let owner = r#"{"apiVersion":"apps/v1","kind":"ReplicaSet","name":"r","uid":"uid-r","controller":true}"#;
        let json = format!(
            r#"{{"metadata":{{"name":"a","uid":"uid-a","ownerReferences":[{owner}]}},"spec":{{"containers":[{{"name":"web","image":"{image}"}}]}},"status":{{"conditions":[{{"type":"Ready","status":"True"}}]}}}}"#
        );
        history.put("core/pods/default/a", &json);
    }

    /// A Deployment that is created at 50 s. The quiet phase starts at 100 s.
    fn history(image: &str) -> ClusterHistoryBuilder {
        let mut history = ClusterHistoryBuilder::new();
        history.at(50);
        deployment(&mut history, image, "", 1, COMPLETE);
        let owner = r#"{"apiVersion":"apps/v1","kind":"Deployment","name":"d","uid":"uid-d","controller":true}"#;
        let set = format!(r#"{{"metadata":{{"name":"r","uid":"uid-r","ownerReferences":[{owner}]}}}}"#);
        history.put("apps/replicasets/default/r", &set);
        history
    }

    #[test]
    fn a_rollout_that_is_over_at_the_end_passes() {
        let mut history = history("hollow/web:2");
        pod(&mut history, "hollow/web:2");
        history.at(400);
        deployment(&mut history, "hollow/web:2", "", 2, COMPLETE);
        history.passes(check, Guarantee::C21, 1);
    }

    #[test]
    fn a_rollout_that_is_not_over_or_whose_pods_are_old_is_flagged() {
        let mut old = history("hollow/web:2");
        pod(&mut old, "hollow/web:1");
        deployment(&mut old, "hollow/web:2", "", 2, COMPLETE);
        old.flags(check, "(now 1 active, 0 updated and ready; status: Complete)");
        let mut unheard = history("hollow/web:2");
        pod(&mut unheard, "hollow/web:2");
        unheard.flags(check, "status: Underway");
        let mut exceeded = history("hollow/web:2");
        deployment(&mut exceeded, "hollow/web:2", "", 2, EXCEEDED);
        exceeded.flags(check, "status: Exceeded");
    }

    #[test]
    fn a_template_that_cannot_run_must_be_reported() {
        let report = |at: u64| {
            let mut history = history("hollow/missing:2");
            history.at(at);
            deployment(&mut history, "hollow/missing:2", "", 2, EXCEEDED);
            history
        };
        report(200).passes(check, Guarantee::C21, 1);
        history("hollow/missing:2").flags(check, "nothing was pending from 140 s on");
    }

    #[test]
    fn a_rollout_that_completed_at_zero_replicas_has_no_deadline() {
        let scaled_from = |replicas: u32| {
            let mut history = history("hollow/missing:2");
            let spec = format!(r#""replicas":{replicas},"selector":{{}},"template":{{}}"#);
            history
                .put("apps/deployments/default/d", &format!(r#"{{"metadata":{{"uid":"uid-d"}},"spec":{{{spec}}}}}"#));
            let condition = r#"{"type":"Progressing","status":"True","reason":"NewReplicaSetAvailable"}"#;
            let status = format!(r#""replicas":1,"updatedReplicas":1,"conditions":[{condition}]"#);
            deployment(&mut history, "hollow/missing:2", "", 2, &status);
            history
        };
        scaled_from(0).passes(check, Guarantee::C21, 1);
        scaled_from(2).flags(check, "status: Underway");
    }

    #[test]
    fn paused_deleted_and_recent_rollouts_are_not_judged() {
        let mut paused = history("hollow/web:2");
        deployment(&mut paused, "hollow/web:2", r#","paused":true"#, 1, COMPLETE);
        paused.passes(check, Guarantee::C21, 0);
        let mut gone = history("hollow/web:2");
        gone.delete("apps/deployments/default/d");
        gone.passes(check, Guarantee::C21, 0);
        let mut late = history("hollow/web:2");
        late.at(540);
        deployment(&mut late, "hollow/web:3", "", 1, COMPLETE);
        late.passes(check, Guarantee::C21, 0);
    }
}
