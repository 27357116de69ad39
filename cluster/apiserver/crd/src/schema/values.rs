//! OpenAPI's validation of values: types, bounds, formats, enums, and junctors such as `anyOf`.
//!
//! On an update, a value that is unchanged is not validated (ratcheting), except within junctors.
//!
//! If no branch of `anyOf` or `oneOf` accepts a value, upstream reports the errors of the branch that has the highest
//! score. The functions here return that score, which roughly counts the checks that applied.

use super::correlation::{OldItems, is_unchanged};
use super::{Additional, Schema};
use crate::steps::Steps;
use api::field::{Errors, Path, ROOT};
use api::go::{Float, Json, Quoted, Shown};
use serde_json::{Map, Number, Value};
use std::collections::BTreeSet;
use std::fmt::{self, Display};

/// The steps for visiting a value, where reading one byte is one step.
const VISIT_STEPS: usize = 10;

/// The share of a search's worst case that counts. Few states of a pattern are active at once, and the worst case would
/// refuse a megabyte of text with an ordinary pattern.
const SEARCH_DISCOUNT: usize = 8;

/// The largest number below which a float holds every integer.
const MAX_EXACT_FLOAT: f64 = 9_007_199_254_740_991.0;

/// Validates values against a schema.
pub(crate) struct Validator<'a> {
    /// The path of the value. The fields of errors begin with it, but the names in their messages do not.
    pub base: &'a Path<'a>,
    /// True for a default. Upstream then keeps unknown formats, and ignores `x-kubernetes-int-or-string`.
    pub is_default: bool,
    pub steps: &'a mut Steps,
}

