//! Selectors: they choose objects by their labels or by a few of their fields.
//!
//! ```text
//! ?labelSelector=app in (a,b),!old ──parse──▶ Labels ──matches(labels)──▶ bool
//! spec.selector: LabelSelector ───────────────▶ Labels
//! ?fieldSelector=spec.nodeName=n1 ──parse──▶ Fields ──matches(values)──▶ bool
//! ```

mod fields;
mod parse;

pub use fields::{FieldRequirement, FieldSelectorError, Fields};
pub use parse::SelectorError;

use crate::meta::v1::{LabelSelector, LabelSelectorRequirement};
use std::collections::BTreeMap;
use std::fmt;

/// The comparison of a label.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Operator {
    /// `=`.
    Equals,
    /// `==`, the same as `=`.
    DoubleEquals,
    /// `!=`: also true if the label is absent.
    NotEquals,
    /// `in`.
    In,
    /// `notin`: also true if the label is absent.
    NotIn,
    /// The label exists.
    Exists,
    /// The label does not exist.
    DoesNotExist,
    /// `>` as integers.
    GreaterThan,
    /// `<` as integers.
    LessThan,
}

/// A condition on a label.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Requirement {
    /// Key of the label.
    pub key: String,
    pub operator: Operator,
    /// The values to compare with: sorted, without duplicates.
    pub values: Vec<String>,
}

impl Requirement {
    /// Returns whether `labels` meet the condition.
    pub fn matches(&self, labels: &BTreeMap<String, String>) -> bool {
        self.allows(labels.get(&self.key).map(String::as_str))
    }

    /// Returns whether the label's value meets the condition. `None` stands for an absent label.
    pub fn allows(&self, value: Option<&str>) -> bool {
        let listed = |value: &str| self.values.iter().any(|it| it == value);
        match self.operator {
            Operator::Equals | Operator::DoubleEquals | Operator::In => value.is_some_and(listed),
            Operator::NotEquals | Operator::NotIn => !value.is_some_and(listed),
            Operator::Exists => value.is_some(),
            Operator::DoesNotExist => value.is_none(),
            Operator::GreaterThan => self.compare(value).is_some_and(|(value, bound)| value > bound),
            Operator::LessThan => self.compare(value).is_some_and(|(value, bound)| value < bound),
        }
    }

    fn compare(&self, value: Option<&str>) -> Option<(i64, i64)> {
        Some((value?.parse().ok()?, self.values.first()?.parse().ok()?))
    }
}

impl fmt::Display for Requirement {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (key, values) = (&self.key, self.values.join(","));
        match self.operator {
            Operator::Equals => write!(f, "{key}={values}"),
            Operator::DoubleEquals => write!(f, "{key}=={values}"),
            Operator::NotEquals => write!(f, "{key}!={values}"),
            Operator::In => write!(f, "{key} in ({values})"),
            Operator::NotIn => write!(f, "{key} notin ({values})"),
            Operator::Exists => write!(f, "{key}"),
            Operator::DoesNotExist => write!(f, "!{key}"),
            Operator::GreaterThan => write!(f, "{key}>{values}"),
            Operator::LessThan => write!(f, "{key}<{values}"),
        }
    }
}

/// A label selector: conditions that must all be true, sorted by label. Without any, it matches everything.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Labels {
    pub requirements: Vec<Requirement>,
}

impl Labels {
    /// Parses the query parameter `labelSelector`.
    ///
    /// # Errors
    /// The text is not a selector, which is the user's mistake. The message is upstream's.
    pub fn parse(text: &str) -> Result<Self, SelectorError> {
        parse::parse(text).map(Self::sorted)
    }

    /// Creates a selector for exactly these values, as in a Service's `spec.selector`. An empty map matches everything,
    /// so callers for whom it matches nothing have to check first.
    pub fn from_map(labels: &BTreeMap<String, String>) -> Self {
        let equals = |(key, value): (&String, &String)| Requirement {
            key: key.clone(),
            operator: Operator::Equals,
            values: vec![value.clone()],
        };
        Self { requirements: labels.iter().map(equals).collect() }
    }

    /// Creates a selector from that of an object, such as a ReplicaSet's `spec.selector`.
    ///
    /// # Errors
    /// It has an unknown operator, or its number of values does not fit the operator.
    pub fn from_selector(selector: &LabelSelector) -> Result<Self, SelectorError> {
        let mut labels = Self::from_map(selector.match_labels.as_ref().unwrap_or(&BTreeMap::new()));
        for expression in selector.match_expressions.iter().flatten() {
            labels.requirements.push(parse::expression(expression)?);
        }
        Ok(Self::sorted(labels.requirements))
    }

    fn sorted(mut requirements: Vec<Requirement>) -> Self {
        requirements.sort_by(|a, b| a.key.cmp(&b.key));
        Self { requirements }
    }

    /// Returns whether it matches everything.
    pub fn is_empty(&self) -> bool {
        self.requirements.is_empty()
    }

    /// Returns whether `labels` meet all conditions.
    pub fn matches(&self, labels: &BTreeMap<String, String>) -> bool {
        self.requirements.iter().all(|requirement| requirement.matches(labels))
    }
}

/// Writes the canonical form, which [`Labels::parse`] accepts.
impl fmt::Display for Labels {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (place, requirement) in self.requirements.iter().enumerate() {
            if place > 0 {
                f.write_str(",")?;
            }
            write!(f, "{requirement}")?;
        }
        Ok(())
    }
}

/// Returns whether an object's selector matches these labels. An empty selector matches everything, an invalid one
/// nothing. Callers decide what an absent selector matches.
pub fn matches(selector: &LabelSelector, labels: &BTreeMap<String, String>) -> bool {
    matches_map(selector.match_labels.as_ref().unwrap_or(&BTreeMap::new()), labels)
        && selector.match_expressions.iter().flatten().all(|expression| matches_expression(expression, labels))
}

fn matches_expression(expression: &LabelSelectorRequirement, labels: &BTreeMap<String, String>) -> bool {
    let value = labels.get(&expression.key);
    let values = expression.values.as_deref().unwrap_or_default();
    match (expression.operator.as_str(), values.is_empty()) {
        ("In", false) => value.is_some_and(|value| values.contains(value)),
        ("NotIn", false) => !value.is_some_and(|value| values.contains(value)),
        ("Exists", true) => value.is_some(),
        ("DoesNotExist", true) => value.is_none(),
        _ => false,
    }
}

/// Returns whether `labels` have all values of `selector`. An empty selector matches everything.
pub fn matches_map(selector: &BTreeMap<String, String>, labels: &BTreeMap<String, String>) -> bool {
    selector.iter().all(|(key, value)| labels.get(key) == Some(value))
}

/// Returns whether a selector is empty and so matches everything.
pub fn is_empty(selector: &LabelSelector) -> bool {
    selector.match_labels.as_ref().is_none_or(BTreeMap::is_empty)
        && selector.match_expressions.as_ref().is_none_or(Vec::is_empty)
}

/// Formats an object's selector for tables: `<none>` if it is absent or empty, `<error>` if it is invalid.
pub fn format(selector: Option<&LabelSelector>) -> String {
    match selector.map(Labels::from_selector) {
        None => "<none>".to_owned(),
        Some(Ok(labels)) if labels.is_empty() => "<none>".to_owned(),
        Some(Ok(labels)) => labels.to_string(),
        Some(Err(_)) => "<error>".to_owned(),
    }
}

#[cfg(test)]
mod tests;
