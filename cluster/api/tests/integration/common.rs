//! Writes objects as the API server does, and reads the cases of `answers.txt`.

use api::resource::{Kinds, Subresource};
use api::{Resource, Status, kinds, schema};
use serde_json::{Value, json};

/// One edit of a valid object, with the response of Kubernetes.
pub struct Case {
    pub line: &'static str,
    pub valid: Value,
    pub verb: &'static str,
    pub path: &'static str,
    pub value: Value,
    pub answer: &'static str,
}

pub fn cases() -> Vec<Case> {
    let (mut valid, mut cases) = (Value::Null, Vec::new());
    for line in include_str!("answers.txt").lines().filter(|line| !line.is_empty() && !line.starts_with('#')) {
        let Some((edit, answer)) = line.trim().split_once(" => ") else {
            valid = json!({"metadata": {"name": "a", "uid": "u", "creationTimestamp": "2025-01-01T00:00:00Z"}});
            api::patch::merge(&mut valid, yaml(line));
            if resource(&valid).namespaced {
                valid["metadata"]["namespace"] = "default".into();
            }
            continue;
        };
        let [verb, path, value] = edit.splitn(3, ' ').collect::<Vec<_>>()[..] else { panic!("{line}") };
        cases.push(Case { line, valid: valid.clone(), verb, path, value: yaml(value), answer });
    }
    cases
}

/// Returns the first valid object of a kind.
pub fn valid(kind: &str) -> Value {
    cases().into_iter().map(|case| case.valid).find(|valid| valid["kind"] == kind).unwrap()
}

pub fn yaml(text: &str) -> Value {
    api::yaml::parse(text.as_bytes(), 1 << 20).unwrap().0
}

pub fn resource(object: &Value) -> &'static Resource {
    Kinds::built_in()
        .served()
        .find(|it| object["kind"] == *it.kind && object["apiVersion"] == it.api_version())
        .unwrap()
}

/// Returns the place at a path such as `spec.volumes[0].name`, which is created if it is absent.
pub fn place<'a>(object: &'a mut Value, path: &str) -> &'a mut Value {
    path.split(['.', '[', ']']).filter(|step| !step.is_empty()).fold(object, |value, step| {
        let Ok(index) = step.parse::<usize>() else { return &mut value[step] };
        if value.is_null() {
            *value = json!([null]);
        }
        &mut value[index]
    })
}

/// Returns an object with a value merged into it at a path.
pub fn edited(object: &Value, path: &str, value: &Value) -> Value {
    let mut object = object.clone();
    api::patch::merge(place(&mut object, path), value.clone());
    decoded(object)
}

fn decoded(object: Value) -> Value {
    let decoded = schema::decode(schema::find(&resource(&object).type_name).unwrap(), object).unwrap();
    assert_eq!(decoded.unknown, [""; 0]);
    decoded.value
}

pub fn create(object: &Value) -> Result<Value, Status> {
    write(object, None, None)
}

pub fn write(new: &Value, old: Option<&Value>, subresource: Option<Subresource>) -> Result<Value, Status> {
    let (resource, new) = (resource(new), decoded(new.clone()));
    if let Some(version) = kinds::versions::of(resource) {
        let old = old.map(|old| version.to_stored(old.clone()));
        let written = write(&version.to_stored(new), old.as_ref(), subresource)?;
        version.validate(resource, &written, old.as_ref())?;
        return Ok(version.to_served(written));
    }
    match old {
        None => kinds::prepare_create(resource, new),
        Some(old) => kinds::prepare_update(resource, new, old, subresource),
    }
}

/// Returns the fields for which a write was refused.
pub fn causes(result: &Result<Value, Status>) -> Vec<&str> {
    let causes = result.as_ref().err().map(|status| status.details.causes.as_ref().expect(&status.message));
    causes.into_iter().flatten().filter_map(|cause| cause.field.as_deref()).collect()
}

pub fn warnings(object: &Value) -> Vec<String> {
    [kinds::on_write(resource(object), object), kinds::dropped_fields(resource(object), object)].concat()
}
