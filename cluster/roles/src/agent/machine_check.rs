//! `seaworthy agent --check`: tries on this machine what a node with real containers needs.
//!
//! ```text
//! podnet::check: kernel, addresses, ports, firewall ─▶ findings
//! a pod's sandbox by a containerd in a temporary folder ─ reached by its address, and by that of a Service
//! ```
//!
//! Nothing that was made for the trial stays.

use crate::addresses::range;
use crate::agent::runtime::{Machine, RuntimeConfig, RuntimeKind};
use api::ObjectMeta;
use api::core::v1::{Service, ServicePort, ServiceSpec};
use api::discovery::v1::{Endpoint, EndpointPort, EndpointSlice};
use cri::containerd::{self, ContainerdConfig};
use kubelet::ContainerRuntime;
use kubelet::runtime::{PodId, SandboxConfig};
use linux::Linux;
use podnet::PodNetworkConfig;
use podnet::check::{CheckConfig, Finding, Port, Trial};
use proxy::{Changed, HostNetwork, Nftables, Tables};
use rt::net::TcpStream;
use rt::task::BoxFuture;
use rt::time::timeout;
use std::io::ErrorKind;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::time::Duration;

/// Folder of the tried containerd.
const DIR: &str = "/run/seaworthy/check";
/// Table of the rules that are tried.
const TABLE: &str = "seaworthy-check";
/// A port on which nothing in a sandbox listens: its kernel refuses connections, which shows that it was reached.
const CLOSED: u16 = 9;
/// Offset of the tried cluster IP. Services get addresses far below.
const SERVICE: u32 = 250;
/// Time limit for a refusal, which takes less than a millisecond.
const REFUSED_WITHIN: Duration = Duration::from_secs(2);

/// Checks whether this machine can be a node with this configuration. `ip` is the node's address, by default the machine's.
pub fn check_machine(runtime: &RuntimeConfig, ip: Option<IpAddr>) -> BoxFuture<'_, Vec<Finding>> {
    Box::pin(async move {
        let linux = Linux::real();
        let ip = match ip {
            Some(ip) => ip,
            None => Machine::examine().await.map_or(IpAddr::V4(Ipv4Addr::LOCALHOST), |machine| machine.ip),
        };
        let everywhere = IpAddr::V4(Ipv4Addr::UNSPECIFIED);
        let port = |ip, number, is_udp, purpose| Port { ip, number, is_udp, purpose };
        let pods = vec![range(runtime.pods)];
        let network = PodNetworkConfig::new("", ip, pods, range(runtime.services));
        let config = CheckConfig {
            ip,
            network: runtime.pod_network,
            pods: network.pods,
            services: network.services,
            ports: vec![
                port(ip, api::service::AGENT_PORT, false, "the node's agent"),
                port(everywhere, crate::agent::gateway::HTTP_PORT, false, "Ingresses"),
                port(everywhere, crate::agent::gateway::HTTPS_PORT, false, "Ingresses"),
            ],
            tunnel_port: network.port,
            systemd_cgroups: None,
            server_time: None,
        };
        let mut trials = Vec::new();
        if !matches!(runtime.kind, RuntimeKind::Socket(_)) {
            let programs = async { containerd::check(&linux).await.map_err(|error| error.to_string()) };
            trials.push(Trial(Box::pin(programs)));
            trials.push(Trial(Box::pin(reach_a_sandbox(runtime, &linux))));
        }
        podnet::check::check(&config, trials, &linux).await
    })
}

/// Starts a pod's sandbox, connects to it, and removes everything.
async fn reach_a_sandbox(runtime: &RuntimeConfig, linux: &Linux) -> Result<(), String> {
    let config = ContainerdConfig { cluster_cidrs: vec![runtime.pods.to_string()], ..ContainerdConfig::new(DIR) };
    let failed = |error: &dyn std::fmt::Display| format!("cannot run a pod on this machine: {error}");
    let cri = containerd::start(&config, linux).await.map_err(|error| failed(&error))?;
    let tried = try_sandbox(runtime, linux, &cri).await;
    let ended = containerd::end(cri, &config, linux).await.map_err(|error| failed(&error));
    let removed = rt::fs::remove_dir_all(DIR).await.map_err(|error| failed(&error));
    tried.and(ended.map(drop)).and(removed)
}

async fn try_sandbox(runtime: &RuntimeConfig, linux: &Linux, cri: &impl ContainerRuntime) -> Result<(), String> {
    let failed = |error: kubelet::runtime::RuntimeError| format!("cannot run a pod on this machine: {error}");
    // The last part of the range, which nodes get last.
    cri.set_pod_cidr(&runtime.pods.last_block()).await.map_err(failed)?;
    let pod = PodId { uid: "check".to_owned(), namespace: "default".to_owned(), name: "check".to_owned() };
    let id = cri.run_sandbox(&SandboxConfig { pod, ..SandboxConfig::default() }).await.map_err(failed)?;
    let sandboxes = cri.list(None).await.map_err(failed)?.sandboxes;
    let ip = sandboxes.iter().find(|sandbox| sandbox.id == id).and_then(|sandbox| sandbox.ips.first().copied());
    let ip = ip.ok_or("a pod on this machine got no address: see the configuration of the CNI plugins")?;
    let reached = reach(SocketAddr::new(ip, CLOSED)).await;
    reached.map_err(|why| format!("this machine does not reach its own pod at {ip}: {why}"))?;
    let address = runtime.services.at(SERVICE);
    let rules = Nftables::new(linux.network.clone(), TABLE);
    let applied = rules.apply(&tables(address, ip), Changed::ALL).await;
    let reached = reach(SocketAddr::new(address.into(), CLOSED)).await;
    let removed = proxy::remove(&*linux.network, TABLE).await;
    applied.and(removed).map_err(|error| format!("the addresses of Services do not work: {error}"))?;
    reached.map_err(|why| format!("the Service address {address} does not lead to its pod: {why}"))
}

/// Waits until somebody answers at `address`, be it with a refusal.
///
/// # Errors
/// The reason why nobody does.
async fn reach(address: SocketAddr) -> Result<(), &'static str> {
    match timeout(REFUSED_WITHIN, TcpStream::connect(&address.to_string())).await {
        Ok(Ok(_)) => Ok(()),
        Ok(Err(error)) if error.kind() == ErrorKind::ConnectionRefused => Ok(()),
        Ok(Err(error)) if error.kind() == ErrorKind::NetworkUnreachable => {
            Err("the machine has no default route: add one, whether or not it leads anywhere")
        }
        Ok(Err(_)) | Err(_) => Err("look for firewall rules that drop its packets"),
    }
}

/// Returns the tables of a Service at `address` whose only endpoint is `pod`.
fn tables(address: Ipv4Addr, pod: IpAddr) -> Tables {
    let port = i32::from(CLOSED);
    let service = Service {
        metadata: ObjectMeta::default(),
        spec: Some(ServiceSpec {
            cluster_ip: Some(address.to_string()),
            ports: Some(vec![ServicePort { port, ..ServicePort::default() }]),
            ..ServiceSpec::default()
        }),
        status: None,
    };
    let slice = EndpointSlice {
        address_type: "IPv4".to_owned(),
        endpoints: vec![Endpoint { addresses: vec![pod.to_string()], ..Endpoint::default() }],
        ports: Some(vec![EndpointPort { port: Some(port), ..EndpointPort::default() }]),
        metadata: ObjectMeta::default(),
    };
    let mut tables = Tables::new("", "cluster.local");
    tables.update(&("default".to_owned(), "check".to_owned()), Some(&service), [&slice].into_iter());
    tables
}
