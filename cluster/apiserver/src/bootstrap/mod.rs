//! Objects that every cluster has. The first server creates them, and they are recreated if they are deleted.

mod disabled;
pub mod policy;

use crate::admission::NAMESPACES;
use crate::admission::caller::Caller;
use crate::aggregation::front_proxy;
use crate::core::Core;
use crate::request::route::{Target, find};
use crate::storage::stored::seconds;
use crate::write::update::Edit;
use api::Status;
use api::resource::Subresource;
use rt::time::sleep;
use serde_json::{Value, json};
use std::time::Duration;

/// Delay before a retry if the store does not respond; jittered.
const RETRY_DELAY: Duration = Duration::from_millis(500);

/// Interval between checks that all objects still exist; jittered.
const CHECK_INTERVAL: Duration = Duration::from_secs(60);

/// Creates missing objects, until each exists or was refused.
pub async fn run(core: &Core, port: u16) {
    // A new cluster can be recognized only while it has no namespaces.
    retry_create(core, "the default roles", || policy::reconcile(core)).await;
    for (target, object) in objects(core, port) {
        retry_create(core, &target.name, || create_if_missing(core, &target, &object)).await;
    }
    retry_create(core, "the switches of --disable", || disabled::apply(core, true)).await;
    retry_create(core, "the default roles of namespaces", || policy::reconcile(core)).await;
    retry_create(core, "the settings for aggregated API servers", || front_proxy::publish(core)).await;
    retry_create(core, "the status of the ServiceCIDR", || mark_range_ready(core)).await;
    tracing::info!("all built-in objects exist");
}

/// Retries a create until it succeeds or is refused.
async fn retry_create<F: Future<Output = Result<(), Status>>>(core: &Core, what: &str, attempt: impl Fn() -> F) {
    let attempts = core.config.failures.attempts("create");
    while let Err(status) = attempt().await {
        if (400..500).contains(&status.code) && status.code != 429 {
            // Waiting would keep the control plane from ever starting.
            tracing::warn!(%status, what, "cannot create a built-in object");
            break;
        }
        attempts.failed(what, &status);
        let pause = RETRY_DELAY + core.random().jitter(RETRY_DELAY);
        sleep(pause).await;
    }
}

/// Restores deleted objects, forever.
pub async fn keep(core: &Core, port: u16) {
    let objects = objects(core, port);
    let mut rotated = core.config.client_authority.changed();
    let attempts = core.config.failures.attempts("restore");
    loop {
        let pause = CHECK_INTERVAL + core.random().jitter(CHECK_INTERVAL);
        // A new CA interrupts the wait, so that aggregated API servers get it at once.
        let _ = rt::time::timeout(pause, rotated).await;
        rotated = core.config.client_authority.changed();
        let tree = core.store.latest();
        let mut results = Vec::new();
        for (target, object) in objects.iter().filter(|(target, _)| find(&tree, target).is_none()) {
            mark::sometimes!("object that every cluster has is made again");
            results.push((&*target.name, create_if_missing(core, target, object).await));
        }
        if policy::is_incomplete(&tree) {
            results.push(("the default roles", policy::reconcile(core).await));
        }
        results.push(("the switches of --disable", disabled::apply(core, false).await));
        results.push(("the status of the ServiceCIDR", mark_range_ready(core).await));
        results.push(("the settings for aggregated API servers", front_proxy::publish(core).await));
        let errors = results.into_iter().filter_map(|(what, result)| Some((what.to_owned(), result.err()?.message)));
        attempts.record_all(&errors.collect());
    }
}

/// Adds the condition `Ready` to the default ServiceCIDR, the only one from which addresses are allocated.
async fn mark_range_ready(core: &Core) -> Result<(), Status> {
    let target = Target::built_in("networking.k8s.io", "ServiceCIDR", "", "kubernetes");
    let Some(stored) = find(&core.store.latest(), &target) else { return Ok(()) };
    let mut range = stored.decode()?;
    if !range["status"]["conditions"][0].is_null() {
        return Ok(());
    }
    range["status"] = json!({"conditions": [{
        "type": "Ready",
        "status": "True",
        "reason": "InUse",
        "message": "Services get their addresses from this range",
        "lastTransitionTime": seconds(core.now()),
    }]});
    let target = Target { subresource: Some(Subresource::Status), ..target };
    match core.edit(&target, Edit::Replace(range), false, &Caller::server()).await {
        // A conflict means that another server was faster.
        Err(status) if status.code != 409 => Err(status),
        Ok(_) | Err(_) => Ok(()),
    }
}

