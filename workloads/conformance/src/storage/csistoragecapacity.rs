//! API operations on CSIStorageCapacities.

use crate::behaviour::table;
use crate::checks::{
    count, exists_already, has_version, is_annotated, is_discovered, is_gone_or_held, shows_creation_and_annotation,
};
use crate::context::Context;
use crate::failure::{Outcome, ensure, equal};
use serde_json::json;

table! {
    "CSIStorageCapacity should support CSIStorageCapacities API operations" => the_api_has_all_operations,
}

const API: &str = "storage.k8s.io/v1";

async fn the_api_has_all_operations(context: &Context) -> Outcome {
    is_discovered(context, API, "csistoragecapacities").await?;
    let capacities = context.objects(API, "csistoragecapacities");
    let everywhere = context.cluster(API, "csistoragecapacities");
    let value = context.name("capacity");
    let selector = format!("labelSelector=test={value}");
    let query = format!("?{selector}");
    let new = |name: &str| {
        json!({"apiVersion": API, "kind": "CSIStorageCapacity", "metadata": {"name": name, "labels": {"test": value}},
            "storageClassName": "e2e.example.com"})
    };
    let created = capacities.create(&new("csc1")).await?;
    exists_already(&capacities, &created, &new("csc1")).await?;
    capacities.create(&new("csc2")).await?;
    let (mut watch, mut watch_all) = (capacities.watch(&selector).await?, everywhere.watch(&selector).await?);
    capacities.create(&new("csc3")).await?;

    let read = capacities.get("csc1").await?;
    equal("the UID", &read["metadata"]["uid"], created["metadata"]["uid"].clone())?;
    has_version(&read)?;
    count("capacities are listed", &capacities.list(&query).await?, 3)?;
    count("capacities are listed in all namespaces", &everywhere.list(&query).await?, 3)?;
    is_annotated(&capacities, &created).await?;
    shows_creation_and_annotation(&mut watch).await?;
    shows_creation_and_annotation(&mut watch_all).await?;

    capacities.delete("csc1").await?;
    let answer = capacities.get("csc1").await;
    // An object that a finalizer holds is still listed.
    let most = if answer.is_ok() { 3 } else { 2 };
    is_gone_or_held(answer)?;
    let left = capacities.list(&query).await?.len();
    ensure((2..=most).contains(&left), format!("{left} capacities are left, not 2"))?;
    capacities.delete_all(&query).await?;
    capacities.list(&query).await?.into_iter().try_for_each(|capacity| is_gone_or_held(Ok(capacity)))
}
