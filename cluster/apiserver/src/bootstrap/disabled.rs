//! Turns off the built-in components that users and nodes find through objects.

use crate::admission::caller::Caller;
use crate::core::Core;
use crate::request::route::{Target, find};
use crate::write::delete::DeleteOptions;
use crate::write::update::Edit;
use api::Status;
use api::ingress::{CONTROLLER, DISABLED};

/// Returns the classes of disabled components, each with the field and value that distinguish it from a user's class of
/// the same name.
fn classes(core: &Core) -> impl Iterator<Item = (Target, &'static str, &'static str)> {
    let ingress =
        (Target::built_in("networking.k8s.io", "IngressClass", "", "seaworthy"), "/spec/controller", CONTROLLER);
    let storage = (
        Target::built_in("storage.k8s.io", "StorageClass", "", "local-path"),
        "/provisioner",
        api::volume::local_path::DRIVER,
    );
    [(!core.config.ingress).then_some(ingress), (!core.config.local_storage).then_some(storage)].into_iter().flatten()
}

/// Returns whether a built-in object belongs to a disabled component.
pub(super) fn covers(core: &Core, target: &Target) -> bool {
    classes(core).any(|(class, ..)| class.resource.names() == target.resource.names())
}

/// Deletes these classes and sets the switch of the Ingress controller. A server turns the controller on only at
/// startup, so that it does not flap during a rolling restart with different flags.
pub(super) async fn apply(core: &Core, is_starting: bool) -> Result<(), Status> {
    // A concurrent write is a reason to retry.
    let retry =
        |status: Status| if matches!(status.code, 404 | 409) { Status::unavailable(status.message) } else { status };
    let tree = core.store.latest();
    let target = Target::built_in("", "Service", "default", "kubernetes");
    if let Some(stored) = find(&tree, &target) {
        let mut service = stored.decode()?;
        let annotations = &mut service["metadata"]["annotations"];
        let has_changed = if core.config.ingress {
            is_starting && annotations.as_object_mut().is_some_and(|all| all.remove(DISABLED).is_some())
        } else {
            std::mem::replace(&mut annotations[DISABLED], "true".into()).is_null()
        };
        if has_changed {
            core.edit(&target, Edit::Replace(service), false, &Caller::server()).await.map_err(retry)?;
        }
    }
    for (target, field, ours) in classes(core) {
        let Some(class) = find(&tree, &target).map(|stored| stored.decode()).transpose()? else { continue };
        if class.pointer(field).is_some_and(|value| value == ours) {
            let options =
                DeleteOptions { uid: class["metadata"]["uid"].as_str().map(str::to_owned), ..DeleteOptions::default() };
            core.delete(&target, &options, &Caller::server()).await.map_err(retry)?;
        }
    }
    Ok(())
}
