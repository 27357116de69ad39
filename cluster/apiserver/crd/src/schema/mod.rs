//! OpenAPI schemas of custom resources: pruning, defaulting and validation of values.
//!
//! ```text
//! value ──prune──▶ ──embedded──▶ ──defaults──▶ ──values, lists, embedded, rules──▶ errors
//! ```
//!
//! Patterns and CEL rules are compiled when they are first used, and are kept in the schema.

pub(crate) mod correlation;
pub(crate) mod defaults;
pub(crate) mod embedded;
pub(crate) mod field_path;
pub(crate) mod formats;
pub(crate) mod lists;
pub(crate) mod programs;
pub(crate) mod prune;
pub(crate) mod rules;
pub(crate) mod structural;
pub(crate) mod values;

use crate::json::{flag, list, optional_text, text, texts};
use api::field::Path;
use cel::{Regex, RegexError, Shape};
use programs::{Compiled, Rule};
use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::OnceLock;

/// The fields that every resource has without declaring them.
pub(crate) const META_FIELDS: [&str; 3] = ["apiVersion", "kind", "metadata"];

/// A node of a schema. Fields are named after their keywords, without the prefix `x-kubernetes-`.
#[derive(Debug, Default)]
pub(crate) struct Schema {
    /// The keywords that are present, except for `example` and `externalDocs`, which have no effect.
    pub keywords: Vec<String>,
    /// A number that is unique within the schema. The root has 0.
    pub id: usize,
    pub ty: String,
    pub format: String,
    /// The check for the format, if it is a known one.
    pub format_check: Option<formats::Check>,
    pub nullable: bool,
    pub default: Option<Value>,
    /// The length of the default in JSON.
    pub default_bytes: usize,
    pub enumeration: Vec<Value>,
    /// The steps that it takes to compare a value with all of `enumeration`.
    pub enumeration_steps: usize,
    pub minimum: Option<f64>,
    pub maximum: Option<f64>,
    pub exclusive_minimum: bool,
    pub exclusive_maximum: bool,
    pub multiple_of: Option<f64>,
    pub min_length: Option<i64>,
    pub max_length: Option<i64>,
    pub pattern: String,
    pub min_items: Option<i64>,
    pub max_items: Option<i64>,
    pub min_properties: Option<i64>,
    pub max_properties: Option<i64>,
    pub required: Vec<String>,
    /// `None` also if `items` is a list of schemas, which is not supported.
    pub items: Option<Box<Schema>>,
    pub properties: BTreeMap<String, Schema>,
    pub additional: Additional,
    pub all_of: Vec<Schema>,
    pub any_of: Vec<Schema>,
    pub one_of: Vec<Schema>,
    pub not: Option<Box<Schema>>,
    pub preserve_unknown_fields: bool,
    pub embedded_resource: bool,
    pub int_or_string: bool,
    pub list_type: Option<String>,
    pub list_map_keys: Vec<String>,
    /// The same names as in `list_map_keys`, each once.
    pub key_names: BTreeSet<String>,
    pub map_type: Option<String>,
    pub rules: Vec<Rule>,
    /// The properties that have a default.
    pub defaulted: Vec<String>,
    pub contains: Contains,
    regex: OnceLock<Result<Regex, RegexError>>,
    shape: OnceLock<Option<Shape>>,
    compiled: OnceLock<Vec<Compiled>>,
}

/// The value of `additionalProperties`.
#[derive(Debug, Default)]
pub(crate) enum Additional {
    #[default]
    Absent,
    Allowed(bool),
    Schema(Box<Schema>),
}

/// The features that a node or one of its descendants uses. A walk skips the parts of a value that it cannot affect.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Contains {
    pub defaults: bool,
    pub embedded_resources: bool,
    pub list_types: bool,
    pub rules: bool,
}

impl Schema {
    /// Parses a schema. Keywords with values of the wrong type count as absent.
    pub(crate) fn parse(json: &Value) -> Self {
        *Self::parse_node(json, &mut 0)
    }

    /// Returns a box, which keeps the frames of the recursion small.
    fn parse_node(json: &Value, next_id: &mut usize) -> Box<Self> {
        let mut schema = Self::parse_keywords(json, *next_id);
        *next_id += 1;
        let mut child = |json: &Value| Self::parse_node(json, next_id);
        schema.items = json["items"].is_object().then(|| child(&json["items"]));
        schema.not = json["not"].is_object().then(|| child(&json["not"]));
        schema.additional = match &json["additionalProperties"] {
            Value::Bool(allowed) => Additional::Allowed(*allowed),
            json @ Value::Object(_) => Additional::Schema(child(json)),
            _ => Additional::Absent,
        };
        for (name, json) in json["properties"].as_object().into_iter().flatten() {
            schema.properties.insert(name.clone(), *child(json));
        }
        let lists = [("allOf", &mut schema.all_of), ("anyOf", &mut schema.any_of), ("oneOf", &mut schema.one_of)];
        for (keyword, branches) in lists {
            for json in list(&json[keyword]) {
                branches.push(*child(json));
            }
        }
        schema.summarize();
        schema
    }

