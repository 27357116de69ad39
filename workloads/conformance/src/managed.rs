//! The operations that every resource supports.

use crate::checks::{has_version, is_discovered, is_newer, number, version};
use crate::context::Context;
use crate::failure::{Outcome, ensure, equal};
use crate::objects::{Objects, Patch};
use crate::values::list;
use crate::watch::Watch;
use serde_json::{Value, json};
use std::time::Duration;

/// A resource to test with [`can_be_managed`].
pub struct Managed {
    pub group: &'static str,
    pub kind: &'static str,
    pub plural: &'static str,
    pub is_namespaced: bool,
    pub spec: Value,
    /// The change to test, as the part of the object that it sets.
    pub change: Value,
    /// The change to the subresource `status`, if there is one.
    pub status_change: Option<Value>,
}

/// Returns a change of a label, for objects whose spec is immutable.
pub fn new_label() -> Value {
    json!({"metadata": {"labels": {"example.com/test": "test"}}})
}

/// Returns a change of the status that adds a condition.
pub fn new_condition() -> Value {
    let time = "2025-01-01T00:00:00Z";
    let condition = json!({"type": "Test", "status": "True", "reason": "Test", "lastTransitionTime": time});
    json!({"status": {"conditions": [condition]}})
}

/// Timeout for a deleted object to disappear.
const DELETION_TIMEOUT: Duration = Duration::from_secs(30);
const EVENT_TIMEOUT: Duration = Duration::from_secs(60);

/// Creates, reads, updates, patches, lists and deletes an object, and checks that watches show each change.
///
/// # Errors
/// Fails if any step has an unexpected result.
pub async fn can_be_managed(context: &Context, managed: &Managed) -> Outcome {
    let Managed { group, kind, plural, is_namespaced, spec, change, status_change } = managed;
    let api_version = format!("{group}/v1");
    is_discovered(context, &api_version, plural).await?;
    let everywhere = context.cluster(&api_version, plural);
    let objects =
        if *is_namespaced { context.objects(&api_version, plural) } else { context.cluster(&api_version, plural) };
    let name = context.name("managed");
    let selected = format!("?labelSelector=conformance={name}");
    let mut watches = Watches { all: Vec::new() };
    watches.open(&everywhere, &name).await?;
    if *is_namespaced {
        watches.open(&objects, &name).await?;
    }

    let new = json!({
        "apiVersion": api_version,
        "kind": kind,
        "metadata": {"name": name, "labels": {"conformance": name}},
        "spec": spec,
    });
    let outcome = async {
        let created = objects.create(&new).await?;
        ensure_same(context, managed, &name, &created)?;
        watches.show("ADDED", &created).await?;
        ensure_same(context, managed, &name, &objects.get(&name).await?)?;

        let updated = objects.change(&name, |object| merge(object, change)).await?;
        ensure_same(context, managed, &name, &updated)?;
        watches.show("MODIFIED", &updated).await?;
        is_newer(&updated, &created)?;
        if let Some(change) = status_change {
            let updated = objects.change_sub(&name, "status", |object| merge(object, change)).await?;
            ensure_same(context, managed, &name, &updated)?;
            watches.show("MODIFIED", &updated).await?;
            ensure_same(context, managed, &name, &objects.get(&format!("{name}/status")).await?)?;
        }

        let mut patched = updated;
        for (subresource, tested) in [("", Some(change)), ("/status", status_change.as_ref())] {
            let Some(tested) = tested else { continue };
            for kind in [Patch::Strategic, Patch::Apply, Patch::Merge, Patch::Json] {
                objects.delete(&name).await?;
                objects.wait_gone(&name, "", DELETION_TIMEOUT).await?;
                watches.show("DELETED", &patched).await?;
                let created = objects.create(&new).await?;
                watches.show("ADDED", &created).await?;
                if !subresource.is_empty() {
                    objects.change(&name, |object| merge(object, change)).await?;
                }
                let options = if kind == Patch::Apply { "&fieldManager=conformance&force=true" } else { "" };
                let path = format!("{name}{subresource}?fieldValidation=Strict{options}");
                patched = objects.patch(&path, kind, &patch_of(kind, tested, &created)).await?;
                ensure_same(context, managed, &name, &patched)?;
                is_newer(&patched, &created)?;
                watches.show("MODIFIED", &patched).await?;
            }
        }

        for objects in [&objects, &everywhere] {
            let found = objects.list(&selected).await?;
            ensure(found.len() == 1, format!("{} objects are selected, not 1", found.len()))?;
            ensure_same(context, managed, &name, &found[0])?;
        }
        objects.delete_all(&selected).await?;
        objects.wait_gone(&name, "", DELETION_TIMEOUT).await?;
        watches.show("DELETED", &patched).await
    };
    let outcome = outcome.await;
    // The object may be cluster-scoped, so that deleting the test's namespace does not remove it.
    let _ = objects.delete_all(&selected).await;
    outcome
}

