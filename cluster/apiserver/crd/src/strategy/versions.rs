//! Validates the versions of a definition.
//!
//! Upstream moves a part that is the same in all versions to the spec before it validates it. Errors then have paths
//! such as `spec.validation` instead of `spec.versions[0].schema`, and come after those of the names.

use super::internal;
use super::spec::{SPEC, validate_label};
use crate::json::{flag, list, remove, text};
use crate::schema::rules::Evaluator;
use crate::schema::{Schema, field_path, structural};
use api::field::{Errors, Path};
use api::go::{Json, is_printable};
use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};

const PARTS: [&str; 4] = ["schema", "subresources", "additionalPrinterColumns", "selectableFields"];

/// Upstream's limits.
const MAX_SELECTABLE_FIELDS: usize = 8;
const MAX_WARNING_BYTES: usize = 256;

pub(super) struct Versions<'a> {
    all: &'a [Value],
    /// Those of [`PARTS`] that are the same in all versions.
    shared: Vec<&'static str>,
    /// The stored versions, by name.
    old: BTreeMap<&'a str, &'a Value>,
}

impl<'a> Versions<'a> {
    pub(super) fn new(spec: &'a Value, old_spec: &'a Value) -> Self {
        let all = list(&spec["versions"]);
        let is_shared = |part: &&str| all.iter().all(|version| version[*part] == all[0][*part]);
        let old = list(&old_spec["versions"]).iter().map(|version| (text(&version["name"]), version)).collect();
        Self { all, shared: PARTS.into_iter().filter(is_shared).collect(), old }
    }

    pub(super) fn require_schemas(&self, errors: &mut Errors) {
        if self.old.values().any(|version| schema_of(version).is_null()) {
            return;
        }
        for (i, _) in self.all.iter().enumerate().filter(|(_, version)| schema_of(version).is_null()) {
            errors.required(&SPEC.child("versions").index(i).child("schema.openAPIV3Schema"), "");
        }
    }

    /// Validates the list, and the parts of each version that are not shared.
    pub(super) fn validate_each(&self, evaluator: &mut Evaluator<'_>, errors: &mut Errors) {
        let path = SPEC.child("versions");
        for (i, version) in self.all.iter().enumerate() {
            let path = path.index(i);
            validate_label(&path.child("name"), text(&version["name"]), errors);
            validate_deprecation(version, &path.child("deprecationWarning"), errors);
            self.validate_parts(version, false, &path, evaluator, errors);
        }
        let names: BTreeSet<&str> = self.all.iter().map(|version| text(&version["name"])).collect();
        if names.len() < self.all.len() {
            errors.invalid(&path, internal::versions(&self.without_shared()), "must contain unique version names");
        }
        if self.all.iter().filter(|version| flag(&version["storage"])).count() != 1 {
            let why = "must have exactly one version marked as storage version";
            errors.invalid(&path, internal::versions(&self.without_shared()), why);
        }
        if let Some(first) = self.all.first().map(|version| text(&version["name"])).filter(|name| !name.is_empty()) {
            validate_label(&SPEC.child("version"), first, errors);
        }
    }

    /// Validates the parts that all versions share.
    pub(super) fn validate_shared(&self, evaluator: &mut Evaluator<'_>, errors: &mut Errors) {
        if let Some(first) = self.all.first() {
            self.validate_parts(first, true, &SPEC, evaluator, errors);
        }
    }

    fn without_shared(&self) -> Value {
        let strip = |version: &Value| {
            let mut version = version.clone();
            self.shared.iter().for_each(|part| drop(remove(&mut version, part)));
            version
        };
        if self.all.is_empty() { Value::Null } else { self.all.iter().map(strip).collect() }
    }

    /// Validates either the shared parts of a version or the others.
    fn validate_parts(
        &self,
        version: &Value,
        shared: bool,
        path: &Path<'_>,
        evaluator: &mut Evaluator<'_>,
        errors: &mut Errors,
    ) {
        let part =
            |name: &'static str| if self.shared.contains(&name) == shared { &version[name] } else { &Value::Null };
        let json = &part("schema")["openAPIV3Schema"];
        let schema = json.is_object().then(|| Schema::parse(json));
        if let Some(schema) = &schema {
            let path = path.child(if shared { "validation" } else { "schema" });
            let path = path.child("openAPIV3Schema");
            let has_status = |version: &Value| !version["subresources"]["status"].is_null();
            let count = errors.len();
            if has_status(version) || shared && self.all.iter().any(has_status) {
                super::schema::validate_root_for_status(json, &path, errors);
            }
            if self.old.get(text(&version["name"])).is_none_or(|old| schema_of(old) != json) {
                super::schema::validate(schema, &path, errors.len() == count, evaluator, errors);
            }
        }
        validate_scale(&part("subresources")["scale"], &path.child("subresources.scale"), errors);
        for (i, column) in list(part("additionalPrinterColumns")).iter().enumerate() {
            validate_column(column, &path.child("additionalPrinterColumns").index(i), errors);
        }
        let (fields, fields_path) = (list(part("selectableFields")), path.child("selectableFields"));
        match &schema {
            _ if fields.is_empty() => {}
            Some(schema) => match structural::unsupported(schema) {
                Some(why) => errors.invalid_text(&path.child("schema.openAPIV3Schema"), "", why),
                None => validate_selectable_fields(fields, schema, &fields_path, errors),
            },
            // Upstream needs the fields and the schema in the same place: both shared, or neither.
            None if shared => {
                errors.invalid_text(&fields_path, "", "may only be set when validations.schema is included")
            }
            None => {
                let why = "may only be set when `version.schema.openAPIV3Schema` is not included";
                errors.invalid_text(&fields_path, "", why);
            }
        }
    }
}

