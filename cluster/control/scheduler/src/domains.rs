//! Topology domains as numbers, so that counting pods per domain compares and copies no label.
//!
//! The numbers depend on the history of the cache. No decision may depend on their order.

use crate::node::{NodeId, NodeInfo};
use std::collections::BTreeMap;
use std::sync::Arc;

/// The domains of one topology key: a number for each value of this label.
#[derive(Debug)]
pub struct Domains {
    of_node: Vec<Option<usize>>,
    count: usize,
}

impl Domains {
    /// Numbers the domains of `nodes`, which are indexed by [`NodeId`].
    pub fn new(key: &str, nodes: &[Option<NodeInfo>]) -> Self {
        let mut numbers: BTreeMap<&str, usize> = BTreeMap::new();
        let values = nodes.iter().map(|node| node.as_ref()?.facts.as_ref()?.labels().get(key));
        let numbered = values.map(|value| {
            let next = numbers.len();
            Some(*numbers.entry(value?.as_str()).or_insert(next))
        });
        Self { of_node: numbered.collect(), count: numbers.len() }
    }

    /// Returns the domain of a node; `None` if the node lacks the label or was removed.
    pub fn of(&self, node: NodeId) -> Option<usize> {
        self.of_node.get(node).copied().flatten()
    }

    /// Returns the number of domains. All their numbers are below it.
    pub fn count(&self) -> usize {
        self.count
    }
}

/// A number of pods, or a sum of weights, for each domain of one topology key.
#[derive(Clone, Debug)]
pub struct Counts {
    domains: Arc<Domains>,
    counts: Vec<i64>,
}

impl Counts {
    /// Creates counts that are all 0.
    pub fn new(domains: Arc<Domains>) -> Self {
        Self { counts: vec![0; domains.count], domains }
    }

    /// Adds `by` to the domain of a node, if it has one.
    pub fn add(&mut self, node: NodeId, by: i64) {
        if let Some(domain) = self.domains.of(node) {
            self.counts[domain] += by;
        }
    }

    /// Returns the count of a node's domain; `None` if it has none.
    pub fn get(&self, node: NodeId) -> Option<i64> {
        self.domains.of(node).map(|domain| self.counts[domain])
    }

    /// Returns whether all counts are 0.
    pub fn is_zero(&self) -> bool {
        self.counts.iter().all(|count| *count == 0)
    }
}

/// Counts for any number of topology keys.
#[derive(Clone, Debug, Default)]
pub struct Topology(BTreeMap<String, Counts>);

impl Topology {
    /// Returns the counts for a key. `domains` is called if there are none yet.
    pub fn counts(&mut self, key: &str, domains: impl FnOnce(&str) -> Arc<Domains>) -> &mut Counts {
        self.0.entry(key.to_owned()).or_insert_with(|| Counts::new(domains(key)))
    }

    /// Returns the sum over all keys of the counts of a node's domains.
    pub fn sum(&self, node: NodeId) -> i64 {
        self.0.values().filter_map(|counts| counts.get(node)).sum()
    }

    /// Returns whether all counts are 0.
    pub fn is_zero(&self) -> bool {
        self.0.values().all(Counts::is_zero)
    }
}
