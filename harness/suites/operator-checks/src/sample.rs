//! Derives steps from a sample of a custom object: create it, change and revert fields, delete it, create it again.

use crate::steps::{Action, Step};
use api::resource::Kinds;
use serde_json::{Value, json};

/// Maximum number of changed fields. Each adds two or three steps to every trial.
const MAX_CHANGES: usize = 3;

/// Names of fields that usually hold a number of pods.
const SIZES: [&str; 6] = ["replicas", "size", "instances", "members", "nodes", "count"];

/// A class of fields. Changes of the earlier ones usually make an operator do more.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Class {
    Size,
    Quantity,
    Image,
    Choice,
    Number,
    Text,
    Unset,
}

/// A field, and the values that it takes in turn before it is reverted.
struct Change {
    class: Class,
    path: Vec<String>,
    values: Vec<Value>,
}

/// Returns the steps for the objects of a sample file. The last custom object is the sample, and the others are created
/// before it. `manifests` hold its definition, unless the operator installs that.
///
/// # Errors
/// The file has no custom object.
pub fn derive(mut objects: Vec<Value>, manifests: &[Value]) -> Result<Vec<Step>, String> {
    let is_built_in = |it: &Value| {
        Kinds::built_in().served().any(|kind| it["apiVersion"] == kind.api_version() && it["kind"] == *kind.kind)
    };
    let position = objects.iter().rposition(|object| !is_built_in(object));
    let sample = objects.remove(position.ok_or("it has no custom object; use --steps for built-in kinds")?);
    let schema = schema_of(&sample, manifests);
    let in_spec = patches(&sample["spec"], &schema["properties"]["spec"]);
    let mut changes: Vec<Value> = in_spec.into_iter().map(|patch| json!({"spec": patch})).collect();
    // Some kinds have their fields at the top level, as a ConfigMap does.
    if changes.is_empty() {
        let mut fields = sample.as_object().cloned().unwrap_or_default();
        fields.retain(|name, _| !["apiVersion", "kind", "metadata", "spec", "status"].contains(&name.as_str()));
        let mut schema = schema.clone();
        if let Some(properties) = schema.get_mut("properties").and_then(Value::as_object_mut) {
            properties.remove("status");
        }
        changes = patches(&Value::Object(fields), &schema);
    }

    let mut identity = json!({"apiVersion": sample["apiVersion"], "kind": sample["kind"]});
    for field in ["name", "namespace"].into_iter().filter(|field| sample["metadata"][field].is_string()) {
        identity["metadata"][field] = sample["metadata"][field].clone();
    }
    let step = |action, object| Step { at: None, action, object, optional: action == Action::Patch };
    let mut steps: Vec<Step> = objects.into_iter().map(Step::create).collect();
    steps.push(Step::create(sample.clone()));
    for mut patch in changes {
        for field in ["apiVersion", "kind", "metadata"] {
            patch[field] = identity[field].clone();
        }
        steps.push(step(Action::Patch, patch));
    }
    steps.extend([step(Action::Delete, identity), Step::create(sample)]);
    Ok(steps)
}

/// Returns the merge patches that change and revert some of these fields.
fn patches(fields: &Value, schema: &Value) -> Vec<Value> {
    let mut original = if fields.is_object() { fields.clone() } else { json!({}) };
    add_defaults(&mut original, schema);
    let mut patches = Vec::new();
    for Change { path, values, .. } in choose(&original, schema) {
        let changed = values.into_iter().map(|value| with_field(&original, &path, value));
        let mut previous = original.clone();
        for next in changed.chain([original.clone()]) {
            patches.push(api::patch::diff(&previous, &next));
            previous = next;
        }
    }
    patches
}

fn schema_of<'a>(sample: &Value, manifests: &'a [Value]) -> &'a Value {
    let (group, version) = sample["apiVersion"].as_str().and_then(|it| it.split_once('/')).unwrap_or_default();
    let defines = |it: &&Value| {
        it["kind"] == crate::DEFINITION && it["spec"]["group"] == group && it["spec"]["names"]["kind"] == sample["kind"]
    };
    let versions = manifests.iter().rfind(defines).and_then(|definition| definition["spec"]["versions"].as_array());
    let version = versions.into_iter().flatten().find(|it| it["name"] == version);
    version.map_or(&Value::Null, |version| &version["schema"]["openAPIV3Schema"])
}

