//! Stands in for the storage of a real cluster: every class exists, and claims can grow.

use crate::mirror::Mirror;
use api::Quantity;
use api::volume::local_path;
use operator_checks::names::metadata;
use operator_checks::steps::Request;
use serde_json::{Value, json};

const CLASSES: &str = "/apis/storage.k8s.io/v1/storageclasses";

/// Returns the request that lets the claims of the default class grow.
pub fn allow_expansion() -> Request {
    Request::merge(format!("{CLASSES}/local-path"), &json!({"allowVolumeExpansion": true}))
}

/// Returns the writes that an administrator or a CSI resizer would make now.
pub fn plan(mirror: &Mirror) -> Vec<Request> {
    let mut writes = Vec::new();
    for claim in mirror.of_kind("PersistentVolumeClaim") {
        let class = claim["spec"]["storageClassName"].as_str().unwrap_or_default();
        if !class.is_empty() && mirror.find(&format!("StorageClass {class}")).is_none() {
            let class = json!({
                "metadata": {"name": class},
                "provisioner": local_path::DRIVER,
                "volumeBindingMode": "WaitForFirstConsumer",
                "allowVolumeExpansion": true,
            });
            writes.push(Request::post(CLASSES.to_owned(), &class));
        }
        let size = |value: &Value| Quantity::parse(value.as_str()?).ok();
        let requested = &claim["spec"]["resources"]["requests"]["storage"];
        if let Some(volume) = claim["spec"]["volumeName"].as_str()
            && size(&claim["status"]["capacity"]["storage"]).is_some_and(|capacity| Some(capacity) < size(requested))
        {
            let capacity = json!({"capacity": {"storage": requested}});
            let claims = format!("/api/v1/namespaces/{}/persistentvolumeclaims", metadata(claim, "namespace"));
            writes.push(Request::merge(format!("/api/v1/persistentvolumes/{volume}"), &json!({"spec": capacity})));
            writes.push(Request::merge(
                format!("{claims}/{}/status", metadata(claim, "name")),
                &json!({"status": capacity}),
            ));
        }
    }
    writes
}
