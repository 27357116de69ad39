//! The node service of a CSI driver, over gRPC.

use grpc::{CallError, Client, code};
use kubelet::csi::{Access, Call, Capabilities, Driver, DriverError, DriverInfo};
use prost::Message;
use rt::task::BoxFuture;
use std::collections::BTreeMap;
use std::time::Duration;

/// Timeout of a call, as in Kubernetes.
const CALL_TIMEOUT: Duration = Duration::from_secs(120);

type Pairs = BTreeMap<String, String>;

/// A driver behind its socket.
pub(crate) struct NodeService(Client);

impl NodeService {
    pub(crate) fn new(endpoint: &str) -> Self {
        Self(Client::new("the CSI driver", endpoint.trim_start_matches("unix://")))
    }

    /// Queries the driver's capabilities and node information.
    pub(crate) async fn info(&self) -> Result<DriverInfo, String> {
        let node: NodeInfo = self.unary_call("NodeGetInfo", &()).await.map_err(|error| error.to_string())?;
        let listed: CapabilityList =
            self.unary_call("NodeGetCapabilities", &()).await.map_err(|error| error.to_string())?;
        if node.node_id.is_empty() {
            return Err("error adding CSI driver node info: driverNodeID must not be empty".to_owned());
        }
        let has = |number| listed.capabilities.iter().any(|it| it.rpc == Some(number));
        Ok(DriverInfo {
            node_id: node.node_id,
            topology: node.topology.unwrap_or_default().segments,
            max_volumes: node.max_volumes,
            capabilities: Capabilities { stages: has(1), expands: has(3), counts_writers: has(5), sets_group: has(6) },
        })
    }

    async fn unary_call<A: Message + Default>(&self, method: &str, request: &impl Message) -> Result<A, DriverError> {
        self.0.call(&format!("csi.v1.Node/{method}"), request, CALL_TIMEOUT).await.map_err(classify_error)
    }

    async fn perform(&self, call: Call) -> Result<(), DriverError> {
        match call {
            Call::Stage { volume, staging } => {
                let capability = capability(&volume);
                let Access { handle, context, publish_context, secrets, .. } = volume;
                let request = Stage { handle, publish_context, staging, capability, secrets, context };
                self.unary_call("NodeStageVolume", &request).await
            }
            Call::Unstage { handle, staging } => {
                self.unary_call("NodeUnstageVolume", &Undo { handle, path: staging }).await
            }
            Call::Publish { volume, staging, target, read_only } => {
                let capability = capability(&volume);
                let Access { handle, context, publish_context, secrets, .. } = volume;
                let request =
                    Publish { handle, publish_context, staging, target, capability, read_only, secrets, context };
                self.unary_call("NodePublishVolume", &request).await
            }
            Call::Unpublish { handle, target } => {
                self.unary_call("NodeUnpublishVolume", &Undo { handle, path: target }).await
            }
            Call::Expand { volume, staging, target, bytes } => {
                let (capability, required_bytes) = (capability(&volume), Some(bytes));
                let Access { handle, secrets, .. } = volume;
                let request = Expand { handle, target, required_bytes, staging, capability, secrets };
                self.unary_call("NodeExpandVolume", &request).await
            }
        }
    }
}

impl Driver for NodeService {
    fn call<'a>(&'a self, call: &'a Call) -> BoxFuture<'a, Result<(), DriverError>> {
        Box::pin(self.perform(call.clone()))
    }

    fn max_volumes(&self) -> BoxFuture<'_, Result<Option<i64>, DriverError>> {
        Box::pin(async move { Ok(Some(self.unary_call::<NodeInfo>("NodeGetInfo", &()).await?.max_volumes)) })
    }
}

/// Classifies a failure by the call's possible effect. Some codes mean that the operation may still be in progress.
fn classify_error(error: CallError) -> DriverError {
    let (code, message) = match error {
        CallError::Unanswered(message) => return DriverError::Unanswered(message),
        CallError::Status { code, message } => {
            (code, format!("rpc error: code = {} desc = {message}", code::name(code)))
        }
    };
    match code {
        code::CANCELLED | code::DEADLINE_EXCEEDED | code::RESOURCE_EXHAUSTED | code::ABORTED | code::UNAVAILABLE => {
            DriverError::Unanswered(message)
        }
        code::INVALID_ARGUMENT | code::NOT_FOUND | code::OUT_OF_RANGE => DriverError::Infeasible(message),
        _ => DriverError::Refused(message),
    }
}

