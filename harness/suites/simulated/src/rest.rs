//! Decides when a cluster is at rest, and how its nodes then differ from the topology. Pure.
//!
//! Timers that objects show, such as tolerations, are awaited one by one. Those that only a process knows, such as
//! backoffs and forced detachments, matter only while something differs, and all expire within [`STUCK_NS`].
//!
//! **Invariant:** waiting longer changes no verdict (`more_idle_time_changes_no_verdict`).

use crate::trial::SECOND;
use api::codec::Decode;
use api::core::v1::{Node, Pod, Taint};
use api::{ObjectExt, is_node_ready};
use record::{CONVERGE_NS, Ns, PENDING_WORK, STUCK_NS, UNREADY_NODES, Unproven, UnprovenCause};
use std::collections::{BTreeMap, BTreeSet};

const NODES: &str = "/registry/core/nodes/";
pub(crate) const PODS: &str = "/registry/core/pods/";

/// Maximum time after the calm phase. It ends a trial whose pods are replaced forever.
pub(crate) const MAX_OVERTIME_NS: Ns = 3_600 * SECOND;

/// Time in which a fault that stays shows in the objects: its detection, and that of a new leader.
const DETECTION_NS: Ns = 2 * CONVERGE_NS;

/// Time in which an expired timer has its first effect.
const EFFECT_NS: Ns = 10 * SECOND;

/// The nodes and pods of a cluster, as far as they say what is still to come.
#[derive(Default)]
pub(crate) struct Rest {
    nodes: BTreeMap<String, Machine>,
    /// By key, each with the time since which it has had its node and its deletion.
    pods: BTreeMap<String, (Pod, Ns)>,
    /// The last time that a node got into a state in which it had never been. A node that flaps makes no progress.
    progress_ns: Ns,
}

#[derive(Default)]
struct Machine {
    /// The last time that it was not ready, and why. [`Ns::MAX`] while that lasts.
    unready: Option<(Ns, String)>,
    /// The taints that evict, each with the time since which it has had it.
    taints: Vec<(Taint, Ns)>,
    /// Its readiness and the keys of its taints, at all times.
    states: BTreeSet<(bool, Vec<String>)>,
}

impl Rest {
    /// Returns the state of a cluster that should have these nodes.
    pub(crate) fn new(names: impl Iterator<Item = String>) -> Self {
        Self { nodes: names.map(|name| (name, Machine::default())).collect(), ..Self::default() }
    }

    /// Follows a change of the store. `None` is a deletion.
    pub(crate) fn stored(&mut self, now_ns: Ns, key: &str, json: Option<&str>) {
        if let Some(machine) = key.strip_prefix(NODES).and_then(|name| self.nodes.get_mut(name)) {
            match json.and_then(|json| Node::from_json(json.as_bytes()).ok()) {
                Some(node) if machine.follow(now_ns, &node) => self.progress_ns = now_ns,
                Some(_) => {}
                None => *machine = Machine::default(),
            }
        } else if key.starts_with(PODS) {
            let old = self.pods.remove(key);
            let Some(pod) = json.and_then(|json| Pod::from_json(json.as_bytes()).ok()) else { return };
            let is_same = |old: &Pod| (node_of(old), old.is_terminating()) == (node_of(&pod), pod.is_terminating());
            let since_ns = old.filter(|(old, _)| is_same(old)).map_or(now_ns, |(_, since_ns)| since_ns);
            self.pods.insert(key.to_owned(), (pod, since_ns));
        }
    }

    /// Returns whether nothing is to come before `limit_ns`. The last step has ended at `healed_ns`.
    pub(crate) fn is_reached(&self, now_ns: Ns, healed_ns: Ns, limit_ns: Ns, has_faults: bool) -> bool {
        let quiet_ns = match (self.unready(now_ns).next(), has_faults) {
            (Some(_), _) => STUCK_NS,
            (None, true) => DETECTION_NS,
            (None, false) => 0,
        };
        now_ns >= self.progress_ns.max(healed_ns) + quiet_ns
            && self.timers().all(|(due_ns, ..)| due_ns + EFFECT_NS <= now_ns || due_ns > limit_ns)
    }

    /// Returns the nodes that are not ready, and the first timer that has not expired.
    pub(crate) fn differences(&self, now_ns: Ns, has_faults: bool) -> Vec<Unproven> {
        let cause = if has_faults { UnprovenCause::LastingFault } else { UnprovenCause::Application };
        let (names, reasons): (Vec<_>, Vec<_>) = self.unready(now_ns).unzip();
        let unready = reasons.first().map(|reason| {
            let verb = if names.len() == 1 { "is" } else { "are" };
            (UNREADY_NODES, format!("{} {verb} not ready ({})", names.join(", "), reason.trim_end_matches('.')))
        });
        let timer = self.timers().filter(|(due_ns, ..)| *due_ns > now_ns + STUCK_NS).min_by_key(|(due_ns, ..)| *due_ns);
        let pending = timer.map(|(due_ns, pod, what)| {
            (PENDING_WORK, format!("the {what} of pod {} ends only in {} s", pod.name(), (due_ns - now_ns) / SECOND))
        });
        let difference =
            |(subject, obstacle): (&str, String)| Unproven { subject: subject.to_owned(), obstacle, cause };
        unready.into_iter().chain(pending).map(difference).collect()
    }