impl Validator<'_> {
    pub(crate) fn validate(&mut self, schema: &Schema, value: &Value, old: Option<&Value>, errors: &mut Errors) {
        let mut found = Errors::default();
        self.value(schema, value, old, &ROOT, &mut found);
        let mut found = found.into_vec();
        let mut seen = BTreeSet::new();
        found.retain(|error| seen.insert(error.to_string()));
        errors.extend(found);
    }

    fn value(
        &mut self,
        schema: &Schema,
        value: &Value,
        old: Option<&Value>,
        name: &Path<'_>,
        errors: &mut Errors,
    ) -> usize {
        if !self.steps.take(VISIT_STEPS) || old.is_some_and(|old| is_unchanged(schema, value, old)) {
            return 0;
        }
        let at = At { base: self.base, name };
        let mut score = self.check_type(schema, value, at, errors);
        if value.is_null() {
            self.check_enum(schema, value, at, errors);
            return score;
        }
        score += 4 + self.branches(schema, value, name, errors);
        score += match value {
            Value::String(text) => self.string(schema, text, at, errors),
            Value::Number(number) => check_number(schema, number, at, errors),
            Value::Array(items) => self.array(schema, items, old, name, errors),
            Value::Null | Value::Bool(_) | Value::Object(_) => 0,
        };
        self.check_enum(schema, value, at, errors);
        if let Value::Object(map) = value {
            score += self.object(schema, map, old, name, errors);
        }
        score
    }

    fn check_type(&self, schema: &Schema, value: &Value, at: At<'_>, errors: &mut Errors) -> usize {
        let expected = if schema.int_or_string && !self.is_default { "integer,string" } else { &schema.ty };
        let allows = |ty: &str| expected == ty || expected == "integer,string" && matches!(ty, "integer" | "string");
        let format = if self.is_default || schema.format_check.is_some() { &schema.format[..] } else { "" };
        let (found, found_format) = match value {
            Value::Null if expected.is_empty() || schema.nullable => return 1,
            Value::Null => {
                at.wrong_type(expected, "null", errors);
                return 0;
            }
            _ if expected.is_empty() && format.is_empty() => return 0,
            Value::Bool(_) => ("boolean", ""),
            Value::Number(number) if number.is_i64() => ("integer", "int64"),
            Value::Number(_) => ("number", "float64"),
            Value::String(_) => ("string", ""),
            Value::Array(_) => ("array", ""),
            Value::Object(_) => ("object", ""),
        };
        let fits = allows(found)
            || found == "integer" && allows("number")
            || allows("integer") && value.as_f64().is_some_and(is_integral);
        let is_sequence = matches!(found, "string" | "array");
        if fits || !format.is_empty() && is_sequence && !allows("number") && !allows("integer") {
            return 2;
        }
        if !format.is_empty() && !is_sequence && format != found_format {
            at.wrong_type(format, found_format, errors);
        } else {
            at.wrong_type(expected, found, errors);
        }
        1
    }

    fn check_enum(&mut self, schema: &Schema, value: &Value, at: At<'_>, errors: &mut Errors) {
        // Upstream converts the value to the type of each candidate, which truncates a fraction.
        let matches = |allowed: &Value| match (value.as_f64(), allowed.as_i64()) {
            (Some(float), Some(integer)) if !value.is_i64() => float as i64 == integer,
            _ => !value.is_null() && value == allowed,
        };
        let allowed = &schema.enumeration;
        if allowed.is_empty() || !self.steps.take(schema.enumeration_steps) || allowed.iter().any(matches) {
            return;
        }
        if !errors.is_full() {
            let print = |value: &Value| value.as_str().map_or_else(|| Json(value).to_string(), str::to_owned);
            errors.not_supported_value(&at, Shown(value), &allowed.iter().map(print).collect::<Vec<_>>());
        }
    }

    fn string(&mut self, schema: &Schema, text: &str, at: At<'_>, errors: &mut Errors) -> usize {
        if !self.steps.take(text.len()) {
            return 0;
        }
        let length = || text.chars().count() as i64;
        if let Some(limit) = schema.max_length.filter(|limit| length() > *limit) {
            errors.too_long(&at, limit);
        } else if let Some(limit) = schema.min_length.filter(|limit| length() < *limit) {
            at.invalid(&Quoted(text), format_args!("should be at least {limit} chars long"), errors);
        } else if !schema.pattern.is_empty() {
            let pattern = &schema.pattern;
            match schema.regex() {
                Ok(regex) if !self.steps.take(regex.steps(text) as usize / SEARCH_DISCOUNT) || regex.is_match(text) => {
                }
                Ok(_) => at.invalid(&Quoted(text), format_args!("should match '{pattern}'"), errors),
                Err(why) => {
                    let why = format_args!("should match '{pattern}, but pattern is invalid: {why}'");
                    at.invalid(&Quoted(text), why, errors);
                }
            }
        }
        let Some(has_format) = schema.format_check else { return 1 };
        if !has_format(text) {
            at.wrong_type(&schema.format, text, errors);
        }
        2
    }

    fn array(
        &mut self,
        schema: &Schema,
        items: &[Value],
        old: Option<&Value>,
        name: &Path<'_>,
        errors: &mut Errors,
    ) -> usize {
        let mut score = 2;
        if let Some(item_schema) = &schema.items
            && self.steps.take(items.len())
        {
            let old = OldItems::new(schema, old);
            for (i, item) in items.iter().enumerate() {
                score += self.value(item_schema, item, old.get(item), &name.index(i), errors);
            }
        }
        let at = At { base: self.base, name };
        at.check_count(items.len(), schema.min_items, schema.max_items, "items", errors);
        score
    }

    fn object(
        &mut self,
        schema: &Schema,
        map: &Map<String, Value>,
        old: Option<&Value>,
        name: &Path<'_>,
        errors: &mut Errors,
    ) -> usize {
        let at = At { base: self.base, name };
        at.check_count(map.len(), schema.min_properties, schema.max_properties, "properties", errors);
        if !self.steps.take(map.len() + schema.required.len()) {
            return 0;
        }
        // The type of the object is validated even though it never changes.
        let old_field = |key: &str| old?.get(key).filter(|_| !name.is_root() || !matches!(key, "apiVersion" | "kind"));
        let mut score = 1;
        for (key, value) in map {
            match (schema.properties.get(key), &schema.additional) {
                (Some(property), _) => score += self.value(property, value, old_field(key), &name.child(key), errors),
                (None, Additional::Schema(values)) => {
                    score += self.value(values, value, old_field(key), &Path::Dotted(name, key), errors);
                }
                (None, Additional::Allowed(false)) => {
                    errors.invalid_text(&at, key, format_args!("{name}.{key} in body is a forbidden property"));
                }
                (None, Additional::Absent | Additional::Allowed(true)) => {}
            }
        }
        for key in schema.required.iter().filter(|key| !map.contains_key(*key)) {
            errors.required(&At { base: self.base, name: &name.child(key) }, "");
        }
        score
    }

    /// Validates `anyOf`, `oneOf`, `allOf` and `not`.
    fn branches(&mut self, schema: &Schema, value: &Value, name: &Path<'_>, errors: &mut Errors) -> usize {
        let base = self.base;
        let report = |errors: &mut Errors, why: fmt::Arguments<'_>| {
            let name = fmt::from_fn(|f| Quoted(&name.to_string()).fmt(f));
            errors.invalid_text(base, "", format_args!("{name} {why}"));
        };
        let mut score = 0;
        if !schema.any_of.is_empty() {
            let (valid, best) = self.choose(&schema.any_of, 1, value, name);
            if valid == 0 {
                report(errors, format_args!("must validate at least one schema (anyOf)"));
            }
            score += best.add_to(errors);
        }
        if !schema.one_of.is_empty() {
            let why = "must validate one and only one schema (oneOf). Found";
            match self.choose(&schema.one_of, usize::MAX, value, name) {
                (0, best) => {
                    report(errors, format_args!("{why} none valid"));
                    score += best.add_to(errors);
                }
                (1, best) => score += best.score,
                (valid, _) => report(errors, format_args!("{why} {valid} valid alternatives")),
            }
        }
        let mut valid = 0;
        for branch in &schema.all_of {
            let outcome = self.attempt(branch, value, name);
            valid += usize::from(outcome.errors.is_empty());
            score += outcome.add_to(errors);
            if !self.steps.take(0) {
                return score;
            }
        }
        if valid < schema.all_of.len() {
            let none = if valid == 0 { ". None validated" } else { "" };
            report(errors, format_args!("must validate all the schemas (allOf){none}"));
        }
        if schema.not.as_ref().is_some_and(|not| self.attempt(not, value, name).errors.is_empty()) && self.steps.take(0)
        {
            report(errors, format_args!("must not validate the schema (not)"));
        }
        score
    }

    /// Tries branches until `enough` are valid. Returns their number, and the first valid or the best invalid one.
    fn choose(&mut self, branches: &[Schema], enough: usize, value: &Value, name: &Path<'_>) -> (usize, Outcome) {
        let (mut valid, mut best) = (0, None::<Outcome>);
        for branch in branches {
            let outcome = self.attempt(branch, value, name);
            if !self.steps.take(0) {
                // The request fails for exceeding the step limit, so this value gets no error.
                return (1, Outcome::default());
            }
            let is_valid = outcome.errors.is_empty();
            if valid == 0 && (is_valid || best.as_ref().is_none_or(|best| outcome.score > best.score)) {
                best = Some(outcome);
            }
            valid += usize::from(is_valid);
            if valid == enough {
                break;
            }
        }
        (valid, best.unwrap_or_default())
    }

    fn attempt(&mut self, branch: &Schema, value: &Value, name: &Path<'_>) -> Outcome {
        let mut errors = Errors::default();
        let score = self.value(branch, value, None, name, &mut errors);
        self.steps.take(errors.bytes());
        Outcome { errors, score }
    }
}