fn add_defaults(value: &mut Value, schema: &Value) {
    let Value::Object(fields) = value else { return };
    for (name, property) in schema["properties"].as_object().into_iter().flatten() {
        if let Some(default) = property.get("default") {
            fields.entry(name).or_insert_with(|| default.clone());
        }
        if let Some(field) = fields.get_mut(name) {
            add_defaults(field, property);
        }
    }
}

/// Chooses fields of different classes first, and of each class the least nested.
fn choose(spec: &Value, schema: &Value) -> Vec<Change> {
    let mut changes = Vec::new();
    collect(spec, schema, &mut Vec::new(), &mut changes);
    for (name, property) in schema["properties"].as_object().into_iter().flatten() {
        let value = match property["type"].as_str() {
            Some("boolean") => Some(json!(true)),
            _ => property["enum"].get(0).cloned(),
        };
        if let Some(value) = value.filter(|_| spec.get(name).is_none() && !is_immutable(property)) {
            changes.push(Change { class: Class::Unset, path: vec![name.clone()], values: vec![value] });
        }
    }
    changes.sort_by_key(|change| (change.class, change.path.len()));
    let mut last_class = None;
    let (mut chosen, others): (Vec<_>, Vec<_>) =
        changes.into_iter().partition(|change| last_class.replace(change.class) != Some(change.class));
    chosen.extend(others);
    chosen.truncate(MAX_CHANGES);
    chosen
}

fn collect(value: &Value, schema: &Value, path: &mut Vec<String>, changes: &mut Vec<Change>) {
    if is_immutable(schema) {
        return;
    }
    let children: Vec<(String, &Value, &Value)> = match value {
        Value::Object(fields) => {
            let schema_of = |name| schema["properties"].get(name).unwrap_or(&schema["additionalProperties"]);
            fields.iter().map(|(name, field)| (name.clone(), field, schema_of(name))).collect()
        }
        Value::Array(items) => items.first().map(|item| ("0".to_owned(), item, &schema["items"])).into_iter().collect(),
        scalar => {
            let name = path.last().map(|name| name.to_lowercase()).unwrap_or_default();
            let change = other_values(&name, scalar, schema);
            changes.extend(change.map(|(class, values)| Change { class, path: path.clone(), values }));
            return;
        }
    };
    for (name, child, schema) in children {
        path.push(name);
        collect(child, schema, path, changes);
        path.pop();
    }
}

fn is_immutable(schema: &Value) -> bool {
    let rules = schema["x-kubernetes-validations"].as_array().into_iter().flatten();
    rules.filter_map(|it| it["rule"].as_str()).any(|rule| rule.replace(' ', "") == "self==oldSelf")
}

/// Returns other values that the schema allows for a field.
fn other_values(name: &str, value: &Value, schema: &Value) -> Option<(Class, Vec<Value>)> {
    if let Some(choices) = schema["enum"].as_array() {
        return Some((Class::Choice, vec![choices.iter().find(|choice| *choice != value)?.clone()]));
    }
    match value {
        Value::Bool(flag) => Some((Class::Choice, vec![json!(!flag)])),
        Value::Number(number) => {
            let number = number.as_i64()?;
            let allowed = schema["minimum"].as_i64().unwrap_or(0)..=schema["maximum"].as_i64().unwrap_or(i64::MAX);
            let shifted = |by| number.checked_add(by).filter(|it| allowed.contains(it)).map(Value::from);
            let neighbour = shifted(1).or_else(|| shifted(-1))?;
            // Scaling up and part of the way down has a middle state that an operator can miss.
            Some(if SIZES.contains(&name) {
                (Class::Size, shifted(2).into_iter().chain([neighbour]).collect())
            } else {
                (Class::Number, vec![neighbour])
            })
        }
        Value::String(text) => {
            let (digits, unit) = text.split_at(text.find(|c: char| !c.is_ascii_digit()).unwrap_or(text.len()));
            let doubled = digits.parse::<u32>().ok().map(|number| json!(format!("{}{unit}", 2 * u64::from(number))));
            match doubled {
                Some(doubled) if ["Ki", "Mi", "Gi", "Ti"].contains(&unit) => Some((Class::Quantity, vec![doubled])),
                Some(doubled) if ["", "m", "s", "h"].contains(&unit) => Some((Class::Number, vec![doubled])),
                _ if schema.get("pattern").is_some() || schema.get("format").is_some() => None,
                _ if name.ends_with("image") => Some((Class::Image, vec![json!(format!("{text}-2"))])),
                _ => Some((Class::Text, vec![json!(format!("{text}2"))])),
            }
        }
        Value::Null | Value::Array(_) | Value::Object(_) => None,
    }
}

