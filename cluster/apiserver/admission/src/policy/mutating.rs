//! MutatingAdmissionPolicies: which of them run in a round, and the objects that their patches produce.
//!
//! ```text
//! begin ─▶ for each Run: patches ─▶ for each Patch: apply ─▶ the server decodes and defaults the object ─▶ end
//! ```
//!
//! Policies are matched against the object as the round begins, and their conditions see it as earlier policies left
//! it. In a second round, a policy runs again only if it has `reinvocationPolicy: IfNeeded` and ran in the first.

use super::{Binding, Bound, Params, Policy, name};
use crate::expressions::{Budget, Conditions, Declarations, Expression, Inputs};
use crate::request::{Authorize, Objects, Request, with_cause};
use crate::{json_patch, spec};
use api::Status;
use apply::Schema;
use cel::{Output, REQUEST_COST_BUDGET};
use serde_json::Value;
use std::collections::BTreeSet;

/// Maximum number of causes in a denial. Each quotes an expression, and a policy runs once for each of its parameters.
const MAX_DENIALS: usize = 32;

/// The compiled expressions of a mutating policy.
#[derive(Debug)]
pub(crate) struct Patches {
    variables: Vec<(String, Expression)>,
    conditions: Conditions,
    patches: Vec<Patch>,
    reinvocable: bool,
}

/// An entry of a policy's `mutations`.
#[derive(Debug)]
pub struct Patch {
    pub(crate) expression: Expression,
    /// True for a JSON Patch, false for an apply configuration.
    pub is_json: bool,
}

/// The progress of a request through the mutating policies.
#[derive(Debug)]
pub struct Patching<'a> {
    policies: &'a [Bound<Patches>],
    rounds: u8,
    /// The runs that a second round repeats.
    reinvocable: BTreeSet<(&'a str, String)>,
    /// The failures of this round that deny the request: message and reason.
    denials: Vec<(String, &'static str)>,
}

/// A policy with one of its bindings and one object of parameters.
#[derive(Debug)]
pub struct Run<'a> {
    /// The `apiVersion` in which it needs the objects, if that is not the one of the request.
    pub convert_to: Option<&'a str>,
    policy: &'a Policy<Patches>,
    binding: &'a Binding,
    params: Option<Value>,
    /// The variable `request`.
    description: Value,
}

impl Patches {
    /// Compiles a policy. An error in an expression is reported when it is evaluated.
    pub fn compile(spec: &spec::Policy) -> Self {
        let mut declarations = Declarations::of_policy(spec.param_kind.is_some());
        Self {
            variables: declarations.variables(&spec.variables),
            conditions: Conditions::compile(&spec.match_conditions, &declarations),
            patches: spec.mutations.iter().map(|mutation| Patch::compile(mutation, &declarations)).collect(),
            reinvocable: spec.reinvocation_policy == "IfNeeded",
        }
    }
}

impl Patch {
    pub(crate) fn compile(mutation: &spec::Mutation, declarations: &Declarations) -> Self {
        let is_json = mutation.patch_type == "JSONPatch";
        let expression = match is_json {
            true => declarations.patch(mutation.json_patch.expression.trim(), "list(JSONPatch)"),
            false => declarations.patch(mutation.apply_configuration.expression.trim(), "Object"),
        };
        Self { expression, is_json }
    }

    fn apply(&self, object: &Value, inputs: &Inputs<'_>, schema: &Schema) -> Result<Value, String> {
        let evaluate =
            |bindings: &cel::Bindings<'_>| Budget(REQUEST_COST_BUDGET).evaluate([&self.expression], bindings);
        let Some(Output::Patch(patch)) = inputs.with_authorizer(evaluate)?.pop().transpose()? else {
            unreachable!("a mutation is compiled with the types of patches");
        };
        let patched = match (patch?, self.is_json) {
            (patch, true) => match json_patch::apply(object, &json_patch::operations(patch)?) {
                Err(failure) if failure.is_test => Ok(object.clone()),
                result => result.map_err(|failure| format!("JSON Patch: {}", failure.why)),
            },
            (Value::Object(mut configuration), false) => {
                configuration.retain(|field, _| field != "apiVersion" && field != "kind");
                apply::mutate(schema, object, &configuration.into())
                    .map_err(|why| format!("error applying patch: {why}"))
            }
            (other, false) => Err(format!("unsupported return type from ApplyConfiguration expression: {other}")),
        }?;
        json_patch::check_size(&patched).map(|()| patched)
    }
}

impl<'a> Patching<'a> {
    pub(crate) fn new(policies: &'a [Bound<Patches>]) -> Self {
        Self { policies, rounds: 0, reinvocable: BTreeSet::new(), denials: Vec::new() }
    }

