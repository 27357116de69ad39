//! Fetches the objects that a container's environment refers to.

use super::effects::Tools;
use crate::translate::{Sources, references};
use api::core::v1::{Container, Pod, Service};
use api::{Object, ObjectExt};
use client::Client;
use std::collections::{BTreeMap, BTreeSet};

/// Returns the ConfigMaps, Secrets and Services for a container's environment. Leaves out those that do not exist.
///
/// # Errors
/// Fails if the API server does not respond or refuses a request.
pub(super) async fn sources(tools: &Tools, pod: &Pod, container: &Container) -> Result<Sources, String> {
    let (config_maps, secrets) = references(container);
    let services = tools.services.as_ref().map(client::Following::caches);
    Ok(Sources {
        config_maps: existing(&tools.client, pod.namespace(), config_maps).await?,
        secrets: existing(&tools.client, pod.namespace(), secrets).await?,
        services: services.iter().flat_map(|caches| caches.all::<Service>().cloned()).collect(),
    })
}

async fn existing<T: Object>(
    client: &Client,
    namespace: &str,
    names: BTreeSet<&str>,
) -> Result<BTreeMap<String, T>, String> {
    let mut existing = BTreeMap::new();
    for name in names {
        match client.get::<T>(namespace, name).await {
            Ok(found) => drop(existing.insert(name.to_owned(), found)),
            Err(error) if error.is_not_found() => {}
            Err(error) => return Err(error.to_string()),
        }
    }
    Ok(existing)
}
