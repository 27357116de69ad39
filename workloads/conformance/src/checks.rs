//! Checks shared by many tests.

use crate::context::Context;
use crate::failure::{Failure, Outcome, ensure, equal};
use crate::objects::{Objects, Patch};
use crate::watch::{Event, Watch};
use client::Error;
use serde_json::{Value, json};
use std::time::Duration;

/// Timeout for an event.
const EVENT_TIMEOUT: Duration = Duration::from_secs(30);

/// Returns the version of an object or list.
pub fn version(object: &Value) -> &str {
    object["metadata"]["resourceVersion"].as_str().unwrap_or_default()
}

/// Parses the resource version as a number, which clients may rely on to compare versions.
pub fn number(object: &Value) -> Option<u128> {
    let version = version(object);
    version.parse().ok().filter(|_| version.bytes().all(|byte| byte.is_ascii_digit()))
}

/// Fails unless the version of an object is a number of at most 128 bits.
///
/// # Errors
/// Fails if the version is missing or not such a number.
#[track_caller]
pub fn has_version(object: &Value) -> Outcome {
    ensure(number(object).is_some(), format!("the resource version {:?} is not a number", version(object)))
}

/// Fails unless an object has a larger version than it had `before`.
///
/// # Errors
/// Fails if the version has not increased.
#[track_caller]
pub fn is_newer(object: &Value, before: &Value) -> Outcome {
    let newer = number(object).is_some_and(|now| number(before).is_some_and(|before| now > before));
    ensure(newer, format!("the resource version {:?} is not larger than {:?}", version(object), version(before)))
}

/// Fails unless the response is `NotFound`.
///
/// # Errors
/// Fails if the object exists, or the API refuses the request for another reason.
#[track_caller]
pub fn is_missing(answer: Result<Value, Error>) -> Outcome {
    match answer {
        Ok(object) => Err(format!("found what should not exist: {}", object["metadata"]).into()),
        Err(error) if error.is_not_found() => Ok(()),
        Err(error) => Err(error.into()),
    }
}

/// Fails unless an object is gone or is being deleted.
///
/// # Errors
/// Fails if it exists and is not being deleted, or the API refuses the request.
#[track_caller]
pub fn is_deleted(answer: Result<Value, Error>) -> Outcome {
    match answer {
        Ok(object) if object["metadata"]["deletionTimestamp"].is_string() => Ok(()),
        answer => is_missing(answer),
    }
}

/// Fails unless an object is gone, or is being deleted and has finalizers.
///
/// # Errors
/// Fails if it is in any other state, or the API refuses the request.
#[track_caller]
pub fn is_gone_or_held(answer: Result<Value, Error>) -> Outcome {
    match answer {
        Ok(object)
            if object["metadata"]["deletionTimestamp"].is_string()
                && object["metadata"]["finalizers"].as_array().is_some_and(|held| !held.is_empty()) =>
        {
            Ok(())
        }
        answer => is_missing(answer),
    }
}

/// Fails unless a second object of the same name is refused.
///
/// # Errors
/// Fails if it is created, or refused for another reason.
pub async fn exists_already(objects: &Objects<'_>, created: &Value, new: &Value) -> Outcome {
    match objects.create(new).await {
        Err(error) if error.is_already_exists() => Ok(()),
        Err(error) => Err(error.into()),
        // Under faults, a retried create returns the existing object.
        Ok(second) => {
            equal("the UID of a second object", &second["metadata"]["uid"], created["metadata"]["uid"].clone())
        }
    }
}

/// Fails unless a resource can be discovered through `/apis`, its group's document and its version's document.
///
/// # Errors
/// Fails if a document lacks the resource, or cannot be read.
pub async fn is_discovered(context: &Context, api_version: &str, plural: &str) -> Outcome {
    let (group, _) = api_version.split_once('/').ok_or("a resource of the core group has no document of its group")?;
    let has_version = |group: &Value| has(&group["versions"], "groupVersion", api_version);
    let groups = context.read("/apis").await?;
    let found = groups["groups"].as_array().into_iter().flatten().find(|found| found["name"] == group);
    ensure(found.is_some_and(has_version), format!("/apis does not name {api_version}"))?;
    let document = context.read(&format!("/apis/{group}")).await?;
    ensure(has_version(&document), format!("/apis/{group} does not name {api_version}"))?;
    let document = context.read(&format!("/apis/{api_version}")).await?;
    ensure(has(&document["resources"], "name", plural), format!("/apis/{api_version} does not name {plural}"))
}

