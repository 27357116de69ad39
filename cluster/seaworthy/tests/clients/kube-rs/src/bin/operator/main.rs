//! A typical kube-rs operator: it applies a Deployment for each Site.
//!
//! Usage: `operator NAME PORT`. It serves its webhooks at PORT with tls.crt and tls.key, and reconciles while it holds
//! the lease.

mod lease;
mod webhooks;

use anyhow::Context as _;
use futures::StreamExt;
use k8s_openapi::api::apps::v1::Deployment;
use kube::api::{Api, ApiResource, DynamicObject, GroupVersionKind, Patch, PatchParams};
use kube::runtime::controller::{Action, Controller};
use kube::runtime::finalizer::{self, Event, finalizer};
use kube::runtime::watcher;
use kube::{Client, Resource, ResourceExt};
use serde_json::json;
use std::sync::Arc;
use std::time::Duration;

const FINALIZER: &str = "operator.example.com/site";

struct Operator {
    client: Client,
    sites: ApiResource,
    name: String,
}

#[tokio::main]
async fn main() -> anyhow::Result<()> {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    let [name, port] = &arguments[..] else { anyhow::bail!("usage: operator NAME PORT") };
    let client = Client::try_default().await?;
    let sites = ApiResource::from_gvk(&GroupVersionKind::gvk("operator.example.com", "v1", "Site"));
    let operator = Operator { client: client.clone(), sites, name: name.clone() };
    tokio::select! {
        served = webhooks::serve(port.parse()?) => served.context("cannot serve the webhooks"),
        led = lease::lead(client, name, control(operator)) => led,
    }
}

async fn control(operator: Operator) {
    let sites = Api::all_with(operator.client.clone(), &operator.sites);
    Controller::new_with(sites, watcher::Config::default(), operator.sites.clone())
        .owns(Api::<Deployment>::all(operator.client.clone()), watcher::Config::default())
        .run(reconcile, |_, _, _| Action::requeue(Duration::from_millis(200)), Arc::new(operator))
        .for_each(async |result| result.map_or_else(|error| eprintln!("{error:?}"), drop))
        .await;
}

async fn reconcile(site: Arc<DynamicObject>, operator: Arc<Operator>) -> Result<Action, finalizer::Error<kube::Error>> {
    let sites = Api::namespaced_with(operator.client.clone(), &site.namespace().unwrap_or_default(), &operator.sites);
    finalizer(&sites, FINALIZER, site, |event| async {
        if let Event::Apply(site) = event {
            apply(&operator, &sites, &site).await?;
        }
        Ok(Action::await_change())
    })
    .await
}

/// Applies the Deployment of a Site, and then the Site's status.
async fn apply(operator: &Operator, sites: &Api<DynamicObject>, site: &DynamicObject) -> kube::Result<()> {
    let (name, spec, params) = (site.name_any(), &site.data["spec"], PatchParams::apply("sites").force());
    let deployment = json!({
        "apiVersion": "apps/v1",
        "kind": "Deployment",
        "metadata": {"name": name, "ownerReferences": [site.controller_owner_ref(&operator.sites)]},
        "spec": {
            "replicas": spec["replicas"],
            "selector": {"matchLabels": {"site": name}},
            "template": {
                "metadata": {"labels": {"site": name}},
                "spec": {"containers": [{"name": "web", "image": spec["image"]}]},
            },
        },
    });
    let deployments: Api<Deployment> = Api::namespaced(operator.client.clone(), &site.namespace().unwrap_or_default());
    let applied = deployments.patch(&name, &params, &Patch::Apply(deployment)).await?;
    let ready = applied.status.and_then(|status| status.ready_replicas).unwrap_or(0);
    let status = json!({
        "apiVersion": operator.sites.api_version,
        "kind": operator.sites.kind,
        "status": {"ready": ready, "operator": operator.name},
    });
    sites.patch_status(&name, &params, &Patch::Apply(status)).await.map(drop)
}
