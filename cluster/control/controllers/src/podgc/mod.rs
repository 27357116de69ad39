//! Pod garbage collection: removes pods that no kubelet or other controller removes.
//!
//! | pod | action |
//! |---|---|
//! | bound to a node that does not exist, for 40 s | marked Failed and DisruptionTarget, deleted without grace |
//! | terminating, bound to no node | the same without the condition |
//! | terminating, on an unready node that is marked out of service | the same without the condition |
//! | terminated, beyond the threshold | deleted, evicted ones first, then the oldest |
//!
//! Only this process knows for how long a node has been missing, so a new leader waits again.
//!
//! **Invariant:** every delete names the UID that was checked (`a_new_pod_of_the_same_name_is_not_deleted`).

use crate::taints::{self, NO_EXECUTE, NO_SCHEDULE, OUT_OF_SERVICE};
use crate::{Config, disruption_target, lag, pod};
use api::core::v1::{Node, Pod};
use api::{ObjectExt, is_node_ready};
use client::{By, Caches, Controller, Key, Now, Plan, Premise, Watch, Write};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

/// Time for which a node must be missing. If its object was deleted by mistake, the kubelet registers the node again.
const QUARANTINE: Duration = Duration::from_secs(40);
/// Limit on deletes of terminated pods per plan: a plan is a list in memory, and the next one follows at once.
const MAX_DELETES_PER_PLAN: usize = 100;

/// The controller. Its keys are pods, plus one key for all terminated pods.
pub struct PodGc {
    /// Number of terminated pods that are kept; 0 for no limit.
    threshold: usize,
    /// Nodes that have pods but do not exist, with the time since which they are missing.
    missing: BTreeMap<String, Duration>,
}

impl PodGc {
    /// Creates the controller, which knows of no missing node yet.
    pub fn new(config: &Config) -> Self {
        Self { threshold: config.terminated_pod_threshold, missing: BTreeMap::new() }
    }
}

impl Controller for PodGc {
    fn name(&self) -> &'static str {
        "pod-garbage-collector-controller"
    }

    fn watches(&self) -> Vec<Watch> {
        vec![Watch::map::<Pod>(keys_of_pod), Watch::map::<Node>(keys_of_node)]
    }

    fn restart(&mut self) {
        self.missing.clear();
    }

    fn reconcile(&mut self, caches: &Caches, key: &Key, now: Now) -> Plan {
        if *key == terminated_pods_key() {
            let pods: Vec<&Arc<Pod>> = caches.related::<Pod>(By::Terminal).collect();
            return plan_terminated(&pods, self.threshold);
        }
        let Some(pod) = caches.get::<Pod>(&key.namespace, &key.name) else { return Plan::nothing() };
        let node = caches.get::<Node>("", pod::node(pod)).map(|node| &**node);
        let missing = self.missing_for(caches, pod, now.monotonic);
        plan(pod, node, missing, caches.revision(Node::resource()), now)
    }
}

/// Returns the key for the terminated pods of the whole cluster.
fn terminated_pods_key() -> Key {
    Key::new("", "")
}

/// Returns the keys to reconcile after a change of a pod: its own if the pod may have to be removed, and the key for
/// all terminated pods if it has terminated.
fn keys_of_pod(caches: &Caches, pod: &Pod) -> Vec<Key> {
    let mut keys = Vec::new();
    let node = pod::node(pod);
    if pod.is_terminating() || (!node.is_empty() && caches.get::<Node>("", node).is_none()) {
        keys.push(Key::of(pod));
    }
    if pod::is_terminal(pod) {
        keys.push(terminated_pods_key());
    }
    keys
}

/// Returns the keys of all pods on a deleted node, or of the terminating pods on one that is out of service.
fn keys_of_node(caches: &Caches, node: &Node) -> Vec<Key> {
    let gone = caches.get::<Node>("", node.name()).is_none_or(|now| now.uid() != node.uid());
    if !gone && !is_out_of_service(node) {
        return Vec::new();
    }
    let here = caches.pods_on(node.name()).filter(|pod| gone || pod.is_terminating());
    here.map(|pod| Key::of(&**pod)).collect()
}

impl PodGc {
    /// Returns the time for which a pod's node has been missing, or `None` if it exists or the pod has none.
    fn missing_for(&mut self, caches: &Caches, pod: &Pod, now: Duration) -> Option<Duration> {
        let node = pod::node(pod);
        if node.is_empty() {
            return None;
        }
        if caches.get::<Node>("", node).is_some() {
            self.missing.remove(node);
            return None;
        }
        if !self.missing.contains_key(node) {
            // Forgets missing nodes that have no pods left.
            self.missing.retain(|name, _| caches.pods_on(name).next().is_some());
            self.missing.insert(node.to_owned(), now);
        }
        self.missing.get(node).map(|since| now.saturating_sub(*since))
    }
}

