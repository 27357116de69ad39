//! All webhooks and policies of a cluster as one immutable value.

use crate::matching::Criteria;
use crate::mutation::Mutation;
use crate::policy::{Binding, Bound, Checks, MatchedPolicy, Patches, Patching, Policy};
use crate::request::{Objects, Operation, Request};
use crate::spec;
use crate::webhook::{MatchedWebhook, Phase, Webhook};
use api::Status;
use serde_json::Value;
use std::collections::BTreeMap;
use std::sync::Arc;

/// The API group of [`KINDS`].
pub const GROUP: &str = "admissionregistration.k8s.io";
/// The kinds that a [`Configuration`] is made of.
pub const KINDS: [&str; 6] = [MUTATING, VALIDATING, POLICY, BINDING, MUTATING_POLICY, MUTATING_BINDING];

pub(crate) const MUTATING: &str = "MutatingWebhookConfiguration";
pub(crate) const VALIDATING: &str = "ValidatingWebhookConfiguration";
pub(crate) const POLICY: &str = "ValidatingAdmissionPolicy";
pub(crate) const BINDING: &str = "ValidatingAdmissionPolicyBinding";
pub(crate) const MUTATING_POLICY: &str = "MutatingAdmissionPolicy";
const MUTATING_BINDING: &str = "MutatingAdmissionPolicyBinding";

/// The stored webhooks, policies and bindings, with their expressions compiled. The default has none.
#[derive(Debug, Default)]
pub struct Configuration {
    mutating: ByName<Vec<Webhook>>,
    validating: ByName<Vec<Webhook>>,
    checks: Policies<Checks>,
    patches: Policies<Patches>,
}

/// The validating or the mutating policies, and their bindings.
#[derive(Debug)]
struct Policies<E> {
    policies: ByName<Policy<E>>,
    bindings: ByName<Binding>,
    /// The policies that have bindings, in the order of their names.
    bound: Vec<Bound<E>>,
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
                POLICY => new.checks.add_policy(&self.checks, name, spec, Checks::compile),
                BINDING => new.checks.add_binding(&self.checks, name, spec),
                MUTATING_POLICY => new.patches.add_policy(&self.patches, name, spec, Patches::compile),
                MUTATING_BINDING => new.patches.add_binding(&self.patches, name, spec),
                _ => {}
            }
        }
        new.checks.bind();
        new.patches.bind();
        new
    }

    /// Returns false if no webhook or policy can match such a request, in any version. It does not allocate.
    pub fn could_match(&self, group: &str, resource: &str, subresource: &str, operation: Operation) -> bool {
        let could = |criteria: &Criteria| criteria.could_match(group, resource, subresource, operation);
        let mut webhooks = webhooks(&self.mutating).chain(webhooks(&self.validating));
        let validating = self.checks.bound.iter().map(|(policy, _)| &policy.criteria);
        let mut policies = validating.chain(self.patches.bound.iter().map(|(policy, _)| &policy.criteria));
        (group != GROUP && webhooks.any(|webhook| could(&webhook.criteria)))
            || (!is_exempt_from_policies(group, resource) && policies.any(could))
    }

    /// Starts the mutating policies and webhooks of a request, after the built-in mutations have run once.
    pub fn mutation(&self, request: &Request<'_>) -> (Mutation<'_>, Patching<'_>) {
        let has_policies = !self.patches.bound.is_empty()
            && request.operation != Operation::Delete
            && !is_exempt_from_policies(&request.resource.group, &request.resource.plural);
        (Mutation::new(webhooks(&self.mutating).collect(), has_policies), Patching::new(&self.patches.bound))
    }

    /// Returns the validating policies that apply to a request. Evaluate all of them, for their warnings, and respond
    /// with the first denial. They run after validation and before the validating webhooks.
    pub fn policies<'a>(&'a self, request: &Request<'a>, objects: Objects<'_>) -> Vec<MatchedPolicy<'a>> {
        if is_exempt_from_policies(&request.resource.group, &request.resource.plural) {
            return Vec::new();
        }
        self.checks.bound.iter().filter_map(|(policy, bindings)| policy.matches(bindings, request, objects)).collect()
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

impl<E> Default for Policies<E> {
    fn default() -> Self {
        Self { policies: ByName::new(), bindings: ByName::new(), bound: Vec::new() }
    }
}

impl<E> Policies<E> {
    fn add_policy(&mut self, old: &Self, name: &str, source: &Value, compile: fn(&spec::Policy) -> E) {
        reuse_or_parse(&old.policies, &mut self.policies, name, source, |it| {
            Policy::new(name, spec::read(it), compile)
        });
    }

    fn add_binding(&mut self, old: &Self, name: &str, source: &Value) {
        reuse_or_parse(&old.bindings, &mut self.bindings, name, source, |it| Binding::new(name, spec::read(it)));
    }

    fn bind(&mut self) {
        let mut bindings: BTreeMap<&str, Vec<Arc<Binding>>> = BTreeMap::new();
        for (_, binding) in self.bindings.values() {
            bindings.entry(&binding.policy_name).or_default().push(binding.clone());
        }
        let bound = bindings.into_iter().filter_map(|(name, them)| Some((self.policies.get(name)?.1.clone(), them)));
        self.bound = bound.collect();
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
