//! Parts of objects, for components that watch all objects of a kind but read little of each.

use crate::request::accept::View;
use crate::storage::stored::Stored;
use api::Status;
use api::core::v1::{self, ContainerPort, PodIP};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// The types of Secrets and the names of ConfigMaps whose data the controllers read.
const MANAGED_SECRETS: [&str; 2] = ["kubernetes.io/service-account-token", "bootstrap.kubernetes.io/token"];
const MANAGED_CONFIG_MAPS: [&str; 2] = ["kube-root-ca.crt", "cluster-info"];

/// Appends a view of an object as JSON. Returns false if the view does not apply to it.
pub(super) fn write(view: View, stored: &Stored, out: &mut Vec<u8>) -> Result<bool, Status> {
    match view {
        View::Network if stored.resource.is::<v1::Pod>() => write_network(stored, out).map(|()| true),
        View::Network => Ok(false),
        View::Controllers => write_metadata(stored, out),
    }
}

/// Returns whether two states are of a pod, and their network views differ only in the version.
pub fn same_network(before: &Stored, after: &Stored) -> bool {
    let view = |stored: &Stored| stored.read::<Pod>().ok();
    after.resource.is::<v1::Pod>() && view(before).is_some_and(|before| Some(before) == view(after))
}

fn write_metadata(stored: &Stored, out: &mut Vec<u8>) -> Result<bool, Status> {
    let mut object = stored.pick(&["metadata", "type"])?;
    let is_managed = match stored.resource.names() {
        ("", "Secret") => MANAGED_SECRETS.iter().any(|it| object["type"] == *it),
        ("", "ConfigMap") => MANAGED_CONFIG_MAPS.iter().any(|it| object["metadata"]["name"] == *it),
        _ => false,
    };
    if !is_managed {
        object["metadata"]["resourceVersion"] = stored.revision.to_string().into();
        crate::storage::stored::write(&object, out);
    }
    Ok(!is_managed)
}

fn write_network(stored: &Stored, out: &mut Vec<u8>) -> Result<(), Status> {
    let mut pod: Pod = stored.read()?;
    if let Some(metadata) = &mut pod.metadata {
        metadata.resource_version = (stored.revision > 0).then(|| stored.revision.to_string());
    }
    crate::storage::stored::write(&pod, out);
    Ok(())
}

/// Defines structs that keep the listed fields of a document if it has them, and skip all others.
macro_rules! projections {
    ($($name:ident { $($(#[$rename:meta])? $field:ident: $type:ty),* })*) => {$(
        #[derive(Deserialize, PartialEq, Serialize)]
        #[serde(rename_all = "camelCase")]
        struct $name {$(
            $(#[$rename])?
            #[serde(skip_serializing_if = "Option::is_none")]
            $field: Option<$type>,
        )*}
    )*};
}

projections! {
    Pod { kind: String, api_version: String, metadata: Metadata, spec: Spec, status: PodStatus }
    Metadata {
        name: String, namespace: String, uid: String, resource_version: String, labels: BTreeMap<String, String>
    }
    Spec { node_name: String, host_network: bool, containers: Vec<Container>, init_containers: Vec<Container> }
    Container { name: String, ports: Vec<ContainerPort> }
    PodStatus { phase: String, #[serde(rename = "podIP")] ip: String, #[serde(rename = "podIPs")] ips: Vec<PodIP> }
}
