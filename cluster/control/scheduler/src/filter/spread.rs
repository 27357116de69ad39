//! PodTopologySpread: the required constraints (`DoNotSchedule`).

use super::Rejection;
use crate::cache::Cache;
use crate::domains::Domains;
use crate::node::{NodeId, NodeInfo};
use crate::plugin::Plugin;
use crate::pod::PodInfo;
use crate::profile::Constraint;
use api::ObjectExt;
use std::collections::BTreeMap;
use std::sync::Arc;

/// Number of pods per domain that match the required constraints of a pod.
#[derive(Clone, Debug)]
pub struct State {
    /// The counts for each required constraint, in the pod's order.
    spreads: Vec<Spread>,
}

#[derive(Clone, Debug)]
struct Spread {
    domains: Arc<Domains>,
    /// Matching pods by domain; `None` for a domain in which no node counts.
    counts: Vec<Option<i64>>,
    /// Number of domains with each count. It gives the smallest count without scanning all domains.
    histogram: BTreeMap<i64, usize>,
    /// There are fewer domains than `minDomains`.
    too_few: bool,
    /// The pod matches the constraint's selector.
    counts_itself: bool,
}

impl Spread {
    fn new<'a>(
        constraint: &Constraint,
        pod: &PodInfo,
        nodes: impl Iterator<Item = &'a NodeInfo>,
        cache: &Cache,
    ) -> Self {
        let domains = cache.domains(&constraint.topology_key);
        let per_node = cache.matching(pod.namespace(), &constraint.selector);
        let mut counts = vec![None; domains.count()];
        for node in nodes.filter(|node| is_counted(constraint, pod, node)) {
            if let Some(domain) = domains.of(node.id) {
                *counts[domain].get_or_insert(0) += per_node[node.id];
            }
        }
        let mut histogram: BTreeMap<i64, usize> = BTreeMap::new();
        counts.iter().flatten().for_each(|count| *histogram.entry(*count).or_default() += 1);
        let too_few = histogram.values().sum::<usize>() < constraint.min_domains;
        Self { domains, counts, histogram, too_few, counts_itself: constraint.selector.matches(pod.labels()) }
    }

    fn change(&mut self, node: NodeId, by: i64) {
        let Some(count) = self.domains.of(node).and_then(|domain| self.counts[domain].as_mut()) else { return };
        match self.histogram.get_mut(count) {
            Some(number) if *number > 1 => *number -= 1,
            _ => drop(self.histogram.remove(count)),
        }
        *count += by;
        *self.histogram.entry(*count).or_default() += 1;
    }

    fn min_count(&self) -> i64 {
        self.histogram.first_key_value().filter(|_| !self.too_few).map_or(0, |(count, _)| *count)
    }
}

/// Returns whether a node counts for a constraint, according to its node inclusion policies.
pub fn is_counted(constraint: &Constraint, pod: &PodInfo, node: &NodeInfo) -> bool {
    let Some(facts) = &node.facts else { return false };
    (!(constraint.honor_affinity && pod.selects_nodes) || pod.node_requirement.matches(&node.name, facts.labels()))
        && (!constraint.honor_taints || pod.untolerated(facts.taints()).is_none())
}

fn hard(pod: &PodInfo) -> impl Iterator<Item = &Constraint> {
    pod.spread.iter().filter(|it| it.hard)
}

impl State {
    /// Counts the pods on the nodes that have the topology labels of all constraints.
    pub fn new(pod: &PodInfo, cache: &Cache) -> Self {
        let keys: Vec<Arc<Domains>> = hard(pod).map(|it| cache.domains(&it.topology_key)).collect();
        let nodes = || cache.nodes().filter(|(id, _)| keys.iter().all(|it| it.of(*id).is_some())).map(|(_, node)| node);
        Self { spreads: hard(pod).map(|constraint| Spread::new(constraint, pod, nodes(), cache)).collect() }
    }

    /// Adds `by` times `other` on a node to the counts.
    pub fn change(&mut self, pod: &PodInfo, other: &PodInfo, node: &NodeInfo, by: i64) {
        let counts = other.namespace() == pod.namespace() && !other.pod.is_terminating();
        if !counts || self.spreads.iter().any(|spread| spread.domains.of(node.id).is_none()) {
            return;
        }
        for (constraint, spread) in hard(pod).zip(&mut self.spreads) {
            if constraint.selector.matches(other.labels()) && is_counted(constraint, pod, node) {
                spread.change(node.id, by);
            }
        }
    }

