//! The permissions of the users, which an administrator grants before they start.

use super::Setting;
use client::{Client, ClientConfig, JSON, Method};
use rt::time::sleep;
use serde_json::json;
use std::time::Duration;

/// Group of all users of a trial.
pub const TENANTS: &str = "tenants";

/// Name of the client that may do anything.
pub const ADMINISTRATOR: &str = "administrator";

/// Pause before another attempt.
const RETRY_DELAY: Duration = Duration::from_millis(200);

/// Binds the role `cluster-admin` to the users, unless the binding exists.
pub async fn grant(setting: &Setting) {
    let client = Client::new(ClientConfig { user_agent: ADMINISTRATOR.to_owned(), ..setting.api.clone() });
    let group = "rbac.authorization.k8s.io";
    let binding = json!({
        "metadata": {"name": TENANTS},
        "roleRef": {"apiGroup": group, "kind": "ClusterRole", "name": "cluster-admin"},
        "subjects": [{"apiGroup": group, "kind": "Group", "name": TENANTS}],
    });
    let path = format!("/apis/{group}/v1/clusterrolebindings");
    loop {
        match client.request(Method::POST, &path, JSON, binding.to_string().into()).await {
            Ok(answer) if matches!(answer.code, 201 | 409) => return,
            Ok(_) | Err(_) => sleep(RETRY_DELAY).await,
        }
    }
}
