//! C19: a ReplicaSet or Deployment converges to its desired number of ready pods. It never creates more than the
//! largest number desired since the version that its controller has read.

use crate::cluster::facts::controller_uid;
use crate::cluster::workload_facts::{
    BACKOFF_NS, Bounds, Pods, Settling, can_run, deployments_of_sets, is_being_deleted, min_ready_ns, set_observed,
    set_of, set_size, uid_of,
};
use crate::cluster::{Commit, Object, World};
use crate::findings::Findings;
use faults::Ns;
use record::{Guarantee, Verdict};
use std::collections::{BTreeMap, BTreeSet};

pub(crate) fn check(world: &World<'_>) -> Verdict {
    let mut findings = Findings::of(Guarantee::C19);
    overshoot(world, &mut findings);
    settle(world, &mut findings);
    findings.verdict()
}

/// Checks that a ReplicaSet never overshoots: whenever a pod is created for it, it has at most `most` active pods.
///
/// `most` is the largest size that the controller may have planned with, minus the pods lost since:
/// - A version of the set with another size raises `most` to this size, but never lowers it, because the plan may be
///   older.
/// - A status that reports the newest generation lowers `most` to the size in that version. The controller writes this
///   status before the creates of the same plan, and its next plan waits until the status is in its cache.
/// - A lost pod lowers `most` by one, down to the wanted size, because a plan made with an older version counted this
///   pod. Had that plan seen the loss, it would have written a new status first, and that write succeeds only on the
///   version that the plan read. The exception is a set whose pod count equals that in its status again: then a plan
///   writes no status, and may be based on any size since the last reported one.
///
/// So a plan that is in flight while its set is scaled down stays within `most`, but a controller that forgets its own
/// creates exceeds it.
fn overshoot(world: &World<'_>, findings: &mut Findings) {
    #[derive(Default)]
    struct Set {
        wanted: i64,
        most: i64,
        active: i64,
        /// The largest size since a status last reported the newest generation, and the pod count in the status.
        largest: i64,
        reported: i64,
    }
    let mut sets: BTreeMap<&str, Set> = BTreeMap::new();
    for commit in world.commits {
        if let Some(Object::ReplicaSet(set)) = commit.new.as_deref() {
            let state = sets.entry(uid_of(&set.metadata)).or_default();
            state.wanted = set_size(set);
            state.most = if set_observed(set) { state.wanted } else { state.most.max(state.wanted) };
            state.largest = if set_observed(set) { state.wanted } else { state.largest.max(state.wanted) };
            state.reported = set.status.as_ref().map_or(0, |status| status.replicas.into());
        }
        let (old, new) = commit.pods();
        if set_of(old) != set_of(new) || commit.creates() {
            if let Some(state) = set_of(old).and_then(|set| sets.get_mut(set)) {
                state.active -= 1;
                let needs_no_status = state.active == state.reported;
                state.most = if needs_no_status { state.largest } else { state.wanted.max(state.most - 1) };
            }
            if let Some(state) = set_of(new).and_then(|set| sets.get_mut(set)) {
                state.active += 1;
            }
        }
        let Some(set) = new.filter(|_| commit.creates()).and_then(controller_uid) else { continue };
        let Some(Set { wanted, most, active, .. }) = sets.get(set) else { continue };
        findings.tested(1);
        if active > most {
            let text = format!(
                "{} was created for set {set} at revision {} as one of {active} active pods, but at most {most} were \
                 wanted (now {wanted})",
                commit.key, commit.revision
            );
            findings.violated(commit.at_ns, text);
        }
    }
}

/// The progress of a ReplicaSet or Deployment towards the right number of ready pods.
struct Owner<'a> {
    key: &'a str,
    wanted: i64,
    /// False if it cannot run, is paused, or is being deleted.
    judged: bool,
    pods: Pods,
    /// `minReadySeconds` of a Deployment, by which a new pod delays the next step of its rollout.
    min_ready_seconds: Option<i32>,
    /// True if it never had pods and wants none.
    idle: bool,
    settling: Settling,
}

impl<'a> Owner<'a> {
    fn new(key: &'a str) -> Self {
        let (wanted, pods, settling) = (0, Pods::default(), Settling::default());
        Self { key, wanted, judged: false, pods, min_ready_seconds: None, idle: true, settling }
    }

    /// Discounts the time until now if some pods could not become ready. Must be called before a change is applied.
    fn exclusion(&mut self, world: &World<'_>, at_ns: Ns) {
        if self.pods.unplaced > 0 {
            self.settling.not_before(at_ns);
        }
        if self.pods.backing_off > 0 {
            self.settling.not_before(at_ns.min(world.quiet_ns.saturating_add(BACKOFF_NS)));
        }
    }

    fn wants(&mut self, at_ns: Ns, wanted: i64) {
        if wanted != self.wanted {
            self.wanted = wanted;
            self.settling.not_before(at_ns);
        }
    }

    /// Updates the condition after a change.
    fn settle(&mut self, at_ns: Ns) {
        let Pods { active, ready, .. } = self.pods;
        self.idle &= active == 0 && self.wanted == 0;
        self.settling.is(at_ns, active == self.wanted && ready == self.wanted);
    }
}