    /// Returns the nodes that were not ready at some time in the last [`CONVERGE_NS`], with the reasons.
    fn unready(&self, now_ns: Ns) -> impl Iterator<Item = (&str, &str)> {
        self.nodes.iter().filter_map(move |(name, machine)| {
            let (_, reason) =
                machine.unready.as_ref().filter(|(at_ns, _)| now_ns.saturating_sub(*at_ns) < CONVERGE_NS)?;
            Some((name.as_str(), reason.as_str()))
        })
    }

    /// Returns the end and the name of each timer of a pod.
    fn timers(&self) -> impl Iterator<Item = (Ns, &Pod, &'static str)> {
        let after = |since_ns: Ns, seconds: i64| (seconds.max(0) as Ns).saturating_mul(SECOND).saturating_add(since_ns);
        self.pods.values().filter(|(pod, _)| !api::pod::is_terminal(pod)).filter_map(move |(pod, since_ns)| {
            let (spec, machine) = (pod.spec.as_ref()?, self.nodes.get(node_of(pod))?);
            if pod.is_terminating() {
                let seconds = pod
                    .metadata
                    .deletion_grace_period_seconds
                    .filter(|_| machine.unready.as_ref().is_none_or(|(at_ns, _)| *at_ns != Ns::MAX))?;
                return Some((after(*since_ns, seconds), pod, "grace period"));
            }
            let tolerations = machine.taints.iter().filter_map(|(taint, tainted_ns)| {
                let matching = spec.tolerations.iter().flatten().find(|it| api::matching::tolerates(it, taint));
                Some((
                    after(*tainted_ns.max(since_ns), matching.map_or(Some(0), |it| it.toleration_seconds)?),
                    "toleration",
                ))
            });
            let deadline = spec.active_deadline_seconds.map(|seconds| (after(*since_ns, seconds), "deadline"));
            tolerations.chain(deadline).min().map(|(due_ns, what)| (due_ns.min(Ns::MAX - EFFECT_NS), pod, what))
        })
    }
}

impl Machine {
    /// Returns whether the node is in a new state.
    fn follow(&mut self, now_ns: Ns, node: &Node) -> bool {
        let is_ready = is_node_ready(node);
        let mut conditions = node.status.iter().flat_map(|it| it.conditions.iter().flatten());
        let reason = conditions.find(|it| it.type_ == "Ready").and_then(|it| it.message.clone()).unwrap_or_default();
        self.unready = match self.unready.take() {
            _ if !is_ready => Some((Ns::MAX, reason)),
            last => last.map(|(at_ns, reason)| (at_ns.min(now_ns), reason)),
        };
        let taints = node.spec.iter().flat_map(|it| it.taints.iter().flatten()).filter(|it| it.effect == "NoExecute");
        let since_ns = |taint: &Taint| self.taints.iter().find(|(it, _)| it.key == taint.key).map_or(now_ns, |it| it.1);
        self.taints = taints.map(|taint| (taint.clone(), since_ns(taint))).collect();
        self.states.insert((is_ready, self.taints.iter().map(|(taint, _)| taint.key.clone()).collect()))
    }
}

fn node_of(pod: &Pod) -> &str {
    pod.spec.as_ref().and_then(|spec| spec.node_name.as_deref()).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    /// Returns the second at which a cluster is at rest, with its differences. Its only node gets this readiness and a
    /// taint at 50 s, which its pod tolerates for some time. The last step has ended at 10 s.
    fn rest(ready: &str, toleration_s: Option<u32>, has_faults: bool) -> (u64, Vec<String>) {
        let mut rest = Rest::new(["n1".to_owned()].into_iter());
        let tolerations = json!([{"operator": "Exists", "tolerationSeconds": toleration_s}]);
        let pod = json!({"metadata": {"name": "a"}, "spec": {"nodeName": "n1", "tolerations": tolerations}});
        rest.stored(0, &format!("{PODS}default/a"), Some(&pod.to_string()));
        let status = json!({"conditions": [{"type": "Ready", "status": ready, "message": "silent"}]});
        let node = json!({"spec": {"taints": [{"key": "k", "effect": "NoExecute"}]}, "status": status});
        rest.stored(50 * SECOND, &format!("{NODES}n1"), Some(&node.to_string()));
        let is_reached = |second: &u64| rest.is_reached(second * SECOND, 10 * SECOND, MAX_OVERTIME_NS, has_faults);
        let second = (80..).find(is_reached).unwrap();
        (second, rest.differences(second * SECOND, has_faults).into_iter().map(|it| it.obstacle).collect())
    }

    #[test]
    fn a_trial_waits_for_tolerations_and_longer_if_something_is_wrong() {
        assert_eq!(rest("True", None, false), (80, vec![]));
        assert_eq!(rest("True", None, true), (170, vec![]));
        assert_eq!(rest("True", Some(900), false), (960, vec![]));
        assert_eq!(rest("Unknown", Some(300), true), (500, vec!["n1 is not ready (silent)".to_owned()]));
    }

    #[test]
    fn a_timer_beyond_the_limit_is_a_difference() {
        assert_eq!(
            rest("True", Some(9_000), false),
            (80, vec!["the toleration of pod a ends only in 8970 s".to_owned()])
        );
    }
}
