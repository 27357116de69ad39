//! `seaworthy store`: a member of the store without a control plane.

use super::kv;
use crate::cli::console::{FAILED, ended, fail};
use crate::data_dir::{self, Purpose};
use roles::{Server, ServerConfig};
use std::time::Duration;
use store::server::MemberConfig;

/// Runs a member until it receives a stop signal or fails.
pub async fn run(config: MemberConfig, compact_after: Duration) -> u8 {
    if let Err(error) = require_standalone(&config.data_dir).await {
        return fail(FAILED, &error);
    }
    let endpoints = config.members.values().map(|member| member.client.clone()).collect();
    let server = match Server::start(ServerConfig { store: config, control: None }).await {
        Ok(server) => server,
        Err(error) => return fail(FAILED, &error.to_string()),
    };
    let compactor = (compact_after > Duration::ZERO).then(|| {
        let client = store::Client::new(endpoints, store::ClientConfig::default());
        rt::task::spawn("compactor", kv::compact_old(client, compact_after)).abort_on_drop()
    });
    let stopped = tokio::select! {
        biased;
        reason = server.stopped() => reason,
        () = rt::task::shutdown_signal() => {
            tracing::info!("shutting down");
            server.shutdown().await
        }
    };
    drop(compactor);
    ended(stopped)
}

/// Refuses the directories of a cluster. Its store would open, and then serve all objects without authentication.
async fn require_standalone(dir: &str) -> Result<(), String> {
    let resolved = async { rt::fs::resolve(&rt::process::absolute(dir)?).await };
    let resolved = resolved.await.map_err(|error| format!("{dir}: {error}"))?;
    let owner = resolved.strip_suffix("/store").unwrap_or(&resolved);
    match data_dir::require(owner, &[Purpose::Server, Purpose::Up, Purpose::Agent]).await {
        Ok(()) => Err(format!("{dir} belongs to a server or an agent; choose an empty or a new directory")),
        Err(_) => Ok(()),
    }
}
