//! The gateway of a node: cluster DNS, and Ingresses on ports 80 and 443. It is a process of its own, so that both go on
//! while the agent is killed, restarted or upgraded.
//!
//! ```text
//! agent ─ gateway.json: API servers, certificate, addresses ─▶ seaworthy gateway ─┬▶ dns      at the cluster DNS address
//!   └─ starts it, finds it again, replaces it after an upgrade                    └▶ ingress  on all addresses
//! ```
//!
//! The agent rewrites the file when its certificate is renewed, and the gateway reads it again from time to time.
//!
//! After an upgrade, the agent starts a new gateway beside the old one. The new one lists the cluster's objects, shares the
//! old one's sockets, and only then tells it to drain. So the ports never close, and an agent that dies meanwhile changes
//! nothing.
//!
//! **Invariant:** an upgrade loses no request (`an_upgraded_agent_drops_no_request`).

use crate::agent::known_servers;
use crate::agent::network_keys::{Keys, NetworkKeys};
use crate::agent::runtime::StubZones;
use crate::files;
use client::{Client, ClientConfig};
use dns::DnsConfig;
use ingress::{IngressConfig, TrustedProxies};
use linux::Linux;
use linux::processes::{Daemon, Program};
use rt::disk::Dir;
use rt::net::Range;
use rt::task::BoxFuture;
use rt::time::sleep;
use rt::tls::{ClientTls, Pair, TlsError};
use serde::{Deserialize, Serialize};
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

/// File with the gateway's settings, in the node's directory. It has the node's private key.
const FILE: &str = "gateway.json";
/// File with the gateway's output, beside it.
const LOG: &str = "gateway.log";
/// Size above which the log is emptied.
const LOG_BYTES: u64 = 10 << 20;

const DNS_PORT: u16 = 53;
pub(crate) const HTTP_PORT: u16 = 80;
pub(crate) const HTTPS_PORT: u16 = 443;

/// Interval at which the agent checks that the gateway runs and has its present certificate.
const LOOK_EVERY: Duration = Duration::from_secs(1);
/// Interval at which a new gateway checks whether it can do without its predecessors.
const RELIEVE_EVERY: Duration = Duration::from_millis(50);
/// Pause before cluster DNS is started again.
const DNS_RETRY: Duration = Duration::from_millis(200);
/// Interval at which the gateway reads its settings again: it has to keep up with a rotation of the authority.
const READ_EVERY: Duration = Duration::from_secs(1);
/// Time for the gateway to finish its requests before it is killed.
const STOP_LIMIT: Duration = Duration::from_secs(30);
/// The same for a gateway that is replaced, and so keeps nobody waiting.
const DRAIN_LIMIT: Duration = ingress::DRAIN_FOR.saturating_add(STOP_LIMIT);

