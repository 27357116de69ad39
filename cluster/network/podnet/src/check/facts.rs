//! Collects the facts that the checks need, and probes kernel features.

use super::{CheckConfig, Port};
use crate::TUNNEL;
use linux::Linux;
use linux::cgroups::Version;
use linux::network::links::Links;
use linux::processes::{Exit, Program};
use rt::fs;
use rt::net::{TcpListener, UdpSocket};
use rt::time::Timestamp;
use std::collections::BTreeMap;
use std::io::{self, ErrorKind};
use std::net::SocketAddr;
use std::time::Duration;

/// Timeout of a command. It is long because a machine that has just started is busy.
const COMMAND_TIMEOUT: Duration = Duration::from_secs(30);
/// Maximum number of bytes to read from a file.
const MAX_FILE_BYTES: usize = 64 << 10;

/// The collected facts about a machine.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Facts {
    pub(super) is_root: bool,
    pub(super) links: Links,
    /// The reason why interfaces and routes cannot be read.
    pub(super) links_error: Option<String>,
    /// Features that the kernel lacks.
    pub(super) lacks: Vec<KernelFeature>,
    /// Output of `nft list chains`, and of `iptables -S`.
    pub(super) chains: String,
    pub(super) iptables: String,
    pub(super) has_firewalld: bool,
    /// True if the kernel can filter packets between the ports of a bridge.
    pub(super) filters_bridges: bool,
    pub(super) has_systemd: bool,
    pub(super) has_unified_cgroups: bool,
    /// The files that name DNS servers: the usual one, and that of systemd-resolved.
    pub(super) resolvers: [String; 2],
    /// The current time in Unix seconds.
    pub(super) time: i64,
    /// False if the machine reports that its clock is not synchronized.
    pub(super) is_synchronized: bool,
    pub(super) swap_bytes: u64,
    /// The values of those [`SETTINGS`] that the kernel has.
    pub(super) settings: BTreeMap<&'static str, u64>,
    pub(super) is_selinux_enforcing: bool,
    /// Ports on which another program listens.
    pub(super) taken: Vec<Port>,
}

/// Settings of the whole machine, and the least value of each that suits a node with 110 pods. The agent never changes
/// them, because it may run on a developer's machine; the unit `seaworthy-node` does.
pub(super) const SETTINGS: [(&str, u64); 7] = [
    ("kernel.panic", 1),
    ("kernel.panic_on_oops", 1),
    ("vm.overcommit_memory", 1),
    ("fs.inotify.max_user_instances", 1024),
    ("fs.inotify.max_user_watches", 524_288),
    ("vm.max_map_count", 262_144),
    ("net.netfilter.nf_conntrack_max", 131_072),
];

/// An optional kernel feature.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct KernelFeature {
    pub(super) name: &'static str,
    /// Kernel module that provides it.
    pub(super) module: &'static str,
    trial: Probe,
}

