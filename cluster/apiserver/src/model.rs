//! The server's access to the rules for each kind: those of `api` for built-in kinds, and those of `crd` for
//! definitions and their objects.

use crate::catalog::custom::CustomVersion;
use crate::request::route::Target;
use crate::storage::stored::meta_text;
use api::definition::CustomResourceDefinition;
pub use api::kinds::Update;
use api::resource::Subresource;
use api::selector::Fields;
use api::table::Column;
use api::{Resource, Status, Timestamp, kinds};
use rt::task::compute;
use serde_json::Value;
use std::collections::BTreeMap;

/// Returns the values of the fields that selectors can name.
pub fn selectable_fields(resource: &Resource, object: &Value) -> BTreeMap<&'static str, String> {
    kinds::selectable_fields(resource, object)
}

/// Checks that a selector names only fields that exist.
///
/// # Errors
/// 400 for an unknown field.
pub fn check_fields(target: &Target, fields: &Fields) -> Result<(), Status> {
    let check = |name: &String| match kinds::check_field(&target.resource, name) {
        Err(_) if target.custom.is_some() => Err(format!("field label not supported: {name}")),
        checked => checked,
    };
    fields.requirements.iter().map(|requirement| &requirement.field).try_for_each(check).map_err(Status::bad_request)
}

/// Returns the columns of a kind's table.
pub fn columns(target: &Target) -> Vec<Column<&str>> {
    let Some(custom) = &target.custom else { return kinds::columns(&target.resource).to_vec() };
    let columns = custom.rules().columns().iter().map(|it| Column {
        name: &*it.name,
        kind: &it.kind,
        format: &it.format,
        description: &it.description,
        priority: it.priority,
    });
    columns.collect()
}

/// Returns the cells of an object's row.
pub fn row(target: &Target, object: &Value, now: Timestamp) -> Vec<Value> {
    match &target.custom {
        Some(custom) => custom.rules().cells(object, now),
        None => kinds::row(&target.resource, object, now),
    }
}

/// Returns whether the stored kind in `api` has all rules for a target, so that [`create_document`] and
/// [`update_document`] can be used for it.
pub fn has_only_built_in_rules(target: &Target) -> bool {
    target.custom.is_none()
        && !is_definition(target)
        && target.resource.group != admission::GROUP
        && target.other_version().is_none()
}

fn is_definition(target: &Target) -> bool {
    target.resource.is::<CustomResourceDefinition>()
}

/// Returns a decoded object with its defaults.
///
/// # Errors
/// 400 if it is not an object of the kind.
pub fn with_defaults(target: &Target, mut object: Value) -> Result<Value, Status> {
    if is_definition(target) {
        crd::strategy::set_defaults(&mut object);
    } else if target.custom.is_none() {
        return kinds::with_defaults(&target.resource, object);
    }
    Ok(object)
}

/// Returns an object as it is to be stored in place of `old`, or as a new one. Adds warnings for the client.
///
/// # Errors
/// The status for an invalid object.
pub fn prepare(
    target: &Target,
    mut new: Value,
    old: Option<&Value>,
    warnings: &mut Vec<String>,
) -> Result<Value, Status> {
    if target.custom.is_none() && !is_definition(target) {
        return prepare_built_in(target, new, old);
    }
    let is_status = target.subresource == Some(Subresource::Status);
    // Within their limits, rules and schemas can take a second.
    let prepared = compute(|| match (target.custom.as_ref().map(CustomVersion::rules), old) {
        (None, None) => crd::strategy::prepare_create(&mut new),
        (None, Some(old)) if is_status => crd::strategy::prepare_status_update(&mut new, old).map(|()| Vec::new()),
        (None, Some(old)) => crd::strategy::prepare_update(&mut new, old),
        (Some(rules), None) => rules.prepare_create(&mut new),
        (Some(rules), Some(old)) if is_status => rules.prepare_status_update(&mut new, old),
        (Some(rules), Some(old)) => rules.prepare_update(&mut new, old),
    });
    warnings.extend(prepared.map_err(|errors| {
        // Upstream names the kind in the body, even if that is the error.
        let kind = new["kind"].as_str().map_or_else(|| target.resource.kind.clone(), |kind| kind.to_owned().into());
        Status::invalid(&Resource { kind, ..Resource::clone(&target.resource) }, meta_text(&new, "name"), &errors)
    })?);
    Ok(new)
}