fn with_field(spec: &Value, path: &[String], value: Value) -> Value {
    let mut changed = spec.clone();
    // Paths only lead into the first item of a list.
    let field = path
        .iter()
        .fold(&mut changed, |parent, name| if parent.is_array() { &mut parent[0] } else { &mut parent[name] });
    *field = value;
    changed
}

#[cfg(test)]
mod tests {
    use super::*;
    use expect_test::{Expect, expect};

    fn check(spec: Value, properties: Value, expected: Expect) {
        let schema = json!({"openAPIV3Schema": {"properties": {"spec": {"properties": properties}}}});
        let definition = json!({
            "kind": "CustomResourceDefinition",
            "spec": {"group": "sea.example", "names": {"kind": "Boat"}, "versions": [{"name": "v1", "schema": schema}]},
        });
        let boat = json!({"apiVersion": "sea.example/v1", "kind": "Boat", "metadata": {"name": "a"}, "spec": spec});
        let secret = json!({"apiVersion": "v1", "kind": "Secret", "metadata": {"name": "key"}});
        let steps = derive(vec![boat, secret], &[definition]).unwrap();
        expected.assert_eq(&steps.iter().map(|step| format!("{step}\n")).collect::<String>());
    }

    #[test]
    fn defaults_are_changed_and_reverted() {
        let disk = json!({"default": {}, "properties": {"size": {"default": "10Gi"}}});
        check(
            json!({"flag": "red"}),
            json!({"replicas": {"default": 1}, "disk": disk, "flag": {"enum": ["red", "blue"]}}),
            expect![[r#"
                create Secret key
                create Boat a
                patch Boat a {"spec":{"replicas":3}}
                patch Boat a {"spec":{"replicas":2}}
                patch Boat a {"spec":{"replicas":1}}
                patch Boat a {"spec":{"disk":{"size":"20Gi"}}}
                patch Boat a {"spec":{"disk":{"size":"10Gi"}}}
                patch Boat a {"spec":{"flag":"blue"}}
                patch Boat a {"spec":{"flag":"red"}}
                delete Boat a
                create Boat a
            "#]],
        );
    }

    #[test]
    fn a_kind_without_a_spec_has_its_top_level_changed() {
        let sample =
            json!({"apiVersion": "a.example/v1", "kind": "Key", "metadata": {"name": "k"}, "data": {"a": "b"}});
        let steps: Vec<String> = derive(vec![sample], &[]).unwrap().iter().map(Step::to_string).collect();
        assert_eq!(steps[1..3], [r#"patch Key k {"data":{"a":"b2"}}"#, r#"patch Key k {"data":{"a":"b"}}"#]);
    }

    #[test]
    fn changes_respect_the_schema() {
        let immutable = json!({"x-kubernetes-validations": [{"rule": "self == oldSelf"}]});
        let groups = json!({"items": {"properties": {"masts": {"maximum": 3}}}});
        check(
            json!({"hull": "oak", "code": "AB", "groups": [{"masts": 3}]}),
            json!({"hull": immutable, "code": {"pattern": "^..$"}, "groups": groups, "moored": {"type": "boolean"}}),
            expect![[r#"
                create Secret key
                create Boat a
                patch Boat a {"spec":{"groups":[{"masts":2}]}}
                patch Boat a {"spec":{"groups":[{"masts":3}]}}
                patch Boat a {"spec":{"moored":true}}
                patch Boat a {"spec":{"moored":null}}
                delete Boat a
                create Boat a
            "#]],
        );
    }
}