/// The result of validating a value with one branch.
#[derive(Default)]
struct Outcome {
    errors: Errors,
    score: usize,
}

impl Outcome {
    fn add_to(self, errors: &mut Errors) -> usize {
        errors.extend(self.errors.into_vec());
        self.score
    }
}

fn check_number(schema: &Schema, number: &Number, at: At<'_>, errors: &mut Errors) -> usize {
    let value = Value::Number(number.clone());
    let (integer, float) = (number.as_i64(), number.as_f64().unwrap_or_default());
    // For an integer, upstream truncates the fraction of the bound.
    let print = |bound: f64| if integer.is_some() { (bound as i64).to_string() } else { Float(bound).to_string() };
    let compare = |bound: f64| integer.map_or_else(|| float.total_cmp(&bound), |integer| integer.cmp(&(bound as i64)));
    if let Some(factor) = schema.multiple_of {
        let is_multiple = match integer {
            Some(integer) => (factor >= 1.0).then(|| integer % factor as i64 == 0),
            None => {
                (factor > 0.0).then(|| is_integral(if factor < 1.0 { 1.0 / factor * float } else { float / factor }))
            }
        };
        match is_multiple {
            Some(true) => {}
            Some(false) => {
                at.invalid(&Shown(&value), format_args!("should be a multiple of {}", print(factor)), errors)
            }
            None => {
                let (name, factor) = (at.name, print(factor));
                let why = format_args!("factor MultipleOf declared for {name} must be positive: {factor}");
                errors.invalid(&at, &factor, why);
            }
        }
    }
    for (bound, exclusive, beyond, word) in [
        (schema.minimum, schema.exclusive_minimum, std::cmp::Ordering::Less, "greater"),
        (schema.maximum, schema.exclusive_maximum, std::cmp::Ordering::Greater, "less"),
    ] {
        if let Some(bound) = bound.filter(|bound| compare(*bound) == beyond || exclusive && compare(*bound).is_eq()) {
            let equal = if exclusive { "" } else { " or equal to" };
            at.invalid(&Shown(&value), format_args!("should be {word} than{equal} {}", print(bound)), errors);
        }
    }
    2
}

