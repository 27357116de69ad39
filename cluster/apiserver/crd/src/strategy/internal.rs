//! Prints parts of a definition as upstream's errors show them: as JSON of its internal types, with the names that the
//! fields have in Go, and with every field that is not set.

use api::go::Json;
use serde_json::Value;
use std::fmt::{self, Display};

/// A field: its name in the API, its name in Go, and its form.
type Field = (&'static str, &'static str, Form);

#[derive(Clone, Copy)]
enum Form {
    /// A value that is printed as it is, or as this text if it is absent.
    Plain(&'static str),
    /// A struct or a list of structs. The function breaks the cycle of the schema's fields.
    Struct(fn() -> &'static [Field]),
    SchemaMap,
    SchemaOrList,
    SchemaOrBool,
}

const TEXT: Form = Form::Plain("\"\"");
const FLAG: Form = Form::Plain("false");
const OTHER: Form = Form::Plain("null");
const SCHEMA: Form = Form::Struct(|| &SCHEMA_FIELDS);

static SCHEMA_FIELDS: [Field; 44] = [
    ("id", "ID", TEXT),
    ("$schema", "Schema", TEXT),
    ("$ref", "Ref", OTHER),
    ("description", "Description", TEXT),
    ("type", "Type", TEXT),
    ("nullable", "Nullable", FLAG),
    ("format", "Format", TEXT),
    ("title", "Title", TEXT),
    ("default", "Default", OTHER),
    ("maximum", "Maximum", OTHER),
    ("exclusiveMaximum", "ExclusiveMaximum", FLAG),
    ("minimum", "Minimum", OTHER),
    ("exclusiveMinimum", "ExclusiveMinimum", FLAG),
    ("maxLength", "MaxLength", OTHER),
    ("minLength", "MinLength", OTHER),
    ("pattern", "Pattern", TEXT),
    ("maxItems", "MaxItems", OTHER),
    ("minItems", "MinItems", OTHER),
    ("uniqueItems", "UniqueItems", FLAG),
    ("multipleOf", "MultipleOf", OTHER),
    ("enum", "Enum", OTHER),
    ("maxProperties", "MaxProperties", OTHER),
    ("minProperties", "MinProperties", OTHER),
    ("required", "Required", OTHER),
    ("items", "Items", Form::SchemaOrList),
    ("allOf", "AllOf", SCHEMA),
    ("oneOf", "OneOf", SCHEMA),
    ("anyOf", "AnyOf", SCHEMA),
    ("not", "Not", SCHEMA),
    ("properties", "Properties", Form::SchemaMap),
    ("additionalProperties", "AdditionalProperties", Form::SchemaOrBool),
    ("patternProperties", "PatternProperties", Form::SchemaMap),
    ("dependencies", "Dependencies", OTHER),
    ("additionalItems", "AdditionalItems", Form::SchemaOrBool),
    ("definitions", "Definitions", Form::SchemaMap),
    ("externalDocs", "ExternalDocs", Form::Struct(|| &[("description", "Description", TEXT), ("url", "URL", TEXT)])),
    ("example", "Example", OTHER),
    ("x-kubernetes-preserve-unknown-fields", "XPreserveUnknownFields", OTHER),
    ("x-kubernetes-embedded-resource", "XEmbeddedResource", FLAG),
    ("x-kubernetes-int-or-string", "XIntOrString", FLAG),
    ("x-kubernetes-list-map-keys", "XListMapKeys", OTHER),
    ("x-kubernetes-list-type", "XListType", OTHER),
    ("x-kubernetes-map-type", "XMapType", OTHER),
    ("x-kubernetes-validations", "XValidations", Form::Struct(|| RULE)),
];

const RULE: &[Field] = &[
    ("rule", "Rule", TEXT),
    ("message", "Message", TEXT),
    ("messageExpression", "MessageExpression", TEXT),
    ("reason", "Reason", OTHER),
    ("fieldPath", "FieldPath", TEXT),
    ("optionalOldSelf", "OptionalOldSelf", OTHER),
];

const VERSION: &[Field] = &[
    ("name", "Name", TEXT),
    ("served", "Served", FLAG),
    ("storage", "Storage", FLAG),
    ("deprecated", "Deprecated", FLAG),
    ("deprecationWarning", "DeprecationWarning", OTHER),
    ("schema", "Schema", Form::Struct(|| &[("openAPIV3Schema", "OpenAPIV3Schema", SCHEMA)])),
    ("subresources", "Subresources", Form::Struct(|| SUBRESOURCES)),
    ("additionalPrinterColumns", "AdditionalPrinterColumns", Form::Struct(|| COLUMN)),
    ("selectableFields", "SelectableFields", Form::Struct(|| &[("jsonPath", "JSONPath", TEXT)])),
];

const SUBRESOURCES: &[Field] = &[("status", "Status", OTHER), ("scale", "Scale", Form::Struct(|| SCALE))];

const SCALE: &[Field] = &[
    ("specReplicasPath", "SpecReplicasPath", TEXT),
    ("statusReplicasPath", "StatusReplicasPath", TEXT),
    ("labelSelectorPath", "LabelSelectorPath", OTHER),
];

const COLUMN: &[Field] = &[
    ("name", "Name", TEXT),
    ("type", "Type", TEXT),
    ("format", "Format", TEXT),
    ("description", "Description", TEXT),
    ("priority", "Priority", Form::Plain("0")),
    ("jsonPath", "JSONPath", TEXT),
];

pub(super) fn versions(value: &Value) -> impl Display {
    Internal(value, Form::Struct(|| VERSION))
}

pub(super) fn schema(value: &Value) -> impl Display {
    Internal(value, SCHEMA)
}

pub(super) fn rule(value: &Value) -> impl Display {
    Internal(value, Form::Struct(|| RULE))
}

/// Returns the keywords of a schema with their names in Go, in the order of the fields there.
pub(super) fn keywords() -> impl Iterator<Item = (&'static str, &'static str)> {
    SCHEMA_FIELDS.iter().map(|(keyword, name, _)| (*keyword, *name))
}

struct Internal<'a>(&'a Value, Form);

impl Display for Internal<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let comma = |index: usize| if index == 0 { "" } else { "," };
        let Self(value, form) = *self;
        match (form, value) {
            (Form::Plain(zero), Value::Null) => f.write_str(zero),
            (Form::Struct(_), Value::Array(items)) => {
                f.write_str("[")?;
                for (i, item) in items.iter().enumerate() {
                    write!(f, "{}{}", comma(i), Internal(item, form))?;
                }
                f.write_str("]")
            }
            (Form::Struct(fields), Value::Object(_)) => {
                f.write_str("{")?;
                for (i, (name, go_name, form)) in fields().iter().enumerate() {
                    write!(f, "{}\"{go_name}\":{}", comma(i), Internal(&value[*name], *form))?;
                }
                f.write_str("}")
            }
            (Form::SchemaMap, Value::Object(map)) => {
                f.write_str("{")?;
                for (i, (name, item)) in map.iter().enumerate() {
                    write!(f, "{}{}:{}", comma(i), Json(&name.as_str().into()), schema(item))?;
                }
                f.write_str("}")
            }
            (Form::SchemaOrList, Value::Object(_)) => {
                write!(f, "{{\"Schema\":{},\"JSONSchemas\":null}}", schema(value))
            }
            (Form::SchemaOrList, Value::Array(_)) => write!(f, "{{\"Schema\":null,\"JSONSchemas\":{}}}", schema(value)),
            (Form::SchemaOrBool, Value::Object(_)) => write!(f, "{{\"Allows\":true,\"Schema\":{}}}", schema(value)),
            (Form::SchemaOrBool, Value::Bool(allows)) => write!(f, "{{\"Allows\":{allows},\"Schema\":null}}"),
            _ => Json(value).fmt(f),
        }
    }
}
