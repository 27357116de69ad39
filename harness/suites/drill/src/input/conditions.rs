//! The expectations `always` and `eventually`: CEL expressions over a stored object.

use crate::application::{Manifest, type_of};
use crate::outcome::Subject;
use api::schema::{self, Kind, Type};
use cel::{Bindings, CALL_COST_LIMIT, Environment, Output, Program};
use serde::{Deserialize, Serialize};
use serde_json::Value;
use std::collections::BTreeSet;

/// The fields that users often read, and that the input of a trial masks or replaces.
const REDACTED: [&str; 8] =
    ["annotations", "args", "command", "env", "lifecycle", "livenessProbe", "readinessProbe", "startupProbe"];

/// An expression that must be true of an object.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Condition {
    pub subject: Subject,
    /// The object's path in the API.
    pub path: String,
    type_name: String,
    source: String,
    /// True if it must hold throughout, false if at the end.
    pub is_always: bool,
}

impl Condition {
    /// Checks an expression against the type of its object. The error is one sentence.
    pub(crate) fn new(manifest: &Manifest, source: String, is_always: bool) -> Result<Self, String> {
        let type_name = manifest.resource().type_name.to_string();
        let condition = Self { subject: manifest.subject(), path: manifest.path(), type_name, source, is_always };
        condition.compile().map_err(|why| format!("{}: {why}", condition.title()))?;
        let mut fields =
            condition.source.split('.').skip(1).filter_map(|it| it.split(|c: char| !c.is_alphanumeric()).next());
        if let Some(field) = fields.find(|it| REDACTED.contains(it)) {
            return Err(format!(
                "{}: '{field}' can hold secrets, so a trial does not have it as you wrote it",
                condition.title()
            ));
        }
        Ok(condition)
    }

    /// Returns the expectation as the file has it.
    pub(crate) fn title(&self) -> String {
        format!("{} `{}`", if self.is_always { "always" } else { record::EVENTUALLY }, self.source)
    }

    fn schema(&self) -> &'static Type {
        schema::find_or_custom(&self.type_name)
    }

    pub(crate) fn compile(&self) -> Result<Program, String> {
        let environment = Environment::new().variable("object", admission::built_in_shape(self.schema()));
        let program = environment.compile(&self.source).map_err(|error| self.explain(&error.to_string()))?;
        if !program.references("object") {
            return Err("it does not use `object`".to_owned());
        }
        match program.result_type() {
            cel::Type::Bool | cel::Type::Dyn => Ok(program),
            _ => Err("it is not a condition; compare it with a value".to_owned()),
        }
    }

    /// Returns the first line of a compiler's message, with the nearest name if one is unknown.
    fn explain(&self, message: &str) -> String {
        let line = message.lines().next().unwrap_or_default();
        let line = line.splitn(3, ": ").last().unwrap_or(line);
        let Some(unknown) = line.strip_prefix("undefined field '").and_then(|it| it.strip_suffix('\'')) else {
            let hint = if line.starts_with("undeclared reference") { "; fields begin with `object.`" } else { "" };
            return format!("{line}{hint}");
        };
        let mut fields = BTreeSet::new();
        collect_fields(self.schema(), &mut BTreeSet::new(), &mut fields);
        fields.remove(unknown);
        format!("{line}; the nearest is '{}'", record::nearest(unknown, fields).unwrap_or_default())
    }

    /// Returns why the condition is false of an object, or `None` if it is true.
    pub(crate) fn objection(&self, program: &Program, mut object: Value) -> Option<String> {
        // The API omits counts that are 0.
        if let Some(Kind::Object(status)) = self.schema().field("status").map(|it| &it.kind) {
            for field in status.get().fields.iter().filter(|it| matches!(it.kind, Kind::Int32 | Kind::Int64)) {
                let count = &mut object["status"][field.name];
                *count = count.as_i64().unwrap_or(0).into();
            }
        }
        match program.evaluate(&Bindings::new().json("object", &object), CALL_COST_LIMIT).result {
            Ok(Output::Bool(true)) => None,
            Ok(_) => Some(format!("is false{}", self.values(&object))),
            Err(error) => Some(format!("has no result ({error})")),
        }
    }

    /// Lists the values of the plain fields that the expression reads.
    fn values(&self, object: &Value) -> String {
        let words = self.source.split(|it: char| !it.is_alphanumeric() && it != '.');
        let value = |path: &str| {
            Some(format!(
                "{path} is {}",
                object
                    .pointer(&format!("/{}", path.replace('.', "/")))
                    .filter(|it| !it.is_array() && !it.is_object())?
            ))
        };
        let values: BTreeSet<String> = words.filter_map(|word| value(word.strip_prefix("object.")?)).collect();
        if values.is_empty() { String::new() } else { format!(" ({})", Vec::from_iter(values).join(", ")) }
    }
}

fn collect_fields(ty: &'static Type, seen: &mut BTreeSet<&'static str>, names: &mut BTreeSet<&'static str>) {
    if !seen.insert(ty.name) {
        return;
    }
    for field in &ty.fields {
        names.insert(field.name);
        type_of(&field.kind).into_iter().for_each(|inner| collect_fields(inner, seen, names));
    }
}
