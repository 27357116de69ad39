//! The downward API in environment variables.

use crate::behaviour::table;
use crate::context::Context;
use crate::failure::{Failure, Outcome, ensure, equal};
use crate::manifests::{one_shot, shell};
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::net::IpAddr;

table! {
    "Downward API should provide pod name, namespace and IP address as env vars [NodeConformance]"
        => a_container_knows_its_name_and_address,
    "Downward API should provide host IP as an env var [NodeConformance]" => a_container_knows_the_address_of_its_node,
    "Downward API should provide hostIPs as an env var [NodeConformance]"
        => a_container_knows_all_addresses_of_its_node,
    "Downward API should provide container's limits.cpu/memory and requests.cpu/memory as env vars [NodeConformance]"
        => a_container_knows_its_resources,
    "Downward API should provide default limits.cpu/memory from node allocatable [NodeConformance]"
        => a_container_without_limits_has_those_of_its_node,
    "Downward API should provide pod UID as env vars [NodeConformance]" => a_container_knows_the_uid_of_its_pod,
}

/// Runs a container whose variables refer to these pod fields or container resources, and returns its environment.
async fn environment(
    context: &Context,
    sources: &[(&str, &str)],
    resources: Value,
) -> Outcome<BTreeMap<String, String>> {
    let variable = |(name, source): &(&str, &str)| {
        let is_resource = source.starts_with("limits.") || source.starts_with("requests.");
        let source = if is_resource {
            json!({"resourceFieldRef": {"resource": source}})
        } else {
            json!({"fieldRef": {"apiVersion": "v1", "fieldPath": source}})
        };
        json!({"name": name, "valueFrom": source})
    };
    let mut container = shell("env", "env");
    container["env"] = sources.iter().map(variable).collect();
    container["resources"] = resources;
    let log = context.output_of(&one_shot("downward", &[container], &[]), "").await?;
    let split = |line: &str| line.split_once('=').map(|(name, value)| (name.to_owned(), value.to_owned()));
    Ok(log.lines().filter_map(split).collect())
}

fn resources() -> Value {
    json!({"requests": {"cpu": "250m", "memory": "32Mi"}, "limits": {"cpu": "1250m", "memory": "64Mi"}})
}

fn is_address(environment: &BTreeMap<String, String>, name: &str) -> Outcome {
    let value = environment.get(name).map_or("", String::as_str);
    value.parse::<IpAddr>().map(drop).map_err(|_| Failure::from(format!("{name} is {value:?}, and no address")))
}

async fn a_container_knows_its_name_and_address(context: &Context) -> Outcome {
    let sources = [("POD_NAME", "metadata.name"), ("POD_NAMESPACE", "metadata.namespace"), ("POD_IP", "status.podIP")];
    let environment = environment(context, &sources, resources()).await?;
    equal("POD_NAME", &json!(environment.get("POD_NAME")), "downward")?;
    equal("POD_NAMESPACE", &json!(environment.get("POD_NAMESPACE")), context.namespace())?;
    is_address(&environment, "POD_IP")
}

async fn a_container_knows_the_address_of_its_node(context: &Context) -> Outcome {
    is_address(&environment(context, &[("HOST_IP", "status.hostIP")], resources()).await?, "HOST_IP")
}

async fn a_container_knows_all_addresses_of_its_node(context: &Context) -> Outcome {
    let environment = environment(context, &[("HOST_IP", "status.hostIPs")], resources()).await?;
    let addresses = environment.get("HOST_IP").map_or("", String::as_str);
    let are = addresses.split(',').all(|address| address.parse::<IpAddr>().is_ok());
    ensure(are, format!("HOST_IP is {addresses:?}, and no list of addresses"))
}

async fn a_container_knows_its_resources(context: &Context) -> Outcome {
    let expected = [
        ("CPU_LIMIT", "limits.cpu", "2"),
        ("MEMORY_LIMIT", "limits.memory", "67108864"),
        ("CPU_REQUEST", "requests.cpu", "1"),
        ("MEMORY_REQUEST", "requests.memory", "33554432"),
    ];
    let environment = environment(context, &expected.map(|(name, source, _)| (name, source)), resources()).await?;
    expected.iter().try_for_each(|(name, _, value)| equal(name, &json!(environment.get(*name)), *value))
}

async fn a_container_without_limits_has_those_of_its_node(context: &Context) -> Outcome {
    let sources = [("CPU_LIMIT", "limits.cpu"), ("MEMORY_LIMIT", "limits.memory")];
    let environment = environment(context, &sources, json!({})).await?;
    sources.iter().try_for_each(|(name, _)| {
        let value = environment.get(*name).map_or("", String::as_str);
        ensure(value.parse::<u64>().is_ok_and(|value| value > 0), format!("{name} is {value:?}"))
    })
}

async fn a_container_knows_the_uid_of_its_pod(context: &Context) -> Outcome {
    let environment = environment(context, &[("POD_UID", "metadata.uid")], resources()).await?;
    let uid = environment.get("POD_UID").map_or("", String::as_str);
    let lengths: Vec<usize> = uid.split('-').map(str::len).collect();
    let is_plain = uid.chars().all(|c| c == '-' || c.is_ascii_digit() || c.is_ascii_lowercase());
    ensure(is_plain && lengths == [8, 4, 4, 4, 12], format!("POD_UID is {uid:?}"))
}
