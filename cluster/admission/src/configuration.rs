//! All webhooks and policies of a cluster as one immutable value.

use crate::matching::Criteria;
use crate::policy::{Binding, MatchedPolicy, Policy};
use crate::request::{Objects, Operation, Request};
use crate::spec;
use crate::webhook::{MatchedWebhook, Mutation, Phase, Webhook};
use api::Status;
use serde_json::Value;
use std::collections::BTreeMap;
use std::sync::Arc;

/// The API group of [`KINDS`].
pub const GROUP: &str = "admissionregistration.k8s.io";
/// The kinds that a [`Configuration`] is made of.
pub const KINDS: [&str; 4] = [MUTATING, VALIDATING, POLICY, BINDING];

pub(crate) const MUTATING: &str = "MutatingWebhookConfiguration";
pub(crate) const VALIDATING: &str = "ValidatingWebhookConfiguration";
pub(crate) const POLICY: &str = "ValidatingAdmissionPolicy";
pub(crate) const BINDING: &str = "ValidatingAdmissionPolicyBinding";

/// The stored webhooks, policies and bindings, with their expressions compiled. The default has none.
#[derive(Clone, Debug, Default)]
pub struct Configuration {
    mutating: ByName<Vec<Webhook>>,
    validating: ByName<Vec<Webhook>>,
    policies: ByName<Policy>,
    bindings: ByName<Binding>,
    /// The policies that have bindings, with those bindings, both in the order of their names.
    bound: Vec<(Arc<Policy>, Vec<Arc<Binding>>)>,
}

/// Parsed objects by name, each with the JSON that it was parsed from.
type ByName<T> = BTreeMap<String, (Arc<Value>, Arc<T>)>;

impl Configuration {
    /// Returns the configuration that consists of `objects`: all stored objects of the [`KINDS`], in any order, each
    /// with its `kind`. Only those whose webhooks or spec differ from what this configuration has are parsed again.
    ///
    /// It never fails: an expression that does not compile is an error when it is evaluated, under its failure policy.
    pub fn rebuilt<'a>(&self, objects: impl IntoIterator<Item = &'a Value>) -> Self {
        let mut new = Self::default();
        for object in objects {
            let name = object["metadata"]["name"].as_str().unwrap_or_default();
            let (webhooks, spec) = (&object["webhooks"], &object["spec"]);
            let parse = |phase| move |source: &Value| Webhook::parse_all(name, spec::read(source), phase);
            match object["kind"].as_str().unwrap_or_default() {
                MUTATING => reuse_or_parse(&self.mutating, &mut new.mutating, name, webhooks, parse(Phase::Mutating)),
                VALIDATING => {
                    reuse_or_parse(&self.validating, &mut new.validating, name, webhooks, parse(Phase::Validating))
                }
                POLICY => reuse_or_parse(&self.policies, &mut new.policies, name, spec, |it| {
                    Policy::new(name, spec::read(it))
                }),
                BINDING => reuse_or_parse(&self.bindings, &mut new.bindings, name, spec, |it| {
                    Binding::new(name, spec::read(it))
                }),
                _ => {}
            }
        }
        let mut bindings: BTreeMap<&str, Vec<Arc<Binding>>> = BTreeMap::new();
        for (_, binding) in new.bindings.values() {
            bindings.entry(&binding.policy_name).or_default().push(binding.clone());
        }
        let bound = bindings.into_iter().filter_map(|(name, them)| Some((new.policies.get(name)?.1.clone(), them)));
        new.bound = bound.collect();
        new
    }

    /// Returns false if no webhook or policy can match such a request, in any version. It does not allocate.
    pub fn could_match(&self, group: &str, resource: &str, subresource: &str, operation: Operation) -> bool {
        let could = |criteria: &Criteria| criteria.could_match(group, resource, subresource, operation);
        let mut webhooks = webhooks(&self.mutating).chain(webhooks(&self.validating));
        (group != GROUP && webhooks.any(|webhook| could(&webhook.criteria)))
            || (!is_exempt_from_policies(group, resource) && self.bound.iter().any(|(it, _)| could(&it.criteria)))
    }

    /// Starts the mutating webhooks of a request, after the built-in mutations have run once.
    pub fn mutation(&self) -> Mutation<'_> {
        Mutation::new(webhooks(&self.mutating).collect())
    }

    /// Returns the policies that apply to a request. Evaluate all of them, for their warnings, and respond with the
    /// first denial. They run after validation and before the validating webhooks.
    pub fn policies<'a>(&'a self, request: &Request<'a>, objects: Objects<'_>) -> Vec<MatchedPolicy<'a>> {
        if is_exempt_from_policies(&request.resource.group, &request.resource.plural) {
            return Vec::new();
        }
        self.bound.iter().filter_map(|(policy, bindings)| policy.matches(bindings, request, objects)).collect()
    }

    /// Returns the validating webhooks that apply to a request. Call them concurrently, and respond with the first
    /// denial.
    ///
    /// # Errors
    /// A webhook selects namespaces and that of the request does not exist, or its selector is invalid.
    pub fn validating_webhooks<'a>(
        &'a self,
        request: &Request<'a>,
        objects: Objects<'_>,
    ) -> Result<Vec<MatchedWebhook<'a>>, Status> {
        let matched = webhooks(&self.validating).filter_map(|webhook| webhook.matches(request, objects).transpose());
        matched.enumerate().map(|(index, matched)| Ok(matched?.at(0, index))).collect()
    }
}

/// Policies apply to webhook configurations, but not to policies and bindings. Nor do they apply to reviews, where a
/// denial would break authentication and authorization in the whole cluster.
fn is_exempt_from_policies(group: &str, resource: &str) -> bool {
    match group {
        GROUP => !resource.ends_with("webhookconfigurations"),
        _ => group == "authentication.k8s.io" || group == "authorization.k8s.io",
    }
}

/// Adds an object to `new`, and parses it unless `old` has it with the same source.
fn reuse_or_parse<T>(
    old: &ByName<T>,
    new: &mut ByName<T>,
    name: &str,
    source: &Value,
    parse: impl FnOnce(&Value) -> T,
) {
    let unchanged = old.get(name).filter(|(known, _)| **known == *source).cloned();
    new.insert(name.to_owned(), unchanged.unwrap_or_else(|| (Arc::new(source.clone()), Arc::new(parse(source)))));
}

fn webhooks(configurations: &ByName<Vec<Webhook>>) -> impl Iterator<Item = &Webhook> {
    configurations.values().flat_map(|(_, webhooks)| webhooks.iter())
}