    fn parse_keywords(json: &Value, id: usize) -> Box<Self> {
        let keywords = json.as_object().into_iter().flatten().map(|(keyword, _)| keyword);
        let default = Some(&json["default"]).filter(|default| !default.is_null());
        Box::new(Self {
            keywords: keywords.filter(|keyword| !matches!(&keyword[..], "example" | "externalDocs")).cloned().collect(),
            id,
            ty: text(&json["type"]).to_owned(),
            format: text(&json["format"]).to_owned(),
            nullable: flag(&json["nullable"]),
            default: default.cloned(),
            default_bytes: default.map_or(0, |default| default.to_string().len()),
            enumeration: list(&json["enum"]).to_vec(),
            minimum: json["minimum"].as_f64(),
            maximum: json["maximum"].as_f64(),
            exclusive_minimum: flag(&json["exclusiveMinimum"]),
            exclusive_maximum: flag(&json["exclusiveMaximum"]),
            multiple_of: json["multipleOf"].as_f64(),
            min_length: json["minLength"].as_i64(),
            max_length: json["maxLength"].as_i64(),
            pattern: text(&json["pattern"]).to_owned(),
            min_items: json["minItems"].as_i64(),
            max_items: json["maxItems"].as_i64(),
            min_properties: json["minProperties"].as_i64(),
            max_properties: json["maxProperties"].as_i64(),
            required: texts(&json["required"]),
            preserve_unknown_fields: flag(&json["x-kubernetes-preserve-unknown-fields"]),
            embedded_resource: flag(&json["x-kubernetes-embedded-resource"]),
            int_or_string: flag(&json["x-kubernetes-int-or-string"]),
            list_type: optional_text(&json["x-kubernetes-list-type"]),
            list_map_keys: texts(&json["x-kubernetes-list-map-keys"]),
            map_type: optional_text(&json["x-kubernetes-map-type"]),
            rules: list(&json["x-kubernetes-validations"]).iter().map(Rule::parse).collect(),
            ..Self::default()
        })
    }

    /// Sets the fields that are derived from the keywords and from the children.
    fn summarize(&mut self) {
        self.format_check = formats::find(&self.format);
        self.enumeration_steps = self.enumeration.iter().map(|value| 1 + value.to_string().len() / 32).sum();
        self.key_names = self.list_map_keys.iter().cloned().collect();
        let defaulted = self.properties.iter().filter(|(_, property)| property.default.is_some());
        self.defaulted = defaulted.map(|(name, _)| name.clone()).collect();
        let below = |uses: fn(&Contains) -> bool| self.children().any(|child| uses(&child.contains));
        self.contains = Contains {
            defaults: self.default.is_some() || below(|child| child.defaults),
            embedded_resources: self.embedded_resource || below(|child| child.embedded_resources),
            list_types: matches!(self.list_type.as_deref(), Some("set" | "map")) || below(|child| child.list_types),
            rules: !self.rules.is_empty() || below(|child| child.rules),
        };
    }

    pub(crate) fn has(&self, keyword: &str) -> bool {
        self.keywords.iter().any(|present| present == keyword)
    }

    /// Returns whether the node describes an object with type and metadata: the root, or an embedded resource.
    pub(crate) fn is_resource(&self) -> bool {
        self.id == 0 || self.embedded_resource
    }

    pub(crate) fn is_list_map(&self) -> bool {
        self.list_type.as_deref() == Some("map")
    }

    /// Returns the schema in `additionalProperties`.
    pub(crate) fn map_values(&self) -> Option<&Schema> {
        match &self.additional {
            Additional::Schema(schema) => Some(schema),
            Additional::Absent | Additional::Allowed(_) => None,
        }
    }

    /// Returns the schema of an object's field, which is a property or an entry of a map.
    pub(crate) fn field(&self, name: &str) -> Option<&Schema> {
        self.properties.get(name).or_else(|| self.map_values())
    }

    /// Returns the same as [`Self::field`] with the path of the field: `a.b` for a property, `a[b]` for an entry.
    pub(crate) fn field_at<'a>(&self, name: &'a str, path: &'a Path<'a>) -> Option<(&Schema, Path<'a>)> {
        match self.properties.get(name) {
            Some(property) => Some((property, path.child(name))),
            None => Some((self.map_values()?, path.key(name))),
        }
    }

    /// Calls a function for each field or item of a value that has a schema.
    pub(crate) fn for_children(
        &self,
        value: &Value,
        path: &Path<'_>,
        visit: &mut dyn FnMut(&Schema, &Value, &Path<'_>),
    ) {
        match (value, &self.items) {
            (Value::Object(map), _) => {
                for (name, value) in map {
                    if let Some((field, path)) = self.field_at(name, path) {
                        visit(field, value, &path);
                    }
                }
            }
            (Value::Array(items), Some(schema)) => {
                items.iter().enumerate().for_each(|(i, item)| visit(schema, item, &path.index(i)));
            }
            _ => {}
        }
    }

    /// Returns the schemas of items, properties and map values.
    fn children(&self) -> impl Iterator<Item = &Schema> {
        self.items.as_deref().into_iter().chain(self.properties.values()).chain(self.map_values())
    }

    /// Calls a function for this node and all its descendants, including those in `allOf` and the other junctors.
    pub(crate) fn visit<'a>(&'a self, visit: &mut dyn FnMut(&'a Schema)) {
        visit(self);
        let branches = self.all_of.iter().chain(&self.any_of).chain(&self.one_of).chain(self.not.as_deref());
        for child in branches.chain(self.children()) {
            child.visit(visit);
        }
    }

    /// Returns the compiled `pattern`, or Go's message if it is invalid.
    pub(crate) fn regex(&self) -> &Result<Regex, RegexError> {
        self.regex.get_or_init(|| Regex::new(&self.pattern))
    }
}