/// Checks that each ReplicaSet and Deployment has as many active pods as it wants at the end of the trial, all ready.
/// Pods are counted as stored, not as in any status. Paused Deployments and templates that cannot run are skipped.
///
/// Work is pending after a change of the size or a step of a rollout, while a crashed container waits for its restart,
/// while a pod fits on no node (see C18), and when a cloud removes a pod's node.
fn settle(world: &World<'_>, findings: &mut Findings) {
    let deployments = deployments_of_sets(world);
    let mut owners: BTreeMap<&str, Owner<'_>> = BTreeMap::new();
    for commit in world.commits {
        if let Some(gone) = commit.old.as_deref().filter(|_| commit.removes()) {
            owners.remove(gone.uid());
        }
        match commit.new.as_deref() {
            Some(Object::ReplicaSet(set)) => {
                let owner = owners.entry(uid_of(&set.metadata)).or_insert_with(|| Owner::new(&commit.key));
                let step = owner.wanted != set_size(set);
                owner.wants(commit.at_ns, set_size(set));
                let template = set.spec.as_ref().and_then(|spec| spec.template.as_ref());
                owner.judged = can_run(template) && !is_being_deleted(&set.metadata);
                owner.settle(commit.at_ns);
                let deployment = deployments.get(uid_of(&set.metadata)).and_then(|uid| owners.get_mut(uid));
                if let Some(deployment) = deployment.filter(|_| step) {
                    deployment.settling.not_before(commit.at_ns);
                }
            }
            Some(Object::Deployment(deployment)) => {
                let Some(spec) = &deployment.spec else { continue };
                let bounds = Bounds::of(spec);
                let owner = owners.entry(uid_of(&deployment.metadata)).or_insert_with(|| Owner::new(&commit.key));
                owner.wants(commit.at_ns, bounds.replicas);
                let judged = can_run(Some(&spec.template)) && !bounds.paused && !is_being_deleted(&deployment.metadata);
                if judged && !owner.judged {
                    owner.settling.not_before(commit.at_ns);
                }
                (owner.judged, owner.min_ready_seconds) = (judged, spec.min_ready_seconds);
                owner.settle(commit.at_ns);
            }
            _ => pods_change(world, commit, &deployments, &mut owners),
        }
    }
    let ended_ns = world.record.ended_ns;
    for owner in owners.values_mut().filter(|owner| owner.judged && !owner.idle) {
        owner.exclusion(world, ended_ns);
        let (key, wanted, Pods { active, ready, .. }) = (owner.key, owner.wanted, owner.pods);
        let says = || format!("{key} wants {wanted} ready pods, but at the end has {active}, {ready} of them ready");
        owner.settling.judge(world, min_ready_ns(world, owner.min_ready_seconds), findings, says);
    }
}

