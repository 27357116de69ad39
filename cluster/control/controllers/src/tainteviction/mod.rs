//! Taint eviction: deletes pods from nodes that have a NoExecute taint which the pods do not tolerate, or no longer do.
//!
//! ```text
//! Pod, its Node's taints ─▶ deadline: the time when a taint was added + the time that it is tolerated; the first
//!        not reached ─▶ requeue for then        reached ─▶ condition DisruptionTarget, delete by UID
//! ```
//!
//! The toleration period of a taint starts at its `timeAdded`, so that a restart does not extend it; upstream starts
//! when its own process saw the taint. For a pod that was bound later, the period starts with the binding. Otherwise a
//! controller that creates pods with tolerations would see each of them evicted as soon as it is bound. Both times come
//! from other clocks, which may be ahead, so the period starts at the latest when this controller sees the pod under
//! the taint.
//!
//! **Invariant:** a pod is deleted only if the API confirms the node's taints, and only with the UID that was
//! seen (`the_delete_names_the_pod_that_was_seen`).

use crate::taints::{self, NO_EXECUTE};
use crate::{disruption_target, pod};
use api::core::v1::{Node, Pod, Taint};
use api::matching::tolerates;
use api::{ObjectExt, SignedDuration, Timestamp};
use client::{Caches, Controller, Key, Now, Plan, Premise, Watch, Write};
use std::collections::BTreeMap;
use std::time::Duration;

/// Interval between checks of a waiting pod, since the wall clock may jump before the deadline.
const RECHECK_INTERVAL: Duration = Duration::from_secs(60);

/// The controller. It remembers which pods wait, so that it can report a cancelled eviction, and since which. It may
/// lose both.
#[derive(Default)]
pub struct TaintEviction {
    waiting: BTreeMap<Key, Waiting>,
}

struct Waiting {
    uid: String,
    /// The node's NoExecute taints, each with the monotonic time at which the pod was first seen under it.
    seen: Vec<(Taint, Duration)>,
}

/// The time at which a pod is evicted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Deadline {
    /// It is not evicted.
    Never,
    /// It is evicted at this time.
    At(Timestamp),
    /// It is evicted now, because it does not tolerate a taint at all.
    Now,
}

impl Controller for TaintEviction {
    fn name(&self) -> &'static str {
        "taint-eviction-controller"
    }

    fn watches(&self) -> Vec<Watch> {
        let on_tainted = |caches: &Caches, pod: &Pod| {
            let node = caches.get::<Node>("", pod::node(pod));
            node.filter(|node| evicts(node)).map(|_| Key::of(pod)).into_iter().collect()
        };
        vec![Watch::map::<Pod>(on_tainted), Watch::map::<Node>(pods_of_tainted)]
    }

    fn restart(&mut self) {
        self.waiting.clear();
    }

    fn reconcile(&mut self, caches: &Caches, key: &Key, now: Now) -> Plan {
        let pod = caches.get::<Pod>(&key.namespace, &key.name);
        let node = pod.and_then(|pod| caches.get::<Node>("", pod::node(pod)));
        let (Some(pod), Some(node)) = (pod, node) else {
            self.waiting.remove(key);
            return Plan::nothing();
        };
        let known = self.waiting.get(key).filter(|waiting| waiting.uid == pod.uid());
        let seen = first_seen(node, known, now.monotonic);
        let by_wall =
            |seen: &Duration| now.wall.saturating_sub(now.monotonic.saturating_sub(*seen)).unwrap_or(now.wall);
        let taints = seen.iter().map(|(taint, seen)| (taint, by_wall(seen)));
        let deadline = if pod::is_active(pod) { deadline(pod, taints) } else { Deadline::Never };
        let mut plan = plan(pod, node, deadline, now.wall);
        match deadline {
            Deadline::Never => {
                if self.waiting.remove(key).is_some_and(|waiting| waiting.uid == pod.uid()) && pod::is_active(pod) {
                    mark::sometimes!("an eviction was called off");
                    let message = format!("Cancelling deletion of Pod {}/{}", pod.namespace(), pod.name());
                    plan.note(&**pod, "TaintManagerEviction", message);
                }
            }
            Deadline::At(_) | Deadline::Now => {
                self.waiting.insert(key.clone(), Waiting { uid: pod.uid().to_owned(), seen });
            }
        }
        plan
    }
}