/// The reason why a gateway's settings cannot be used, as a sentence for the operator.
#[derive(Debug, thiserror::Error)]
pub enum GatewayError {
    /// A file cannot be read or written.
    #[error("{file}: {error}")]
    Io { file: String, error: std::io::Error },
    /// The file holds no settings.
    #[error("{file}: {error}")]
    Malformed { file: String, error: serde_json::Error },
    /// The certificate in it is invalid.
    #[error(transparent)]
    Tls(#[from] TlsError),
}

/// The settings of a gateway.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
struct GatewayFile {
    /// Name of the node.
    node: String,
    /// `host:port` of the configured API servers. The gateway learns the others itself, because the agent may be down.
    api_servers: Vec<String>,
    /// Certificate of the cluster's authority.
    authority: String,
    /// The client certificate of the node's network.
    keys: Keys,
    /// The cluster's domain.
    domain: String,
    /// Address of cluster DNS, which the node has.
    dns: IpAddr,
    /// Name servers of zones outside of the cluster.
    stub_zones: StubZones,
    /// The fields of [`TrustedProxies`].
    #[serde(default)]
    trusted_proxies: [Vec<String>; 2],
    /// True if the node enforces NetworkPolicies itself. Other CNI plugins have their own use for packet marks.
    #[serde(default)]
    marks_packets: bool,
    /// Ranges of all pods of the cluster, those of earlier configurations too. They are for whoever removes the node.
    pods: Vec<String>,
    /// Folder with the notes of the gateway's processes.
    #[serde(default)]
    run_dir: String,
    /// Inode of the program that runs. Another one means that the program was upgraded.
    program: u64,
}

impl GatewayFile {
    fn client_tls(&self) -> Result<ClientTls, GatewayError> {
        Ok(ClientTls::new(&self.authority, Some(&Pair::from(&self.keys)))?)
    }
}

async fn read(path: &str) -> Result<GatewayFile, GatewayError> {
    let io = |error| GatewayError::Io { file: path.to_owned(), error };
    let (folder, name) = files::split(path);
    let text = files::read(&Dir::open(folder).await.map_err(io)?, name).await.map_err(io)?;
    let text = text.ok_or_else(|| io(std::io::ErrorKind::NotFound.into()))?;
    serde_json::from_str(&text).map_err(|error| GatewayError::Malformed { file: path.to_owned(), error })
}

/// Serves cluster DNS and Ingresses until `end`, with the settings in the file at `path`. Then finishes the requests
/// under way.
///
/// # Errors
/// Fails if the settings cannot be read. Ports in use are no error: the gateway waits for them.
pub fn run_gateway<'a>(path: &'a str, end: BoxFuture<'static, ()>) -> BoxFuture<'a, Result<(), GatewayError>> {
    Box::pin(async move {
        let mut settings = read(path).await?;
        let tls = settings.client_tls()?;
        let dir = files::split(path).0;
        let servers = known_servers::load(dir, settings.api_servers.clone()).await;
        let servers = servers.map_err(|error| GatewayError::Io { file: dir.to_owned(), error })?;
        let config = |component: &str| ClientConfig { tls: tls.clone(), ..ClientConfig::new(Vec::new(), component) };
        let client = |component: &str| Client::with_servers(config(component), &servers);
        let _servers = rt::task::spawn("server-list", servers.follow(config(known_servers::COMPONENT))).abort_on_drop();
        let predecessors = daemon(dir, &settings.run_dir, "", &Linux::real()).predecessors().await;
        let pids: Vec<u32> = predecessors.iter().filter_map(Daemon::process).map(|process| process.pid).collect();
        let dns = DnsConfig {
            predecessors: pids.clone(),
            stub_zones: settings.stub_zones.clone(),
            ..DnsConfig::new(vec![SocketAddr::new(settings.dns, DNS_PORT)], &settings.domain)
        };
        let (dns_view, dns_failed) = (dns.view.clone(), Arc::new(AtomicBool::new(false)));
        let dns = keep_dns(dns, client("cluster-dns"), dns_failed.clone());
        let _dns = rt::task::spawn("cluster-dns", dns).abort_on_drop();
        let everywhere = |port| SocketAddr::new(IpAddr::V4(Ipv4Addr::UNSPECIFIED), port);
        let [headers, proxy_protocol] =
            settings.trusted_proxies.each_ref().map(|all| all.iter().filter_map(|it| it.parse().ok()).collect());
        let ingress = IngressConfig {
            trusted: TrustedProxies { headers, proxy_protocol },
            marks_packets: settings.marks_packets,
            predecessors: pids,
            until: Box::pin(end),
            ..IngressConfig::new(everywhere(HTTP_PORT), everywhere(HTTPS_PORT))
        };
        let view = ingress.view.clone();
        let avoided = super::avoided::follow(settings.run_dir.clone(), ingress.avoided.clone());
        let _avoided = rt::task::spawn("avoided-nodes", avoided).abort_on_drop();
        // Ports that cannot be shared come free only when the predecessors end, so a failed attempt counts too.
        let has_started = move || {
            view.has_started() && (dns_failed.load(Ordering::Relaxed) || !dns_view.status().listening.is_empty())
        };
        let _relief = rt::task::spawn("gateway-relief", relieve(predecessors, has_started)).abort_on_drop();
        let ingress = ingress::run(ingress, client("ingress-controller"));
        let renew = async {
            loop {
                sleep(READ_EVERY).await;
                match read(path).await {
                    Ok(newer) if newer == settings => {}
                    Ok(newer) => match newer.client_tls() {
                        Ok(renewed) => {
                            tls.renew(&renewed);
                            settings = newer;
                        }
                        Err(error) => tracing::warn!(%error, "cannot use the renewed certificate"),
                    },
                    Err(error) => tracing::warn!(%error, "cannot read the gateway's settings again"),
                }
            }
        };
        tokio::select! {
            biased;
            () = ingress => Ok(()),
            () = renew => Ok(()),
        }
    })
}

/// Ends the gateways that this one replaces, once it has started.
async fn relieve(predecessors: Vec<Daemon>, has_started: impl Fn() -> bool) {
    while !predecessors.is_empty() && !has_started() {
        sleep(RELIEVE_EVERY).await;
    }
    stop_all(predecessors, DRAIN_LIMIT).await;
}

async fn stop_all(daemons: Vec<Daemon>, limit: Duration) {
    let stop =
        |daemon: Daemon| rt::task::spawn("gateway-stop", async move { daemon.stop(limit).await }).abort_on_drop();
    for stopping in daemons.into_iter().map(stop).collect::<Vec<_>>() {
        // A task that has panicked is in the log.
        let _ = stopping.await;
    }
}

/// Serves cluster DNS for ever, and sets `failed` after an attempt in vain. Its address may come up later.
async fn keep_dns(mut config: DnsConfig, client: Client, failed: Arc<AtomicBool>) {
    let mut said = String::new();
    loop {
        let Err(error) = dns::run(config.clone(), client.clone()).await;
        config.predecessors.clear();
        failed.store(true, Ordering::Relaxed);
        let error = error.to_string();
        if said != error {
            tracing::warn!(
                error,
                "cluster DNS does not answer on this node; if another cluster on this machine has the address, choose another range \
                 with --service-cidr"
            );
            said = error;
        }
        sleep(DNS_RETRY).await;
    }
}

/// The gateway's process, from the side of the agent.
pub(crate) struct Gateway {
    daemon: Daemon,
    /// The node's directory.
    dir: String,
    settings: GatewayFile,
    keys: NetworkKeys,
}

/// Settings of a gateway, besides the node's certificate.
pub(crate) struct GatewayConfig {
    /// The node's directory.
    pub(crate) dir: String,
    /// Folder that a reboot clears.
    pub(crate) run_dir: String,
    /// Path of this program.
    pub(crate) program: String,
    pub(crate) node: String,
    pub(crate) api_servers: Vec<String>,
    pub(crate) pods: Vec<Range>,
    pub(crate) domain: String,
    pub(crate) dns: IpAddr,
    pub(crate) stub_zones: StubZones,
    pub(crate) trusted: TrustedProxies,
    pub(crate) marks_packets: bool,
    pub(crate) keys: NetworkKeys,
}

/// Returns the gateway's process as the agent with this directory starts it.
fn daemon(dir: &str, run_dir: &str, program: &str, linux: &Linux) -> Daemon {
    let program = Program {
        name: program.to_owned(),
        arguments: ["--log", "warn", "gateway"]
            .map(str::to_owned)
            .into_iter()
            .chain([format!("{dir}/{FILE}")])
            .collect(),
        log: format!("{dir}/{LOG}"),
        ..Program::default()
    };
    Daemon::new(linux.processes.clone(), program, &format!("{run_dir}/gateway"))
}

/// What a node's network had, as its gateway was told.
pub(crate) struct Left {
    /// Address of cluster DNS.
    pub(crate) dns: IpAddr,
    /// Ranges of all pods of the cluster.
    pub(crate) pods: Vec<Range>,
}

/// Ends the gateway of a node whose agent does not run.
pub(crate) async fn end(dir: &str, run_dir: &str, linux: &Linux) -> Option<Left> {
    let daemon = daemon(dir, run_dir, "", linux);
    daemon.find().await;
    let mut all = daemon.predecessors().await;
    all.push(daemon);
    stop_all(all, STOP_LIMIT).await;
    let settings = read(&format!("{dir}/{FILE}")).await.ok()?;
    let pods = settings.pods.iter().filter_map(|range| range.parse().ok()).collect();
    Some(Left { dns: settings.dns, pods })
}

impl Gateway {
    pub(crate) async fn new(config: GatewayConfig, linux: &Linux) -> Gateway {
        let inode = rt::fs::metadata(&config.program).await.map_or(0, |program| program.inode);
        let (authority, keys) = config.keys.get();
        let settings = GatewayFile {
            node: config.node,
            pods: config.pods.iter().map(Range::to_string).collect(),
            api_servers: config.api_servers,
            authority,
            keys,
            domain: config.domain,
            dns: config.dns,
            stub_zones: config.stub_zones,
            trusted_proxies: [config.trusted.headers, config.trusted.proxy_protocol]
                .map(|all| all.iter().map(Range::to_string).collect()),
            marks_packets: config.marks_packets,
            run_dir: config.run_dir.clone(),
            program: inode,
        };
        let daemon = daemon(&config.dir, &config.run_dir, &config.program, linux);
        Gateway { daemon, dir: config.dir, settings, keys: config.keys }
    }

