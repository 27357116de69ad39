//! Events of the core API group.

use crate::behaviour::table;
use crate::context::Context;
use crate::failure::{Outcome, ensure, equal};
use crate::objects::Patch;
use crate::values::names;
use serde_json::{Value, json};
use std::time::Duration;

table! {
    "Events should manage the lifecycle of an event" => an_event_can_be_managed,
    "Events should delete a collection of events" => selected_events_can_be_deleted,
}

const DELETION_TIMEOUT: Duration = Duration::from_secs(30);

fn event(context: &Context, name: &str, label: &str) -> Value {
    json!({
        "apiVersion": "v1",
        "kind": "Event",
        "metadata": {"name": name, "labels": {label: "true"}},
        "message": format!("This is {name}"),
        "reason": "Test",
        "type": "Normal",
        "count": 1,
        "involvedObject": {"namespace": context.namespace()},
    })
}

/// Returns an object without the fields that every write changes.
pub(super) fn content(mut object: Value) -> Value {
    if let Some(metadata) = object["metadata"].as_object_mut() {
        metadata.remove("resourceVersion");
        metadata.remove("managedFields");
    }
    object
}

async fn an_event_can_be_managed(context: &Context) -> Outcome {
    let events = context.objects("v1", "events");
    let is_listed = async || -> Outcome<bool> {
        let all = context.cluster("v1", "events").list("?labelSelector=test-constant=true").await?;
        let own: Vec<Value> =
            all.into_iter().filter(|event| event["metadata"]["namespace"] == context.namespace()).collect();
        Ok(names(&own).contains(&"event"))
    };
    events.create(&event(context, "event", "test-constant")).await?;
    ensure(is_listed().await?, "the event is not listed in all namespaces")?;
    events.patch("event", Patch::Strategic, &json!({"message": "patched"})).await?;
    let mut changed = events.get("event").await?;
    equal("the patched message", &changed["message"], "patched")?;

    changed["series"] = json!({"count": 100, "lastObservedTime": "2017-09-19T13:49:16.000000Z"});
    let changed = content(changed);
    events.replace(&changed).await?;
    equal("the updated event", &content(events.get("event").await?), changed)?;

    events.delete("event").await?;
    ensure(!is_listed().await?, "the deleted event is still listed")
}

async fn selected_events_can_be_deleted(context: &Context) -> Outcome {
    const SELECTED: &str = "?labelSelector=test-set=true";
    let events = context.objects("v1", "events");
    for name in ["event-1", "event-2", "event-3"] {
        events.create(&event(context, name, "test-set")).await?;
    }
    let found = events.list(SELECTED).await?.len();
    ensure(found == 3, format!("{found} events are selected, not 3"))?;
    events.delete_all(SELECTED).await?;
    events.wait_for_list(SELECTED, "the events are gone", DELETION_TIMEOUT, <[Value]>::is_empty).await.map(drop)
}