fn capability(volume: &Access) -> Option<VolumeCapability> {
    let mount = MountVolume {
        fs_type: volume.fs_type.clone(),
        flags: volume.mount_options.clone(),
        group: volume.group.map(|group| group.to_string()).unwrap_or_default(),
    };
    let (block, mount) = if volume.is_block { (Some(()), None) } else { (None, Some(mount)) };
    Some(VolumeCapability { block, mount, mode: Some(volume.mode as i32) })
}

// prost encodes a bare number like a message with that value in field 1, which saves a type for each such message.

#[derive(Clone, PartialEq, Message)]
struct NodeInfo {
    #[prost(string, tag = "1")]
    node_id: String,
    #[prost(int64, tag = "2")]
    max_volumes: i64,
    #[prost(message, optional, tag = "3")]
    topology: Option<Topology>,
}

#[derive(Clone, PartialEq, Message)]
struct Topology {
    #[prost(btree_map = "string, string", tag = "1")]
    segments: Pairs,
}

#[derive(Clone, PartialEq, Message)]
struct CapabilityList {
    #[prost(message, repeated, tag = "1")]
    capabilities: Vec<Capability>,
}

#[derive(Clone, PartialEq, Message)]
struct Capability {
    #[prost(message, optional, tag = "1")]
    rpc: Option<i32>,
}

#[derive(Clone, PartialEq, Message)]
struct VolumeCapability {
    #[prost(message, optional, tag = "1")]
    block: Option<()>,
    #[prost(message, optional, tag = "2")]
    mount: Option<MountVolume>,
    #[prost(message, optional, tag = "3")]
    mode: Option<i32>,
}

#[derive(Clone, PartialEq, Message)]
struct MountVolume {
    #[prost(string, tag = "1")]
    fs_type: String,
    #[prost(string, repeated, tag = "2")]
    flags: Vec<String>,
    #[prost(string, tag = "3")]
    group: String,
}

#[derive(Clone, PartialEq, Message)]
struct Stage {
    #[prost(string, tag = "1")]
    handle: String,
    #[prost(btree_map = "string, string", tag = "2")]
    publish_context: Pairs,
    #[prost(string, tag = "3")]
    staging: String,
    #[prost(message, optional, tag = "4")]
    capability: Option<VolumeCapability>,
    #[prost(btree_map = "string, string", tag = "5")]
    secrets: Pairs,
    #[prost(btree_map = "string, string", tag = "6")]
    context: Pairs,
}

#[derive(Clone, PartialEq, Message)]
struct Publish {
    #[prost(string, tag = "1")]
    handle: String,
    #[prost(btree_map = "string, string", tag = "2")]
    publish_context: Pairs,
    #[prost(string, tag = "3")]
    staging: String,
    #[prost(string, tag = "4")]
    target: String,
    #[prost(message, optional, tag = "5")]
    capability: Option<VolumeCapability>,
    #[prost(bool, tag = "6")]
    read_only: bool,
    #[prost(btree_map = "string, string", tag = "7")]
    secrets: Pairs,
    #[prost(btree_map = "string, string", tag = "8")]
    context: Pairs,
}

/// The request to unstage or to unpublish.
#[derive(Clone, PartialEq, Message)]
struct Undo {
    #[prost(string, tag = "1")]
    handle: String,
    #[prost(string, tag = "2")]
    path: String,
}

#[derive(Clone, PartialEq, Message)]
struct Expand {
    #[prost(string, tag = "1")]
    handle: String,
    #[prost(string, tag = "2")]
    target: String,
    #[prost(message, optional, tag = "3")]
    required_bytes: Option<i64>,
    #[prost(string, tag = "4")]
    staging: String,
    #[prost(message, optional, tag = "5")]
    capability: Option<VolumeCapability>,
    #[prost(btree_map = "string, string", tag = "6")]
    secrets: Pairs,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_operation_that_is_still_pending_has_not_failed() {
        let of = |code| classify_error(CallError::Status { code, message: "why".to_owned() });
        assert_eq!(of(code::ABORTED), DriverError::Unanswered("rpc error: code = Aborted desc = why".to_owned()));
        assert_eq!(of(13), DriverError::Refused("rpc error: code = Internal desc = why".to_owned()));
    }
}
