//! ServiceCIDRs and IPAddresses.

use crate::behaviour::table;
use crate::context::Context;
use crate::failure::{Outcome, ensure, equal};
use crate::objects::Patch;
use serde_json::{Value, json};

table! {
    "ServiceCIDR and IPAddress API should support ServiceCIDR API operations" => the_default_range_is_an_object,
    "ServiceCIDR and IPAddress API should support IPAddress API operations" => addresses_are_objects,
}

const API: &str = "networking.k8s.io/v1";

async fn the_default_range_is_an_object(context: &Context) -> Outcome {
    let ranges = context.cluster(API, "servicecidrs");
    let default = ranges.get("kubernetes").await?;
    let status = ranges.read("/kubernetes/status").await?;
    equal("the version", &status["apiVersion"], API)?;
    equal("the kind", &status["kind"], "ServiceCIDR")?;
    equal("the UID", &status["metadata"]["uid"], default["metadata"]["uid"].clone())?;
    ensure(!ranges.list("").await?.is_empty(), "there is no range")?;
    ranges.watch("").await?;
    Ok(())
}

fn address(name: &str, kind: &str) -> Value {
    let parent = json!({"group": "mygroup", "resource": "myresources", "namespace": "foo", "name": "bar"});
    json!({"apiVersion": API, "kind": "IPAddress", "metadata": {"name": name, "labels": {"type": kind}},
        "spec": {"parentRef": parent}})
}

fn version(object: &Value) -> u64 {
    object["metadata"]["resourceVersion"].as_str().and_then(|version| version.parse().ok()).unwrap_or_default()
}

async fn addresses_are_objects(context: &Context) -> Outcome {
    const NAME: &str = "255.255.255.255";
    let addresses = context.cluster(API, "ipaddresses");
    let created = addresses.create(&address(NAME, "broadcast")).await?;
    ensure(version(&created) > 0, "the address has no version")?;
    addresses.create(&address("fe80::42:1dff:fe84:f9e2", "link-local")).await?;

    let patch = json!({"metadata": {"annotations": {"patched": "true"}}});
    let patched = addresses.patch(NAME, Patch::Merge, &patch).await?;
    equal("the annotation", &patched["metadata"]["annotations"]["patched"], "true")?;
    ensure(version(&patched) > version(&created), "a patch makes no newer version")?;
    let update = |address: &mut Value| address["metadata"]["annotations"]["updated"] = json!("true");
    let updated = addresses.change(NAME, update).await?;
    equal("the annotation", &updated["metadata"]["annotations"]["updated"], "true")?;

    addresses.get(NAME).await?;
    let listed = addresses.list("?labelSelector=type%3Dbroadcast").await?;
    equal("the number of addresses", &json!(listed.len()), 1)?;
    addresses.watch("labelSelector=type%3Dbroadcast").await?;
    addresses.delete(NAME).await?;
    addresses.delete_all("?labelSelector=type%3Dlink-local").await?;
    let left = addresses.list("?labelSelector=type%3Dlink-local").await?;
    ensure(left.is_empty(), format!("the collection has {} addresses after its deletion", left.len()))
}
