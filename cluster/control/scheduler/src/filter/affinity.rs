//! InterPodAffinity: the required terms.

use super::Rejection;
use crate::cache::Cache;
use crate::domains::{Counts, Topology};
use crate::node::NodeId;
use crate::plugin::Plugin;
use crate::pod::{PodInfo, Term};
use api::matching::Labels;
use client::Caches;

/// Location of the pods that attract or repel a pod.
#[derive(Clone, Debug, Default)]
pub struct State {
    /// The pod matches its own affinity terms.
    attracts_itself: bool,
    /// For each of its affinity terms, the pods that match all of them.
    near: Vec<Counts>,
    /// Sum of all counts in `near`.
    near_total: i64,
    /// For each of its anti-affinity terms, the pods that match it.
    away: Vec<Counts>,
    /// The pods whose anti-affinity terms match it.
    repelled: Topology,
}

impl State {
    /// Counts all pods in the cache.
    pub fn new(pod: &PodInfo, cache: &Cache, caches: &Caches) -> Self {
        let mut state = Self::default();
        for (terms, per_node) in cache.groups() {
            for term in terms.anti_affinity.iter().filter(|term| term_matches(term, pod, caches)) {
                let counts = state.repelled.counts(&term.topology_key, |key| cache.domains(key));
                per_node.iter().for_each(|(id, count)| counts.add(*id, i64::from(*count)));
            }
        }
        let Some(terms) = pod.terms.as_ref().filter(|it| !it.affinity.is_empty() || !it.anti_affinity.is_empty())
        else {
            return state;
        };
        let zero = |term: &Term| Counts::new(cache.domains(&term.topology_key));
        state.near = terms.affinity.iter().map(zero).collect();
        state.away = terms.anti_affinity.iter().map(zero).collect();
        state.attracts_itself = terms.affinity.iter().all(|term| term_matches(term, pod, caches));
        for (namespace, labels, class) in cache.classes() {
            let pods = class.live.iter().chain(&class.ending).map(|(id, count)| (*id, i64::from(*count)));
            state.count(pod, (namespace, labels), pods, caches);
        }
        state
    }

    /// Adds `by` times `other` on a node to the counts.
    pub fn change(&mut self, pod: &PodInfo, other: &PodInfo, node: NodeId, by: i64, cache: &Cache, caches: &Caches) {
        let theirs = other.terms.iter().flat_map(|terms| &terms.anti_affinity);
        for term in theirs.filter(|term| term_matches(term, pod, caches)) {
            self.repelled.counts(&term.topology_key, |key| cache.domains(key)).add(node, by);
        }
        self.count(pod, (other.namespace(), other.labels()), std::iter::once((node, by)), caches);
    }

    /// Counts `pods`, which share a namespace and labels, for those terms of `pod` that select them.
    fn count(
        &mut self,
        pod: &PodInfo,
        (namespace, labels): (&str, &Labels),
        pods: impl Iterator<Item = (NodeId, i64)> + Clone,
        caches: &Caches,
    ) {
        let Some(terms) = &pod.terms else { return };
        let selects = |term: &Term| term.matches(namespace, labels, caches);
        if terms.affinity.iter().all(selects) {
            for counts in &mut self.near {
                for (id, by) in pods.clone() {
                    counts.add(id, by);
                    self.near_total += counts.get(id).map_or(0, |_| by);
                }
            }
        }
        for (_, counts) in terms.anti_affinity.iter().zip(&mut self.away).filter(|(term, _)| selects(term)) {
            pods.clone().for_each(|(id, by)| counts.add(id, by));
        }
    }

