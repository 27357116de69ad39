//! C56: a container reads from its volume the data that the previous container wrote, on any node.

use crate::cluster::World;
use crate::cluster::facts::node_name;
use crate::findings::Findings;
use record::{Guarantee, Verdict, VolumeChange};
use std::collections::BTreeMap;

/// Checks each read of a volume that follows a write.
pub(crate) fn check(world: &World<'_>) -> Verdict {
    let mut findings = Findings::of(Guarantee::C56);
    let mut last = BTreeMap::new();
    for event in &world.record.cluster.volumes {
        let VolumeChange::Written { pod_uid, found, wrote } = &event.change else { continue };
        let Some(expected) = last.insert(&event.volume, wrote) else { continue };
        findings.tested(1);
        if found != expected {
            let (volume, node) = (&event.volume, node_name(event.node));
            let text =
                format!("the pod {pod_uid} on {node} found {found} in {volume}, where {expected} was written last");
            findings.violated(event.at_ns, text);
        }
    }
    findings.verdict()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cluster::history_builder::ClusterHistoryBuilder;

    #[test]
    fn a_container_finds_the_last_write() {
        let finds = |found| {
            let written = |found, wrote| VolumeChange::Written { pod_uid: "a".into(), found, wrote };
            let mut history = ClusterHistoryBuilder::new();
            history.volume(0, written(0, 1)).volume(1, written(1, 2)).volume(0, written(found, 3));
            history
        };
        finds(2).passes(check, Guarantee::C56, 2);
        finds(1).flags(check, "found 1 in v, where 2 was written last");
    }
}
