//! The nodes for which a StorageClass can provision a volume: `allowedTopologies` and CSIStorageCapacity.

use crate::node::NodeFacts;
use api::core::v1::{PersistentVolumeClaim as Claim, TopologySelectorTerm};
use api::matching::Selector;
use api::storage::v1::{CSIDriver, CSIStorageCapacity, StorageClass};
use api::volume::{self, NO_PROVISIONER};
use api::{ObjectExt, Quantity};
use client::Caches;
use std::sync::Arc;

/// The conditions for a new volume for one claim.
#[derive(Debug)]
pub struct Provisioning {
    class: Arc<StorageClass>,
    /// The nodes with enough free storage; `None` if the driver does not report its capacity.
    room: Option<Vec<Selector>>,
}

impl Provisioning {
    /// Looks up the capacities that are enough for a claim.
    pub fn new(claim: &Claim, class: Arc<StorageClass>, caches: &Caches) -> Self {
        let driver = caches.get::<CSIDriver>("", &class.provisioner);
        let room = driver.filter(|driver| driver.spec.storage_capacity == Some(true)).map(|_| {
            let size = volume::storage(claim.spec.as_ref().and_then(|spec| spec.resources.as_ref()?.requests.as_ref()));
            let is_enough = |it: &CSIStorageCapacity| {
                let largest = it.maximum_volume_size.as_ref().or(it.capacity.as_ref());
                largest.and_then(|text| Quantity::parse(&text.0).ok()).is_some_and(|largest| largest >= size)
            };
            let all = caches.all::<CSIStorageCapacity>();
            let enough = all.filter(|it| it.storage_class_name == class.name() && is_enough(it));
            enough.map(|it| Selector::new(it.node_topology.as_ref())).collect()
        });
        Self { class, room }
    }

    /// Checks that a volume can be provisioned for a node.
    ///
    /// # Errors
    /// The reason why not, with upstream's wording.
    pub fn check(&self, node: &NodeFacts) -> Result<(), &'static str> {
        let holds = |term: &TopologySelectorTerm| {
            let wanted = term.match_label_expressions.as_deref().unwrap_or_default();
            let has = |key: &String, values: &[String]| node.labels().get(key).is_some_and(|it| values.contains(it));
            !wanted.is_empty() && wanted.iter().all(|wanted| has(&wanted.key, &wanted.values))
        };
        let allowed = self.class.allowed_topologies.as_deref().unwrap_or_default();
        if self.class.provisioner == NO_PROVISIONER || !(allowed.is_empty() || allowed.iter().any(holds)) {
            return Err("node(s) didn't find available persistent volumes to bind");
        }
        if self.room.as_ref().is_some_and(|room| !room.iter().any(|nodes| nodes.matches(node.labels()))) {
            return Err("node(s) did not have enough free storage");
        }
        Ok(())
    }
}