/// Plans what to do about a pod whose node has been `missing` for this time. `known` is the revision of the node cache.
fn plan(pod: &Pod, node: Option<&Node>, missing: Option<Duration>, known: i64, now: Now) -> Plan {
    let mut plan = Plan::nothing();
    // The pod is already being force-deleted, so only finalizers hold it. A Job's finalizer waits for it to terminate.
    let forced = pod.is_terminating() && pod.metadata.deletion_grace_period_seconds == Some(0);
    if forced && pod::is_terminal(pod) {
        return plan;
    }
    if pod.is_terminating() && pod::node(pod).is_empty() {
        mark::sometimes!("a pod ended before it was bound");
        plan.writes = force(pod, None, None, now);
    } else if let Some(missing) = missing {
        if missing < QUARANTINE {
            plan.wait(format!("node {} has been missing for {} s", pod::node(pod), missing.as_secs()));
            plan.requeue(QUARANTINE - missing);
        } else if pod.resource_version().parse::<i64>().is_ok_and(|version| version > known) {
            plan.wait("waiting for the cache of nodes");
            plan.requeue(lag::RETRY);
        } else {
            mark::sometimes!("a pod's node is gone");
            let cause = Premise::absent(Node::resource(), "", pod::node(pod));
            plan.writes = force(pod, Some(cause), Some("PodGC: node no longer exists"), now);
        }
    } else if pod.is_terminating() && node.is_some_and(|node| is_out_of_service(node) && !is_node_ready(node)) {
        mark::sometimes!("a pod cannot end on a node out of service");
        plan.writes = force(pod, node.map(Premise::unchanged), None, now);
    }
    plan
}

/// Marks a pod as failed, unless it has terminated, and deletes it without a grace period.
fn force(pod: &Pod, cause: Option<Premise>, disrupted: Option<&str>, now: Now) -> Vec<Write> {
    let failed = (!pod::is_terminal(pod)).then(|| {
        let mut failed = pod.clone();
        let status = failed.status.get_or_insert_default();
        status.phase = Some("Failed".to_owned());
        status.observed_generation = pod.metadata.generation;
        if let Some(message) = disrupted {
            disruption_target::mark_disrupted(&mut failed, "DeletionByPodGC", message, now.wall);
        }
        failed
    });
    disruption_target::mark_and_delete(failed.as_ref(), Write::delete(pod).with_grace(0), cause)
}

/// Deletes terminated pods beyond the `threshold`.
fn plan_terminated(pods: &[&Arc<Pod>], threshold: usize) -> Plan {
    let mut ended: Vec<&Pod> = pods.iter().map(|pod| &***pod).filter(|pod| pod::is_terminal(pod)).collect();
    if threshold == 0 || ended.len() <= threshold {
        return Plan::nothing();
    }
    mark::sometimes!("too many pods have ended");
    let too_many = ended.len() - threshold;
    let evicted = |pod: &Pod| pod.status.as_ref().is_some_and(|status| status.reason.as_deref() == Some("Evicted"));
    ended.sort_by_key(|pod| (!evicted(pod), pod.created(), pod.namespace().to_owned(), pod.name().to_owned()));
    let oldest = ended.iter().take(too_many).filter(|pod| !pod.is_terminating()).take(MAX_DELETES_PER_PLAN);
    Plan { writes: oldest.map(|pod| Write::delete(*pod).with_grace(0).independent()).collect(), ..Plan::nothing() }
}

