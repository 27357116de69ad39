//! C27: a bound claim keeps its volume, and shares it with no other claim. A pod keeps its claim.

use crate::cluster::excerpts::{CLAIMS, VOLUMES};
use crate::cluster::facts::{PodLife, Timeline, is_terminal, pod_node};
use crate::cluster::workload_facts::is_being_deleted;
use crate::cluster::{Commit, Object, Pod, World};
use crate::findings::Findings;
use record::{Guarantee, Verdict};
use std::collections::BTreeMap;

/// Checks after each change of a claim or volume that the volume of every bound claim exists, names that claim, and is
/// not released. A volume names one claim, so no two claims can pass with the same volume.
///
/// Checks that a claim is not removed while a pod still runs that was bound with the claim before its deletion began.
pub(crate) fn check(world: &World<'_>) -> Verdict {
    let mut findings = Findings::of(Guarantee::C27);
    let timeline = &world.timeline;
    let lives = &world.lives;
    let mut bound: BTreeMap<&str, (&str, String)> = BTreeMap::new();
    for commit in world.commits.iter().filter(|it| it.key.starts_with(CLAIMS) || it.key.starts_with(VOLUMES)) {
        bound.remove(&*commit.key);
        if let Some(pod) = user_of_removed_claim(commit, timeline, lives) {
            let text = format!("{} was removed at revision {} while {pod} used it", commit.key, commit.revision);
            findings.violated(commit.at_ns, text);
        }
        if let Some(claim) = waiting_claim_of_released_volume(commit, timeline) {
            let text =
                format!("{} was released at revision {} while {claim} waited for it", commit.key, commit.revision);
            findings.violated(commit.at_ns, text);
        }
        if let Some(claim) = commit.excerpt(CLAIMS)
            && let (Some(spec), Some(annotations)) = (&claim.spec, &claim.metadata.annotations)
            && annotations.contains_key("pv.kubernetes.io/bind-completed")
        {
            bound.insert(&commit.key, (claim.uid(), format!("{VOLUMES}{}", spec.volume_name)));
        }
        for (claim, (uid, key)) in
            bound.iter().filter(|(claim, (_, key))| [claim, key.as_str()].contains(&&*commit.key))
        {
            findings.tested(1);
            let problem = match timeline.at_revision(key, commit.revision).and_then(Object::excerpt) {
                None => "does not exist",
                Some(it) if it.spec.as_ref().and_then(|spec| spec.claim_ref.uid.as_deref()) != Some(uid) => {
                    "does not name it"
                }
                Some(it) if it.status.as_ref().is_some_and(|status| status.phase == "Released") => "is released",
                Some(_) => continue,
            };
            findings.violated(
                commit.at_ns,
                format!("{claim} is bound to {key}, which {problem} at revision {}", commit.revision),
            );
        }
    }
    findings.verdict()
}

/// If `commit` releases a volume, returns the key of the claim that the volume is reserved for, provided that the claim
/// exists and has no volume yet.
fn waiting_claim_of_released_volume(commit: &Commit, timeline: &Timeline<'_>) -> Option<String> {
    let volume = commit.excerpt(VOLUMES).filter(|it| it.status.as_ref().is_some_and(|it| it.phase == "Released"))?;
    let reserved = &volume.spec.as_ref()?.claim_ref;
    let key = format!("{CLAIMS}{}/{}", reserved.namespace.as_ref()?, reserved.name.as_ref()?);
    let claim = timeline.at_revision(&key, commit.revision)?.excerpt()?;
    (claim.metadata.uid == reserved.uid && claim.spec.as_ref()?.volume_name.is_empty()).then_some(key)
}

/// If `commit` removes a claim, returns the key of a pod that still needed it.
fn user_of_removed_claim<'a>(commit: &Commit, timeline: &Timeline<'_>, lives: &[PodLife<'a>]) -> Option<&'a str> {
    let claim = commit.old.as_deref()?.excerpt().filter(|_| commit.removes() && commit.key.starts_with(CLAIMS))?;
    let marks =
        |it: &&&Commit| it.excerpt(CLAIMS).is_some_and(|it| it.uid() == claim.uid() && is_being_deleted(&it.metadata));
    let deleted = timeline.history(&commit.key).iter().find(marks)?.revision;
    let uses = |pod: &Pod| {
        let volumes = pod.spec.iter().flat_map(|spec| spec.volumes.iter().flatten());
        let mut claims = volumes.filter_map(|volume| volume.persistent_volume_claim.as_ref());
        let is_placed = pod.namespace() == claim.namespace() && !pod_node(pod).is_empty();
        is_placed && !is_terminal(pod) && claims.any(|it| it.claim_name == claim.name())
    };
    let user = lives.iter().find(|life| [deleted, commit.revision].iter().all(|at| life.at(*at).is_some_and(uses)));
    user.map(|life| life.key)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cluster::history_builder::ClusterHistoryBuilder;
    use serde_json::json;

    const VOLUME: &str = "core/persistentvolumes/v";

    fn bound(claims: &[&str], phase: &str) -> ClusterHistoryBuilder {
        let mut history = ClusterHistoryBuilder::new();
        let volume = json!({"metadata": {"name": "v"}, "spec": {"claimRef": {"uid": "a"}}, "status": {"phase": phase}});
        history.put(VOLUME, &volume.to_string());
        for name in claims {
            let claim = json!({
                "metadata": {"annotations": {"pv.kubernetes.io/bind-completed": "yes"}}, "spec": {"volumeName": "v"},
            });
            history.object("core/persistentvolumeclaims", name, None, claim);
        }
        history
    }

    #[test]
    fn a_volume_belongs_to_its_claim_until_that_is_gone() {
        bound(&["a"], "Bound").delete("core/persistentvolumeclaims/default/a").delete(VOLUME).passes(
            check,
            Guarantee::C27,
            1,
        );
        bound(&["a"], "Bound").delete(VOLUME).flags(check, "does not exist");
        bound(&["a", "b"], "Bound").flags(check, "does not name it");
        bound(&["a"], "Released").flags(check, "is released");
    }

    #[test]
    fn a_claim_stays_until_its_pod_has_ended() {
        let removed_under = |phase: &str| {
            let mut history = ClusterHistoryBuilder::new();
            let spec =
                json!({"nodeName": "n1", "volumes": [{"name": "v", "persistentVolumeClaim": {"claimName": "a"}}]});
            history.object("core/pods", "p", None, json!({"spec": spec, "status": {"phase": phase}}));
            let deleted = json!({"metadata": {"deletionTimestamp": "2025-01-01T00:00:00Z"}});
            history.object("core/persistentvolumeclaims", "a", None, deleted);
            history.delete("core/persistentvolumeclaims/default/a");
            history
        };
        removed_under("Succeeded").passes(check, Guarantee::C27, 0);
        removed_under("Running").flags(check, "pods/default/p used it");
    }

    #[test]
    fn a_volume_is_not_released_before_its_claim_is_bound() {
        let released = |uid: &str| {
            let mut history = ClusterHistoryBuilder::new();
            let spec = json!({"claimRef": {"namespace": "default", "name": "c", "uid": uid}});
            history.object("core/persistentvolumeclaims", "c", None, json!({"spec": {}}));
            history.object("core/persistentvolumes", "v", None, json!({"spec": spec, "status": {"phase": "Released"}}));
            history
        };
        released("an earlier claim").passes(check, Guarantee::C27, 0);
        released("c").flags(check, "waited for it");
    }
}