    /// Keeps the gateway running, for ever. It runs on when the future is dropped.
    pub(crate) async fn keep(mut self) {
        self.daemon.find().await;
        let mut written = read(&format!("{}/{FILE}", self.dir)).await.ok();
        // The firewall may still have rules for ranges of earlier configurations.
        let earlier = written.iter().flat_map(|written| written.pods.clone());
        self.settings.pods.extend(earlier);
        self.settings.pods.sort();
        self.settings.pods.dedup();
        if written.as_ref().is_some_and(|written| !is_same_gateway(written, &self.settings))
            && let Err(error) = self.daemon.retire().await
        {
            tracing::warn!(%error, "cannot keep this node's gateway until the new one runs; its ports close for a moment");
            self.daemon.stop(STOP_LIMIT).await;
        }
        loop {
            (self.settings.authority, self.settings.keys) = self.keys.get();
            if written.as_ref() != Some(&self.settings) {
                match self.write().await {
                    Ok(()) => written = Some(self.settings.clone()),
                    Err(error) => tracing::warn!(%error, "cannot write the settings of this node's gateway"),
                }
            }
            if written.is_some()
                && !self.daemon.is_running().await
                && let Err(error) = self.daemon.start().await
            {
                tracing::warn!(%error, "cannot start this node's gateway; cluster DNS does not answer");
            }
            self.daemon.trim_log(LOG_BYTES).await;
            sleep(LOOK_EVERY).await;
        }
    }

