//! Compiles the CEL rules of a schema (`x-kubernetes-validations`), with `self` typed after the node that has them.

use super::{Schema, field_path};
use crate::json::{optional_text, text};
use cel::{CompileError, Environment, Field, ListType, Program, Shape, Type};
use serde_json::Value;
use std::collections::BTreeSet;

/// A rule as written in the schema.
#[derive(Debug)]
pub(crate) struct Rule {
    pub source: String,
    pub message: String,
    pub message_expression: String,
    pub reason: Option<String>,
    pub field_path: String,
    pub optional_old_self: Option<bool>,
    /// The complete rule, for error messages.
    pub json: Value,
}

impl Rule {
    pub(super) fn parse(json: &Value) -> Self {
        Self {
            source: text(&json["rule"]).to_owned(),
            message: text(&json["message"]).to_owned(),
            message_expression: text(&json["messageExpression"]).to_owned(),
            reason: optional_text(&json["reason"]),
            field_path: text(&json["fieldPath"]).to_owned(),
            optional_old_self: json["optionalOldSelf"].as_bool(),
            json: json.clone(),
        }
    }
}

/// A compiled rule. The errors are upstream's messages.
#[derive(Debug)]
pub(crate) struct Compiled {
    pub program: Result<Program, String>,
    /// `None` if the rule has no `messageExpression`, or does not compile itself.
    pub message: Option<Result<Program, String>>,
    pub uses_old_self: bool,
    /// The `fieldPath` as errors print it, or an empty string.
    pub field: String,
}

impl Schema {
    /// Returns the node's rules in compiled form, in their order. There are none if the node has no type in CEL.
    pub(crate) fn compiled(&self) -> &[Compiled] {
        self.compiled.get_or_init(|| {
            let Some(shape) = self.shape() else { return Vec::new() };
            let with_self = Environment::new().variable("self", shape.clone());
            let plain = with_self.clone().variable("oldSelf", shape.clone());
            let optional = with_self.variable("oldSelf", Shape::optional(shape.clone()));
            let environment = |rule: &Rule| if rule.optional_old_self == Some(true) { &optional } else { &plain };
            self.rules.iter().map(|rule| self.compile(rule, environment(rule))).collect()
        })
    }

    fn compile(&self, rule: &Rule, environment: &Environment) -> Compiled {
        let program = match environment.compile(&rule.source) {
            Ok(program) if *program.result_type() == Type::Bool => Ok(program),
            Ok(_) => Err("cel expression must evaluate to a bool".to_owned()),
            Err(CompileError::Invalid(why)) => Err(format!("compilation failed: {why}")),
            Err(CompileError::Instantiation(why)) => Err(format!("program instantiation failed: {why}")),
        };
        let has_message = program.is_ok() && !rule.message_expression.is_empty();
        let message = has_message.then(|| match environment.compile(&rule.message_expression) {
            Ok(program) if *program.result_type() == Type::String => Ok(program),
            Ok(_) => Err("messageExpression must evaluate to a string".to_owned()),
            Err(CompileError::Invalid(why)) => Err(format!("messageExpression compilation failed: {why}")),
            Err(CompileError::Instantiation(why)) => Err(format!("messageExpression instantiation failed: {why}")),
        });
        let uses_old_self = program.as_ref().is_ok_and(|program| program.references("oldSelf"));
        let field = field_path::resolve(&rule.field_path, self, true).map(|(field, _)| field).unwrap_or_default();
        Compiled { program, message, uses_old_self, field }
    }

    /// Returns the declaration of the node's values in CEL, or `None` if they have no type. Rules cannot see those.
    pub(crate) fn shape(&self) -> Option<&Shape> {
        self.shape.get_or_init(|| self.declare()).as_ref()
    }

    fn declare(&self) -> Option<Shape> {
        if self.int_or_string {
            return Some(Shape::int_or_string(bound(self.max_length)));
        }
        Some(match (self.ty.as_str(), self.map_values()) {
            ("boolean", _) => Shape::boolean(),
            ("integer", _) => Shape::integer(),
            ("number", _) => Shape::number(),
            ("string", _) => self.declare_string(),
            ("array", _) => {
                let list_type = match self.list_type.as_deref() {
                    Some("set") => ListType::Set,
                    Some("map") => ListType::Map(self.list_map_keys.clone()),
                    _ => ListType::Atomic,
                };
                Shape::list(self.items.as_ref()?.shape()?.clone(), bound(self.max_items), list_type)
            }
            ("object", Some(values)) => Shape::map(values.shape()?.clone(), bound(self.max_properties)),
            ("object", None) => self.declare_object(),
            _ => return None,
        })
    }

    fn declare_string(&self) -> Shape {
        match self.format.as_str() {
            "byte" => Shape::bytes(bound(self.max_length)),
            "duration" => Shape::duration(),
            "date" => Shape::date(),
            "date-time" => Shape::date_time(),
            _ => match self.enumeration.iter().map(|value| text(value).len()).max() {
                Some(longest) if self.max_length.is_none() => Shape::enumeration(longest as u64),
                _ => Shape::string(bound(self.max_length)),
            },
        }
    }

    /// Returns the declaration of a whole object for policies, which see all of its metadata.
    pub(crate) fn shape_with_metadata(&self) -> Shape {
        let own = self.properties.iter().filter(|(name, _)| !super::META_FIELDS.contains(&name.as_str()));
        let own = own.filter_map(|(name, property)| Some(Field::new(name, property.shape()?.clone())));
        let common = [("apiVersion", Shape::string(None)), ("kind", Shape::string(None)), ("metadata", Shape::any())];
        Shape::object("Object", own.chain(common.map(|(name, shape)| Field::new(name, shape))))
    }

    fn declare_object(&self) -> Shape {
        let required: BTreeSet<&str> = self.required.iter().map(String::as_str).collect();
        let field = |name: &str, shape: Shape, has_default: bool| Field {
            required: required.contains(name) && !has_default,
            ..Field::new(name, shape)
        };
        let declared = |(name, property): (&String, &Schema)| {
            Some(field(name, property.shape()?.clone(), property.default.is_some()))
        };
        let mut fields: Vec<Field> = self.properties.iter().filter_map(declared).collect();
        if self.is_resource() && !self.declares_type_and_names() {
            let names = ["name", "generateName"].map(|name| Field::new(name, Shape::string(None)));
            fields.retain(|field| !super::META_FIELDS.contains(&field.name.as_str()));
            fields.extend(["apiVersion", "kind"].map(|name| field(name, Shape::string(None), false)));
            fields.push(field("metadata", Shape::object(&format!("selfType{}.metadata", self.id), names), false));
        }
        Shape::object(&format!("selfType{}", self.id), fields)
    }

    /// Returns whether a resource declares all fields of its type and metadata that rules may see. Only then are its
    /// own declarations used, with their bounds.
    fn declares_type_and_names(&self) -> bool {
        let has_string = |schema: &Schema, name: &str| schema.properties.get(name).is_some_and(|it| it.ty == "string");
        let has_names = |metadata: &Schema| has_string(metadata, "name") && has_string(metadata, "generateName");
        has_string(self, "apiVersion")
            && has_string(self, "kind")
            && self.properties.get("metadata").is_some_and(has_names)
    }
}

/// Returns a bound of a schema as a size.
pub(crate) fn bound(limit: Option<i64>) -> Option<u64> {
    limit.map(|limit| u64::try_from(limit).unwrap_or_default())
}