fn is_out_of_service(node: &Node) -> bool {
    [NO_EXECUTE, NO_SCHEDULE].iter().any(|effect| taints::has(node, OUT_OF_SERVICE, effect))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fake::Fake;
    use api::core::v1::{NodeCondition, NodeSpec, NodeStatus, PodSpec, PodStatus, Taint};
    use api::{ObjectMeta, Time, Timestamp};
    use expect_test::{Expect, expect};

    fn now(second: u64) -> Now {
        Now { wall: Timestamp::from_second(1_000_000).unwrap(), monotonic: Duration::from_secs(second) }
    }

    /// Parses a pod: `name@node`, then flags for `T`erminating, `F`ailed, `E`victed.
    fn a_pod(text: &str) -> Pod {
        let (path, flags) = text.split_once(' ').unwrap_or((text, ""));
        let (name, node) = path.split_once('@').unwrap_or((path, ""));
        let has = |flag| flags.contains(flag);
        Pod {
            metadata: ObjectMeta {
                name: Some(name.to_owned()),
                namespace: Some("default".to_owned()),
                deletion_timestamp: has('T').then(|| Time(now(0).wall)),
                deletion_grace_period_seconds: has('T').then_some(30),
                ..ObjectMeta::default()
            },
            spec: Some(PodSpec { node_name: Some(node.to_owned()), ..PodSpec::default() }),
            status: Some(PodStatus {
                phase: Some(if has('F') { "Failed" } else { "Running" }.to_owned()),
                reason: has('E').then(|| "Evicted".to_owned()),
                ..PodStatus::default()
            }),
        }
    }

    fn a_node(ready: &str, out_of_service: bool) -> Node {
        let taint = Taint { key: OUT_OF_SERVICE.to_owned(), effect: NO_EXECUTE.to_owned(), ..Taint::default() };
        let ready = NodeCondition { type_: "Ready".to_owned(), status: ready.to_owned(), ..NodeCondition::default() };
        Node {
            metadata: ObjectMeta { name: Some("n".to_owned()), ..ObjectMeta::default() },
            spec: Some(NodeSpec { taints: out_of_service.then(|| vec![taint]), ..NodeSpec::default() }),
            status: Some(NodeStatus { conditions: Some(vec![ready]), ..NodeStatus::default() }),
        }
    }

    /// Checks the writes for the pod `p` in the first seconds and around the fortieth.
    fn check(pod: &str, node: Option<Node>, expect: Expect) {
        let mut fake = Fake::new();
        fake.put(a_pod(pod));
        node.into_iter().for_each(|node| drop(fake.put(node)));
        let mut controller = PodGc::new(&Config::default());
        let mut log = Vec::new();
        for second in [0, 39, 40, 41] {
            let plan = controller.reconcile(&fake.caches, &Key::new("default", "p"), now(second));
            log.extend(plan.writes.iter().map(|write| format!("{second} {write}")));
            fake.perform(&plan).unwrap();
        }
        expect.assert_eq(&log.join("\n"));
    }

    #[test]
    fn pods_of_a_missing_node_are_deleted_after_quarantine() {
        check(
            "p@n",
            None,
            expect![[r#"
                40 update pods/status default/p
                40 delete pods default/p"#]],
        );
        check("p@n F", None, expect!["40 delete pods default/p"]);
        check("p@n", Some(a_node("Unknown", false)), expect![""]);
        check("p", None, expect![""]);
    }

    #[test]
    fn terminating_pods_without_a_node_or_on_one_out_of_service_are_deleted_at_once() {
        check(
            "p T",
            None,
            expect![[r#"
                0 update pods/status default/p
                0 delete pods default/p"#]],
        );
        check(
            "p@n T",
            Some(a_node("Unknown", true)),
            expect![[r#"
                0 update pods/status default/p
                0 delete pods default/p"#]],
        );
        check("p@n T", Some(a_node("True", true)), expect![""]);
        check("p@n T", Some(a_node("Unknown", false)), expect![""]);
        check("p@n", Some(a_node("Unknown", true)), expect![""]);
    }

    #[test]
    fn a_node_that_comes_back_in_time_keeps_its_pods() {
        let mut fake = Fake::new();
        fake.put(a_pod("p@n"));
        let mut controller = PodGc::new(&Config::default());
        let key = Key::new("default", "p");
        assert!(controller.reconcile(&fake.caches, &key, now(0)).is_empty());
        fake.put(a_node("True", false));
        assert!(controller.reconcile(&fake.caches, &key, now(50)).is_empty());
        fake.remove::<Node>("", "n");
        let plan = controller.reconcile(&fake.caches, &key, now(60));
        assert_eq!(plan.requeue_after, Some(QUARANTINE));
    }

    #[test]
    fn a_new_pod_of_the_same_name_is_not_deleted() {
        let mut fake = Fake::new();
        fake.put(a_pod("p T"));
        let plan = PodGc::new(&Config::default()).reconcile(&fake.caches, &Key::new("default", "p"), now(0));
        fake.remove::<Pod>("default", "p");
        fake.put(a_pod("p"));
        assert!(fake.perform(&plan).is_err());
        assert!(fake.caches.get::<Pod>("default", "p").is_some());
    }

    #[test]
    fn terminated_pods_above_the_threshold_are_deleted_evicted_first_then_oldest() {
        let mut fake = Fake::new();
        for (index, flags) in ["F", "F", "FE", "", "F"].iter().enumerate() {
            let mut pod = a_pod(&format!("p{index}@n {flags}"));
            pod.metadata.creation_timestamp = Some(Time(Timestamp::from_second(10 - index as i64).unwrap()));
            fake.put(pod);
        }
        let pods: Vec<&Arc<Pod>> = fake.caches.all::<Pod>().collect();
        let show = |plan: Plan| plan.writes.iter().map(ToString::to_string).collect::<Vec<_>>().join("\n");
        expect![[r#"
            delete pods default/p2
            delete pods default/p4"#]]
        .assert_eq(&show(plan_terminated(&pods, 2)));
        expect![""].assert_eq(&show(plan_terminated(&pods, 4)));
    }
}
