//! A typical operator written with kube-rs, as an example for `cargo trial operator`.
//!
//! ```text
//! ConfigMap app=replicated, replicas: "2" ─▶ Deployment and Service of its name, owned ─▶ annotation applied: "2"
//! ```
//!
//! [`Bug`] lists common mistakes of operators, which can be added to it. Each goes unnoticed as long as nothing fails.

use api::apps::v1::Deployment;
use api::core::v1::{ConfigMap, Service};
use futures::{Stream, StreamExt};
use kube::api::{Api, DeleteParams, Patch, PatchParams, PostParams};
use kube::runtime::controller::{Action, Controller};
use kube::runtime::{WatchStreamExt, reflector, watcher};
use kube::{Client, Resource, ResourceExt};
use serde_json::{Value, json};
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

/// A bug in the operator.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Bug {
    /// Creates the second of two objects only right after the first. After a crash in between, the second is missing
    /// forever.
    PartialCreation,
    /// Looks up the Deployment in a cache that may be stale, and creates new ones with generated names.
    StaleCache,
    /// Deletes dependent objects only when it receives the event that the ConfigMap was deleted.
    EdgeTriggered,
}

const APPLIED: &str = "example.com/applied";
const APP: &str = "app";
/// The delay after an error, as in kube-rs' examples.
const RETRY_DELAY: Duration = Duration::from_secs(1);

struct Shared {
    client: Client,
    cache: reflector::Store<Deployment>,
    bug: Option<Bug>,
}

/// Runs the operator until its process ends.
pub async fn run(client: Client, bug: Option<Bug>) {
    let maps: Api<ConfigMap> = Api::default_namespaced(client.clone());
    let deployments: Api<Deployment> = Api::default_namespaced(client.clone());
    let replicated = watcher::Config::default().labels("app=replicated");
    let (cache, writer) = reflector::store();
    let mut deletions: Pin<Box<dyn Stream<Item = ()> + Send>> = if bug == Some(Bug::EdgeTriggered) {
        let deployments = deployments.clone();
        Box::pin(
            watcher(maps.clone(), replicated.clone())
                .default_backoff()
                .then(move |event| delete_dependents(deployments.clone(), event)),
        )
    } else {
        Box::pin(futures::stream::pending())
    };
    let mut caching =
        Box::pin(reflector(writer, watcher(deployments.clone(), watcher::Config::default()).default_backoff()));
    let shared = Arc::new(Shared { client, cache, bug });
    let mut work = Box::pin(Controller::new(maps, replicated).owns(deployments, watcher::Config::default()).run(
        reconcile,
        |_, _, _| Action::requeue(RETRY_DELAY),
        shared,
    ));
    loop {
        tokio::select! {
            biased;
            Some(_) = caching.next() => {}
            Some(()) = deletions.next() => {}
            Some(_) = work.next() => {}
            else => return,
        }
    }
}

async fn reconcile(map: Arc<ConfigMap>, shared: Arc<Shared>) -> Result<Action, kube::Error> {
    if map.meta().deletion_timestamp.is_some() {
        return Ok(Action::await_change());
    }
    let name = map.name_any();
    let replicas: i32 = map.data.as_ref().and_then(|data| data.get("replicas")?.parse().ok()).unwrap_or(1);
    let is_new = deployment(&shared, &map, replicas).await?;
    if is_new || shared.bug != Some(Bug::PartialCreation) {
        service(&shared, &map).await?;
    }
    let applied = replicas.to_string();
    if shared.bug != Some(Bug::StaleCache) && map.annotations().get(APPLIED) != Some(&applied) {
        let maps: Api<ConfigMap> = Api::default_namespaced(shared.client.clone());
        let patch = Patch::Merge(json!({"metadata": {"annotations": {APPLIED: applied}}}));
        maps.patch(&name, &PatchParams::default(), &patch).await?;
    }
    Ok(Action::await_change())
}

/// Creates or updates the Deployment. Returns whether it was just created.
async fn deployment(shared: &Shared, map: &ConfigMap, replicas: i32) -> Result<bool, kube::Error> {
    let deployments: Api<Deployment> = Api::default_namespaced(shared.client.clone());
    let name = map.name_any();
    let found = match shared.bug {
        Some(Bug::StaleCache) => {
            let belongs = |cached: &Arc<Deployment>| cached.labels().get(APP) == Some(&name);
            shared.cache.state().into_iter().find(belongs).map(|cached| (*cached).clone())
        }
        _ => deployments.get_opt(&name).await?,
    };
    let Some(found) = found else {
        let mut metadata = dependent_metadata(shared, map);
        match shared.bug {
            Some(Bug::StaleCache) => metadata["generateName"] = json!(format!("{name}-")),
            _ => metadata["name"] = json!(name),
        }
        let labels = json!({APP: name});
        let wanted = from_json(json!({
            "metadata": metadata,
            "spec": {
                "replicas": replicas,
                "selector": {"matchLabels": labels},
                "template": {"metadata": {"labels": labels}, "spec": {"containers": [{"name": "c", "image": "nginx"}]}},
            },
        }))?;
        created(deployments.create(&PostParams::default(), &wanted).await)?;
        return Ok(true);
    };
    if found.spec.as_ref().and_then(|spec| spec.replicas) != Some(replicas) {
        let patch = Patch::Merge(json!({"spec": {"replicas": replicas}}));
        deployments.patch(&found.name_any(), &PatchParams::default(), &patch).await?;
    }
    Ok(false)
}

async fn service(shared: &Shared, map: &ConfigMap) -> Result<(), kube::Error> {
    let services: Api<Service> = Api::default_namespaced(shared.client.clone());
    let name = map.name_any();
    if services.get_opt(&name).await?.is_none() {
        let mut metadata = dependent_metadata(shared, map);
        metadata["name"] = json!(name);
        let spec = json!({"selector": {APP: name}, "ports": [{"port": 80}]});
        created(
            services.create(&PostParams::default(), &from_json(json!({"metadata": metadata, "spec": spec}))?).await,
        )?;
    }
    Ok(())
}

/// Returns the metadata of an object that belongs to a ConfigMap.
fn dependent_metadata(shared: &Shared, map: &ConfigMap) -> Value {
    let mut metadata = json!({"labels": {APP: map.name_any()}});
    if shared.bug != Some(Bug::EdgeTriggered) {
        metadata["ownerReferences"] = json!([map.controller_owner_ref(&())]);
    }
    metadata
}

/// Treats an object that already exists as created.
fn created<T>(result: Result<T, kube::Error>) -> Result<(), kube::Error> {
    match result {
        Err(kube::Error::Api(status)) if status.code == 409 => Ok(()),
        Err(error) => Err(error),
        Ok(_) => Ok(()),
    }
}

fn from_json<T: serde::de::DeserializeOwned>(value: Value) -> Result<T, kube::Error> {
    serde_json::from_value(value).map_err(kube::Error::SerdeError)
}

/// Deletes the Deployment of a ConfigMap after the event that the ConfigMap was deleted.
async fn delete_dependents(deployments: Api<Deployment>, event: Result<watcher::Event<ConfigMap>, watcher::Error>) {
    if let Ok(watcher::Event::Delete(map)) = event {
        // Part of the bug: ignores errors.
        drop(deployments.delete(&map.name_any(), &DeleteParams::default()).await);
    }
}

/// Returns the operator as a subject for trials.
pub const fn subject(name: &'static str, run: fn(Client) -> operator::Work) -> operator::Subject {
    operator::Subject { name, run, users: include_str!("../users.yaml") }
}
