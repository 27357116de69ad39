//! Patterns with `*`, and the rules by which users exclude objects and fields from the comparison.

use serde::{Deserialize, Serialize};
use std::fmt;
use std::str::FromStr;

/// Returns whether `text` matches `pattern`, in which `*` stands for any characters.
pub(crate) fn matches(pattern: &str, text: &str) -> bool {
    let mut parts = pattern.split('*');
    let Some(mut rest) = parts.next().and_then(|first| text.strip_prefix(first)) else { return false };
    let Some(last) = parts.next_back() else { return rest.is_empty() };
    for part in parts {
        let Some((_, after)) = rest.split_once(part) else { return false };
        rest = after;
    }
    rest.ends_with(last)
}

/// A rule that excludes objects or their fields from the comparison: `Kind[/name][:field]`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Ignore {
    kind: String,
    name: String,
    field: String,
}

impl Ignore {
    /// Returns whether the rule covers a field of an object such as `Service default/a`. A rule for a field also covers
    /// the fields below it.
    pub fn covers(&self, object: &str, field: &str) -> bool {
        self.names(object) && ["", ".*", "[*"].iter().any(|below| matches(&format!("{}{below}", self.field), field))
    }

    /// Returns whether the rule is about an object.
    pub fn names(&self, object: &str) -> bool {
        let (kind, place) = object.split_once(' ').unwrap_or((object, ""));
        let name = place.rsplit('/').next().unwrap_or_default();
        matches(&self.kind, kind) && (matches(&self.name, name) || matches(&self.name, place))
    }
}

impl fmt::Display for Ignore {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}:{}", self.kind, self.name, self.field)
    }
}

impl FromStr for Ignore {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let (object, field) = text.split_once(':').unwrap_or((text, "*"));
        let (kind, name) = object.split_once('/').unwrap_or((object, "*"));
        let is_kind = kind.starts_with(|c: char| c == '*' || c.is_ascii_uppercase()) && !kind.contains(['.', ' ']);
        if !is_kind || name.is_empty() || field.is_empty() {
            return Err("expected Kind[/name][:field], such as Boat:status.checkedAt or 'Secret/*-token'".to_owned());
        }
        Ok(Self { kind: kind.to_owned(), name: name.to_owned(), field: field.to_owned() })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_star_stands_for_any_characters() {
        for (pattern, text) in [("a", "a"), ("*", ""), ("a*", "a"), ("a*c", "abc"), ("*b*b", "abcb")] {
            assert!(matches(pattern, text), "{pattern} {text}");
        }
        for (pattern, text) in [("a", "ab"), ("a*a", "a"), ("*b*b", "ab"), ("b*", "ab")] {
            assert!(!matches(pattern, text), "{pattern} {text}");
        }
    }

    #[test]
    fn a_rule_covers_its_field_and_those_below() {
        let covers = |rule: &str, field| rule.parse::<Ignore>().unwrap().covers("Boat sea/a", field);
        assert!(covers("Boat", "") && covers("Boat/a", "spec") && covers("*/sea/*", "spec"));
        assert!(covers("Boat:status", "status.port") && covers("Boat:status.crew", "status.crew[0].name"));
        assert!(!covers("Boat:status", "statuses") && !covers("Boat:status", "") && !covers("Boat/b", "spec"));
        assert!("status.port".parse::<Ignore>().is_err() && "Boat:".parse::<Ignore>().is_err());
    }
}
