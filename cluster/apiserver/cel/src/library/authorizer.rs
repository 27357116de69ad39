//! Kubernetes' functions that build an authorization check and send it to the caller's authorizer.

use api::names;

use super::{Args, Function};
use crate::access::{AccessCheck, AccessTarget, Decision, ResourceCheck};
use crate::cost::Cost::{Check, Selector, Unit};
use crate::meter::Outcome;
use crate::value::{Foreign, Value, no_overload};

pub(super) const FUNCTIONS: &[Function] = &[
    Function("Authorizer:serviceAccount(string, string) Authorizer", Unit, service_account),
    Function("Authorizer:path(string) PathCheck", Unit, |a| {
        Ok(Foreign::Check(account(a)?, AccessTarget::Path(filled(a, "path")?)).into())
    }),
    Function("Authorizer:group(string) GroupCheck", Unit, |a| {
        Ok(Foreign::GroupCheck(account(a)?, a.text(1)?.into()).into())
    }),
    Function("GroupCheck:resource(string) ResourceCheck", Unit, |a| {
        let Foreign::GroupCheck(_, group) = a.foreign(0)? else { return Err(no_overload()) };
        let check =
            ResourceCheck { group: group.clone(), resource: filled(a, "resource")?, ..ResourceCheck::default() };
        Ok(Foreign::Check(account(a)?, AccessTarget::Resource(check)).into())
    }),
    Function("ResourceCheck:subresource(string) ResourceCheck", Unit, |a| narrow(a, |check| &mut check.subresource)),
    Function("ResourceCheck:namespace(string) ResourceCheck", Unit, |a| narrow(a, |check| &mut check.namespace)),
    Function("ResourceCheck:name(string) ResourceCheck", Unit, |a| narrow(a, |check| &mut check.name)),
    Function("ResourceCheck:fieldSelector(string) ResourceCheck", Selector, |a| {
        narrow(a, |check| &mut check.field_selector)
    }),
    Function("ResourceCheck:labelSelector(string) ResourceCheck", Selector, |a| {
        narrow(a, |check| &mut check.label_selector)
    }),
    Function("$:check(string) Decision for PathCheck ResourceCheck", Check, check),
    Function("Decision:allowed() bool", Unit, |a| Ok(decision(a)?.allowed.into())),
    Function("Decision:reason() string", Unit, |a| a.string(&decision(a)?.reason)),
    Function("Decision:errored() bool", Unit, |a| Ok(decision(a)?.error.is_some().into())),
    Function("Decision:error() string", Unit, |a| a.string(decision(a)?.error.as_deref().unwrap_or_default())),
];

fn service_account<'a>(args: &Args<'_, 'a>) -> Outcome<Value<'a>> {
    let (namespace, name) = (args.text(1)?, args.text(2)?);
    args.meter.allocate(namespace.len() + name.len())?;
    if !names::dns1123_subdomain(name).is_empty() {
        return Err("Invalid service account name".into());
    }
    if !names::dns1123_label(namespace).is_empty() {
        return Err("Invalid service account namespace".into());
    }
    Ok(Foreign::Authorizer(Some((namespace.into(), name.into()))).into())
}

/// Returns the receiver's service account, and counts the copy of the arguments that every step of a check makes.
fn account(args: &Args<'_, '_>) -> Outcome<Option<(String, String)>> {
    args.meter.allocate(args.values.iter().map(Value::bytes).sum())?;
    match args.foreign(0)? {
        Foreign::Authorizer(account) | Foreign::GroupCheck(account, _) | Foreign::Check(account, _) => {
            Ok(account.clone())
        }
        _ => Err(no_overload()),
    }
}

fn filled(args: &Args<'_, '_>, name: &str) -> Outcome<String> {
    let text = args.text(1)?;
    if text.trim().is_empty() { Err(format!("{name} must not be empty").into()) } else { Ok(text.into()) }
}

fn narrow<'a>(args: &Args<'_, 'a>, part: fn(&mut ResourceCheck) -> &mut String) -> Outcome<Value<'a>> {
    let Foreign::Check(_, AccessTarget::Resource(check)) = args.foreign(0)? else { return Err(no_overload()) };
    let mut check = check.clone();
    *part(&mut check) = args.text(1)?.into();
    Ok(Foreign::Check(account(args)?, AccessTarget::Resource(check)).into())
}

fn check<'a>(args: &Args<'_, 'a>) -> Outcome<Value<'a>> {
    let (Foreign::Check(_, target), Some(authorize)) = (args.foreign(0)?, args.authorize) else {
        return Err(no_overload());
    };
    let check = AccessCheck { service_account: account(args)?, verb: args.text(1)?.into(), target: target.clone() };
    Ok(Foreign::Decision(authorize(&check)).into())
}

fn decision<'c>(args: &Args<'c, '_>) -> Outcome<&'c Decision> {
    if let Foreign::Decision(decision) = args.foreign(0)? { Ok(decision) } else { Err(no_overload()) }
}
