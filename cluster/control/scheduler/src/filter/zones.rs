//! VolumeZone: keeps a pod in the zones and regions that the labels of its volumes name.

use super::Rejection;
use crate::node::{BETA_REGION, BETA_ZONE, NodeFacts, REGION, ZONE};
use crate::plugin::Plugin;
use api::ObjectExt;
use api::core::v1::PersistentVolume;

/// The labels of volumes, each with the label that a node may have instead.
const KEYS: [(&str, &str); 4] = [(ZONE, ZONE), (REGION, REGION), (BETA_ZONE, ZONE), (BETA_REGION, REGION)];
/// Separator in the label of a volume that is in several zones.
const SEPARATOR: &str = "__";

/// The zones and regions of a pod's bound volumes.
#[derive(Clone, Debug, Default)]
pub struct Zones(Vec<((&'static str, &'static str), String)>);

impl Zones {
    /// Adds the labels of a volume. Ignores those that name an empty zone, as upstream does.
    pub fn add(&mut self, volume: &PersistentVolume) {
        for keys in KEYS {
            let value = volume.labels().get(keys.0).filter(|value| !value.split(SEPARATOR).any(str::is_empty));
            self.0.extend(value.map(|value| (keys, value.clone())));
        }
    }

    /// Checks that a node is in the zones of all volumes. A node without any of the labels passes, as in a single-zone
    /// cluster.
    pub fn check(&self, node: &NodeFacts) -> Result<(), Rejection> {
        let labels = node.labels();
        let is_there = self.0.iter().all(|((key, newer), zones)| {
            let here = labels.get(*key).or_else(|| labels.get(*newer));
            here.is_some_and(|here| zones.split(SEPARATOR).any(|zone| zone == here))
        });
        if is_there || !KEYS.iter().any(|(key, _)| labels.contains_key(*key)) {
            return Ok(());
        }
        Err(Rejection::unresolvable(Plugin::VolumeZone, "node(s) had no available volume zone"))
    }
}
