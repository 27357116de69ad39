//! The processes of the client hosts, and the probes.

use super::nodes::DOMAIN;
use super::{Process, Stage};
use crate::addresses::client_address;
use crate::routes::MAX_PROBING_NODES;
use proxy::ProxyConfig;
use record::{Config, TrialKind};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use workloads::cluster::{self, Probing};
use workloads::store::Setting;

impl Stage {
    /// Starts the probes, and the clients that wait for the fault phase.
    pub(super) fn start_clients(self: &Arc<Self>, seed: u64) {
        if let Some((host, probing)) = self.nodes.crowd.zip(self.probing(seed)).filter(|_| self.config.has_probes()) {
            if self.schedule.has_neighbours() {
                self.world.spawn_on(host, "probe", cluster::probe_bystander(probing.clone()));
            }
            self.world.spawn_on(host, "probe", cluster::probe_api(probing));
        }
        for (host, id) in (0..).zip(&self.clients) {
            let stage = Arc::clone(self);
            // Clients that start again would write their values a second time.
            let begun = AtomicBool::new(false);
            self.world.start(*id, move || -> Process {
                if begun.swap(true, Ordering::Relaxed) {
                    return Box::pin(std::future::pending());
                }
                Box::pin(Arc::clone(&stage).client_host(host, seed))
            });
        }
    }

    fn probing(&self, seed: u64) -> Option<Probing> {
        let tolerated = self.application.as_ref().map(|it| it.taints()).unwrap_or_default();
        let (phases, delay_ns) = (self.phases.clone(), self.delay_ns.clone());
        Some(Probing { setting: self.users_setting(&self.config, seed)?, phases, tolerated, delay_ns })
    }

    async fn client_host(self: Arc<Self>, host: u32, seed: u64) {
        // Tests run instead of the store clients, which would compact revisions that the tests' watches still need.
        if let Some(suite) = self.suite(seed) {
            return super::conformance::run(suite).await;
        }
        let Some(probing) = self.probing(seed) else { return self.store_clients(&self.config, host, seed).await };
        // The store's own clients would take much of a long trial's CPU time.
        if self.config.kind() == TrialKind::Cloud {
            return cluster::run_host(probing.setting, host).await;
        }
        if self.config.has_probes() || probing.cluster.calls_per_s > 0 {
            let avoids_unreachable = probing.nodes.len() <= MAX_PROBING_NODES;
            let proxy = ProxyConfig { avoids_unreachable, ..ProxyConfig::new("", DOMAIN) };
            let servers = client::Servers::new(self.api_servers());
            let api = client::Client::with_servers(client::ClientConfig::new(Vec::new(), "kube-proxy"), &servers);
            drop(rt::task::spawn("proxy", proxy::run(proxy, api)));
        }
        if self.config.has_probes() && host == 0 {
            drop(rt::task::spawn("probe", cluster::probe_service(probing.clone())));
        }
        if self.origin_ns.get().is_none() {
            cluster::grant(&probing).await;
        }
        while self.origin_ns.get().is_none() {
            self.phases.changed().await;
        }
        let config = Config { faults_ns: self.origin_ns() + self.config.faults_ns, ..self.config.clone() };
        if config.rate > 0 {
            drop(rt::task::spawn("store-clients", self.store_clients(&config, host, seed)));
        }
        cluster::run_host(cluster::Setting { config, ..probing.setting }, host).await;
        // The tasks end with this process, and an application may need them for longer than its users run.
        std::future::pending().await
    }

    fn store_clients(&self, config: &Config, host: u32, seed: u64) -> Process {
        let endpoints = (0..config.members).map(client_address).collect();
        let setting = Setting { recorder: self.recorder.clone(), endpoints, config: config.clone(), seed };
        Box::pin(workloads::store::run_host(setting, host))
    }
}
