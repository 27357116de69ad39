//! The network view of a pod: the fields that NetworkPolicies depend on. Every node watches all pods for them.

use crate::storage::stored::{ManagedFields, Stored};
use api::Status;
use api::core::v1::{ContainerPort, PodIP};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// Appends the view of a stored pod as JSON.
pub(super) fn write(stored: &Stored, out: &mut Vec<u8>) -> Result<(), Status> {
    let mut whole = Vec::new();
    stored.write(ManagedFields::Dropped, &mut whole)?;
    serde_json::from_slice::<Pod>(&whole)
        .and_then(|pod| serde_json::to_writer(out, &pod))
        .map_err(|error| stored.unknown(error))
}

/// Defines structs that keep the listed fields of a document if it has them, and skip all others.
macro_rules! projections {
    ($($name:ident { $($(#[$rename:meta])? $field:ident: $type:ty),* })*) => {$(
        #[derive(Deserialize, Serialize)]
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
