//! The fault of a webhook that hangs: its configuration exists for as long as the fault is active.

use crate::stage::Stage;
use crate::stage::nodes::CROWD_ADDRESS;
use client::{Client, ClientConfig, JSON, Method};
use faults::FaultAction;
use rt::lock;
use rt::net::TcpListener;
use rt::time::sleep;
use serde_json::json;
use std::sync::Arc;
use std::time::Duration;
use workloads::cluster::ADMINISTRATOR;

const CONFIGURATIONS: &str = "/apis/admissionregistration.k8s.io/v1/validatingwebhookconfigurations";
const FIRST_PORT: u16 = 8443;
/// Interval between looks at the fault, and between attempts at a request.
const POLL_INTERVAL: Duration = Duration::from_millis(100);

impl Stage {
    /// Starts a task for each such fault of the schedule.
    pub(crate) fn hang_webhooks(self: &Arc<Self>) {
        let webhooks = self.schedule.faults.iter().filter_map(|fault| match fault.what {
            FaultAction::Webhook { timeout_seconds } => Some((fault.id, timeout_seconds, self.nodes.crowd?)),
            _ => None,
        });
        for (port, (fault, timeout_seconds, host)) in (FIRST_PORT..).zip(webhooks) {
            self.world.spawn_on(host, "webhook", Arc::clone(self).hang_webhook(fault, port, timeout_seconds));
        }
    }

    async fn hang_webhook(self: Arc<Self>, fault: u32, port: u16, timeout_seconds: u32) {
        let address = format!("{CROWD_ADDRESS}:{port}");
        let _never_accepts = TcpListener::bind(&address).await.expect("each fault has its own port");
        let name = format!("hung-{port}");
        let rule =
            json!({"operations": ["CREATE", "UPDATE"], "apiGroups": ["*"], "apiVersions": ["*"], "resources": ["*"]});
        let webhook = json!({
            "name": "hung.example.com",
            "clientConfig": {"url": format!("https://{address}/")},
            "rules": [rule],
            "failurePolicy": "Ignore",
            "timeoutSeconds": timeout_seconds,
            "sideEffects": "None",
            "admissionReviewVersions": ["v1"],
        });
        let configuration = json!({"metadata": {"name": name}, "webhooks": [webhook]});
        let api = Client::new(ClientConfig::new(self.api_servers(), ADMINISTRATOR));
        let create = (true, Method::POST, CONFIGURATIONS.to_owned(), configuration.to_string());
        let delete = (false, Method::DELETE, format!("{CONFIGURATIONS}/{name}"), String::new());
        for (is_active, method, path, body) in [create, delete] {
            while lock(&self.storm).faults.active().contains_key(&fault) != is_active {
                sleep(POLL_INTERVAL).await;
            }
            let is_done = |response: client::Response| matches!(response.code, 200 | 201 | 404 | 409);
            while !api.request(method.clone(), &path, JSON, body.clone().into()).await.is_ok_and(is_done) {
                sleep(POLL_INTERVAL).await;
            }
        }
    }
}
