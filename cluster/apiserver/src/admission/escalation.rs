//! Prevents users from granting permissions that they do not have, as upstream's storage of roles and bindings does.

use crate::admission::{AdmissionRequest, Change};
use crate::identity::auth::{Attributes, User};
use crate::storage::lookup;
use crate::storage::stored::{Stored, remove_meta};
use api::{Status, resource};
use rbac::{MASTERS, PolicyRule, RoleRef, describe, uncovered};
use serde::Deserialize;
use serde_json::Value;

const GROUP: &str = "rbac.authorization.k8s.io";

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Role {
    #[serde(default)]
    rules: Option<Vec<PolicyRule>>,
    aggregation_rule: Option<Aggregation>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Aggregation {
    #[serde(default)]
    cluster_role_selectors: Option<Vec<Value>>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Binding {
    role_ref: RoleRef,
}

impl Role {
    fn aggregates(&self) -> bool {
        let selectors = self.aggregation_rule.as_ref().and_then(|rule| rule.cluster_role_selectors.as_ref());
        selectors.is_some_and(|selectors| !selectors.is_empty())
    }
}

/// Checks a new or changed role or binding.
///
/// # Errors
/// 403 if it grants more permissions than its author has, 404 if a binding names a role that does not exist.
pub fn check(request: &AdmissionRequest<'_>, change: Change<'_>) -> Result<(), Status> {
    let Some(new) = change.new.filter(|new| new.resource.group == GROUP) else { return Ok(()) };
    if request.user.is_in(MASTERS) || changes_only_gc_fields(change.old, new)? {
        return Ok(());
    }
    match &*new.resource.kind {
        "Role" | "ClusterRole" => check_role(request, change.old, new),
        _ => check_binding(request, new),
    }
}

fn check_role(request: &AdmissionRequest<'_>, old: Option<&Stored>, new: &Stored) -> Result<(), Status> {
    if is_allowed(request, "escalate", &new.resource.plural, &request.target.name) {
        return Ok(());
    }
    let role: Role = new.read()?;
    let aggregated = old.map(Stored::read::<Role>).transpose()?.is_some_and(|old| old.aggregates());
    check_covered(request, &role.rules.unwrap_or_default()).map_err(|why| forbidden(request, new, &why))?;
    if (role.aggregation_rule.is_some() || aggregated) && check_covered(request, &PolicyRule::everything()).is_err() {
        let why = "must have cluster-admin privileges to use the aggregationRule";
        return Err(forbidden(request, new, why));
    }
    Ok(())
}

fn check_binding(request: &AdmissionRequest<'_>, new: &Stored) -> Result<(), Status> {
    let Binding { role_ref } = new.read()?;
    let roles = resource::find(GROUP, &role_ref.kind)
        .ok_or_else(|| Status::bad_request(format!("unsupported role reference kind: {:?}", role_ref.kind)))?;
    if is_allowed(request, "bind", &roles.plural, &role_ref.name) {
        return Ok(());
    }
    let role = lookup::object(request.tree, roles, &request.target.namespace, &role_ref.name);
    let role: Role = role.ok_or_else(|| Status::not_found(roles, &role_ref.name))?.read()?;
    check_covered(request, &role.rules.unwrap_or_default()).map_err(|why| forbidden(request, new, &why))
}

fn is_allowed(request: &AdmissionRequest<'_>, verb: &str, resource: &str, name: &str) -> bool {
    let namespace = &*request.target.namespace;
    let asked = Attributes { verb, group: GROUP, resource, namespace, name, ..Attributes::default() };
    request.core.authorizer.authorize(request.user, &asked).is_ok()
}

/// Checks that the author has all these permissions.
fn check_covered(request: &AdmissionRequest<'_>, wanted: &[PolicyRule]) -> Result<(), String> {
    let held = request.core.authorizer.rules(request.user, &request.target.namespace).rules;
    let missing = uncovered(&held.iter().collect::<Vec<_>>(), wanted);
    if missing.is_empty() {
        return Ok(());
    }
    mark::sometimes!("escalation of rights refused");
    let User { name, groups, .. } = request.user;
    let groups: Vec<String> = groups.iter().map(|group| format!("{group:?}")).collect();
    let (groups, missing) = (groups.join(" "), describe(&missing));
    Err(format!(
        "user {name:?} (groups=[{groups}]) is attempting to grant RBAC permissions not currently held:\n{missing}"
    ))
}

/// Returns whether an update changes only what the garbage collector needs to delete the object.
fn changes_only_gc_fields(old: Option<&Stored>, new: &Stored) -> Result<bool, Status> {
    let Some(old) = old else { return Ok(false) };
    let rest = |stored: &Stored| -> Result<Value, Status> {
        let mut object: Value = stored.parse()?;
        ["ownerReferences", "finalizers"].into_iter().for_each(|field| drop(remove_meta(&mut object, field)));
        Ok(object)
    };
    Ok(rest(old)? == rest(new)?)
}

fn forbidden(request: &AdmissionRequest<'_>, new: &Stored, why: &str) -> Status {
    Status::forbidden(&new.resource, &request.target.name, why)
}
