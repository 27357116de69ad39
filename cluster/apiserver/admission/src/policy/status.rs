//! The status of a policy: warnings from checking its expressions against the types of the kinds that it names.

use crate::expressions::Declarations;
use crate::spec::{self, Rule};
use api::Resource;
use api::schema::{self, Kind};
use cel::{Field, ListType, Shape};
use serde_json::{Value, json};
use std::collections::BTreeMap;

/// Maximum number of kinds that a policy is checked against, as in upstream.
const MAX_KINDS: usize = 10;

/// Returns the new `status` of a stored policy, or `None` if it is up to date.
///
/// `served` has every resource in every version in which it is served. `custom` returns the type of the objects of a
/// resource that is not built in; kinds without one are not checked. Unlike the rules of a definition, policies can
/// read all of `metadata`, so that type should declare it as `Shape::any()`.
pub fn policy_status(
    policy: &Value,
    served: &[&Resource],
    custom: &dyn Fn(&Resource) -> Option<Shape>,
) -> Option<Value> {
    let generation = policy["metadata"]["generation"].as_i64().unwrap_or(1);
    if policy["status"]["observedGeneration"].as_i64().is_some_and(|observed| observed >= generation) {
        return None;
    }
    let warnings = warnings(&spec::read(&policy["spec"]), served, custom);
    let type_checking = if warnings.is_empty() { json!({}) } else { json!({"expressionWarnings": warnings}) };
    let mut status = policy["status"].as_object().cloned().unwrap_or_default();
    status.insert("observedGeneration".to_owned(), json!(generation));
    status.insert("typeChecking".to_owned(), type_checking);
    Some(Value::Object(status))
}

fn warnings(spec: &spec::Policy, served: &[&Resource], custom: &dyn Fn(&Resource) -> Option<Shape>) -> Vec<Value> {
    let mut built_in = BuiltIn::default();
    let mut shape = |resource: &Resource| match schema::find(&resource.type_name).filter(|ty| !ty.keeps_unknown) {
        Some(ty) => Some(built_in.object(ty)),
        None => custom(resource),
    };
    let params = spec.param_kind.as_ref().and_then(|wanted| {
        shape(served.iter().find(|it| it.kind == wanted.kind && it.api_version() == wanted.api_version)?)
    });
    let mut kinds = served.to_vec();
    kinds.retain(|resource| spec.match_constraints.resource_rules.iter().any(|rule| names_exactly(rule, resource)));
    kinds.sort_by_key(|resource| (&resource.group, &resource.version, &resource.kind));
    let mut checkers = Vec::new();
    for resource in kinds.into_iter().take(MAX_KINDS) {
        let Some(object) = shape(resource) else { continue };
        let mut declarations = Declarations::new(object, params.clone());
        declarations.variables(&spec.variables);
        checkers.push((format!("{}/{}, Kind={}", resource.group, resource.version, resource.kind), declarations));
    }
    let mut warnings = Vec::new();
    for (index, validation) in spec.validations.iter().enumerate() {
        let sources = [("expression", &validation.expression), ("messageExpression", &validation.message_expression)];
        for (field, source) in sources.into_iter().filter(|(_, source)| !source.is_empty()) {
            let errors =
                checkers.iter().filter_map(|(kind, it)| Some(format!("{kind}: {}\n", it.type_errors(source)?)));
            let warning = errors.collect::<Vec<_>>().join("\n");
            if !warning.is_empty() {
                warnings.push(json!({"fieldRef": format!("spec.validations[{index}].{field}"), "warning": warning}));
            }
        }
    }
    warnings
}

/// Returns whether a rule names a resource without wildcards.
fn names_exactly(rule: &Rule, resource: &Resource) -> bool {
    let has = |names: &[String], wanted: &str| names.iter().any(|name| name == wanted);
    has(&rule.api_groups, &resource.group)
        && has(&rule.api_versions, &resource.version)
        && has(&rule.resources, &resource.plural)
}

/// Returns the shape of a built-in type, against which expressions are checked.
pub fn built_in_shape(ty: &'static schema::Type) -> Shape {
    BuiltIn::default().object(ty)
}

/// The shapes of built-in types by name, built on demand.
#[derive(Default)]
struct BuiltIn(BTreeMap<&'static str, Shape>);

impl BuiltIn {
    fn object(&mut self, ty: &'static schema::Type) -> Shape {
        if let Some(known) = self.0.get(ty.name) {
            return known.clone();
        }
        // A type that contains itself is `dyn` there, which ends the recursion.
        self.0.insert(ty.name, Shape::any());
        let fields: Vec<Field> =
            ty.fields.iter().map(|field| Field::new(field.name, self.value(&field.kind))).collect();
        let shape = Shape::object(ty.name, fields);
        self.0.insert(ty.name, shape.clone());
        shape
    }

    fn value(&mut self, kind: &Kind) -> Shape {
        match kind {
            Kind::String | Kind::Duration => Shape::string(None),
            Kind::Bytes => Shape::bytes(None),
            Kind::Int32 | Kind::Int64 => Shape::integer(),
            Kind::Bool => Shape::boolean(),
            Kind::Double => Shape::number(),
            Kind::Time | Kind::MicroTime => Shape::date_time(),
            Kind::Quantity | Kind::IntOrString | Kind::Raw | Kind::FieldsV1 => Shape::any(),
            Kind::Object(id) => self.object(id.get()),
            Kind::List(item) => Shape::list(self.value(item), None, ListType::Atomic),
            Kind::Map(value) => Shape::map(self.value(value), None),
        }
    }
}
