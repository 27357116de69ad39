//! Prepares and validates the writes of custom objects.
//!
//! ```text
//! type ──▶ metadata ──▶ values ──▶ scale ──▶ embedded resources ──▶ list types ──▶ rules
//!   └ skips the next three                                              └ some errors skip the rules
//! ```

use super::Version;
use crate::json::{entry, remove, replace, text};
use crate::metadata;
use crate::schema::rules::Evaluator;
use crate::schema::values::Validator;
use crate::schema::{Schema, embedded, lists};
use crate::steps::Steps;
use api::field::{Errors, ROOT};
use api::go::Quoted;
use api::names;
use api::status::FieldError;
use serde_json::Value;
use std::collections::BTreeSet;

/// Errors after which rules are not evaluated, because their types and estimated costs rely on the schema.
const BLOCKING: [&str; 5] =
    ["FieldValueNotSupported", "FieldValueRequired", "FieldValueTooLong", "FieldValueTooMany", "FieldValueTypeInvalid"];

impl Version {
    /// Prepares a decoded object for its creation, and returns the warnings for the client. The caller has set its name
    /// and namespace. The errors include those of the metadata, in upstream's place, and the generation is set here.
    ///
    /// # Errors
    /// The causes for `Status::invalid`.
    pub fn prepare_create(&self, object: &mut Value) -> Result<Vec<String>, Vec<FieldError>> {
        if self.has_status {
            remove(object, "status");
        }
        metadata::before_create(object);
        self.validate(object, None)
    }

    /// Prepares an update, or a change of the Scale, and returns the warnings for the client. `old` is in this version.
    /// The metadata that an update keeps is copied from it, and validated here.
    ///
    /// # Errors
    /// The causes for `Status::invalid`.
    pub fn prepare_update(&self, object: &mut Value, old: &Value) -> Result<Vec<String>, Vec<FieldError>> {
        if self.has_status {
            replace(object, "status", old.get("status").cloned());
        }
        let changed = !content(object).eq(content(old));
        metadata::before_update(object, old, changed);
        self.validate(object, Some(old))
    }

    /// Prepares an update of `status`: the object becomes `old` with the new status and managed fields. Returns the
    /// warnings for the client.
    ///
    /// # Errors
    /// The causes for `Status::invalid`.
    pub fn prepare_status_update(&self, object: &mut Value, old: &Value) -> Result<Vec<String>, Vec<FieldError>> {
        let mut new = std::mem::replace(object, old.clone());
        replace(object, "status", remove(&mut new, "status"));
        replace(entry(object, "metadata"), "managedFields", remove(entry(&mut new, "metadata"), "managedFields"));
        let (mut errors, mut steps) = (Errors::default(), Steps::default());
        let schema = self.structural();
        if let Some((schema, status)) = schema.and_then(|it| it.properties.get("status")).zip(object.get("status")) {
            let mut validator = Validator { base: &ROOT.child("status"), is_default: false, steps: &mut steps };
            validator.validate(schema, status, old.get("status"), &mut errors);
        }
        if let Some(scale) = &self.scale_paths {
            scale.validate_status(object, &mut errors);
        }
        let Some(schema) = schema else { return errors.or_ok(Vec::new()) };
        let warnings = validate_lists_and_rules(schema, object, Some(old), steps, &mut errors);
        errors.or_ok(warnings)
    }

    fn validate(&self, object: &Value, old: Option<&Value>) -> Result<Vec<String>, Vec<FieldError>> {
        let (mut errors, mut steps) = (Errors::default(), Steps::default());
        for (name, expected) in [("kind", &self.shared.names.kind), ("apiVersion", &self.api_version)] {
            if object[name] != **expected {
                errors.invalid_text(&name, text(&object[name]), format_args!("must be {expected}"));
            }
        }
        let schema = self.structural();
        if errors.is_empty() {
            match old {
                Some(old) => metadata::validate_update(object, old, self.shared.namespaced, &mut errors),
                None => metadata::validate_create(object, self.shared.namespaced, &mut errors),
            }
            if let Some(schema) = schema {
                Validator { base: &ROOT, is_default: false, steps: &mut steps }.validate(
                    schema,
                    object,
                    old,
                    &mut errors,
                );
            }
            if let Some(scale) = &self.scale_paths {
                scale.validate_spec(object, &mut errors);
                scale.validate_status(object, &mut errors);
            }
        }
        let mut warnings = Vec::new();
        if let Some(schema) = schema {
            embedded::validate(schema, object, &ROOT, &mut errors);
            warnings = validate_lists_and_rules(schema, object, old, steps, &mut errors);
        }
        warn_of_finalizers(object, old, &mut warnings);
        errors.or_ok(warnings)
    }
}

/// Returns the fields whose changes count as a new generation.
fn content(object: &Value) -> impl Iterator<Item = (&String, &Value)> {
    object.as_object().into_iter().flatten().filter(|(name, _)| *name != "metadata")
}

/// Runs the last steps of an object's validation. Returns the errors of rules that were ratcheted, as warnings.
fn validate_lists_and_rules(
    schema: &Schema,
    object: &Value,
    old: Option<&Value>,
    mut steps: Steps,
    errors: &mut Errors,
) -> Vec<String> {
    let duplicates = |object: &Value| {
        let mut errors = Errors::default();
        lists::validate(schema, object, &ROOT, &mut errors);
        errors
    };
    // Duplicates are ratcheted for the object as a whole.
    let found = duplicates(object);
    if !found.is_empty() && old.is_none_or(|old| duplicates(old).is_empty()) {
        errors.extend(found.into_vec());
    }
    let mut evaluator = Evaluator::new(&mut steps);
    if schema.contains.rules && errors.as_slice().iter().any(|error| BLOCKING.contains(&error.reason)) {
        let why = "some validation rules were not checked because the object was invalid; correct the existing errors \
                   to complete validation";
        errors.invalid(&ROOT, "null", why);
    } else if !errors.is_full() {
        evaluator.object(schema, object, old, errors);
    }
    let warnings = evaluator.warnings.as_slice().iter().map(ToString::to_string).collect();
    steps.report(errors);
    warnings
}

/// Warns of new finalizers that have no prefix. Built-in kinds refuse those.
fn warn_of_finalizers(object: &Value, old: Option<&Value>, warnings: &mut Vec<String>) {
    let kept: BTreeSet<&str> = old.into_iter().flat_map(metadata::finalizers).collect();
    let added: BTreeSet<&str> = metadata::finalizers(object).filter(|name| !kept.contains(name)).collect();
    for name in added {
        let is_standard = matches!(name, "kubernetes" | "orphan" | "foregroundDeletion");
        if !name.contains('/') && !is_standard && names::qualified_name(name).is_empty() {
            let path = if name.contains('.') { " including a path (/)" } else { "" };
            warnings.push(format!(
                "metadata.finalizers: {}: prefer a domain-qualified finalizer name{path} to avoid accidental conflicts \
                 with other finalizer writers",
                Quoted(name)
            ));
        }
    }
}
