//! The events that watches deliver, and their order.

use crate::behaviour::table;
use crate::context::Context;
use crate::failure::{Outcome, ensure};
use crate::manifests::config_map;
use crate::objects::{Objects, Patch};
use crate::watch::Watch;
use rt::time::sleep;
use serde_json::{Value, json};
use std::time::Duration;

table! {
    "Watchers should observe add, update, and delete watch notifications on configmaps"
        => each_watch_sees_the_selected_objects,
    "Watchers should be able to start watching from a specific resource version" => a_watch_starts_at_the_given_version,
    "Watchers should be able to restart watching from the last resource version observed by the previous watch"
        => a_watch_resumes_from_the_last_version,
    "Watchers should observe an object deletion if it stops meeting the requirements of the selector"
        => an_unselected_object_is_reported_as_deleted,
    "Watchers should receive events on concurrent watches in same order" => all_watches_have_the_same_order,
}

/// Label by which the watches select.
const LABEL: &str = "watch-this-configmap";

const EVENT_TIMEOUT: Duration = Duration::from_secs(60);
/// Time to wait for an unexpected event.
const QUIET_PERIOD: Duration = Duration::from_secs(10);

async fn watch<'a>(maps: &Objects<'a>, version: &str, labels: &str) -> Outcome<Watch<'a>> {
    Ok(maps.watch(&format!("labelSelector={LABEL}%20in%20({labels})&resourceVersion={version}")).await?)
}

async fn mutate(maps: &Objects<'_>, name: &str, mutation: &str) -> Outcome<Value> {
    Ok(maps.patch(name, Patch::Merge, &json!({"data": {"mutation": mutation}})).await?)
}

async fn each_watch_sees_the_selected_objects(context: &Context) -> Outcome {
    let maps = context.objects("v1", "configmaps");
    let mut watch_a = watch(&maps, "", "a").await?;
    let mut watch_b = watch(&maps, "", "b").await?;
    let mut watch_both = watch(&maps, "", "a,b").await?;

    let mut map = maps.create(&config_map("map-a", &json!({LABEL: "a"}), &json!({}))).await?;
    for (kind, mutation) in [("ADDED", "1"), ("MODIFIED", "2"), ("MODIFIED", "")] {
        watch_a.expect(kind, Some(&map)).await?;
        watch_both.expect(kind, Some(&map)).await?;
        if !mutation.is_empty() {
            map = mutate(&maps, "map-a", mutation).await?;
        }
    }
    maps.delete("map-a").await?;
    watch_a.expect("DELETED", None).await?;
    watch_both.expect("DELETED", None).await?;

    let map = maps.create(&config_map("map-b", &json!({LABEL: "b"}), &json!({}))).await?;
    watch_b.expect("ADDED", Some(&map)).await?;
    watch_both.expect("ADDED", Some(&map)).await?;
    maps.delete("map-b").await?;
    watch_b.expect("DELETED", None).await?;
    watch_both.expect("DELETED", None).await?;
    watch_a.silent_for(QUIET_PERIOD).await
}

async fn a_watch_starts_at_the_given_version(context: &Context) -> Outcome {
    let maps = context.objects("v1", "configmaps");
    maps.create(&config_map("map", &json!({LABEL: "version"}), &json!({}))).await?;
    let first = mutate(&maps, "map", "1").await?;
    let second = mutate(&maps, "map", "2").await?;
    maps.delete("map").await?;
    let version = first["metadata"]["resourceVersion"].as_str().unwrap_or_default();
    let mut watch = watch(&maps, version, "version").await?;
    watch.expect_next("MODIFIED", Some(&second)).await?;
    watch.expect_next("DELETED", None).await
}

async fn a_watch_resumes_from_the_last_version(context: &Context) -> Outcome {
    let maps = context.objects("v1", "configmaps");
    let mut ended = watch(&maps, "", "restarted").await?;
    let map = maps.create(&config_map("map", &json!({LABEL: "restarted"}), &json!({}))).await?;
    mutate(&maps, "map", "1").await?;
    ended.expect("ADDED", Some(&map)).await?;
    let last = ended.until("shows the change", EVENT_TIMEOUT, |event| event.kind == "MODIFIED").await?;
    drop(ended);
    let second = mutate(&maps, "map", "2").await?;
    let version = last.object["metadata"]["resourceVersion"].as_str().unwrap_or_default();
    let mut watch = watch(&maps, version, "restarted").await?;
    maps.delete("map").await?;
    watch.expect_next("MODIFIED", Some(&second)).await?;
    watch.expect_next("DELETED", None).await
}

async fn an_unselected_object_is_reported_as_deleted(context: &Context) -> Outcome {
    let maps = context.objects("v1", "configmaps");
    let label =
        async |value: &str| maps.patch("map", Patch::Merge, &json!({"metadata": {"labels": {LABEL: value}}})).await;
    let mut watch = watch(&maps, "", "changing").await?;
    let map = maps.create(&config_map("map", &json!({LABEL: "changing"}), &json!({}))).await?;
    let first = mutate(&maps, "map", "1").await?;
    label("other").await?;
    watch.expect("ADDED", Some(&map)).await?;
    watch.expect("MODIFIED", Some(&first)).await?;
    watch.expect("DELETED", None).await?;

    mutate(&maps, "map", "2").await?;
    watch.silent_for(QUIET_PERIOD).await?;

    let restored = label("changing").await?;
    let third = mutate(&maps, "map", "3").await?;
    maps.delete("map").await?;
    watch.expect("ADDED", Some(&restored)).await?;
    watch.expect("MODIFIED", Some(&third)).await?;
    watch.expect("DELETED", None).await
}

/// Number of watches that are opened in sequence, each starting from the latest event.
const WATCHES: usize = 100;

async fn all_watches_have_the_same_order(context: &Context) -> Outcome {
    let maps = context.objects("v1", "configmaps");
    let mut version = maps.read("").await?["metadata"]["resourceVersion"].as_str().unwrap_or_default().to_owned();
    let produce = async {
        let mut number = 0;
        loop {
            // Each round creates a ConfigMap, changes the previous one and deletes the one before that.
            let name = |number: usize| format!("map-{number}");
            maps.create(&config_map(&name(number), &json!({}), &json!({}))).await?;
            if let Some(before) = number.checked_sub(1) {
                mutate(&maps, &name(before), &number.to_string()).await?;
            }
            if let Some(old) = number.checked_sub(2) {
                maps.delete(&name(old)).await?;
            }
            number += 1;
            sleep(Duration::from_millis(5)).await;
        }
    };
    let compare = async {
        let mut watches: Vec<Watch<'_>> = Vec::new();
        for _ in 0..WATCHES {
            watches.push(maps.watch(&format!("resourceVersion={version}")).await?);
            let mut seen = Vec::new();
            for watch in &mut watches {
                let event = watch.next(EVENT_TIMEOUT).await?;
                seen.push(event.object["metadata"]["resourceVersion"].as_str().unwrap_or_default().to_owned());
            }
            ensure(seen.iter().all(|other| *other == seen[0]), format!("watches see other versions next: {seen:?}"))?;
            version.clone_from(&seen[0]);
        }
        Ok(())
    };
    tokio::select! {
        biased;
        outcome = compare => outcome,
        outcome = produce => outcome,
    }
}
