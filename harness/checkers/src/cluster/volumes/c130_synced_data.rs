//! C130: what a container has synced to a volume stays, until the user's own policy lets it go.

use crate::cluster::excerpts::{CLAIMS, VOLUMES};
use crate::cluster::facts::node_name;
use crate::cluster::{Object, World};
use crate::findings::Findings;
use faults::Ns;
use record::{DATA_PROBE_NS, DataChange, DataEvent, Guarantee, Verdict, VolumeChange};
use std::collections::BTreeMap;

/// The data that a volume should have.
#[derive(Clone, Copy)]
struct Expected {
    /// The number that was synced last.
    number: u64,
    /// True if the data has been erased as the user wanted.
    is_let_go: bool,
}

/// Checks each start of a container on a volume that has had data, and each look of the harness at such a volume.
///
/// A disk that a fault has taken is not looked at. No container may start without it either.
pub(crate) fn check(world: &World<'_>) -> Verdict {
    let mut findings = Findings::of(Guarantee::C130);
    let mut volumes: BTreeMap<String, Expected> = BTreeMap::new();
    for DataEvent { at_ns, node, volume, change } in world.record.cluster.data.iter().cloned().chain(of_disks(world)) {
        if let DataChange::Synced { number } = change {
            volumes.insert(volume, Expected { number, is_let_go: false });
            continue;
        }
        let Some(expected) = volumes.get_mut(&volume) else { continue };
        let (number, on) = (expected.number, node_name(node));
        let loss = match change {
            DataChange::Read { pod_uid, found } => {
                // The node may not know yet that the pod was deleted by force, and its claim with it.
                let is_unwanted = expected.is_let_go && is_removed(world, &pod_uid, at_ns);
                (found < number && !is_unwanted).then(|| {
                    format!(
                        "the pod {pod_uid} started on {on} and found {found} in {volume}, where {number} was synced"
                    )
                })
            }
            DataChange::Probed { found } => {
                expected.is_let_go = found < number && was_let_go(world, &volume, at_ns);
                (found < number && !expected.is_let_go)
                    .then(|| format!("the data of {volume} on {on} was erased, although the user had not let it go"))
            }
            DataChange::Synced { .. } | DataChange::Missing | DataChange::Returned => continue,
        };
        findings.tested(1);
        loss.into_iter().for_each(|text| findings.violated(at_ns, text));
    }
    findings.verdict()
}

/// Returns the reads and writes of containers on the disks of a CSI driver or a cloud, which sync each write.
fn of_disks(world: &World<'_>) -> impl Iterator<Item = DataEvent> {
    let written = world.record.cluster.volumes.iter().filter_map(|event| {
        let VolumeChange::Written { pod_uid, found, wrote } = event.change.clone() else { return None };
        let of = |change| DataEvent { at_ns: event.at_ns, node: event.node, volume: event.volume.clone(), change };
        Some([DataChange::Read { pod_uid, found }, DataChange::Synced { number: wrote }].map(of))
    });
    written.flatten()
}

fn is_removed(world: &World<'_>, pod_uid: &str, at_ns: Ns) -> bool {
    let gone = world.lives.iter().find(|life| life.uid == pod_uid).and_then(|life| life.gone);
    gone.is_some_and(|(gone_ns, _)| gone_ns <= at_ns + world.sample_ns())
}

