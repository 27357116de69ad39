//! Finds the volumes that pods had before a change, and that it has deleted or left behind.

use crate::application::Manifest;
use crate::course::{Cause, Defect};
use crate::hooks;
use crate::outcome::{Violation, Weakness};
use crate::state::{Held, State};
use crate::workload::{Kind, Model};
use api::ObjectExt;
use api::core::v1::{PersistentVolumeClaim as Claim, Pod};
use api::volume::{claims_of, named_volume, storage_class};

/// Returns the claims that are taken to have data. Those of hooks count only if a lasting pod mounts them.
pub(crate) fn held_claims(state: &State) -> Vec<Held> {
    let model = &state.model;
    let held = state.claims.values().filter(|claim| !is_owned_by_pod(claim)).filter_map(|claim| {
        let mut users = state.replicas().filter(|it| model.workloads[it.workload].kind != Kind::Job);
        let user = users.find(|it| mounts(&it.pod, claim)).map(|it| it.workload);
        let is_written = manifest(model, claim).is_some_and(|it| !hooks::is_hook(it));
        (user.is_some() || is_written).then(|| Held { claim: claim.clone(), user })
    });
    held.collect()
}

/// Returns the defects of the held claims. Unless the change `is_complete`, a claim may still get its pod.
pub(crate) fn of_data(state: &State, is_complete: bool) -> Vec<Defect> {
    let model = &state.model;
    let defect = |Held { claim, user }: &Held| {
        let name = claim.name();
        let is_mounted = state.replicas().any(|it| !it.pod.is_terminating() && mounts(&it.pod, claim));
        // The garbage collector deletes the claim of a StatefulSet a moment after its pod.
        let stays = state.claims.get(claim.uid()).is_some_and(|it| !it.is_terminating() && !is_owned_by_pod(it));
        let (violation, text) = match stays {
            false if is_retained(model, claim) => {
                (Violation::DataLeft, format!("claim {name} is deleted, and its volume is retained without a claim"))
            }
            false if model.is_scenario && is_mounted && state.claims.contains_key(claim.uid()) => {
                (Violation::DataLost, format!("claim {name} is terminating, and its volume goes when its pod does"))
            }
            false => {
                (Violation::DataLost, format!("claim {name} is deleted, and its volume with it{}", keep(model, claim)))
            }
            true if is_complete && user.is_some() && !is_mounted => {
                (Violation::DataLeft, format!("no pod mounts claim {name} any more; move its data, or delete it"))
            }
            true => return None,
        };
        let index = user.unwrap_or_else(|| model.first_workload());
        let workload = &model.workloads[index].manifest;
        let defect = Defect::new(index, violation, Cause { workload: index, weakness: Weakness::Claim, text });
        Some(match manifest(model, claim) {
            Some(written) => defect.of(written.subject(), "", workload.pod_site("volumes")),
            None => {
                let template = name.rsplit_once('-').map_or(name, |(template, _)| template);
                defect.of(workload.subject(), template, workload.site("spec replicas"))
            }
        })
    };
    state.held.iter().filter_map(defect).collect()
}

fn mounts(pod: &Pod, claim: &Claim) -> bool {
    let containers = || pod.spec.iter().flat_map(|it| it.containers.iter().chain(it.init_containers.iter().flatten()));
    let is_used = |volume: &str| {
        containers().flat_map(|it| it.volume_mounts.iter().flatten()).any(|it| it.name == volume)
            || containers().flat_map(|it| it.volume_devices.iter().flatten()).any(|it| it.name == volume)
    };
    pod.namespace() == claim.namespace()
        && claims_of(pod).any(|(volume, name)| name == claim.name() && is_used(&volume.name))
}

fn is_owned_by_pod(claim: &Claim) -> bool {
    claim.metadata.owner_references.iter().flatten().any(|it| it.kind == "Pod")
}

fn manifest<'a>(model: &'a Model, claim: &Claim) -> Option<&'a Manifest> {
    let wanted = ("PersistentVolumeClaim", claim.namespace(), claim.name());
    model.application.all().find(|it| (it.kind(), it.namespace(), it.name()) == wanted)
}

/// Returns whether the volume of a claim outlives it. A volume that users create does by default, and a class's not.
fn is_retained(model: &Model, claim: &Claim) -> bool {
    let find =
        |kind, name: Option<&str>| model.application.all().find(|it| it.kind() == kind && Some(it.name()) == name);
    match find("PersistentVolume", named_volume(claim)) {
        Some(volume) => volume.object["spec"]["persistentVolumeReclaimPolicy"].as_str().is_none_or(|it| it == "Retain"),
        None => find("StorageClass", storage_class(claim)).is_some_and(|it| it.object["reclaimPolicy"] == "Retain"),
    }
}

/// Returns the advice that keeps a claim, after a semicolon. There is none if only a user can have deleted it.
fn keep(model: &Model, claim: &Claim) -> &'static str {
    let has_policy = |it: &Manifest| {
        let policy = &it.object["spec"]["persistentVolumeClaimRetentionPolicy"];
        policy["whenScaled"] == "Delete" || policy["whenDeleted"] == "Delete"
    };
    match manifest(model, claim) {
        Some(written) if hooks::is_hook(written) => "; do not make it a hook",
        Some(_) => "; keep its name, or first release it with the annotation helm.sh/resource-policy: keep",
        None if model.application.all().any(has_policy) => "; first set persistentVolumeClaimRetentionPolicy to Retain",
        None => "",
    }
}
