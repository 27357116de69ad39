//! A simulated metrics adapter for autoscalers. Agents serve pod usage only over TLS, which simulated hosts lack.

use api::Status;
use apiserver::{Extension, ExtensionBody, ExtensionRequest, ExtensionResponse};
use rt::task::BoxFuture;
use workloads::cluster::QUEUE_LENGTH;

/// Responds to every request for an external metric with [`QUEUE_LENGTH`]. Only one pod reports it as its own metric.
pub(crate) struct ExternalMetrics;

impl Extension for ExternalMetrics {
    fn answer<'a>(&'a self, request: ExtensionRequest<'a>) -> Option<BoxFuture<'a, Result<ExtensionResponse, Status>>> {
        let is_of_pods = request.path.starts_with("/apis/custom.metrics.k8s.io/") && request.path.ends_with("/queue");
        if !is_of_pods && !request.path.starts_with("/apis/external.metrics.k8s.io/") {
            return None;
        }
        let item = format!(r#"{{"describedObject":{{"name":"elastic-0"}},"value":"{QUEUE_LENGTH}"}}"#);
        let body = format!(r#"{{"items":[{item}]}}"#).into_bytes();
        Some(Box::pin(async {
            Ok(ExtensionResponse { content_type: "application/json", body: ExtensionBody::Whole(body) })
        }))
    }
}