/// Applies the change of a pod to its ReplicaSet and its Deployment.
fn pods_change<'a>(
    world: &World<'_>,
    commit: &'a Commit,
    deployments: &BTreeMap<&'a str, &'a str>,
    owners: &mut BTreeMap<&'a str, Owner<'a>>,
) {
    let (old, new) = commit.pods();
    let is_displaced = old.is_some_and(|pod| world.is_displaced(pod, commit.at_ns));
    let mut touched: BTreeSet<&str> = BTreeSet::new();
    for (pod, times) in [(old, -1), (new, 1)] {
        let Some((pod, set)) = pod.and_then(|pod| Some((pod, controller_uid(pod)?))) else { continue };
        for uid in [Some(set), deployments.get(set).copied()].into_iter().flatten() {
            let Some(owner) = owners.get_mut(uid) else { continue };
            if touched.insert(uid) {
                owner.exclusion(world, commit.at_ns);
            }
            if is_displaced {
                owner.settling.not_before(commit.at_ns);
            }
            owner.pods.add(Pods::of(pod), times);
        }
    }
    for uid in touched {
        if let Some(owner) = owners.get_mut(uid) {
            owner.settle(commit.at_ns);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cluster::history_builder::ClusterHistoryBuilder;

    const READY: &str = r#""conditions":[{"type":"Ready","status":"True"}]"#;

    fn set(history: &mut ClusterHistoryBuilder, replicas: u32, generation: u32, observed: u32) {
        let json = format!(
            r#"{{"metadata":{{"name":"r","uid":"uid-r","generation":{generation},"ownerReferences":[{{"apiVersion":"apps/v1","kind":"Deployment","name":"d","uid":"uid-d","controller":true}}]}},"spec":{{"replicas":{replicas},"selector":{{}}}},"status":{{"replicas":0,"observedGeneration":{observed}}}}}"#
        );
        history.put("apps/replicasets/default/r", &json);
    }

    fn deployment(history: &mut ClusterHistoryBuilder, replicas: u32, image: &str, paused: bool) {
        let json = format!(
            r#"{{"metadata":{{"name":"d","uid":"uid-d"}},"spec":{{"replicas":{replicas},"paused":{paused},"selector":{{}},"template":{{"spec":{{"containers":[{{"name":"web","image":"{image}"}}]}}}}}}}}"#
        );
        history.put("apps/deployments/default/d", &json);
    }

    fn pod(history: &mut ClusterHistoryBuilder, name: &str, status: &str) {
        let json = format!(
            r#"{{"metadata":{{"name":"{name}","uid":"uid-{name}","ownerReferences":[{{"apiVersion":"apps/v1","kind":"ReplicaSet","name":"r","uid":"uid-r","controller":true}}]}},"status":{{{status}}}}}"#
        );
        history.put(&format!("core/pods/default/{name}"), &json);
    }

    /// A ReplicaSet of three pods that is scaled to one while its controller's plan is in flight.
    fn scaled_down() -> ClusterHistoryBuilder {
        let mut history = ClusterHistoryBuilder::new();
        set(&mut history, 3, 1, 0);
        set(&mut history, 3, 1, 1);
        pod(&mut history, "a", READY);
        pod(&mut history, "b", READY);
        set(&mut history, 1, 2, 1);
        history
    }

    #[test]
    fn plan_in_flight_may_continue() {
        let mut history = scaled_down();
        pod(&mut history, "c", "");
        history.delete("core/pods/default/b").delete("core/pods/default/c");
        set(&mut history, 1, 2, 2);
        history.passes(check, Guarantee::C19, 4);
    }

    #[test]
    fn exceeding_the_largest_size_is_flagged() {
        let mut history = scaled_down();
        pod(&mut history, "c", "");
        pod(&mut history, "d", "");
        history.flags(
            check,
            "core/pods/default/d was created for set uid-r at revision 8 as one of 4 active pods, but at most 3",
        );
    }

    #[test]
    fn create_after_observing_a_scale_down_is_flagged() {
        let mut history = scaled_down();
        set(&mut history, 1, 2, 2);
        pod(&mut history, "c", "");
        history.flags(check, "as one of 3 active pods, but at most 1 were wanted (now 1)");
    }

    #[test]
    fn pods_lost_during_a_plan_lower_the_limit() {
        let mut history = scaled_down();
        history.delete("core/pods/default/a");
        pod(&mut history, "c", READY);
        pod(&mut history, "d", READY);
        history.flags(
            check,
            "core/pods/default/d was created for set uid-r at revision 9 as one of 3 active pods, but at most 2",
        );
    }

    #[test]
    fn a_plan_that_finds_the_status_right_may_have_the_old_size() {
        let mut history = scaled_down();
        history.delete("core/pods/default/a").delete("core/pods/default/b");
        for name in ["c", "d", "e"] {
            pod(&mut history, name, READY);
        }
        history.delete("core/pods/default/d").delete("core/pods/default/e");
        history.passes(check, Guarantee::C19, 6);
    }

    /// A Deployment with one pod that becomes ready after `s` seconds. The quiet phase starts at 100 s.
    fn ready_at(s: u64, status: &str) -> ClusterHistoryBuilder {
        let mut history = ClusterHistoryBuilder::new();
        deployment(&mut history, 1, "hollow/web:1", false);
        set(&mut history, 1, 1, 1);
        pod(&mut history, "a", status);
        history.at(s);
        pod(&mut history, "a", READY);
        history
    }

    #[test]
    fn pods_that_are_ready_at_the_end_pass() {
        ready_at(400, "").passes(check, Guarantee::C19, 3);
    }

    #[test]
    fn an_unready_pod_is_flagged_unless_something_is_pending_for_it() {
        let is_flagged = |status: &str, ended_s| {
            let mut history = ready_at(110, "");
            pod(&mut history, "a", status);
            history.record.ended_ns = crate::history_builder::seconds(ended_s);
            !history.read(check).violations.is_empty()
        };
        let backing_off = r#""containerStatuses":[{"name":"web","image":"i","imageID":"i","ready":false,"restartCount":1,"state":{"waiting":{"reason":"CrashLoopBackOff"}}}]"#;
        let unplaced = r#""conditions":[{"type":"PodScheduled","status":"False","reason":"Unschedulable"}]"#;
        let cases = [("", 200), (backing_off, 460), (backing_off, 461), (unplaced, 600)];
        assert_eq!(cases.map(|(status, ended_s)| is_flagged(status, ended_s)), [true, false, true, false]);
    }

    #[test]
    fn missing_pods_are_flagged() {
        let mut few = ready_at(110, "");
        few.at(200);
        deployment(&mut few, 2, "hollow/web:1", false);
        few.flags(check, "deployments/default/d wants 2 ready pods, but at the end has 1, 1 of them ready");
    }

    #[test]
    fn broken_paused_and_recent_deployments_are_not_judged() {
        for (image, paused) in [("hollow/missing:2", false), ("hollow/web:2", true)] {
            let mut history = ready_at(110, "");
            history.at(200);
            deployment(&mut history, 2, image, paused);
            history.passes(check, Guarantee::C19, 2);
        }
        let mut history = ready_at(110, "");
        history.at(560);
        deployment(&mut history, 2, "hollow/web:1", false);
        history.passes(check, Guarantee::C19, 2);
    }
}