/// Returns whether a float counts as an integer. Upstream tolerates a small error above a positive one.
fn is_integral(float: f64) -> bool {
    let whole = float.trunc();
    float.abs() <= MAX_EXACT_FLOAT && (float == whole || whole > 0.0 && (float - whole) / (float + whole) < 1e-9)
}

/// The location of a value. It prints as the field of an error.
#[derive(Clone, Copy)]
struct At<'a> {
    base: &'a Path<'a>,
    name: &'a Path<'a>,
}

impl At<'_> {
    fn invalid(self, value: &dyn Display, why: fmt::Arguments<'_>, errors: &mut Errors) {
        errors.invalid(&self, value, format_args!("{} in body {why}", self.name));
    }

    fn wrong_type(self, expected: &str, found: &str, errors: &mut Errors) {
        let (name, found) = (self.name, Quoted(found));
        let message = format_args!("Invalid value: {found}: {name} in body must be of type {expected}: {found}");
        errors.push(&self, "FieldValueTypeInvalid", message);
    }

    fn check_count(self, count: usize, min: Option<i64>, max: Option<i64>, unit: &str, errors: &mut Errors) {
        if let Some(min) = min.filter(|min| (count as i64) < *min) {
            self.invalid(&count, format_args!("should have at least {min} {unit}"), errors);
        }
        if let Some(max) = max.filter(|max| count as i64 > *max) {
            errors.too_many(&self, count, max);
        }
    }
}

impl Display for At<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let name = self.name.to_string();
        match name.strip_prefix('.').unwrap_or(&name) {
            "" => self.base.fmt(f),
            name => self.base.child(name).fmt(f),
        }
    }
}
