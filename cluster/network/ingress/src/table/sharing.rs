//! Finds the Ingresses of other namespaces that affect a host's requests.
//!
//! Hosts belong to no namespace, and teams share them on purpose. So this changes no route, and only warns.

use super::Problem;
use super::compile::Part;
use client::cache::Id;
use std::collections::BTreeSet;

/// Returns the warnings about the host `name`, for the oldest Ingress of each namespace that has it. `parts` returns
/// each Ingress's part for a host, oldest first.
pub(super) fn problems<'a>(name: &str, parts: impl Fn(&str) -> Vec<(&'a Id, &'a Part)>) -> Vec<(Id, Problem)> {
    let own = parts(name);
    let wildcard = name.split_once('.').filter(|(first, _)| *first != "*").map(|(_, rest)| format!("*.{rest}"));
    let broader = wildcard.iter().map(String::as_str).chain((!name.is_empty()).then_some(""));
    let broader: Vec<_> = broader.flat_map(&parts).collect();
    let has_all_paths = own.iter().flat_map(|(_, part)| &part.rules).any(|rule| rule.condition.matches_all());
    let has_tls = own.iter().any(|(_, part)| part.tls);
    let host = if name.is_empty() { "any host".to_owned() } else { format!("the host {name}") };
    let (mut problems, mut told) = (Vec::new(), BTreeSet::new());
    for (id, _) in own.iter().filter(|(id, _)| told.insert(&id.0)) {
        let mut warn = |among: &[(&Id, &Part)], does: &str, has_effect: &dyn Fn(&Part) -> bool| {
            if let Some(((namespace, other), _)) =
                among.iter().find(|(other, part)| other.0 != id.0 && has_effect(part))
            {
                let remedy = "if that is not meant, have it changed or deleted";
                let message = format!("the Ingress {namespace}/{other} of another namespace {does} {host}; {remedy}");
                problems.push(((*id).clone(), Problem::new("HostShared", message)));
            }
        };
        warn(&own, "has rules, a default backend or TLS for", &|part| {
            !part.rules.is_empty() || part.tls || (part.default.is_some() && !name.is_empty())
        });
        warn(&broader, "gets the requests that match no path of", &|part| !has_all_paths && !part.rules.is_empty());
        warn(&broader, "turns on TLS, and the redirect to it, for", &|part| !has_tls && part.tls);
    }
    problems
}
