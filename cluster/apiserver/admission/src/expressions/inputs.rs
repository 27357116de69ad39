//! The values of the variables of expressions.

use super::Expression;
use crate::request::{Authorize, Objects, Request};
use api::selector::Fields;
use cel::{AccessCheck, AccessTarget, Bindings, Decision, ResourceCheck};
use rbac::{Attributes, User};
use serde_json::Value;

/// Everything that an expression can read. Absent values are null.
#[derive(Clone, Copy)]
pub struct Inputs<'a> {
    request: &'a Request<'a>,
    /// The variable `request`.
    description: &'a Value,
    objects: Objects<'a>,
    authorize: Authorize<'a>,
    pub params: Option<&'a Value>,
    pub namespace: Option<&'a Value>,
    pub variables: &'a [(String, Expression)],
}

impl<'a> Inputs<'a> {
    /// Creates the inputs of a request. `description` is the value of the variable `request`.
    pub fn new(
        request: &'a Request<'a>,
        description: &'a Value,
        objects: Objects<'a>,
        authorize: Authorize<'a>,
    ) -> Self {
        Self { request, description, objects, authorize, params: None, namespace: None, variables: &[] }
    }

    /// Binds all variables but `authorizer`.
    pub fn bindings(&self) -> Bindings<'_> {
        let or_null = |value: Option<&'a Value>| value.unwrap_or(&Value::Null);
        let bindings = Bindings::new()
            .json("object", or_null(self.objects.object))
            .json("oldObject", or_null(self.objects.old))
            .json("request", self.description)
            .json("params", or_null(self.params))
            .json("namespaceObject", or_null(self.namespace));
        self.variables.iter().fold(bindings, |bindings, (name, expression)| {
            bindings.lazy(name, expression.program.as_ref().map_err(String::as_str))
        })
    }

    /// Runs `evaluate` with all variables bound.
    pub fn with_authorizer<T>(&self, evaluate: impl FnOnce(&Bindings<'_>) -> T) -> T {
        let authorize = |check: &AccessCheck| self.decide(check);
        let resource = ResourceCheck {
            group: self.request.resource.group.to_string(),
            resource: self.request.resource.plural.to_string(),
            subresource: self.request.subresource.to_owned(),
            namespace: self.request.reported_namespace().to_owned(),
            name: self.request.name.to_owned(),
            ..ResourceCheck::default()
        };
        evaluate(&self.bindings().authorizer(&authorize, resource))
    }

    fn decide(&self, check: &AccessCheck) -> Decision {
        let account = check.service_account.as_ref().map(|(namespace, name)| {
            let groups = ["system:serviceaccounts", &format!("system:serviceaccounts:{namespace}")];
            User::new(&format!("system:serviceaccount:{namespace}:{name}"), &groups)
        });
        let fields;
        let attributes = match &check.target {
            AccessTarget::Path(path) => Attributes { verb: &check.verb, path, ..Attributes::default() },
            AccessTarget::Resource(it) => {
                // Without the selector, the check is broader, which is safe.
                fields = Fields::parse(&it.field_selector).unwrap_or_default();
                let required = fields.requirements.iter().filter(|field| field.equal);
                Attributes {
                    verb: &check.verb,
                    group: &it.group,
                    resource: &it.resource,
                    subresource: &it.subresource,
                    namespace: &it.namespace,
                    name: &it.name,
                    fields: required.map(|field| (field.field.as_str(), field.value.as_str())).collect(),
                    ..Attributes::default()
                }
            }
        };
        let decision = (self.authorize)(account.as_ref().unwrap_or(self.request.user), &attributes);
        Decision { allowed: decision.allowed, reason: decision.reason, error: None }
    }
}