/// Creates an object unless it exists.
async fn create_if_missing(core: &Core, target: &Target, object: &Value) -> Result<(), Status> {
    match core.create(target, object.clone(), false, &Caller::server()).await {
        Ok(_) => Ok(()),
        Err(status) if status.reason == "AlreadyExists" => Ok(()),
        Err(status) => Err(status),
    }
}

/// Returns the objects, in an order in which they can be created.
fn objects(core: &Core, port: u16) -> Vec<(Target, Value)> {
    let mut objects = Vec::new();
    for name in NAMESPACES {
        objects.push((Target::built_in("", "Namespace", "", name), json!({"metadata": {"name": name}})));
    }
    for (name, value) in [("system-cluster-critical", 2_000_000_000), ("system-node-critical", 2_000_001_000)] {
        let what = if name == "system-node-critical" {
            "Used for system critical pods that must not be moved from their current node."
        } else {
            "Used for system critical pods that must run in the cluster, but can be moved to another node if necessary."
        };
        let object = json!({
            "metadata": {"name": name},
            "value": value,
            "description": what,
            "preemptionPolicy": "PreemptLowerPriority",
        });
        objects.push((Target::built_in("scheduling.k8s.io", "PriorityClass", "", name), object));
    }
    let range = json!({"metadata": {"name": "kubernetes"}, "spec": {"cidrs": [core.config.service_cidr.to_string()]}});
    objects.push((Target::built_in("networking.k8s.io", "ServiceCIDR", "", "kubernetes"), range));
    let labels = json!({"component": "apiserver", "provider": "kubernetes"});
    let service = json!({
        "metadata": {"name": "kubernetes", "namespace": "default", "labels": labels},
        "spec": {
            "type": "ClusterIP",
            "clusterIP": core.config.service_cidr.at(1).to_string(),
            "ports": [{"name": "https", "protocol": "TCP", "port": 443, "targetPort": port}],
            "sessionAffinity": "None",
        },
    });
    objects.push((Target::built_in("", "Service", "default", "kubernetes"), service));
    let class = json!({
        "metadata": {"name": "local-path", "annotations": {api::volume::DEFAULT_CLASS[0]: "true"}},
        "provisioner": api::volume::local_path::DRIVER,
        "volumeBindingMode": "WaitForFirstConsumer",
    });
    objects.push((Target::built_in("storage.k8s.io", "StorageClass", "", "local-path"), class));
    if core.config.node_gateways {
        // Charts find cluster DNS by the first label. It has no endpoints, because each node serves it itself.
        let labels = json!({
            "k8s-app": "kube-dns",
            "kubernetes.io/cluster-service": "true",
            "kubernetes.io/name": "CoreDNS",
            // Each node serves the address itself. Another proxy would refuse it, since the Service has no endpoints.
            "service.kubernetes.io/service-proxy-name": "seaworthy",
        });
        let port =
            |name: &str, protocol: &str| json!({"name": name, "protocol": protocol, "port": 53, "targetPort": 53});
        let service = json!({
            "metadata": {"name": "kube-dns", "namespace": "kube-system", "labels": labels},
            "spec": {
                "type": "ClusterIP",
                "clusterIP": core.config.service_cidr.dns().to_string(),
                "ports": [port("dns", "UDP"), port("dns-tcp", "TCP")],
            },
        });
        objects.push((Target::built_in("", "Service", "kube-system", "kube-dns"), service));
        // A user who installs another controller can make its class the default, because the newest default wins.
        let class = json!({
            "metadata": {"name": "seaworthy", "annotations": {"ingressclass.kubernetes.io/is-default-class": "true"}},
            "spec": {"controller": api::ingress::CONTROLLER},
        });
        objects.push((Target::built_in("networking.k8s.io", "IngressClass", "", "seaworthy"), class));
    }
    objects.retain(|(target, _)| !disabled::covers(core, target));
    objects
}
