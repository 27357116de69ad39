//! API operations on IngressClasses.

use crate::behaviour::table;
use crate::checks::{count, has_version, is_annotated, is_discovered, is_missing, shows_annotation, version};
use crate::context::Context;
use crate::failure::{Outcome, equal};
use serde_json::{Value, json};

table! {
    "IngressClass API should support creating IngressClass API operations" => the_api_has_all_operations,
}

const API: &str = "networking.k8s.io/v1";

async fn the_api_has_all_operations(context: &Context) -> Outcome {
    is_discovered(context, API, "ingressclasses").await?;
    let classes = context.cluster(API, "ingressclasses");
    let value = context.name("class");
    let selector = format!("labelSelector=ingressclass={value}");
    let query = format!("?{selector}");
    let mut created = Value::Null;
    for number in [3, 2, 1] {
        let new = json!({
            "apiVersion": API,
            "kind": "IngressClass",
            "metadata": {"name": format!("{value}-{number}"), "labels": {"ingressclass": value}},
            "spec": {"controller": "example.com/controller"},
        });
        created = classes.create(&new).await?;
    }
    let name = created["metadata"]["name"].as_str().unwrap_or_default();
    let read = classes.get(name).await?;
    equal("the UID", &read["metadata"]["uid"], created["metadata"]["uid"].clone())?;
    has_version(&read)?;
    let listed = classes.read(&query).await?;
    count("classes are listed", listed["items"].as_array().ok_or("no items")?, 3)?;
    let mut watch = classes.watch(&format!("{selector}&resourceVersion={}", version(&listed))).await?;
    is_annotated(&classes, &created).await?;
    shows_annotation(&mut watch).await?;

    classes.delete(name).await?;
    is_missing(classes.get(name).await)?;
    count("classes are left", &classes.list(&query).await?, 2)?;
    classes.delete_all(&query).await?;
    count("classes are left", &classes.list(&query).await?, 0)
}