/// Returns whether a volume had the policy `Delete` and was reserved for a claim that was gone, at some time since the
/// previous probe. A volume that is gone itself keeps its last state.
fn was_let_go(world: &World<'_>, volume: &str, probed_ns: Ns) -> bool {
    let history = world.timeline.history(&format!("{VOLUMES}{volume}"));
    let is_let_go = |revision: i64| {
        let mut versions = history.iter().filter(|it| it.revision <= revision).filter_map(|it| it.excerpt(VOLUMES));
        let Some(spec) = versions.next_back().and_then(|it| it.spec.as_ref()) else { return false };
        let reserved = &spec.claim_ref;
        let (Some(namespace), Some(name), Some(uid)) = (&reserved.namespace, &reserved.name, &reserved.uid) else {
            return false;
        };
        let claim = world.timeline.at_revision(&format!("{CLAIMS}{namespace}/{name}"), revision);
        spec.persistent_volume_reclaim_policy == "Delete" && claim.map(Object::uid) != Some(uid)
    };
    let first = world.commits.partition_point(|it| it.at_ns + DATA_PROBE_NS < probed_ns).saturating_sub(1);
    world.commits[first..].iter().take_while(|it| it.since_ns <= probed_ns).any(|it| is_let_go(it.revision))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cluster::history_builder::ClusterHistoryBuilder;
    use record::Kind;
    use serde_json::json;

    const ERASED: DataChange = DataChange::Probed { found: 0 };
    const UNASKED: &str = "was erased, although the user had not let it go";

    fn reads(found: u64) -> DataChange {
        DataChange::Read { pod_uid: "p".to_owned(), found }
    }

    fn set_volume(history: &mut ClusterHistoryBuilder, policy: &str, claim: Option<&str>) {
        let reserved = claim.map_or(json!({}), |name| json!({"namespace": "default", "name": name, "uid": name}));
        let spec = json!({"persistentVolumeReclaimPolicy": policy, "claimRef": reserved});
        history.put("core/persistentvolumes/v", &json!({"metadata": {"name": "v"}, "spec": spec}).to_string());
    }

    /// Returns a history in which the pod `p` has synced 7 to the volume of the claim `c`.
    fn written(policy: &str) -> ClusterHistoryBuilder {
        let mut history = ClusterHistoryBuilder::new();
        history.object("core/persistentvolumeclaims", "c", None, json!({}));
        set_volume(history.object("core/pods", "p", None, json!({})), policy, Some("c"));
        history.at(5).data(reads(0)).data(DataChange::Synced { number: 7 });
        history
    }

    /// Adds the removal of the claim at 20 s.
    fn released(policy: &str) -> ClusterHistoryBuilder {
        let mut history = written(policy);
        history.at(20).delete("core/persistentvolumeclaims/default/c");
        history
    }

    /// Adds a change of the volume at 30 s.
    fn rescued(policy: &str, claim: Option<&str>) -> ClusterHistoryBuilder {
        let mut history = released("Delete");
        set_volume(history.at(30), policy, claim);
        history
    }

    #[test]
    fn data_that_nobody_looks_at_is_not_tested() {
        written("Retain").passes(check, Guarantee::C130, 0);
        written("Retain").data(DataChange::Missing).passes(check, Guarantee::C130, 0);
        released("Retain").at(600).data(DataChange::Probed { found: 7 }).passes(check, Guarantee::C130, 1);
    }

    #[test]
    fn a_container_finds_what_was_synced_even_after_the_loss_of_a_disk() {
        written("Delete").at(50).data(reads(7)).passes(check, Guarantee::C130, 1);
        written("Delete").at(50).data(reads(3)).flags(check, "found 3 in v, where 7 was synced");
        let mut lost = written("Delete");
        lost.inject(Kind::NodeVolumes, 10, 20).nodes = vec![0];
        lost.at(10).data(DataChange::Missing).at(25).data(reads(0)).flags(check, "found 0 in v");
    }

    #[test]
    fn a_container_finds_what_was_written_to_a_disk_of_a_driver() {
        let written = |found, wrote| VolumeChange::Written { pod_uid: "p".into(), found, wrote };
        let mut history = ClusterHistoryBuilder::new();
        history.volume(0, written(0, 1)).volume(1, written(1, 2)).passes(check, Guarantee::C130, 1);
        history.volume(0, written(1, 3)).flags(check, "found 1 in v, where 2 was synced");
    }

    #[test]
    fn only_the_policy_delete_lets_data_go_and_only_after_its_claim() {
        released("Delete").at(21).data(ERASED).passes(check, Guarantee::C130, 1);
        released("Delete").delete("core/persistentvolumes/v").at(90).data(ERASED).passes(check, Guarantee::C130, 1);
        released("Retain").at(21).data(ERASED).flags(check, UNASKED);
        released("Retain").delete("core/persistentvolumes/v").at(90).data(ERASED).flags(check, UNASKED);
        written("Delete").at(21).data(ERASED).flags(check, UNASKED);
    }

    #[test]
    fn a_rescue_that_succeeds_keeps_the_data() {
        for (policy, claim) in [("Retain", Some("c")), ("Delete", None)] {
            rescued(policy, claim).data(ERASED).passes(check, Guarantee::C130, 1);
            rescued(policy, claim).at(32).data(ERASED).flags(check, UNASKED);
        }
    }

    #[test]
    fn only_a_removed_pod_may_start_on_a_volume_that_was_let_go() {
        let mut history = released("Delete");
        history.at(21).data(ERASED).at(22).data(reads(0)).flags(check, "found 0 in v");
        history.delete("core/pods/default/p").passes(check, Guarantee::C130, 2);
    }
}
