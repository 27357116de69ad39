//! Starts a server's cloud controllers.

use crate::server::control::{CONTROLLERS, ControlConfig};
use crate::server::store_handle::StoreHandle;
use client::leader::LeaderHandle;
use client::{JSON, Method, Servers};
use cloudcontrol::{Host, LEASE, NAMES};
use rt::task::AbortOnDrop;
use std::sync::Arc;
use std::time::Duration;

/// Time limit for another server's `/readyz`.
const READY_TIMEOUT: Duration = Duration::from_secs(2);

/// Starts the cloud controllers. Returns their task, or `None` if none is enabled.
pub(crate) fn start(
    config: &ControlConfig,
    store: StoreHandle,
    servers: &Servers,
    handle: Arc<LeaderHandle<()>>,
) -> Option<AbortOnDrop<()>> {
    let enabled: Vec<_> = NAMES.into_iter().filter(|name| !config.disabled.contains(name)).collect();
    let cloud = config.cloud.clone().filter(|_| !enabled.is_empty())?;
    let (lease, client, own) = (config.lease(LEASE), config.client(CONTROLLERS, servers), Arc::new(config.clone()));
    let roster = store.clone();
    let host = Host {
        enabled,
        profiles: config.scheduler.clone(),
        generation: Arc::new(move || roster.roster().generation),
        ready_servers: Arc::new(move || Box::pin(ready_servers(Arc::clone(&own), store.clone()))),
    };
    let run = move || cloudcontrol::run(cloud.clone(), host.clone(), lease.clone(), client.clone(), handle.clone());
    Some(rt::task::supervise("cloud-controllers", run))
}

/// Returns the number of servers if all of them vote and are ready.
async fn ready_servers(config: Arc<ControlConfig>, store: StoreHandle) -> Option<usize> {
    let roster = store.roster();
    for member in roster.members.values() {
        let client = config.client(CONTROLLERS, &Servers::pinned(vec![member.address.client.clone()]));
        let answer =
            client.with_limits(READY_TIMEOUT, 1).request(Method::GET, "/readyz", JSON, Vec::new().into()).await;
        answer.ok().filter(|answer| answer.code == 200 && member.voter)?;
    }
    Some(roster.members.len())
}
