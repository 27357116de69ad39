//! `/pods`, `/runningpods/`, `/configz`: the agent's pods and settings, as JSON.

use super::pods::KnownPod;
use crate::config::AgentConfig;
use api::ObjectMeta;
use api::codec::Encode;
use api::core::v1::{Container, Pod, PodSpec};
use serde_json::{Value, json};
use std::time::Duration;

/// Returns the pods that are bound here, with the status that the agent has decided.
pub(super) fn pods(known: Vec<KnownPod>) -> Value {
    list(known.into_iter().map(|KnownPod { pod, status, .. }| Pod { status: Some(status), ..Pod::clone(&pod) }))
}

/// Returns the pods that run in the container runtime, with the fields that the runtime knows.
pub(super) fn running_pods(known: &[KnownPod]) -> Value {
    let runs = known.iter().filter(|known| known.listing.sandboxes.iter().any(|sandbox| sandbox.ready));
    list(runs.map(|known| {
        let KnownPod { pod, listing, .. } = known;
        let ObjectMeta { name, namespace, uid, .. } = pod.metadata.clone();
        let running = listing.containers.iter().filter(|it| known.is_running(&it.id));
        let container = |it: &crate::runtime::Container| Container {
            name: it.name.clone(),
            image: Some(it.image_id.clone()),
            ..Container::default()
        };
        let spec = PodSpec { containers: running.map(container).collect(), ..PodSpec::default() };
        Pod { metadata: ObjectMeta { name, namespace, uid, ..ObjectMeta::default() }, spec: Some(spec), status: None }
    }))
}

fn list(pods: impl Iterator<Item = Pod>) -> Value {
    json!({
        "kind": "PodList",
        "apiVersion": "v1",
        "metadata": {},
        "items": pods.map(|pod| pod.to_value()).collect::<Value>(),
    })
}

/// Returns the settings of Kubernetes' KubeletConfiguration that this agent has.
pub(super) fn config(config: &AgentConfig) -> Value {
    let seconds = |duration: Duration| format!("{}s", duration.as_secs());
    json!({"kubeletconfig": {
        "kind": "KubeletConfiguration",
        "apiVersion": "kubelet.config.k8s.io/v1beta1",
        "address": config.listen.map(|it| it.ip()),
        "port": config.listen.map(|it| it.port()),
        "authentication": {"anonymous": {"enabled": false}, "webhook": {"enabled": true, "cacheTTL": "2m0s"}},
        "authorization": {
            "mode": "Webhook",
            "webhook": {"cacheAuthorizedTTL": "5m0s", "cacheUnauthorizedTTL": "30s"},
        },
        "streamingConnectionIdleTimeout": "4h0m0s",
        "nodeStatusUpdateFrequency": seconds(config.status_interval),
        "nodeStatusReportFrequency": seconds(config.status_report),
        "nodeLeaseDurationSeconds": (config.lease_interval * api::node_lease::RENEWALS).as_secs(),
        "maxPods": config.capacity.pods,
        "podCIDR": config.pod_cidr.clone().unwrap_or_default(),
    }})
}
