//! The variables that expressions may use, and their types.

use super::{Expression, Returns};
use crate::spec::Named;
use cel::{Environment, Field, ListType, Shape, Type};
use std::sync::Arc;

/// The variables of one webhook or policy.
#[derive(Clone, Debug)]
pub struct Declarations {
    with_authorizer: Environment,
    /// For message expressions.
    without_authorizer: Environment,
}

impl Declarations {
    /// Declares the variables of a webhook's match conditions.
    pub fn of_webhook() -> Self {
        Self::new(Shape::any(), None)
    }

    /// Declares the variables of a policy, with objects of any type.
    pub fn of_policy(has_params: bool) -> Self {
        Self::new(Shape::any(), has_params.then(Shape::any))
    }

    /// Declares the variables with the given types of objects and parameters.
    pub fn new(object: Shape, params: Option<Shape>) -> Self {
        let mut common = Environment::new()
            .variable("object", object.clone())
            .variable("oldObject", object)
            .variable("request", request())
            .variable("namespaceObject", namespace());
        if let Some(params) = params {
            common = common.variable("params", params);
        }
        let with_authorizer = (common.clone())
            .variable("authorizer", Shape::authorizer())
            .variable("authorizer.requestResource", Shape::resource_check());
        Self { with_authorizer, without_authorizer: common }
    }

    /// Compiles and declares the variables of a policy, and returns them with their names.
    pub fn variables(&mut self, variables: &[Named]) -> Vec<(String, Expression)> {
        variables.iter().map(|it| (it.name.clone(), self.variable(&it.name, &it.expression))).collect()
    }

    /// Compiles a variable of a policy, and declares it for the expressions that follow.
    pub fn variable(&mut self, name: &str, source: &str) -> Expression {
        let expression = Expression::compile(source, &self.with_authorizer, Returns::Anything);
        let ty = expression.program.as_ref().map_or(Type::Dyn, |program| widened(program.result_type()));
        for environment in [&mut self.with_authorizer, &mut self.without_authorizer] {
            *environment = std::mem::take(environment).lazy(name, &ty);
        }
        expression
    }

    /// Compiles a validation or a match condition.
    pub fn condition(&self, source: &str) -> Expression {
        Expression::compile(source, &self.with_authorizer, Returns::Bool)
    }

    /// Compiles a `messageExpression`, which may not use the authorizer.
    pub fn message(&self, source: &str) -> Expression {
        Expression::compile(source, &self.without_authorizer, Returns::String)
    }

    /// Compiles the `valueExpression` of an audit annotation.
    pub fn audit_annotation(&self, source: &str) -> Expression {
        Expression::compile(source, &self.with_authorizer, Returns::StringOrNull)
    }

    /// Compiles a mutation whose result has the type `returns`.
    pub fn patch(&self, source: &str, returns: &'static str) -> Expression {
        Expression::compile(source, &self.with_authorizer.clone().with_patch_types(), Returns::Patch(returns))
    }

    /// Returns the errors of the type checker, whatever the type of the result.
    pub fn type_errors(&self, source: &str) -> Option<String> {
        self.with_authorizer.compile(source).err().map(|error| error.to_string())
    }
}

/// Returns the type of a variable with such a value. Upstream keeps only scalars, lists and maps.
fn widened(ty: &Type) -> Type {
    match ty {
        Type::List(item) => Type::List(Arc::new(widened(item))),
        Type::Map(key, value) => Type::Map(Arc::new(widened(key)), Arc::new(widened(value))),
        Type::Null | Type::Bool | Type::Int | Type::Uint | Type::Double | Type::String | Type::Bytes => ty.clone(),
        Type::Timestamp | Type::Duration => ty.clone(),
        _ => Type::Dyn,
    }
}

fn request() -> Shape {
    let kind = object("GroupVersionKind", &["group", "version", "kind"], &[]);
    let resource = object("GroupVersionResource", &["group", "version", "resource"], &[]);
    let user =
        object("UserInfo", &["username", "uid"], &[("groups", strings()), ("extra", Shape::map(strings(), None))]);
    object(
        "AdmissionRequest",
        &["subResource", "requestSubResource", "name", "namespace", "operation"],
        &[
            ("kind", kind.clone()),
            ("requestKind", kind),
            ("resource", resource.clone()),
            ("requestResource", resource),
            ("userInfo", user),
            ("dryRun", Shape::boolean()),
            ("options", Shape::any()),
        ],
    )
}

fn namespace() -> Shape {
    let metadata = object(
        "NamespaceMetadata",
        &["name", "generateName", "namespace", "UID", "resourceVersion"],
        &[
            ("labels", Shape::map(Shape::string(None), None)),
            ("annotations", Shape::map(Shape::string(None), None)),
            ("creationTimestamp", Shape::date_time()),
            ("deletionTimestamp", Shape::date_time()),
            ("deletionGracePeriodSeconds", Shape::integer()),
            ("generation", Shape::integer()),
            ("finalizers", strings()),
        ],
    );
    let spec = object("NamespaceSpec", &[], &[("finalizers", strings())]);
    let time = ("lastTransitionTime", Shape::date_time());
    let condition = object("NamespaceCondition", &["status", "type", "message", "reason"], &[time]);
    let conditions = Shape::list(condition, None, ListType::Atomic);
    let status = object("NamespaceStatus", &["phase"], &[("conditions", conditions)]);
    object("Namespace", &[], &[("metadata", metadata), ("spec", spec), ("status", status)])
}

fn object(name: &str, string_fields: &[&str], other_fields: &[(&str, Shape)]) -> Shape {
    let string_fields = string_fields.iter().map(|name| Field::new(name, Shape::string(None)));
    let other_fields = other_fields.iter().map(|(name, shape)| Field::new(name, shape.clone()));
    Shape::object(&format!("kubernetes.{name}"), string_fields.chain(other_fields))
}

fn strings() -> Shape {
    Shape::list(Shape::string(None), None, ListType::Atomic)
}
