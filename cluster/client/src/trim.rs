//! Trims pods for the informers that follow all pods of a cluster; see [`Informers::trim`](crate::Informers::trim).

use crate::held::{Erased, Held, hold, typed};
use api::ObjectExt;
use api::codec::Decode;
use api::core::v1::{Container, Pod};
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, Weak};

/// The trimmed pods of this process. The controllers and the scheduler are elected independently, so each has its own
/// informers, but their caches share the same pods.
static SHARED: Mutex<Shared> = Mutex::new(Shared { pods: BTreeMap::new(), sweep_at: 0 });

struct Shared {
    /// Pods by the hashes of their UIDs and versions.
    pods: BTreeMap<[u64; 2], Weak<dyn Held>>,
    /// Number of entries at which those of dropped pods are removed.
    sweep_at: usize,
}

/// Parses and trims a pod. Returns the equal one that this process holds already, if there is one.
pub(crate) fn decode_pod(json: &[u8]) -> serde_json::Result<Erased> {
    let mut pod = Pod::from_json(json)?;
    trim(&mut pod);
    let key = [pod.uid(), pod.resource_version()].map(rt::hash::fnv64);
    let mut shared = rt::lock(&SHARED);
    let known = shared.pods.get(&key).and_then(Weak::upgrade);
    // A restored cluster can use a version again.
    if let Some(known) = known.filter(|known| typed::<Pod>(&**known).is_some_and(|known| **known == pod)) {
        return Ok(known);
    }
    if shared.pods.len() >= shared.sweep_at {
        shared.pods.retain(|_, pod| pod.strong_count() > 0);
        shared.sweep_at = 2 * shared.pods.len();
    }
    let held = hold(pod);
    shared.pods.insert(key, Arc::downgrade(&held));
    Ok(held)
}

fn trim(pod: &mut Pod) {
    pod.metadata.owner_references.iter_mut().for_each(shrink);
    if let Some(spec) = &mut pod.spec {
        for containers in spec.init_containers.iter_mut().chain([&mut spec.containers]) {
            *containers = containers.drain(..).map(trim_container).collect();
            shrink(containers);
        }
        if let Some(volumes) = &mut spec.volumes {
            volumes.retain(|volume| volume.persistent_volume_claim.is_some() || volume.ephemeral.is_some());
            shrink(volumes);
        }
        spec.tolerations.iter_mut().for_each(shrink);
    }
    if let Some(status) = &mut pod.status {
        status.conditions.iter_mut().for_each(shrink);
        status.container_statuses.iter_mut().chain(&mut status.init_container_statuses).for_each(shrink);
    }
}

fn trim_container(container: Container) -> Container {
    let Container { name, image, mut ports, resources, restart_policy, .. } = container;
    ports.iter_mut().for_each(shrink);
    Container { name, image, ports, resources, restart_policy, ..Container::default() }
}

/// Frees the spare capacity that the parser leaves, which is up to kilobytes per item. With `shrink_to_fit` the
/// allocator could keep it.
fn shrink<T>(items: &mut Vec<T>) {
    if items.capacity() > items.len() {
        let mut exact = Vec::with_capacity(items.len());
        exact.append(items);
        *items = exact;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use api::codec::Encode;
    use serde_json::{Value, json};

    fn decode(uid: &str, spec: &Value) -> Erased {
        decode_pod(&json!({"metadata": {"uid": uid, "resourceVersion": "1"}, "spec": spec}).to_json()).unwrap()
    }

    #[test]
    fn only_kubelet_fields_are_removed() {
        let kept = json!({"name": "c", "image": "i", "ports": [{"containerPort": 80}], "restartPolicy": "Always",
            "resources": {"requests": {"cpu": "1"}}});
        let mut whole = kept.clone();
        whole["env"] = json!([{"name": "A"}]);
        let claim = json!({"name": "data", "persistentVolumeClaim": {"claimName": "data"}});
        let volumes = json!([{"name": "token", "projected": {}}, claim]);
        let pod = decode("a", &json!({"containers": [whole], "initContainers": [whole], "volumes": volumes}));
        let spec = typed::<Pod>(&*pod).unwrap().spec.as_ref().unwrap();
        assert_eq!(spec.to_value(), json!({"containers": [kept], "initContainers": [kept], "volumes": [claim]}));
        assert_eq!(spec.containers.capacity(), 1);
    }

    #[test]
    fn equal_pods_are_shared_and_freed_when_unused() {
        let on = |node: &str| decode("b", &json!({"containers": [], "nodeName": node}));
        let first = on("n1");
        assert!(Arc::ptr_eq(&first, &on("n1")) && !Arc::ptr_eq(&first, &on("n2")));
        (0..1000).for_each(|uid| drop(decode(&uid.to_string(), &Value::Null)));
        assert!(rt::lock(&SHARED).pods.len() < 10);
    }
}
