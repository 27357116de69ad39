//! The criteria that webhooks, policies and bindings share: rules, the match policy, and label selectors.

use crate::request::{GroupVersion, Objects, Operation, Request};
use crate::spec::{MatchResources, Rule};
use api::Status;
use api::selector::{Labels, SelectorError};
use serde_json::Value;
use std::collections::BTreeMap;

/// The requests that a webhook, policy or binding applies to, apart from its match conditions.
#[derive(Debug)]
pub struct Criteria {
    rules: Vec<Rule>,
    excluded: Vec<Rule>,
    exact: bool,
    namespaces: Result<Labels, SelectorError>,
    objects: Result<Labels, SelectorError>,
}

/// A match of a rule.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Match<'a> {
    /// The `apiVersion` that the rule names, if it is not that of the request.
    pub equivalent: Option<&'a str>,
}

impl Criteria {
    /// Parses the rules and selectors.
    pub fn new(spec: MatchResources) -> Self {
        Self {
            rules: spec.resource_rules,
            excluded: spec.exclude_resource_rules,
            exact: spec.match_policy == "Exact",
            namespaces: Labels::from_selector(&spec.namespace_selector),
            objects: Labels::from_selector(&spec.object_selector),
        }
    }

    /// Creates the criteria of a binding, which matches every resource unless it has rules.
    pub fn of_binding(mut spec: MatchResources) -> Self {
        if spec.resource_rules.is_empty() {
            let any = || vec!["*".to_owned()];
            let resources = vec!["*/*".to_owned()];
            let rule = Rule { operations: any(), api_groups: any(), api_versions: any(), resources, ..Rule::default() };
            spec.resource_rules.push(rule);
        }
        Self::new(spec)
    }

    /// Returns whether a rule names the resource and operation, in any version.
    pub fn could_match(&self, group: &str, resource: &str, subresource: &str, operation: Operation) -> bool {
        self.rules.iter().any(|rule| {
            // Events are the only resource whose equivalents are in two groups.
            names(rule, resource, subresource, operation) && (has(&rule.api_groups, group) || resource == "events")
        })
    }

    /// Matches a request. A selector that cannot be evaluated is an error only if everything else matches.
    pub fn matches<'a>(&self, request: &Request<'a>, objects: Objects<'_>) -> Result<Option<Match<'a>>, Status> {
        let Some(found) = self.find(&self.rules, request) else { return Ok(None) };
        if self.find(&self.excluded, request).is_some() {
            return Ok(None);
        }
        match (self.selects_namespace(request, objects), self.selects_object(objects)) {
            (Ok(false), _) | (_, Ok(false)) => Ok(None),
            (Err(status), _) | (_, Err(status)) => Err(status),
            (Ok(true), Ok(true)) => Ok(Some(found)),
        }
    }

    /// Prefers the version of the request, and otherwise the earliest rule.
    fn find<'a>(&self, rules: &[Rule], request: &Request<'a>) -> Option<Match<'a>> {
        let mut rules = rules.iter().filter(|rule| matches_in_any_version(rule, request));
        let has_version =
            |rule: &Rule, it: GroupVersion<'_>| has(&rule.api_groups, it.group) && has(&rule.api_versions, it.version);
        if rules.clone().any(|rule| has_version(rule, GroupVersion::of(request.resource))) {
            return Some(Match { equivalent: None });
        }
        let equivalents = if self.exact { &[] } else { request.equivalents };
        let found = rules.find_map(|rule| equivalents.iter().find(|it| has_version(rule, GroupVersion::parse(it))))?;
        Some(Match { equivalent: Some(found) })
    }

    fn selects_namespace(&self, request: &Request<'_>, objects: Objects<'_>) -> Result<bool, Status> {
        let namespace = if request.is_for_namespace() {
            // Only a write of the Namespace itself can change its labels.
            objects.object.filter(|_| request.subresource.is_empty()).or(objects.old)
        } else if request.namespace.is_empty() {
            return Ok(true);
        } else {
            request.namespace_object
        };
        let selector = self.namespaces.as_ref().map_err(Status::internal)?;
        if selector.is_empty() {
            return Ok(true);
        }
        Ok(selects(selector, namespace.ok_or_else(|| request.namespace_not_found())?))
    }

    fn selects_object(&self, objects: Objects<'_>) -> Result<bool, Status> {
        let selector = self.objects.as_ref().map_err(Status::internal)?;
        // The options of a connection cannot have labels, so not even a negative selector selects them.
        let mut labelled = objects.object.into_iter().chain(objects.old).filter(|it| it.get("metadata").is_some());
        Ok(selector.is_empty() || labelled.any(|object| selects(selector, object)))
    }
}

/// Returns whether a selector matches the labels of an object.
pub fn selects(selector: &Labels, object: &Value) -> bool {
    let labels = object["metadata"]["labels"].as_object().into_iter().flatten();
    let labels: BTreeMap<String, String> =
        labels.filter_map(|(key, value)| Some((key.clone(), value.as_str()?.to_owned()))).collect();
    selector.matches(&labels)
}

fn matches_in_any_version(rule: &Rule, request: &Request<'_>) -> bool {
    let in_scope = match rule.scope.as_str() {
        "Cluster" => !request.resource.namespaced,
        "Namespaced" => request.resource.namespaced,
        _ => true,
    };
    in_scope
        && names(rule, &request.resource.plural, request.subresource, request.operation)
        && (rule.resource_names.is_empty() || rule.resource_names.iter().any(|name| name == request.name))
}

fn names(rule: &Rule, resource: &str, subresource: &str, operation: Operation) -> bool {
    has(&rule.operations, operation.name())
        && rule.resources.iter().any(|pattern| {
            let (first, second) = pattern.split_once('/').unwrap_or((pattern, ""));
            fits(first, resource) && fits(second, subresource)
        })
}

fn has(patterns: &[String], value: &str) -> bool {
    patterns.iter().any(|pattern| fits(pattern, value))
}

fn fits(pattern: &str, value: &str) -> bool {
    pattern == "*" || pattern == value
}