    /// Begins a round, and returns its runs in order.
    ///
    /// # Errors
    /// The namespace of the request does not exist.
    pub fn begin(
        &mut self,
        request: &Request<'a>,
        objects: Objects<'_>,
        params: &dyn Params,
    ) -> Result<Vec<Run<'a>>, Status> {
        self.rounds += 1;
        let mut runs = Vec::new();
        for matched in self.policies.iter().filter_map(|(policy, bindings)| policy.matches(bindings, request, objects))
        {
            let policy = matched.policy;
            let source = matched.source(params).inspect_err(|why| {
                self.fail(policy, None, &format!("failed to configure policy: {why}"), "Forbidden");
            });
            let Ok(source) = source else { continue };
            for (binding, error) in &matched.bindings {
                let selected = binding.select(error.as_ref(), &source, request).inspect_err(|why| {
                    self.fail(policy, Some(binding), &format!("failed to configure binding: {why}"), "Forbidden");
                });
                runs.extend(selected.into_iter().flatten().map(|params| Run {
                    convert_to: matched.convert_to,
                    policy,
                    binding,
                    params,
                    description: request.describe(matched.equivalent),
                }));
            }
        }
        if !runs.is_empty() && !request.namespace.is_empty() && request.namespace_object.is_none() {
            return Err(request.namespace_not_found());
        }
        Ok(runs)
    }

    /// Returns the patches of a run, or none if it is skipped. `objects` are in the version that the run needs.
    pub fn patches(
        &mut self,
        run: &Run<'a>,
        request: &Request<'_>,
        objects: Objects<'_>,
        authorize: Authorize<'_>,
    ) -> &'a [Patch] {
        let Patches { conditions, patches, reinvocable, .. } = &run.policy.expressions;
        let holds = conditions.hold(&run.inputs(request, objects, authorize));
        let holds = holds.inspect_err(|why| self.fail(run.policy, Some(run.binding), why, "Invalid"));
        if holds != Ok(true) || (self.rounds > 1 && !self.reinvocable.contains(&run.key())) {
            return &[];
        }
        self.reinvocable.extend(reinvocable.then(|| run.key()));
        patches
    }

    /// Returns the patched object, or `None` if the patch fails. [`Self::end`] then applies the failure policy.
    pub fn apply(
        &mut self,
        (run, patch): (&Run<'a>, &Patch),
        request: &Request<'_>,
        objects: Objects<'_>,
        schema: &Schema,
        authorize: Authorize<'_>,
    ) -> Option<Value> {
        let mut inputs = run.inputs(request, objects, authorize);
        inputs.namespace = request.namespace_object.filter(|_| !request.namespace.is_empty());
        let patched = patch.apply(objects.object?, &inputs, schema);
        patched.inspect_err(|why| self.fail(run.policy, Some(run.binding), why, "Invalid")).ok()
    }

    /// Ends a round.
    ///
    /// # Errors
    /// A policy has failed, and may not be ignored.
    pub fn end(&self, request: &Request<'_>, objects: Objects<'_>) -> Result<(), Status> {
        let Some((message, reason)) = self.denials.first().cloned() else { return Ok(()) };
        let denial = Status { message, reason, ..Status::forbidden(request.resource, name(request, objects), "") };
        Err(self.denials.iter().fold(denial, |denial, (message, _)| with_cause(denial, message)))
    }

    fn fail(&mut self, policy: &Policy<Patches>, binding: Option<&Binding>, why: &str, reason: &'static str) {
        let culprit = match binding {
            Some(binding) => format!("'{}' with binding '{}'", policy.name, binding.name),
            None => format!("{:?}", policy.name),
        };
        if !policy.ignores_failures && self.denials.len() < MAX_DENIALS {
            self.denials.push((format!("policy {culprit} denied request: {why}"), reason));
        }
    }
}

impl<'a> Run<'a> {
    /// Returns what identifies the run across rounds: the binding and the name of the parameters.
    fn key(&self) -> (&'a str, String) {
        let params = self.params.as_ref().map(|params| params["metadata"]["name"].to_string());
        (&self.binding.name, params.unwrap_or_default())
    }

    fn inputs<'i>(&'i self, request: &'i Request<'i>, objects: Objects<'i>, authorize: Authorize<'i>) -> Inputs<'i> {
        let mut inputs = Inputs::new(request, &self.description, objects, authorize);
        inputs.params = self.params.as_ref();
        inputs.variables = &self.policy.expressions.variables;
        inputs
    }
}