/// Returns the node's NoExecute taints, each with the monotonic time since which the pod is known to be under it.
fn first_seen(node: &Node, known: Option<&Waiting>, now: Duration) -> Vec<(Taint, Duration)> {
    let before = |taint: &Taint| known?.seen.iter().find(|(seen, _)| seen == taint).cloned();
    let evicting = taints::of(node).iter().filter(|taint| taint.effect == NO_EXECUTE);
    evicting.map(|taint| before(taint).unwrap_or_else(|| (taint.clone(), now))).collect()
}

/// Returns whether the node has a NoExecute taint.
fn evicts(node: &Node) -> bool {
    taints::of(node).iter().any(|taint| taint.effect == NO_EXECUTE)
}

/// Returns the pods to reconcile after a change of a node: none if it has no NoExecute taint.
fn pods_of_tainted(caches: &Caches, node: &Node) -> Vec<Key> {
    if !evicts(node) {
        return Vec::new();
    }
    let here = caches.pods_on(node.name()).filter(|pod| pod::is_active(pod));
    here.map(|pod| Key::of(&**pod)).collect()
}

/// Returns the time at which a pod is evicted by these NoExecute taints. Each comes with the time at which the pod was
/// first seen under it.
pub fn deadline<'a>(pod: &Pod, taints: impl IntoIterator<Item = (&'a Taint, Timestamp)>) -> Deadline {
    let tolerations = pod.spec.as_ref().and_then(|spec| spec.tolerations.as_deref()).unwrap_or_default();
    let bound = pod::condition(pod, "PodScheduled").filter(|condition| condition.status == "True");
    let bound = bound.and_then(|condition| condition.last_transition_time.as_ref()).map(|time| time.0);
    let mut first: Option<Timestamp> = None;
    for (taint, seen) in taints {
        let Some(toleration) = tolerations.iter().find(|toleration| tolerates(toleration, taint)) else {
            return Deadline::Now;
        };
        let Some(seconds) = toleration.toleration_seconds else { continue };
        let added = taint.time_added.as_ref().map_or(seen, |time| time.0);
        let from = bound.map_or(added, |bound| added.max(bound)).min(seen);
        let end = from.saturating_add(SignedDuration::from_secs(seconds.max(0))).unwrap_or(Timestamp::MAX);
        first = Some(first.map_or(end, |first| first.min(end)));
    }
    first.map_or(Deadline::Never, Deadline::At)
}

