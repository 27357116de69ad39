//! Prevents users from deleting objects, or blocking deletions, through the garbage collector without permission:
//! upstream's admission plugin `OwnerReferencesPermissionEnforcement`, which is off by default.

use super::{AdmissionRequest, Change};
use crate::identity::auth::Attributes;
use crate::storage::stored::Stored;
use api::Status;
use api::meta::v1::OwnerReference;
use api::resource::Subresource;
use serde::Deserialize;

/// Checks the owners of a new or changed object, if the plugin is enabled.
///
/// # Errors
/// 403 if the user may not delete the object whose owners change, or may not update the finalizers of an owner whose
/// deletion the object blocks.
pub fn check(request: &AdmissionRequest<'_>, Change { old, new }: Change<'_>) -> Result<(), Status> {
    let Some(new) = new.filter(|_| request.core.config.admission_plugins.owner_references) else { return Ok(()) };
    let target = request.target;
    if target.resource.names() == ("", "Pod") && target.subresource == Some(Subresource::Status) {
        return Ok(());
    }
    let (before, after) = (old.map_or(Ok(Vec::new()), owners)?, owners(new)?);
    if before == after {
        return Ok(());
    }
    let forbidden = |why: String| Status::forbidden(&target.resource, &target.name, &why);
    let here = Attributes {
        verb: "delete",
        group: &target.resource.group,
        resource: &target.resource.plural,
        subresource: target.subresource.map_or("", Subresource::name),
        namespace: &target.namespace,
        name: &target.name,
        ..Attributes::default()
    };
    // A create needs no permission to delete, because the user could simply not have created the object.
    if old.is_some() {
        authorize(request, &here)
            .map_err(|why| forbidden(format!("cannot set an ownerRef on a resource you can't delete: {why}, <nil>")))?;
    }
    let everything = Attributes { verb: "update", group: "*", resource: "*", name: "*", ..finalizers("") };
    let blocking = newly_blocking(&before, &after);
    if blocking.is_empty() || authorize(request, &everything).is_ok() {
        return Ok(());
    }
    let catalog = request.core.catalogs.at(request.tree);
    let kinds = &catalog.kinds;
    for OwnerReference { api_version, kind, name, .. } in blocking {
        let group = api_version.split_once('/').map_or("", |(group, _)| group);
        let owner = kinds.find(group, kind).filter(|owner| owner.api_version() == *api_version).ok_or_else(|| {
            forbidden(format!(
                "cannot set blockOwnerDeletion in this case because cannot find RESTMapping for APIVersion \
                 {api_version} Kind {kind}: no matches for kind {kind:?} in version {api_version:?}"
            ))
        })?;
        let namespace = if owner.namespaced { &target.namespace } else { "" };
        let asked = Attributes { group, resource: &owner.plural, name, ..finalizers(namespace) };
        authorize(request, &asked).map_err(|why| {
            forbidden(format!(
                "cannot set blockOwnerDeletion if an ownerReference refers to a resource you can't set finalizers on: \
                 {why}, <nil>"
            ))
        })?;
    }
    Ok(())
}

fn finalizers(namespace: &str) -> Attributes<'_> {
    Attributes { verb: "update", subresource: "finalizers", namespace, ..Attributes::default() }
}

fn authorize(request: &AdmissionRequest<'_>, asked: &Attributes<'_>) -> Result<(), String> {
    request.core.authorizer.authorize(request.user, asked).map(|_| ())
}

/// Returns the owners that an object names.
pub fn owners(object: &Stored) -> Result<Vec<OwnerReference>, Status> {
    #[derive(Deserialize)]
    struct Owned {
        metadata: Metadata,
    }
    #[derive(Deserialize)]
    #[serde(rename_all = "camelCase")]
    struct Metadata {
        owner_references: Option<Vec<OwnerReference>>,
    }
    Ok(object.read::<Owned>()?.metadata.owner_references.unwrap_or_default())
}

/// Returns the owners whose deletion the object newly blocks.
fn newly_blocking<'a>(before: &[OwnerReference], after: &'a [OwnerReference]) -> Vec<&'a OwnerReference> {
    let blocks = |owner: &OwnerReference| owner.block_owner_deletion == Some(true);
    let blocked = |owner: &OwnerReference| before.iter().any(|old| old.uid == owner.uid && blocks(old));
    after.iter().filter(|owner| blocks(owner) && !blocked(owner)).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_newly_blocked_owners_are_checked() {
        let owners = |text: &str| -> Vec<OwnerReference> {
            let owner = |uid: &str| OwnerReference {
                uid: uid.trim_end_matches('!').to_owned(),
                block_owner_deletion: uid.ends_with('!').then_some(true),
                ..OwnerReference::default()
            };
            text.split_whitespace().map(owner).collect()
        };
        let check = |before: &str, after: &str| {
            let after = owners(after);
            newly_blocking(&owners(before), &after).iter().map(|owner| &*owner.uid).collect::<Vec<_>>().join(" ")
        };
        assert_eq!(check("", "a b!"), "b");
        assert_eq!(check("a! b", "a! b! c!"), "b c");
        assert_eq!(check("a!", "a"), "");
    }
}