/// Returns whether an item of a list has this value in a field.
pub fn has(list: &Value, field: &str, value: &str) -> bool {
    list.as_array().into_iter().flatten().any(|item| item[field] == value)
}

/// Annotates an object by a patch and by an update, checks the responses, and returns the last one.
///
/// # Errors
/// Fails if the API refuses a request, or a response lacks the change.
pub async fn is_annotated(objects: &Objects<'_>, created: &Value) -> Outcome<Value> {
    let name = created["metadata"]["name"].as_str().unwrap_or_default();
    let patch = json!({"metadata": {"annotations": {"patched": "true"}}});
    let patched = objects.patch(name, Patch::Merge, &patch).await?;
    equal("the patched annotation", &patched["metadata"]["annotations"]["patched"], "true")?;
    is_newer(&patched, created)?;
    let updated = objects.change(name, |object| object["metadata"]["annotations"]["updated"] = "true".into()).await?;
    equal("the updated annotation", &updated["metadata"]["annotations"]["updated"], "true")?;
    Ok(updated)
}

/// Fails unless a watch that was opened after the objects were created delivers only modifications, until the one made
/// by [`is_annotated`].
///
/// # Errors
/// Fails if another event arrives, or none in time.
pub async fn shows_annotation(watch: &mut Watch<'_>) -> Outcome {
    loop {
        let event = watch.next(EVENT_TIMEOUT).await?;
        ensure(event.kind == "MODIFIED", format!("the watch shows {} instead of a change", event.kind))?;
        if event.object["metadata"]["annotations"]["patched"] == "true" {
            return Ok(());
        }
    }
}

/// Fails unless a watch shows the creation of an object, and later the changes of [`is_annotated`].
///
/// # Errors
/// Fails if an event does not arrive in time.
pub async fn shows_creation_and_annotation(watch: &mut Watch<'_>) -> Outcome {
    watch.until("shows a creation", EVENT_TIMEOUT, |event| event.kind == "ADDED").await?;
    for name in ["patched", "updated"] {
        let is = |event: &Event| event.kind == "MODIFIED" && event.object["metadata"]["annotations"][name] == "true";
        watch.until(&format!("shows the {name} annotation"), EVENT_TIMEOUT, is).await?;
    }
    Ok(())
}

/// Labels an object with its own name by a patch, and checks the response. Returns the query that selects the object.
///
/// # Errors
/// Fails if the API refuses the patch, or the response lacks the label.
pub async fn is_labelled(objects: &Objects<'_>, object: &Value, kind: Patch) -> Outcome<String> {
    let name = object["metadata"]["name"].as_str().unwrap_or_default();
    let patched = objects.patch(name, kind, &json!({"metadata": {"labels": {name: "patched"}}})).await?;
    equal("the patched label", &patched["metadata"]["labels"][name], "patched")?;
    is_newer(&patched, object)?;
    Ok(format!("?labelSelector={name}=patched"))
}

/// Adds a condition to a list that may be missing.
pub fn add_condition(conditions: &mut Value, condition: &Value) {
    match conditions.as_array_mut() {
        Some(conditions) => conditions.push(condition.clone()),
        None => *conditions = json!([condition]),
    }
}

/// Fails unless a list has this number of items.
///
/// # Errors
/// Fails if the number differs.
#[track_caller]
pub fn count(what: &str, items: &[Value], expected: usize) -> Outcome {
    if items.len() == expected {
        return Ok(());
    }
    let names: Vec<&Value> = items.iter().map(|item| &item["metadata"]["name"]).collect();
    Err(Failure::from(format!("{} {what}, not {expected}: {names:?}", items.len())))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn versions_are_compared_as_numbers() {
        let object = |version: &str| json!({"metadata": {"resourceVersion": version}});
        assert!(is_newer(&object("10"), &object("9")).is_ok());
        assert!(is_newer(&object("9"), &object("9")).is_err());
        assert!(has_version(&object("+9")).is_err());
        assert!(has_version(&object("")).is_err());
    }
}