/// Plans what to do about a pod with this deadline.
fn plan(pod: &Pod, node: &Node, deadline: Deadline, now: Timestamp) -> Plan {
    let mut plan = Plan::nothing();
    match deadline {
        Deadline::Never => return plan,
        Deadline::At(end) if now < end => {
            let left = Duration::try_from(end.duration_since(now)).unwrap_or_default();
            plan.requeue(left.min(RECHECK_INTERVAL));
            plan.wait(format!("a taint is tolerated until {end}"));
            return plan;
        }
        Deadline::At(_) => mark::sometimes!("a toleration ran out"),
        Deadline::Now => mark::sometimes!("a taint is not tolerated"),
    }
    const MESSAGE: &str = "Taint manager: deleting due to NoExecute taint";
    let mut marked = pod.clone();
    let marked =
        disruption_target::mark_disrupted(&mut marked, "DeletionByTaintManager", MESSAGE, now).then_some(&marked);
    plan.writes = disruption_target::mark_and_delete(marked, Write::delete(pod), Some(Premise::unchanged(node)));
    let message = format!("Marking for deletion Pod {}/{}", pod.namespace(), pod.name());
    plan.note(pod, "TaintManagerEviction", message);
    plan
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fake::Fake;
    use api::core::v1::{NodeSpec, PodCondition, PodSpec, PodStatus, Toleration};
    use api::{ObjectMeta, Time};
    use client::Verb;
    use expect_test::{Expect, expect};

    fn at(second: i64) -> Timestamp {
        Timestamp::from_second(second).unwrap()
    }

    fn now(second: i64) -> Now {
        Now { wall: at(second), monotonic: Duration::from_secs(second as u64) }
    }

    /// Parses a taint: `key@second`, or `key` without a time.
    fn a_taint(text: &str) -> Taint {
        let (key, second) = text.split_once('@').map_or((text, None), |(key, second)| (key, Some(second)));
        let time_added = second.map(|second| Time(at(second.parse().unwrap())));
        Taint { key: key.to_owned(), effect: NO_EXECUTE.to_owned(), time_added, value: None }
    }

    /// Parses a toleration: `key:seconds`, or `key` for no limit. `*` tolerates every key.
    fn a_toleration(text: &str) -> Toleration {
        let (key, seconds) = text.split_once(':').map_or((text, None), |(key, seconds)| (key, Some(seconds)));
        Toleration {
            key: (key != "*").then(|| key.to_owned()),
            operator: Some("Exists".to_owned()),
            toleration_seconds: seconds.map(|seconds| seconds.parse().unwrap()),
            ..Toleration::default()
        }
    }

    fn a_pod(tolerations: &str) -> Pod {
        Pod {
            metadata: ObjectMeta {
                name: Some("p".to_owned()),
                namespace: Some("default".to_owned()),
                ..ObjectMeta::default()
            },
            spec: Some(PodSpec {
                node_name: Some("n".to_owned()),
                tolerations: Some(tolerations.split_whitespace().map(a_toleration).collect()),
                ..PodSpec::default()
            }),
            status: None,
        }
    }

    fn a_node(taints: &str) -> Node {
        Node {
            metadata: ObjectMeta { name: Some("n".to_owned()), ..ObjectMeta::default() },
            spec: Some(NodeSpec {
                taints: Some(taints.split_whitespace().map(a_taint).collect()),
                ..NodeSpec::default()
            }),
            status: None,
        }
    }

    fn check(taints: &str, tolerations: &str, expect: Expect) {
        let taints: Vec<Taint> = taints.split_whitespace().map(a_taint).collect();
        let text = match deadline(&a_pod(tolerations), taints.iter().map(|taint| (taint, at(1_000)))) {
            Deadline::Never => "never".to_owned(),
            Deadline::At(end) => end.as_second().to_string(),
            Deadline::Now => "now".to_owned(),
        };
        expect.assert_eq(&text);
    }

    #[test]
    fn the_earliest_toleration_expiry_counts_from_when_its_taint_was_added() {
        check("a@100", "a:300", expect!["400"]);
        check("a@100 b@200", "a:300 b:10", expect!["210"]);
        check("a@100 b@200", "a b:10", expect!["210"]);
        check("a@100", "a", expect!["never"]);
        check("a@100", "*", expect!["never"]);
        check("a@100", "b:10", expect!["now"]);
        check("a@100 b@100", "a:300", expect!["now"]);
        check("a@100", "a:-5", expect!["100"]);
        check("a", "a:10", expect!["1010"]);
        check("a@5000", "a:10", expect!["1010"]);
        check("", "", expect!["never"]);
    }

    #[test]
    fn toleration_of_a_pod_bound_later_starts_at_its_binding() {
        let mut pod = a_pod("a:10");
        let bound = PodCondition {
            type_: "PodScheduled".to_owned(),
            status: "True".to_owned(),
            last_transition_time: Some(Time(at(500))),
            ..PodCondition::default()
        };
        pod.status = Some(PodStatus { conditions: Some(vec![bound]), ..PodStatus::default() });
        assert_eq!(deadline(&pod, [(&a_taint("a@100"), at(600))]), Deadline::At(at(510)));
        // The clock of the server that bound it was ahead.
        assert_eq!(deadline(&pod, [(&a_taint("a@100"), at(200))]), Deadline::At(at(210)));
    }

    fn log(plan: &Plan) -> String {
        let mut lines: Vec<String> = plan.writes.iter().map(ToString::to_string).collect();
        lines.extend(plan.notes.iter().map(|note| format!("{}: {}", note.reason, note.message)));
        lines.extend(plan.requeue_after.map(|wait| format!("again in {wait:?}")));
        lines.join("\n")
    }

    #[test]
    fn a_pod_waits_for_its_time_is_marked_and_deleted_once() {
        let mut fake = Fake::new();
        fake.put(a_node("a@100"));
        fake.put(a_pod("a:300"));
        let mut controller = TaintEviction::default();
        let key = Key::new("default", "p");
        let caches = fake.caches.clone();
        expect!["again in 60s"].assert_eq(&log(&controller.reconcile(&caches, &key, now(110))));
        expect!["again in 1s"].assert_eq(&log(&controller.reconcile(&caches, &key, now(399))));
        let plan = controller.reconcile(&caches, &key, now(400));
        expect![[r#"
            update pods/status default/p
            delete pods default/p
            TaintManagerEviction: Marking for deletion Pod default/p"#]]
        .assert_eq(&log(&plan));
        fake.perform(&plan).unwrap();
        expect![""].assert_eq(&log(&controller.reconcile(&fake.caches, &key, now(401))));
        let pod = fake.caches.get::<Pod>("default", "p").unwrap();
        assert_eq!(pod::condition(pod, "DisruptionTarget").unwrap().reason.as_deref(), Some("DeletionByTaintManager"));
    }

    #[test]
    fn each_taint_without_a_time_counts_from_when_it_was_seen_however_the_clock_is_set() {
        let mut fake = Fake::new();
        fake.put(a_node("a"));
        fake.put(a_pod("a:50 b:10"));
        let (mut controller, key) = (TaintEviction::default(), Key::new("default", "p"));
        controller.reconcile(&fake.caches, &key, Now { wall: at(9_000), ..now(100) });
        expect!["again in 30s"].assert_eq(&log(&controller.reconcile(&fake.caches, &key, now(120))));
        fake.put(a_node("a b"));
        expect!["again in 10s"].assert_eq(&log(&controller.reconcile(&fake.caches, &key, now(125))));
    }

    #[test]
    fn an_eviction_is_cancelled_when_the_taint_is_removed() {
        let mut fake = Fake::new();
        fake.put(a_node("a@100"));
        fake.put(a_pod("a:300"));
        let mut controller = TaintEviction::default();
        let key = Key::new("default", "p");
        controller.reconcile(&fake.caches, &key, now(110));
        fake.put(a_node(""));
        let plan = controller.reconcile(&fake.caches, &key, now(500));
        expect!["TaintManagerEviction: Cancelling deletion of Pod default/p"].assert_eq(&log(&plan));
        assert_eq!(controller.reconcile(&fake.caches, &key, now(501)), Plan::nothing());
    }

    #[test]
    fn the_delete_names_the_pod_that_was_seen() {
        let mut fake = Fake::new();
        fake.put(a_node("a@100"));
        let seen = fake.put(a_pod(""));
        let plan = TaintEviction::default().reconcile(&fake.caches, &Key::new("default", "p"), now(110));
        assert!(plan.writes.iter().all(|write| match &write.verb {
            Verb::Delete { uid, .. } => uid.as_deref() == Some(seen.uid()),
            Verb::Update { body, .. } => body.contains(seen.resource_version()),
            Verb::Create { .. } | Verb::Patch { .. } | Verb::CreateSubresource { .. } => false,
        }));
        fake.remove::<Pod>("default", "p");
        fake.put(a_pod(""));
        assert!(fake.perform(&plan).is_err());
        assert!(!fake.caches.get::<Pod>("default", "p").unwrap().is_terminating());
    }
}
