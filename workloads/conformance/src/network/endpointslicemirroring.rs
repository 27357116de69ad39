//! EndpointSlices for Endpoints that users write.

use crate::behaviour::table;
use crate::context::Context;
use crate::failure::{Outcome, ensure};
use serde_json::{Value, json};
use std::time::Duration;

table! {
    "EndpointSliceMirroring should mirror a custom Endpoints resource through create update and delete"
        => endpoints_are_mirrored,
}

/// Timeout for the mirroring controller.
const MIRROR_TIMEOUT: Duration = Duration::from_secs(12);

async fn endpoints_are_mirrored(context: &Context) -> Outcome {
    const NAME: &str = "example-custom-endpoints";
    let endpoints = context.objects("v1", "endpoints");
    let slices = context.objects("discovery.k8s.io/v1", "endpointslices");
    let query = format!("?labelSelector=kubernetes.io/service-name={NAME}");
    let service = json!({"apiVersion": "v1", "kind": "Service", "metadata": {"name": NAME},
        "spec": {"ports": [{"name": "example", "port": 80, "protocol": "TCP"}]}});
    context.objects("v1", "services").create(&service).await?;

    let new = |ip: &str| {
        json!({"apiVersion": "v1", "kind": "Endpoints", "metadata": {"name": NAME},
            "subsets": [{"addresses": [{"ip": ip}], "ports": [{"port": 80}]}]})
    };
    let mirrors = |slice: &Value, ip: &str| {
        let length = |list: &Value| list.as_array().map_or(0, Vec::len);
        length(&slice["ports"]) == 1
            && slice["ports"][0]["port"] == 80
            && length(&slice["endpoints"]) == 1
            && slice["endpoints"][0]["addresses"] == json!([ip])
    };
    endpoints.create(&new("10.1.2.3")).await?;
    // There may briefly be two slices, but each must mirror the Endpoints correctly.
    let found = slices.wait_for_list(&query, "a slice exists", MIRROR_TIMEOUT, |slices| !slices.is_empty()).await?;
    ensure(found.iter().all(|slice| mirrors(slice, "10.1.2.3")), format!("the slices are no mirrors: {found:?}"))?;

    endpoints.replace(&new("10.2.3.4")).await?;
    let are = |slices: &[Value]| slices.len() == 1 && mirrors(&slices[0], "10.2.3.4");
    slices.wait_for_list(&query, "the slice is updated", MIRROR_TIMEOUT, are).await?;
    endpoints.delete(NAME).await?;
    slices.wait_for_list(&query, "no slice is left", MIRROR_TIMEOUT, <[Value]>::is_empty).await.map(drop)
}
