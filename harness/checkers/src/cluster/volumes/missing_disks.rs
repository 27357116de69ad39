//! The extent of the assumption that a node has the disk with its volumes.

use crate::cluster::excerpts::CLAIMS;
use crate::cluster::{Pod, World};
use faults::Ns;
use record::{Assumption, DataChange, Guarantee};

impl World<'_> {
    /// Returns the time from which the node of a pod has had the disks of its local volumes, or `until_ns` if a fault
    /// has taken one. The pod must not start without it. The row of `guarantee` has to list the assumption.
    pub(crate) fn has_disks_ns(&self, guarantee: Guarantee, pod: &Pod, until_ns: Ns) -> Ns {
        let assumed = guarantee.assumed(Assumption::VolumeDisk);
        if self.node_of(pod).is_none_or(|node| !self.is_broken_on(node, 0, until_ns, &assumed)) {
            return 0;
        }
        let volumes = pod.spec.iter().flat_map(|spec| spec.volumes.iter().flatten());
        let since = volumes.filter_map(|volume| {
            let ephemeral = || volume.ephemeral.as_ref().map(|_| format!("{}-{}", pod.name(), volume.name));
            let name = volume.persistent_volume_claim.as_ref().map(|it| it.claim_name.clone()).or_else(ephemeral)?;
            let versions = self.timeline.history(&format!("{CLAIMS}{}/{name}", pod.namespace())).iter();
            // The claim may go together with its pod.
            let claim = versions.filter(|it| it.at_ns < until_ns).filter_map(|it| it.excerpt(CLAIMS)).next_back()?;
            let bound = &claim.spec.as_ref()?.volume_name;
            let events = self.record.cluster.data.iter().filter(|it| it.at_ns <= until_ns && it.volume == *bound);
            events.rev().find_map(|event| match event.change {
                DataChange::Missing => Some(until_ns),
                DataChange::Returned => Some(event.at_ns),
                DataChange::Read { .. } | DataChange::Synced { .. } | DataChange::Probed { .. } => None,
            })
        });
        since.max().unwrap_or(0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cluster::history_builder::ClusterHistoryBuilder;
    use crate::cluster::nodes::c48_what_runs::check;
    use record::Kind;
    use serde_json::json;

    #[test]
    fn a_pod_may_wait_only_for_its_own_volume_and_only_until_the_disk_returns() {
        let waits_for = |volume: &str| {
            let mut history = ClusterHistoryBuilder::new();
            let volumes = [json!({"name": "data", "persistentVolumeClaim": {"claimName": "c"}})];
            let spec = json!({"nodeName": "n1", "containers": [{"name": "db", "image": "db"}], "volumes": volumes});
            history.object("core/persistentvolumeclaims", "c", None, json!({"spec": {"volumeName": volume}}));
            history.object("core/pods", "p", None, json!({"spec": spec})).at(10).data(DataChange::Missing);
            history.inject(Kind::NodeVolumes, 10, 20).nodes = vec![0];
            history
        };
        waits_for("v").passes(check, Guarantee::C48, 1);
        waits_for("another").flags(check, "does not run");
        waits_for("v").at(50).data(DataChange::Returned).flags(check, "does not run");
    }
}
