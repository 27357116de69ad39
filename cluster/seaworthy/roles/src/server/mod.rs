//! A server: a member of the store, and the control plane on it.

pub mod alarm;
mod cloud_controllers;
pub(crate) mod control;
pub(crate) mod disabled;
pub(crate) mod failover;
mod peers;
mod progress;
pub mod reencryption;
pub(crate) mod server_list;
pub(crate) mod store_handle;

use crate::server::control::{ComponentView, Control, ControlConfig};
use crate::server::store_handle::StoreHandle;
use rt::task::BoxFuture;
use std::collections::BTreeMap;
use std::fmt;
use store::server::{Member, MemberConfig, MemberView, StartError, StopReason};

/// The configuration of a process's roles.
#[derive(Clone)]
pub struct ServerConfig {
    pub store: MemberConfig,
    /// The control plane on the store's member, if the process has one.
    pub control: Option<ControlConfig>,
}

/// An error starting or running a server. Its message is meant for the operator.
#[derive(Debug, thiserror::Error)]
pub enum ServerError {
    /// The store's member cannot start.
    #[error(transparent)]
    Store(#[from] StartError),
    /// The store's member has stopped.
    #[error(transparent)]
    Stopped(#[from] StopReason),
    /// The API server cannot start.
    #[error(transparent)]
    Api(#[from] apiserver::StartError),
}

/// A process with running roles. Dropping it stops them at once, like a kill.
pub struct Server {
    // Dropped first, because it uses the store.
    control: Option<Control>,
    store: Member,
}

impl Server {
    /// Starts every role. When this returns, the data directory is open and the server listens, but a leader may still
    /// have to be elected.
    ///
    /// # Errors
    /// Fails if the configuration, the data directory or a port cannot be used.
    pub fn start(config: ServerConfig) -> BoxFuture<'static, Result<Self, ServerError>> {
        Box::pin(Self::on(config, None))
    }

    /// Starts a member, and beside it a control plane on etcd. For trials, in which the members stand in for etcd's.
    ///
    /// # Errors
    /// Same as [`Self::start`].
    pub fn start_on_etcd(config: ServerConfig, etcd: etcd::EtcdStore) -> BoxFuture<'static, Result<Self, ServerError>> {
        Box::pin(Self::on(config, Some(StoreHandle::Etcd(etcd))))
    }

    async fn on(config: ServerConfig, handle: Option<StoreHandle>) -> Result<Self, ServerError> {
        let store = Member::start(config.store).await?;
        let handle = handle.unwrap_or_else(|| StoreHandle::Embedded(store.local()));
        let control = match config.control {
            // The control plane of a sole server waits for its store.
            Some(config) => tokio::select! {
                biased;
                control = Control::start(config, handle) => Some(control?),
                reason = store.stopped() => return Err(reason.into()),
            },
            None => None,
        };
        Ok(Self { control, store })
    }

    /// Returns the current state of the store's member.
    pub fn view(&self) -> MemberView {
        self.store.view()
    }

    /// Returns the store's member.
    pub fn store(&self) -> &Member {
        &self.store
    }

    /// Returns the caches and queues of the control plane's components, by name. Components that do not lead are left
    /// out.
    pub fn components(&self) -> BTreeMap<&'static str, ComponentView> {
        self.control.as_ref().map(Control::components).unwrap_or_default()
    }

    /// Adds the metrics of all its roles to the response to a scrape.
    pub fn write_metrics(&self, text: &mut telemetry::Text) {
        StoreHandle::Embedded(self.store.local()).write_metrics(text);
        self.control.iter().for_each(|control| control.write_metrics(text));
    }

    /// Returns the lasting failures, as `seaworthy status` prints them.
    pub fn failures(&self) -> Vec<String> {
        let lasting = self.control.iter().flat_map(|control| control.api.core().config.failures.lasting());
        lasting.map(|failure| failure.to_string()).collect()
    }

    /// Returns the work that the controllers and the scheduler have overlooked, or `None` if neither leads here.
    pub fn audit(&self) -> Option<Vec<client::audit::Overlooked>> {
        self.control.as_ref()?.audit()
    }

    /// Returns the number of requests that the API server has completed, by verb, resource and code.
    pub fn requests(&self) -> BTreeMap<(String, String, u16), u64> {
        self.control.as_ref().map(Control::requests).unwrap_or_default()
    }

    /// Returns the sum of [`Self::requests`], at a fraction of its cost.
    pub fn total_requests(&self) -> u64 {
        self.control.as_ref().map_or(0, |control| control.api.total_requests())
    }

    /// Waits until a role has stopped, and returns the reason. Any reason but [`StopReason::Shutdown`] is a failure of
    /// the process. Cancel safe.
    pub async fn stopped(&self) -> StopReason {
        self.store.stopped().await
    }

    /// Stops every role gracefully: hands leadership over and gives pending requests a moment to finish. When this
    /// returns, everything is durable and the data directory is unlocked.
    pub fn shutdown(&self) -> BoxFuture<'_, StopReason> {
        Box::pin(async move {
            if let Some(control) = &self.control {
                control.shutdown().await;
            }
            self.store.shutdown().await
        })
    }
}

impl fmt::Debug for Server {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Server").finish_non_exhaustive()
    }
}