fn schema_of(version: &Value) -> &Value {
    &version["schema"]["openAPIV3Schema"]
}

fn validate_deprecation(version: &Value, path: &Path<'_>, errors: &mut Errors) {
    let Some(warning) = version["deprecationWarning"].as_str() else { return };
    let mut report = |why: &str| errors.invalid(path, Json(&version["deprecationWarning"]), why);
    if !flag(&version["deprecated"]) {
        return report("can only be set for deprecated versions");
    }
    if warning.len() > MAX_WARNING_BYTES {
        report(&format!("must be <= {MAX_WARNING_BYTES} characters long"));
    }
    if warning.is_empty() {
        report("must not be an empty string");
    }
    if let Some(i) = warning.find(|c| !is_printable(c)) {
        report(&format!("must only contain printable UTF-8 characters; non-printable character found at index {i}"));
    }
}

fn validate_scale(scale: &Value, path: &Path<'_>, errors: &mut Errors) {
    if scale.is_null() {
        return;
    }
    for (name, required, prefixes, place) in [
        ("specReplicasPath", true, &[".spec."][..], ".spec"),
        ("statusReplicasPath", true, &[".status."], ".status"),
        ("labelSelectorPath", false, &[".spec.", ".status."], "either .spec or .status"),
    ] {
        let (value, path) = (text(&scale[name]), path.child(name));
        if (required || !value.is_empty())
            && validate_json_path(value, &path, errors)
            && !prefixes.iter().any(|prefix| value.starts_with(prefix))
        {
            errors.invalid_text(&path, value, format_args!("should be a json path under {place}"));
        }
    }
}

/// Returns whether the path is valid.
fn validate_json_path(value: &str, path: &Path<'_>, errors: &mut Errors) -> bool {
    if value.is_empty() {
        errors.required(path, "");
    } else if !value.starts_with('.') {
        errors.invalid_text(path, value, "must be a simple json path starting with .");
    }
    value.starts_with('.')
}

fn validate_column(column: &Value, path: &Path<'_>, errors: &mut Errors) {
    const TYPES: [&str; 5] = ["boolean", "date", "integer", "number", "string"];
    const FORMATS: [&str; 8] = ["byte", "date", "date-time", "double", "float", "int32", "int64", "password"];
    if text(&column["name"]).is_empty() {
        errors.required(&path.child("name"), "");
    }
    let (ty, format) = (text(&column["type"]), text(&column["format"]));
    if !TYPES.contains(&ty) {
        errors.required_or_invalid(&path.child("type"), ty, &format!("must be one of {}", TYPES.join(",")));
    }
    if !format.is_empty() && !FORMATS.contains(&format) {
        errors.invalid_text(&path.child("format"), format, format_args!("must be one of {}", FORMATS.join(",")));
    }
    validate_json_path(text(&column["jsonPath"]), &path.child("JSONPath"), errors);
}

fn validate_selectable_fields(fields: &[Value], schema: &Schema, path: &Path<'_>, errors: &mut Errors) {
    let mut unique = BTreeSet::new();
    for (i, field) in fields.iter().enumerate() {
        let (value, path) = (text(&field["jsonPath"]), path.index(i));
        let path = path.child("jsonPath");
        match field_path::resolve(value, schema, false) {
            _ if value.is_empty() => errors.required(&path, ""),
            Err(why) => errors.invalid_text(&path, value, format_args!("is an invalid path: {why}")),
            Ok((name, schema)) => {
                if name.split(['.', '[']).next() == Some("metadata") {
                    errors.invalid_text(&path, value, "must not point to fields in metadata");
                }
                if !matches!(schema.ty.as_str(), "string" | "boolean" | "integer") {
                    let why = "must point to a field of type string, boolean or integer. Enum string fields and \
                               strings with formats are allowed.";
                    errors.invalid_text(&path, value, why);
                }
                if !unique.insert(name) {
                    errors.duplicate(&path, value);
                }
            }
        }
    }
    if unique.len() > MAX_SELECTABLE_FIELDS {
        errors.too_many(path, unique.len(), MAX_SELECTABLE_FIELDS);
    }
}