    /// Checks that a node satisfies the pod's affinity and anti-affinity, and the anti-affinity of other pods.
    pub fn check(&self, node: NodeId) -> Result<(), Rejection> {
        // The first pod of a set with affinity to itself has no other pod to join.
        let is_first = self.near_total == 0 && self.attracts_itself;
        if !self.near.iter().all(|counts| counts.get(node).is_some_and(|count| count > 0 || is_first)) {
            let reason = "node(s) didn't match pod affinity rules";
            return Err(Rejection::unresolvable(Plugin::InterPodAffinity, reason));
        }
        if self.away.iter().any(|counts| counts.get(node).is_some_and(|count| count > 0)) {
            return Err(Rejection::new(Plugin::InterPodAffinity, "node(s) didn't match pod anti-affinity rules"));
        }
        if self.repelled.sum(node) > 0 {
            let reason = "node(s) didn't satisfy existing pods anti-affinity rules";
            return Err(Rejection::new(Plugin::InterPodAffinity, reason));
        }
        Ok(())
    }
}

fn term_matches(term: &Term, pod: &PodInfo, caches: &Caches) -> bool {
    term.matches(pod.namespace(), pod.labels(), caches)
}

#[cfg(test)]
mod tests {
    use crate::filter::basic_tests::check;
    use expect_test::expect;

    const ZONES: [&str; 4] = ["n1 zone=a", "n2 zone=a", "n3 zone=b", "n4"];

    #[test]
    fn affinity_needs_a_matching_pod_in_the_domain() {
        let pods = ["p on=n1 label:app=db"];
        check(
            "a near:zone:app=db",
            &ZONES,
            &pods,
            expect![[r#"
            n4: node(s) didn't match pod affinity rules (for good)
            n1: yes
            n3: node(s) didn't match pod affinity rules (for good)
            n2: yes
        "#]],
        );
        check(
            "a near:zone:app=db near:host:app=db",
            &ZONES[..3],
            &pods,
            expect![[r#"
            n1: yes
            n3: node(s) didn't match pod affinity rules (for good)
            n2: node(s) didn't match pod affinity rules (for good)
        "#]],
        );
    }

    #[test]
    fn the_first_pod_of_a_set_fits_any_node_with_the_topology_key() {
        check(
            "a label:app=web near:zone:app=web",
            &ZONES,
            &[],
            expect![[r#"
            n4: node(s) didn't match pod affinity rules (for good)
            n1: yes
            n3: yes
            n2: yes
        "#]],
        );
        check(
            "a near:zone:app=web",
            &ZONES[..1],
            &[],
            expect![[r#"
            n1: node(s) didn't match pod affinity rules (for good)
        "#]],
        );
        // One pod of the set exists, so the next one has to join it.
        check(
            "a label:app=web near:zone:app=web",
            &ZONES[..3],
            &["p on=n3 label:app=web"],
            expect![[r#"
            n1: node(s) didn't match pod affinity rules (for good)
            n3: yes
            n2: node(s) didn't match pod affinity rules (for good)
        "#]],
        );
    }

    #[test]
    fn anti_affinity_holds_both_ways() {
        check(
            "a anti:zone:app=db",
            &ZONES,
            &["p on=n1 label:app=db"],
            expect![[r#"
            n4: yes
            n1: node(s) didn't match pod anti-affinity rules
            n3: yes
            n2: node(s) didn't match pod anti-affinity rules
        "#]],
        );
        check(
            "a label:app=web",
            &ZONES,
            &["p on=n1 anti:zone:app=web"],
            expect![[r#"
            n4: yes
            n1: node(s) didn't satisfy existing pods anti-affinity rules
            n3: yes
            n2: node(s) didn't satisfy existing pods anti-affinity rules
        "#]],
        );
    }

    #[test]
    fn terms_default_to_their_own_namespace() {
        let pods = ["p ns=other on=n1 label:app=db"];
        check("a anti:host:app=db", &ZONES[..1], &pods, expect!["n1: yes\n"]);
        check(
            "a anti:host:*/app=db",
            &ZONES[..1],
            &pods,
            expect![[r#"
            n1: node(s) didn't match pod anti-affinity rules
        "#]],
        );
        check("a anti:host:team=x/app=db", &ZONES[..1], &pods, expect!["n1: yes\n"]);
    }
}
