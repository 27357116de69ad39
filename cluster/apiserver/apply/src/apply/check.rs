//! Checks that a value has the types and the list keys that merging relies on. Errors have upstream's messages.

use super::MAX_REPORT_BYTES;
use crate::json::Form;
use crate::label::{self, Items, Label, Unidentified};
use crate::schema::{List, Map, Node, Scalar, Shape};
use api::go;
use serde_json::Value;
use std::collections::BTreeSet;

/// The treatment of list items with equal keys, which updates can store but a configuration must not have.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Duplicates {
    Allowed,
    Refused,
}

/// Checks that `value` has the shape of the schema. The error lists the paths that do not.
pub fn check(root: Node<'_>, value: &Value, duplicates: Duplicates) -> Result<(), String> {
    let mut checker = Checker { duplicates, path: Vec::new(), errors: Vec::new(), size: 0 };
    checker.value(root, value);
    match checker.errors.as_slice() {
        [] => Ok(()),
        [only] => Err(only.clone()),
        errors => Err(format!("errors:\n  {}", errors.join("\n  "))),
    }
}

struct Checker {
    duplicates: Duplicates,
    path: Vec<Label>,
    errors: Vec<String>,
    /// Total size of the errors in bytes.
    size: usize,
}

impl Checker {
    fn value(&mut self, node: Node<'_>, value: &Value) {
        let expected = match (node.shape(Form::of(value)), value) {
            (_, Value::Null)
            | (Shape::Scalar(Scalar::String | Scalar::Any), Value::String(_))
            | (Shape::Scalar(Scalar::Number | Scalar::Any), Value::Number(_))
            | (Shape::Scalar(Scalar::Boolean | Scalar::Any), Value::Bool(_)) => return,
            (Shape::Map(map), Value::Object(members)) => return self.members(&map, members),
            (Shape::List(list), Value::Array(items)) => return self.items(&list, items),
            (Shape::Scalar(Scalar::String), _) => {
                return self
                    .fail(&format!("expected string, got &value.valueUnstructured{{Value:{}}}", go::syntax(value)));
            }
            (Shape::Scalar(Scalar::Number), _) => {
                return self.fail(&format!("expected numeric (int or float), got {}", go::type_name(value)));
            }
            (Shape::Scalar(Scalar::Boolean), _) => "boolean",
            (Shape::Scalar(Scalar::Any), _) => "any scalar",
            (Shape::Map(_), _) => "map",
            (Shape::List(_), _) => "list",
        };
        self.fail(&format!("expected {expected}, got &{{{}}}", go::Plain(value)));
    }

    fn members(&mut self, map: &Map<'_>, members: &serde_json::Map<String, Value>) {
        for (name, value) in members {
            let node = map.declared(name).map(|(node, _)| node).or(map.other);
            self.path.push(label::member(name));
            match node {
                Some(node) => self.value(node, value),
                None => self.fail("field not declared in schema"),
            }
            self.path.pop();
            // Upstream reports one undeclared field per map.
            if node.is_none() {
                return;
            }
        }
    }

    fn items(&mut self, list: &List<'_>, items: &[Value]) {
        let (labels, mut seen) = (Items::of(list), BTreeSet::new());
        for (index, item) in items.iter().enumerate() {
            let label = if list.atomic { Ok(format!("i:{index}").into_bytes()) } else { labels.label(item) };
            let label = match label {
                Ok(label) => label,
                Err(why) => return self.fail(&format!("element {index}: {}", explain(list, why))),
            };
            if !list.atomic && self.duplicates == Duplicates::Refused && !seen.insert(label.clone()) {
                self.fail(&format!("duplicate entries for key {}", label::display(&label)));
            }
            self.path.push(label);
            self.value(list.item, item);
            self.path.pop();
        }
    }

    fn fail(&mut self, why: &str) {
        if self.size < MAX_REPORT_BYTES {
            let path: String = self.path.iter().map(|label| label::display(label)).collect();
            self.size += path.len() + why.len();
            self.errors.push(if path.is_empty() { why.to_owned() } else { format!("{path}: {why}") });
        }
    }
}

fn explain(list: &List<'_>, why: Unidentified) -> String {
    let keys: Vec<String> = list.keys().into_iter().map(|key| go::Quoted(key).to_string()).collect();
    let text = match (why, keys.is_empty()) {
        (Unidentified::NoKeys, _) => {
            return format!(
                "associative list with keys has an element that omits all key fields [{}] \
                 (and doesn't have default values for any key fields)",
                keys.join(" ")
            );
        }
        (Unidentified::Form(Form::Null), false) => "associative list with keys may not have a null element",
        (Unidentified::Form(_), false) => "associative list with keys may not have non-map elements",
        (Unidentified::Form(Form::Null), true) => {
            "associative list without keys has an element that's an explicit null"
        }
        (Unidentified::Form(Form::List), true) => "not supported: associative list with lists as elements",
        (Unidentified::Form(_), true) => "associative list without keys has an element that's a map type",
    };
    text.to_owned()
}
