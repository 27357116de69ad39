//! A node: containerd, routes to the pods of other nodes, a load balancer for the API, the kubelet and kube-proxy.

use super::{API_PORT, Setup, daemon, haproxy};
use crate::daemon::{NodeRuntime, Role};
use crate::pki::{Identity, write};
use crate::process::{Error, name};
use crate::runtime::PLUGINS;
use crate::supervisor::Supervisor;
use faults::aim;
use hosts::{Command, Host, Victim};
use serde_json::json;
use std::path::Path;

/// The default of containerd, `ctr` and the kubelet. Each local host has its own `/run`.
const SOCKET: &str = "/run/containerd/containerd.sock";

/// The first two octets of every pod's address.
const POD_NETWORK: &str = "10.244";

pub(super) async fn start(
    setup: &Setup<'_>,
    host: &Host,
    index: u32,
    images: &Path,
    supervisor: &mut Supervisor,
) -> Result<NodeRuntime, Error> {
    let (owner, name) = (aim::Host::Node(index), name("n", index));
    let runtime = daemon(owner, "containerd", Role::Support, containerd(host, index)?);
    let victim = Victim::Process(runtime.name.clone());
    supervisor.start(runtime);
    supervisor.start(daemon(owner, "haproxy", Role::Support, balancer(setup, host)?));
    for (other, index) in setup.nodes.iter().zip(0..).filter(|(_, other)| *other != index) {
        host.run(&Command::new("ip").args(["route", "add", &pod_range(index), "via", &other.address().to_string()]))?;
    }
    supervisor.until("containerd", async || host.run(&Command::new("ctr").arg("version")).ok()).await?;
    host.run(&Command::new("ctr").args(["--namespace=k8s.io", "images", "import"]).arg(host.install(images)?))?;
    supervisor.start(daemon(owner, "kubelet", Role::Main, kubelet(setup, host, &name)?));
    let proxy = setup
        .component(host, "kube-proxy")?
        .args(["--hostname-override", &name, "--proxy-mode=nftables", &format!("--cluster-cidr={POD_NETWORK}.0.0/16")])
        // The conntrack table size is a setting of the whole machine, so kube-proxy must not change it.
        .args(["--conntrack-max-per-core=0", "--oom-score-adj=0"]);
    supervisor.start(daemon(owner, "kube-proxy", Role::Companion, proxy));
    Ok(NodeRuntime { socket: SOCKET.into(), victim })
}

fn pod_range(node: u32) -> String {
    format!("{POD_NETWORK}.{node}.0/24")
}

fn containerd(host: &Host, index: u32) -> Result<Command, Error> {
    let addresses = json!({"type": "host-local", "subnet": pod_range(index), "routes": [{"dst": "0.0.0.0/0"}]});
    let plugins =
        json!([{"type": "ptp", "ipam": addresses}, {"type": "portmap", "capabilities": {"portMappings": true}}]);
    write(host, "cni/pods.conflist", &json!({"cniVersion": "1.0.0", "name": "pods", "plugins": plugins}).to_string())?;
    // The pull of a missing image fails at once, at a closed port. containerd 1.6 ignores a file without `[host]`.
    write(host, "registries/docker.io/hosts.toml", "server = 'http://127.0.0.1:1'\n[host]\n")?;
    let plugins = PLUGINS.into_iter().map(Path::new).find(|plugin| plugin.exists()).and_then(Path::parent);
    let (plugins, dir) = (plugins.unwrap_or(Path::new("")).display(), host.dir().display());
    let config = format!(
        r#"version = 2
root = "{dir}/containerd"
disabled_plugins = ["io.containerd.internal.v1.opt"]
[plugins."io.containerd.grpc.v1.cri"]
sandbox_image = "docker.io/hollow/sleep:1"
restrict_oom_score_adj = true
disable_apparmor = true
cni = {{ bin_dir = "{plugins}", conf_dir = "{dir}/cni" }}
registry = {{ config_path = "{dir}/registries" }}
"#
    );
    Ok(Command::new("containerd").args(["--config", &write(host, "containerd.toml", &config)?]))
}

/// Returns the HAProxy command, with default health checks: a server is down after three failures, 2 s apart. Its
/// connections are then closed; otherwise watches would stay on a server that has lost etcd.
fn balancer(setup: &Setup<'_>, host: &Host) -> Result<Command, Error> {
    let servers = setup.servers.iter().map(|it| format!("  server {} {}:{API_PORT}\n", it.name(), it.address()));
    let config = format!(
        "global
  maxconn 256
listen api
  bind 127.0.0.1:{API_PORT}
  timeout connect 2s
  timeout client 1h
  timeout server 1h
  option redispatch 1
  option httpchk GET /readyz
  default-server check check-ssl verify none on-marked-down shutdown-sessions
{}",
        servers.collect::<String>()
    );
    Ok(Command::new(haproxy(setup.programs)).args(["-f", &write(host, "haproxy.cfg", &config)?]))
}

fn kubelet(setup: &Setup<'_>, host: &Host, name: &str) -> Result<Command, Error> {
    let address = &host.address().to_string();
    let identity =
        Identity { user: &format!("system:node:{name}"), group: Some("system:nodes"), addresses: &[address] };
    let credentials = setup.authority.install(host, identity)?;
    let config = json!({
        "apiVersion": "kubelet.config.k8s.io/v1beta1",
        "kind": "KubeletConfiguration",
        "authentication": {"x509": {"clientCAFile": credentials.authority}},
        "tlsCertFile": credentials.certificate,
        "tlsPrivateKeyFile": credentials.key,
        "clusterDNS": ["10.96.0.10"],
        "clusterDomain": "cluster.local",
        "resolvConf": "",
        // The kubelet renews its Lease four times per lease duration.
        "nodeLeaseDurationSeconds": if setup.fast_failover { 8 } else { 40 },
        // The remaining settings keep the kubelet from changing the machine or reacting to its other workloads.
        "protectKernelDefaults": true,
        "oomScoreAdj": 0,
        "evictionHard": {"memory.available": "0%"},
        "imageGCHighThresholdPercent": 100,
        "failCgroupV1": false,
        "failSwapOn": false,
    });
    let config = write(host, "kubelet.json", &config.to_string())?;
    let command = setup.client(host, "kubelet", &credentials)?;
    Ok(command.args(["--config", &config, "--hostname-override", name, "--node-ip", address]))
}