    /// Checks that one more pod on a node does not exceed the allowed skew.
    pub(super) fn check(&self, pod: &PodInfo, node: NodeId) -> Result<(), Rejection> {
        for (constraint, spread) in hard(pod).zip(&self.spreads) {
            let Some(domain) = spread.domains.of(node) else {
                let reason = "node(s) didn't match pod topology spread constraints (missing required label)";
                return Err(Rejection::unresolvable(Plugin::PodTopologySpread, reason));
            };
            let there = spread.counts[domain].unwrap_or(0) + i64::from(spread.counts_itself);
            if there - spread.min_count() > constraint.max_skew {
                let reason = "node(s) didn't match pod topology spread constraints";
                return Err(Rejection::new(Plugin::PodTopologySpread, reason));
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use crate::filter::basic_tests::check;
    use expect_test::expect;

    const ZONES: [&str; 4] = ["n1 zone=a", "n2 zone=a", "n3 zone=b", "n4"];
    const WEB: &str = "a label:app=web";

    #[test]
    fn a_domain_may_not_exceed_the_emptiest_by_more_than_the_skew() {
        let pods = ["p on=n1 label:app=web", "q on=n2 label:app=db"];
        check(
            &format!("{WEB} spread:zone:1:hard:app=web"),
            &ZONES,
            &pods,
            expect![[r#"
            n4: node(s) didn't match pod topology spread constraints (missing required label) (for good)
            n1: node(s) didn't match pod topology spread constraints
            n3: yes
            n2: node(s) didn't match pod topology spread constraints
        "#]],
        );
        check(
            &format!("{WEB} spread:zone:2:hard:app=web"),
            &ZONES[..3],
            &pods,
            expect![[r#"
            n1: yes
            n3: yes
            n2: yes
        "#]],
        );
    }

    #[test]
    fn a_pod_that_is_not_one_of_the_set_does_not_count_itself() {
        check(
            "a spread:zone:1:hard:app=web",
            &ZONES[..3],
            &["p on=n1 label:app=web"],
            expect![[r#"
            n1: yes
            n3: yes
            n2: yes
        "#]],
        );
    }

    #[test]
    fn too_few_domains_count_as_an_empty_one() {
        let pods = ["p on=n1 label:app=web", "q on=n3 label:app=web"];
        check(
            &format!("{WEB} spread:zone:1:hard:app=web:min3"),
            &ZONES[..3],
            &pods,
            expect![[r#"
            n1: node(s) didn't match pod topology spread constraints
            n3: node(s) didn't match pod topology spread constraints
            n2: node(s) didn't match pod topology spread constraints
        "#]],
        );
        check(
            &format!("{WEB} spread:zone:1:hard:app=web:min2"),
            &ZONES[..3],
            &pods,
            expect![[r#"
            n1: yes
            n3: yes
            n2: yes
        "#]],
        );
    }

    #[test]
    fn inclusion_policies_decide_whether_infeasible_nodes_count() {
        let nodes = ["n1 zone=a", "n2 zone=b taint:x=y:NoSchedule", "n3 zone=c label:disk=hdd"];
        let pods = ["p on=n1 label:app=web"];
        // Domain b has the fewest pods, but the pod cannot run there.
        check(
            &format!("{WEB} select:kubernetes.io/hostname=n1 spread:zone:1:hard:app=web"),
            &nodes,
            &pods,
            expect![[r#"
            n1: yes
            n2: node(s) had untolerated taint(s) (for good)
            n3: node(s) didn't match Pod's node affinity/selector (for good)
        "#]],
        );
        let anywhere = format!("{WEB} select:kubernetes.io/hostname=n1 spread:zone:1:hard:app=web:anynode");
        check(&anywhere, &nodes[..1], &pods, expect!["n1: yes\n"]);
        check(
            &anywhere,
            &nodes,
            &pods,
            expect![[r#"
            n1: node(s) didn't match pod topology spread constraints
            n2: node(s) had untolerated taint(s) (for good)
            n3: node(s) didn't match Pod's node affinity/selector (for good)
        "#]],
        );
        let honoring = format!("{WEB} spread:zone:1:hard:app=web:taints");
        check(
            &honoring,
            &nodes[..2],
            &pods,
            expect![[r#"
            n1: yes
            n2: node(s) had untolerated taint(s) (for good)
        "#]],
        );
    }

    #[test]
    fn revisions_are_spread_separately_and_terminating_pods_do_not_count() {
        let pods = ["p on=n1 label:app=web label:hash=1", "q on=n3 label:app=web label:hash=2 ending"];
        let next = "a label:app=web label:hash=2 spread:zone:1:hard:app=web:keyshash";
        check(
            next,
            &ZONES[..3],
            &pods,
            expect![[r#"
            n1: yes
            n3: yes
            n2: yes
        "#]],
        );
    }
}