fn prepare_built_in(target: &Target, new: Value, old: Option<&Value>) -> Result<Value, Status> {
    let resource = &target.resource;
    let new = match old {
        Some(old) => kinds::prepare_update(resource, new, old, target.subresource)?,
        None => kinds::prepare_create(resource, new)?,
    };
    if let Some(version) = target.other_version() {
        version.validate(target.addressed(), &new, old)?;
    }
    let errors = if resource.group == admission::GROUP { admission::validate(&new, old) } else { Vec::new() };
    if errors.is_empty() { Ok(new) } else { Err(Status::invalid(resource, meta_text(&new, "name"), &errors)) }
}

/// Removes duplicate owner references from an object that a client has sent. Returns warnings about those, and about
/// fields that will be dropped.
pub fn receive(target: &Target, object: &mut Value) -> Vec<String> {
    if target.subresource.is_some() {
        return Vec::new();
    }
    let mut warnings = kinds::dropped_fields(&target.resource, object);
    warnings.extend(kinds::merge_equal_owners(object));
    warnings
}

/// Returns warnings for the user who writes an object.
pub fn warnings(resource: &Resource, object: &Value) -> Vec<String> {
    kinds::on_write(resource, object)
}

/// Appends a new object to `out` as it is to be stored; see [`prepare`].
///
/// # Errors
/// The status for an invalid object.
pub fn create_document(resource: &Resource, object: &Value, out: &mut Vec<u8>) -> Result<(), Status> {
    kinds::create_document(resource, object, out)
}

/// Appends a changed object to `out` as it is to be stored; see [`prepare`]. Returns whether its deletion is no longer
/// blocked, so that it has to be removed.
///
/// # Errors
/// The status for an invalid object.
pub fn update_document(resource: &Resource, update: &Update<'_>, out: &mut Vec<u8>) -> Result<bool, Status> {
    kinds::update_document(resource, update, out)
}

/// Returns the paths of all fields that selectors can name.
pub fn selectable_paths(resource: &Resource) -> Vec<&'static str> {
    kinds::selectable_paths(resource)
}

/// Returns whether an update creates an object that does not exist.
pub fn allows_create_on_update(resource: &Resource) -> bool {
    kinds::allows_create_on_update(resource)
}

/// Returns whether an update may leave out the version that it replaces.
pub fn allows_unconditional_update(target: &Target) -> bool {
    target.custom.is_none() && kinds::allows_unconditional_update(&target.resource)
}

/// Returns the Scale of an object.
///
/// # Errors
/// 500 if the object cannot be read.
pub fn scale(target: &Target, object: &Value) -> Result<Value, Status> {
    match &target.custom {
        Some(custom) => custom.rules().scale(object),
        None => kinds::scale::get(&target.resource, object),
    }
}

/// Like [`scale`], but for a Scale that is about to be changed. Succeeds even if the object has no replicas yet.
///
/// # Errors
/// Those of [`scale`].
pub fn scale_to_update(target: &Target, object: &Value) -> Result<Value, Status> {
    target.custom.as_ref().map_or_else(|| scale(target, object), |custom| custom.rules().scale_to_update(object))
}

/// Returns the path of the replicas in objects that have a Scale.
pub fn replicas_path(target: &Target) -> Vec<&str> {
    target.custom.as_ref().and_then(|custom| custom.rules().replicas_path()).unwrap_or_else(|| vec!["spec", "replicas"])
}

/// Returns an object with the replicas and the version of a Scale. It still has to be prepared as an update.
///
/// # Errors
/// The status for an invalid Scale.
pub fn apply_scale(target: &Target, object: &Value, scale: &Value) -> Result<Value, Status> {
    let mut scaled = object.clone();
    match &target.custom {
        Some(custom) => custom.rules().set_scale(&mut scaled, scale)?,
        None => kinds::scale::apply(&target.resource, scale, &mut scaled)?,
    }
    Ok(scaled)
}
