//! How pods find the API server.

use crate::behaviour::table;
use crate::context::Context;
use crate::failure::{Outcome, ensure};
use serde_json::Value;
use std::collections::BTreeSet;

table! {
    "API Server should provide secure master service" => the_api_server_has_a_service,
    "API Server should have Endpoints and EndpointSlices pointing to API Server" => the_service_points_to_the_servers,
}

const NAME: &str = "kubernetes";

async fn the_api_server_has_a_service(context: &Context) -> Outcome {
    context.objects_in("default", "v1", "services").get(NAME).await.map(drop).map_err(Into::into)
}

/// Returns the items of a list that may be missing.
fn items(list: &Value) -> impl Iterator<Item = &Value> {
    list.as_array().into_iter().flatten()
}

async fn the_service_points_to_the_servers(context: &Context) -> Outcome {
    the_api_server_has_a_service(context).await?;
    let endpoints = context.objects_in("default", "v1", "endpoints").get(NAME).await?;
    let subsets: Vec<&Value> = items(&endpoints["subsets"]).collect();
    ensure(!subsets.is_empty(), "the Endpoints have no subset")?;
    let of_subsets = |names: &[&str], field: &str| -> BTreeSet<String> {
        let lists = subsets.iter().flat_map(|subset| names.iter().map(|name| &subset[*name]));
        lists.flat_map(items).map(|item| item[field].to_string()).collect()
    };
    let addresses = of_subsets(&["addresses", "notReadyAddresses"], "ip");
    let ports = of_subsets(&["ports"], "port");

    let query = format!("?labelSelector=kubernetes.io/service-name={NAME}");
    let mut slices = context.objects_in("default", "discovery.k8s.io/v1", "endpointslices").list(&query).await?;
    ensure(!slices.is_empty(), "there is no EndpointSlice")?;
    // Endpoints have only the cluster's primary IP family.
    let family = if addresses.iter().any(|address| address.contains(':')) { "IPv6" } else { "IPv4" };
    slices.retain(|slice| slice["addressType"] == family);
    let endpoints = slices.iter().flat_map(|slice| items(&slice["endpoints"]));
    let sliced: BTreeSet<String> =
        endpoints.flat_map(|endpoint| items(&endpoint["addresses"])).map(Value::to_string).collect();
    ensure(sliced == addresses, format!("EndpointSlices lead to {sliced:?}, Endpoints to {addresses:?}"))?;
    let sliced: BTreeSet<String> =
        slices.iter().flat_map(|slice| items(&slice["ports"])).map(|port| port["port"].to_string()).collect();
    ensure(sliced == ports, format!("EndpointSlices lead to the ports {sliced:?}, Endpoints to {ports:?}"))
}
