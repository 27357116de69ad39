//! The claims of a StatefulSet's pods. The retention policy determines their owner, and the garbage collector deletes
//! them with that owner.

use super::{View, split_name};
use crate::fields::{label, patch_metadata};
use crate::owner;
use api::core::v1::{PersistentVolumeClaim, PersistentVolumeClaimVolumeSource, PodSpec, Volume};
use api::meta::v1::OwnerReference;
use api::{ObjectExt, ObjectMeta};
use client::{Plan, Premise, Write};

/// Returns each template with the name of its claim for an ordinal.
fn templates<'a>(view: &'a View<'_>, ordinal: i64) -> impl Iterator<Item = (&'a PersistentVolumeClaim, String)> {
    let templates = view.spec.volume_claim_templates.iter().flatten();
    templates.map(move |template| (template, format!("{}-{}", template.name(), view.pod_name(ordinal))))
}

/// Gives a pod the volumes of its claims, in place of others of the same names.
pub(super) fn add_volumes(view: &View<'_>, ordinal: i64, pod: &mut PodSpec) {
    for (place, (template, claim_name)) in templates(view, ordinal).enumerate() {
        let volumes = pod.volumes.get_or_insert_default();
        volumes.retain(|volume| volume.name != template.name());
        let persistent_volume_claim = Some(PersistentVolumeClaimVolumeSource { claim_name, read_only: None });
        let volume = Volume { name: template.name().to_owned(), persistent_volume_claim, ..Volume::default() };
        volumes.insert(place.min(volumes.len()), volume);
    }
}

/// For an ordinal without a pod, returns a claim that is being deleted or will be collected with its former pod or set.
pub(super) fn leaving(view: &View<'_>, ordinal: i64) -> Option<String> {
    let is_former = |owner: &OwnerReference| {
        let is_namesake = owner.kind == "StatefulSet" && owner.name == view.set.name() && owner.uid != view.set.uid();
        is_namesake || is_pod(view, ordinal, owner)
    };
    templates(view, ordinal).map(|(_, name)| name).find(|name| {
        let claim = view.caches.get::<PersistentVolumeClaim>(view.set.namespace(), name);
        claim.is_some_and(|claim| claim.is_terminating() || claim.owners().iter().any(is_former))
    })
}

pub(super) fn create_missing(view: &View<'_>, ordinal: i64, plan: &mut Plan) {
    for (template, name) in templates(view, ordinal) {
        if view.caches.get::<PersistentVolumeClaim>(view.set.namespace(), &name).is_some() {
            continue;
        }
        let message =
            format!("Create Claim {name} Pod {} in StatefulSet {} success", view.pod_name(ordinal), view.set.name());
        plan.note(view.set, "SuccessfulCreate", message);
        let mut metadata = owner::dependent(view.set, name, Some(&template.metadata));
        metadata.owner_references = wanted_owner(view, ordinal).map(|owner| vec![owner]);
        metadata.finalizers.clone_from(&template.metadata.finalizers);
        view.spec.selector.match_labels.iter().flatten().for_each(|(key, value)| label(&mut metadata, key, value));
        plan.writes.push(Write::create(&PersistentVolumeClaim { metadata, spec: template.spec.clone(), status: None }));
    }
}

/// Gives claims the owner that the policy asks for. This precedes the deletes of pods in a plan.
pub(super) fn set_owners(view: &View<'_>, plan: &mut Plan) {
    let namespace = view.set.namespace();
    let of_pods = view.pods.keys().flat_map(|ordinal| templates(view, *ordinal));
    let of_pods = of_pods.filter_map(|(_, name)| view.caches.get::<PersistentVolumeClaim>(namespace, &name));
    // A change to `Retain` also has to save the claims of pods that were scaled away.
    let has_no_pod = |name: &str| split_name(name).is_some_and(|(_, ordinal)| !view.pods.contains_key(&ordinal));
    let left = view.caches.controlled::<PersistentVolumeClaim>(view.set.uid()).filter(|claim| has_no_pod(claim.name()));
    for claim in of_pods.chain(left).filter(|claim| !claim.is_terminating()) {
        let Some((_, ordinal)) = split_name(claim.name()) else { continue };
        let is_ours = |owner: &OwnerReference| owner.uid == view.set.uid() || is_pod(view, ordinal, owner);
        let mut wanted = wanted_owner(view, ordinal);
        if wanted.take_if(|_| !claim.controller().is_none_or(is_ours)).is_some() {
            let message =
                format!("The retention policy does not apply to claim {}, which has another controller", claim.name());
            plan.warn(view.set, "ConflictingController", message);
        }
        if !claim.owners().iter().filter(|owner| is_ours(owner)).eq(&wanted) {
            // An owner decides the fate of the claim's data.
            let policy = wanted.is_some().then(|| Premise::unchanged(view.set));
            let others = claim.owners().iter().filter(|owner| !is_ours(owner)).cloned();
            let patch = ObjectMeta { owner_references: Some(others.chain(wanted).collect()), ..ObjectMeta::default() };
            plan.writes.push(patch_metadata(&**claim, patch).only_if(policy));
        }
    }
}

fn wanted_owner(view: &View<'_>, ordinal: i64) -> Option<OwnerReference> {
    let policy = view.spec.persistent_volume_claim_retention_policy.as_ref()?;
    let deletes = |when: &Option<String>| when.as_deref() == Some("Delete");
    match view.pods.get(&ordinal) {
        Some(pod) if deletes(&policy.when_scaled) && !view.ordinals().contains(&ordinal) => Some(pod.controller_ref()),
        Some(_) | None => deletes(&policy.when_deleted).then(|| view.set.controller_ref()),
    }
}

fn is_pod(view: &View<'_>, ordinal: i64, owner: &OwnerReference) -> bool {
    owner.kind == "Pod" && owner.name == view.pod_name(ordinal)
}
