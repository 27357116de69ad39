//! A load balancer in front of the API servers, which checks `/readyz`.
//!
//! New requests go to ready servers. Open connections are closed only if their server does not respond at all, so a
//! server that reports itself as not ready has to end its own watches.

use super::is_calm;
use crate::cluster::{Probing, REQUEST_TIMEOUT};
use client::{Client, ClientConfig, JSON, Method};
use futures::future::{Either, join_all, select};
use rt::Live;
use rt::time::Instant;
use std::pin::pin;
use std::time::Duration;

/// Interval between checks of a server during the fault phase, and afterwards.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);
const CALM_CHECK_INTERVAL: Duration = Duration::from_secs(3);
/// Timeout of a check: the shortest that AWS allows.
const CHECK_TIMEOUT: Duration = Duration::from_secs(2);

pub(super) struct Balancer(Vec<Server>);

pub(super) struct Server {
    pub(super) address: String,
    api: Client,
    config: ClientConfig,
    /// The result of the last check; `None` without a response.
    is_ready: Live<Option<bool>>,
}

impl Balancer {
    pub(super) fn new(config: &ClientConfig) -> Self {
        let server = |address: &String| {
            let config = ClientConfig { endpoints: vec![address.clone()], ..config.clone() };
            Server { address: address.clone(), api: Client::new(config.clone()), config, is_ready: Live::default() }
        };
        Self(config.endpoints.iter().map(server).collect())
    }

    /// Checks the servers forever.
    pub(super) async fn check(&self, probing: &Probing) {
        join_all(self.0.iter().map(|server| server.check(probing))).await;
    }

    /// Returns the first ready server from the `preferred` one on. Taking turns instead would hide a faulty server
    /// behind the successes of the others.
    pub(super) fn pick(&self, preferred: u32) -> Result<&Server, String> {
        let mut servers = self.0.iter().cycle().skip(preferred as usize).take(self.0.len());
        servers.find(|it| it.is_ready()).ok_or_else(|| "no server is ready".to_owned())
    }
}

impl Server {
    pub(super) fn is_ready(&self) -> bool {
        self.is_ready.get() == Some(true)
    }

    pub(super) fn api(&self, probing: &Probing) -> Client {
        self.api.with_limits(probing.stretched(REQUEST_TIMEOUT), 1)
    }

    async fn check(&self, probing: &Probing) {
        loop {
            let api = self.api.with_limits(probing.stretched(CHECK_TIMEOUT), 1);
            let response = api.request(Method::GET, "/readyz", JSON, <_>::default()).await;
            self.is_ready.set(response.ok().map(|it| it.code == 200));
            rt::time::sleep(if is_calm(probing) { CALM_CHECK_INTERVAL } else { CHECK_INTERVAL }).await;
        }
    }

    /// Returns whether the server says that it has started since `then`. Only the response to a watch has its uptime.
    pub(super) async fn has_restarted(&self, then: Instant) -> bool {
        let path = "/api/v1/namespaces?watch=true&timeoutSeconds=1&fieldSelector=metadata.name%3Ddefault";
        // A timeout of the shared client would end its watches, and so hide a stuck one.
        let api = Client::new(self.config.clone()).with_limits(REQUEST_TIMEOUT, 1);
        let response = api.request(Method::GET, path, JSON, <_>::default()).await;
        let uptime_ms = response.ok().and_then(|it| it.headers.get("seaworthy-uptime")?.to_str().ok()?.parse().ok());
        uptime_ms.is_some_and(|ms| Duration::from_millis(ms) < then.elapsed())
    }

    /// Awaits an exchange with this server, unless the load balancer closes its connection first.
    pub(super) async fn forward<T>(&self, exchange: impl Future<Output = T>) -> Result<T, String> {
        let closed = async {
            while self.is_ready.get().is_some() {
                self.is_ready.changed().await;
            }
        };
        match select(pin!(exchange), pin!(closed)).await {
            Either::Left((output, _)) => Ok(output),
            Either::Right(_) => Err(format!("{} does not respond", self.address)),
        }
    }
}