/// How a kernel feature is probed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Probe {
    /// A chain with a rule, which nft checks against the kernel without adding it.
    Nft(&'static str),
    /// A command that runs in its own network namespace.
    Command(&'static str),
}

/// All features. The first one is needed to probe others.
pub(super) const KERNEL_FEATURES: [KernelFeature; 9] = [
    KernelFeature { name: "network namespaces", module: "", trial: Probe::Command("true") },
    KernelFeature {
        name: "forwarding of packets",
        module: "",
        trial: Probe::Command("echo 1 >/proc/sys/net/ipv4/ip_forward"),
    },
    KernelFeature {
        name: "veth devices",
        module: "veth",
        trial: Probe::Command("ip link add name check0 type veth peer name check1"),
    },
    KernelFeature {
        name: "VXLAN devices",
        module: "vxlan",
        trial: Probe::Command("ip link add name check0 type vxlan id 1 dstport 4789"),
    },
    KernelFeature {
        name: "redirection by nftables",
        module: "nft_nat",
        trial: Probe::Nft("type nat hook prerouting priority -100; meta l4proto tcp dnat ip to 192.0.2.1"),
    },
    KernelFeature {
        name: "`masquerade` in nftables",
        module: "nft_masq",
        trial: Probe::Nft("type nat hook postrouting priority 100; masquerade"),
    },
    KernelFeature {
        name: "`fib` in nftables",
        module: "nft_fib_inet",
        trial: Probe::Nft("type filter hook prerouting priority 0; fib daddr type local accept"),
    },
    KernelFeature {
        name: "`numgen` in nftables",
        module: "nft_numgen",
        trial: Probe::Nft("type filter hook prerouting priority 0; numgen random mod 2 0 accept"),
    },
    KernelFeature {
        name: "`reject` in nftables",
        module: "nft_reject_inet",
        trial: Probe::Nft("type filter hook forward priority 0; reject"),
    },
];

/// Reads all facts.
pub(super) async fn examine(config: &CheckConfig, linux: &Linux) -> Facts {
    let shown =
        async |program: &str, arguments: &[&str]| run_tool(linux, program, arguments, "").await.unwrap_or_default();
    let status = read("/proc/self/status").await;
    let is_root = status.lines().any(|line| line.starts_with("Uid:") && line.split_whitespace().nth(2) == Some("0"));
    let mut taken = Vec::new();
    for port in &config.ports {
        if is_taken(port).await {
            taken.push(port.clone());
        }
    }
    let links = linux.network.links(TUNNEL).await;
    Facts {
        is_root,
        links_error: links.as_ref().err().map(io::Error::to_string),
        links: links.unwrap_or_default(),
        lacks: if is_root { missing_features(linux).await } else { Vec::new() },
        chains: shown("nft", &["list", "chains"]).await,
        iptables: shown("iptables", &["-w", "20", "-S"]).await,
        has_firewalld: shown("firewall-cmd", &["--state"]).await.trim() == "running",
        filters_bridges: fs::metadata("/proc/sys/net/bridge").await.is_ok(),
        has_systemd: fs::metadata("/run/systemd/system").await.is_ok(),
        has_unified_cgroups: linux.cgroups.layout().await.is_ok_and(|layout| layout.version() == Version::V2),
        resolvers: [read("/etc/resolv.conf").await, read("/run/systemd/resolve/resolv.conf").await],
        time: Timestamp::now().unix_ns / 1_000_000_000,
        is_synchronized: shown("timedatectl", &["show", "--property=NTPSynchronized", "--value"]).await.trim() != "no",
        swap_bytes: linux.machine.facts().await.map(|facts| facts.swap_bytes).unwrap_or_default(),
        settings: settings().await,
        is_selinux_enforcing: read("/sys/fs/selinux/enforce").await.trim() == "1",
        taken,
    }
}

/// Skips negative values too: such a `kernel.panic` reboots at once.
async fn settings() -> BTreeMap<&'static str, u64> {
    let mut settings = BTreeMap::new();
    for (name, _) in SETTINGS {
        if let Ok(value) = read(&format!("/proc/sys/{}", name.replace('.', "/"))).await.trim().parse() {
            settings.insert(name, value);
        }
    }
    settings
}

async fn read(path: &str) -> String {
    let bytes = fs::read(path, MAX_FILE_BYTES).await.unwrap_or_default();
    String::from_utf8_lossy(&bytes).into_owned()
}

/// Returns the output of a program that succeeds.
async fn run_tool(linux: &Linux, program: &str, arguments: &[&str], input: &str) -> io::Result<String> {
    let arguments = arguments.iter().map(|&it| it.to_owned()).collect();
    let asked = Program { name: program.to_owned(), arguments, ..Program::default() };
    let output = linux.processes.run(&asked, input.as_bytes(), COMMAND_TIMEOUT).await?;
    if output.exit != Exit::Code(0) {
        return Err(ErrorKind::Other.into());
    }
    Ok(String::from_utf8_lossy(&output.output).into_owned())
}

async fn missing_features(linux: &Linux) -> Vec<KernelFeature> {
    let mut lacks = Vec::new();
    for ability in KERNEL_FEATURES {
        let tried = match ability.trial {
            Probe::Nft(rule) => {
                let table = format!("table inet seaworthy-check {{\nchain a {{\n{rule}\n}}\n}}\n");
                run_tool(linux, "nft", &["--check", "-f", "-"], &table).await
            }
            Probe::Command(command) => run_tool(linux, "unshare", &["--net", "sh", "-c", command], "").await,
        };
        if tried.is_err() {
            lacks.push(ability);
        }
    }
    lacks
}

/// Returns whether another program listens on a port. An address that the machine does not have yet is free.
async fn is_taken(port: &Port) -> bool {
    let address = SocketAddr::new(port.ip, port.number).to_string();
    let bound = if port.is_udp {
        UdpSocket::bind(&address).await.map(drop)
    } else {
        TcpListener::bind(&address).await.map(drop)
    };
    bound.is_err_and(|error| error.kind() == ErrorKind::AddrInUse)
}
