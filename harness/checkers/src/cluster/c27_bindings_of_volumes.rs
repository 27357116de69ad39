//! C27: a bound claim keeps its volume, and shares it with no other claim.

use super::excerpts::{CLAIMS, VOLUMES};
use super::facts::Timeline;
use super::{Object, World};
use crate::findings::Findings;
use record::{Guarantee, Verdict};
use std::collections::BTreeMap;

/// Checks after each change of a claim or volume that the volume of every bound claim exists, names that claim, and is not
/// released. A volume names one claim, so no two claims can pass with the same volume.
pub(crate) fn check(world: &World<'_>) -> Verdict {
    let mut findings = Findings::of(Guarantee::C27);
    let timeline = Timeline::new(world);
    let mut bound: BTreeMap<&str, (&str, String)> = BTreeMap::new();
    for commit in world.commits.iter().filter(|it| it.key.starts_with(CLAIMS) || it.key.starts_with(VOLUMES)) {
        bound.remove(&*commit.key);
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

#[cfg(test)]
mod tests {
    use super::super::history_builder::ClusterHistoryBuilder;
    use super::*;
    use serde_json::json;

    const VOLUME: &str = "core/persistentvolumes/v";

    fn bound(claims: &[&str], phase: &str) -> ClusterHistoryBuilder {
        let mut history = ClusterHistoryBuilder::new();
        let volume = json!({"metadata": {"name": "v"}, "spec": {"claimRef": {"uid": "a"}}, "status": {"phase": phase}});
        history.put(VOLUME, &volume.to_string());
        for name in claims {
            let claim = json!({"metadata": {"annotations": {"pv.kubernetes.io/bind-completed": "yes"}}, "spec": {"volumeName": "v"}});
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
}