    async fn write(&self) -> Result<(), GatewayError> {
        let text = serde_json::to_string(&self.settings).expect("texts have a form in JSON");
        let io = |error| GatewayError::Io { file: format!("{}/{FILE}", self.dir), error };
        files::replace(&Dir::open(&self.dir).await.map_err(io)?, FILE, &text).await.map_err(io)
    }
}

/// Returns whether a gateway with the settings `running` need not be restarted for `wanted`: it reads a new certificate by
/// itself, and has no use for the pods' ranges.
fn is_same_gateway(running: &GatewayFile, wanted: &GatewayFile) -> bool {
    let GatewayFile { authority, keys, pods, .. } = wanted.clone();
    GatewayFile { authority, keys, pods, ..running.clone() } == *wanted
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_upgrade_restarts_the_gateway_and_a_new_certificate_does_not() {
        let keys = |text: &str| Keys { certificate: text.to_owned(), key: text.to_owned() };
        let old = GatewayFile {
            node: "n1".to_owned(),
            pods: Vec::new(),
            stub_zones: StubZones::new(),
            api_servers: vec!["a:1".to_owned()],
            authority: "x".to_owned(),
            keys: keys("1"),
            domain: "cluster.local".to_owned(),
            dns: [10, 96, 0, 10].into(),
            trusted_proxies: Default::default(),
            marks_packets: true,
            run_dir: "/run/a".to_owned(),
            program: 7,
        };
        assert!(is_same_gateway(&old, &GatewayFile { keys: keys("2"), authority: "y".to_owned(), ..old.clone() }));
        assert!(!is_same_gateway(&old, &GatewayFile { program: 8, ..old.clone() }));
        assert!(!is_same_gateway(&old, &GatewayFile { api_servers: vec!["b:1".to_owned()], ..old.clone() }));
    }
}