fn ensure_same(context: &Context, managed: &Managed, name: &str, object: &Value) -> Outcome {
    equal("the name", &object["metadata"]["name"], name)?;
    let namespace = if managed.is_namespaced { context.namespace().into() } else { Value::Null };
    equal("the namespace", &object["metadata"]["namespace"], namespace)?;
    has_version(object)
}

/// Returns a patch of this kind that applies `change` to `object`, but not to a recreated object with the same name.
fn patch_of(kind: Patch, change: &Value, object: &Value) -> Value {
    let metadata = &object["metadata"];
    if kind == Patch::Json {
        let mut operations = vec![json!({"op": "test", "path": "/metadata/uid", "value": metadata["uid"]})];
        add_operations("", change, object, &mut operations);
        return operations.into();
    }
    let mut patch = json!({
        "apiVersion": object["apiVersion"],
        "kind": object["kind"],
        "metadata": {"name": metadata["name"], "uid": metadata["uid"]},
    });
    merge(&mut patch, change);
    patch
}

/// Appends the operations of a JSON patch that make `change` to `current`, the value at `path`.
fn add_operations(path: &str, change: &Value, current: &Value, operations: &mut Vec<Value>) {
    match change.as_object().filter(|_| current.is_object()) {
        Some(fields) => fields.iter().for_each(|(name, change)| {
            let path = format!("{path}/{}", name.replace('~', "~0").replace('/', "~1"));
            add_operations(&path, change, &current[name], operations);
        }),
        None => operations.push(json!({"op": "add", "path": path, "value": change})),
    }
}

/// Applies a patch whose lists replace those of the object.
fn merge(object: &mut Value, change: &Value) {
    match (object, change) {
        (Value::Object(object), Value::Object(change)) => {
            change.iter().for_each(|(name, change)| merge(object.entry(name).or_insert(Value::Null), change));
        }
        (object, change) => *object = change.clone(),
    }
}

/// Several watches of the same object.
struct Watches<'a> {
    all: Vec<(Watch<'a>, Option<u128>)>,
}

impl<'a> Watches<'a> {
    /// Adds a watch that starts now, before the object exists.
    async fn open(&mut self, objects: &Objects<'a>, label: &str) -> Outcome {
        let selector = format!("labelSelector=conformance={label}");
        let now = objects.read(&format!("?{selector}")).await?;
        ensure(list(&now["items"]).is_empty(), "an object exists before the test creates it")?;
        let watch = objects.watch(&format!("{selector}&resourceVersion={}", version(&now))).await?;
        self.all.push((watch, number(&now)));
        Ok(())
    }

    /// Waits until all watches have delivered this event. Other clients may change the object before and after it.
    async fn show(&mut self, kind: &str, object: &Value) -> Outcome {
        for (watch, last) in &mut self.all {
            loop {
                let event = watch.next(EVENT_TIMEOUT).await?;
                equal("the UID in an event", &event.object["metadata"]["uid"], object["metadata"]["uid"].clone())?;
                let now = number(&event.object);
                ensure(*last <= now, format!("an event has version {now:?}, and the one before it {last:?}"))?;
                *last = now;
                if event.kind == kind && now >= number(object) {
                    break;
                }
                ensure(event.kind == "MODIFIED", format!("a watch shows {}, not {kind}", event.kind))?;
            }
        }
        Ok(())
    }
}
