//! Aggregated discovery: all resources with one request.

use super::definition::{Definition, anything};
use super::discovery::RESOURCES;
use crate::behaviour::table;
use crate::context::{Context, SOON};
use crate::failure::{Outcome, ensure};
use crate::values::list;
use client::Method;
use http::header::{ACCEPT, CONTENT_TYPE};
use serde_json::Value;

table! {
    "AggregatedDiscovery should support raw aggregated discovery endpoint Accept headers"
        => one_document_has_all_resources,
    "AggregatedDiscovery should support aggregated discovery interface" => the_newest_accepted_format_is_served,
    "AggregatedDiscovery should support raw aggregated discovery request for CRDs"
        => |context| custom_resources_are_listed(context, NEWEST),
    "AggregatedDiscovery should support aggregated discovery interface for CRDs"
        => |context| custom_resources_are_listed(context, ANY),
}

const NEWEST: &str = "application/json;g=apidiscovery.k8s.io;v=v2;as=APIGroupDiscoveryList";

/// The Accept header of client-go: the newest format, the previous one, and unaggregated documents.
pub(super) const ANY: &str = "application/json;g=apidiscovery.k8s.io;v=v2;as=APIGroupDiscoveryList,\
    application/json;g=apidiscovery.k8s.io;v=v2beta1;as=APIGroupDiscoveryList,application/json";

/// Returns the groups of an aggregated document.
async fn groups(context: &Context, path: &str, accept: &'static str) -> Outcome<Vec<Value>> {
    let answer = context.request(Method::GET, path, &[(ACCEPT, accept)], "").await?;
    let content_type = answer.headers.get(CONTENT_TYPE).and_then(|value| value.to_str().ok()).unwrap_or_default();
    let parameters: Vec<&str> = content_type.split(';').map(str::trim).collect();
    let is_newest = NEWEST.split(';').all(|parameter| parameters.contains(&parameter));
    ensure(is_newest, format!("{path} is of the type {content_type}"))?;
    let mut document: Value = serde_json::from_slice(&answer.success()?).map_err(|error| error.to_string())?;
    match document["items"].take() {
        Value::Array(groups) => Ok(groups),
        _ => Err(format!("{path} has no list of groups").into()),
    }
}

fn lists(groups: &[Value], group: &str, version: &str, resource: &str) -> bool {
    let own = groups.iter().filter(|found| found["metadata"]["name"].as_str().unwrap_or_default() == group);
    let mut versions = own.flat_map(|group| list(&group["versions"])).filter(|found| found["version"] == version);
    versions.any(|version| list(&version["resources"]).iter().any(|found| found["resource"] == resource))
}

/// Fails unless the groups list every built-in resource under `/api` if `legacy` is set, or under `/apis` otherwise.
fn ensure_all(groups: &[Value], legacy: bool) -> Outcome {
    for (group, version, resource) in RESOURCES.iter().filter(|(group, ..)| group.is_empty() == legacy) {
        ensure(lists(groups, group, version, resource), format!("{group}/{version} does not list {resource}"))?;
    }
    Ok(())
}

async fn one_document_has_all_resources(context: &Context) -> Outcome {
    ensure_all(&groups(context, "/apis", NEWEST).await?, false)?;
    ensure_all(&groups(context, "/api", NEWEST).await?, true)
}

async fn the_newest_accepted_format_is_served(context: &Context) -> Outcome {
    ensure_all(&groups(context, "/api", ANY).await?, true)?;
    ensure_all(&groups(context, "/apis", ANY).await?, false)
}

async fn custom_resources_are_listed(context: &Context, accept: &'static str) -> Outcome {
    let definition = Definition::new(context, &["v1"], &anything());
    definition.create().await?;
    wait_for_resource(context, accept, &definition.group, "v1", &definition.plural).await
}

/// Waits until the aggregated document lists a resource.
pub(super) async fn wait_for_resource(
    context: &Context,
    accept: &'static str,
    group: &str,
    version: &str,
    resource: &str,
) -> Outcome {
    let mut wait = context.wait(&format!("aggregated discovery lists {resource} in {group}/{version}"), SOON);
    while !lists(&groups(context, "/apis", accept).await?, group, version, resource) {
        wait.again().await?;
    }
    Ok(())
}
