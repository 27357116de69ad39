//! Starts Seaworthy's servers and agents on the hosts of a trial, with TLS and tokens as in production.

use crate::daemon::{Daemon, Installation, LeaderQuery, NodeRuntime, Role, server_dir};
use crate::etcd::{self, Etcd};
use crate::order::Order;
use crate::process::{Error, name};
use crate::refusal::Refusal;
use crate::runtime::Runtime;
use crate::supervisor::Supervisor;
use crate::{containerd, logs, names, ports};
use client::ClientConfig;
use faults::aim::Host::{Member, Node};
use hosts::{Command, Host, Inventory, Needs, Victim};
use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};

/// Upstream's ports, for servers that have their own address.
const PEER_PORT: u16 = 2380;
const API_PORT: u16 = 6443;

/// Settings that turn off eviction and image collection. All nodes share this machine's resources, so if these ran
/// short, all nodes would evict their pods at once.
pub(crate) const NODE_SETTINGS: [&str; 5] = [
    "evictionHard.memory.available=0%",
    "evictionHard.nodefs.available=0%",
    "evictionHard.nodefs.inodesFree=0%",
    "evictionHard.imagefs.available=0%",
    "imageGCHighThresholdPercent=100",
];

/// Proxy through which containerd reaches registries. Nothing listens there, so no trial or test asks a registry for
/// missing images.
pub(crate) const NO_REGISTRY: &str = "http://127.0.0.1:9";

/// Files in the first server's data directory, and their copies in each host's directory.
const SERVER_TOKEN: &str = "server-token";
const AGENT_TOKEN: &str = "agent-token";

/// A server's configuration file, in its host's directory.
const SERVER_CONFIG: &str = "server.toml";

pub(crate) fn needs(program: &Path, etcd: Option<&Path>) -> Result<Needs, Error> {
    // The program may not exist yet, because the hosts are also checked before it is built.
    let binaries = program.exists().then(|| program.to_owned()).into_iter().collect();
    let mut needs = Needs { binaries, ports: vec![PEER_PORT, API_PORT], ..Needs::default() };
    if let Some(etcd) = etcd {
        if !etcd.is_file() {
            return Err(Error::Needs(format!(
                "{} is not a file; set --etcd to the path of an etcd program",
                etcd.display()
            )));
        }
        needs.binaries.push(etcd.to_owned());
        needs.ports.extend(etcd::PORTS.into_iter().filter(|port| *port != PEER_PORT));
    }
    Ok(needs)
}

fn agent_dir(order: &Order, host: &Host) -> PathBuf {
    if order.refusal == Some(Refusal::FullNodeDisk) { host.disk().join("agent") } else { host.dir().join("agent") }
}

pub(crate) async fn start(
    program: &Path,
    etcd: Option<&Path>,
    order: &Order,
    supervisor: &mut Supervisor,
) -> Result<Installation, Error> {
    let (servers, nodes) = (supervisor.servers(), supervisor.nodes());
    let mut setup = Setup::install(program, order, &servers, &nodes)?;
    let store_leader = match etcd {
        Some(etcd) => Some(setup.start_etcd(etcd, supervisor).await?),
        None => None,
    };
    for (member, host) in (0..).zip(&servers).filter(|_| order.refusal == Some(Refusal::SilentNameServer)) {
        names::servers(host, Member(member), &name("s", member))?.into_iter().for_each(|it| supervisor.start(it));
        setup.peers[member as usize] = format!("{}:{PEER_PORT}", names::of(host));
    }
    let first = &servers[0];
    first.write(&first.dir().join(SERVER_CONFIG), b"")?;
    supervisor.start(setup.server(0, first));
    let server_token = wait_for_file(supervisor, first, &server_dir(first).join(SERVER_TOKEN)).await?;
    let agent_token = wait_for_file(supervisor, first, &server_dir(first).join(AGENT_TOKEN)).await?;
    for (member, host) in (0..).zip(&servers) {
        // The first server needs the token too, to join again after its disk was wiped.
        let token = host.dir().join(SERVER_TOKEN);
        host.write(&token, &server_token)?;
        let config = format!("token-file = {}\n", serde_json::Value::from(token.to_string_lossy()));
        host.write(&host.dir().join(SERVER_CONFIG), config.as_bytes())?;
        if member > 0 {
            supervisor.start(setup.server(member, host));
        }
    }
    for (node, host) in (0..).zip(&nodes) {
        host.write(&host.dir().join(AGENT_TOKEN), &agent_token)?;
        supervisor.start(setup.agent(node, host)?);
    }
    let mut runtimes = Vec::new();
    for (node, host) in (0..).zip(&nodes).filter(|_| order.runtime == Runtime::Containerd) {
        let config = containerd::config(&agent_dir(order, host), &name("n", node));
        let socket = async || containerd::socket(&host.read(&config).ok()??);
        let socket = supervisor.until("the configuration of containerd", socket).await?;
        runtimes.push(NodeRuntime { socket, victim: Victim::WithArgument(config) });
    }
    Ok(Installation { admin: setup.admin(first)?, runtimes, store_leader })
}

async fn wait_for_file(supervisor: &mut Supervisor, host: &Host, path: &Path) -> Result<Vec<u8>, Error> {
    let what = format!("{} on {}", path.display(), host.name());
    supervisor.until(&what, async || host.read(path).ok()?.filter(|bytes| !bytes.is_empty())).await
}

/// The settings that all daemons of a cluster share.
struct Setup<'a> {
    order: &'a Order,
    /// Path of the program, by the name of the host.
    programs: BTreeMap<String, PathBuf>,
    /// `host:port` addresses of the store's members and of the API servers.
    peers: Vec<String>,
    apis: Vec<String>,
    pod_cidr: String,
    /// The flags of each server for an external etcd; empty without one.
    etcd_flags: Vec<Vec<String>>,
}

impl<'a> Setup<'a> {
    /// Copies the program to the hosts, and chooses addresses.
    fn install(program: &Path, order: &'a Order, servers: &[Host], nodes: &[Host]) -> Result<Self, Error> {
        let mut programs = BTreeMap::new();
        for host in servers.iter().chain(nodes) {
            if !programs.contains_key(host.name()) {
                programs.insert(host.name().to_owned(), host.install(program)?);
            }
        }
        let ports = match order.inventory {
            Inventory::Loopback(_) => {
                ports::for_a_cluster(2 * servers.len()).map_err(Error::machine("no ports on 127.0.0.1"))?
            }
            Inventory::Local(_) | Inventory::Remote(_) => [PEER_PORT, API_PORT].repeat(servers.len()),
        };
        let addresses = |nth: usize| {
            servers.iter().zip(ports.chunks(2)).map(|(host, own)| format!("{}:{}", host.address(), own[nth])).collect()
        };
        let pod_cidr = match order.runtime {
            // Trials on loopback need different ranges. Linux accepts packets for all of 127.0.0.0/8.
            Runtime::Hollow => format!("127.{}.0.0/16", 1 + std::process::id() % 120),
            Runtime::Containerd => "10.244.0.0/16".to_owned(),
        };
        Ok(Self { order, programs, peers: addresses(0), apis: addresses(1), pod_cidr, etcd_flags: Vec::new() })
    }

    /// Starts etcd. Each server prefers the next host's member, so that a fault of one host makes another server fail
    /// over.
    async fn start_etcd(&mut self, program: &Path, supervisor: &mut Supervisor) -> Result<LeaderQuery, Error> {
        if let Inventory::Loopback(_) = self.order.inventory {
            return Err(Error::Needs(
                "--etcd needs an address for each server; run as root, or use --hosts".to_owned(),
            ));
        }
        let (etcd, servers) = (Etcd::start(program, supervisor).await?, supervisor.servers());
        let mut urls: Vec<String> = servers.iter().map(Etcd::client_url).collect();
        for host in &servers {
            urls.rotate_left(1);
            let flags = [format!("--etcd-endpoints={}", urls.join(",")), "--etcd-compaction-interval=1m".to_owned()];
            self.etcd_flags.push(etcd.client_flags(host)?.into_iter().chain(flags).collect());
        }
        Ok(etcd.leader_query())
    }

    fn command(&self, host: &Host, subcommand: &str, data_dir: &Path) -> Command {
        let program = &self.programs[host.name()];
        let command = match self.order.cluster().size.memory_megabytes.filter(|_| subcommand == "server") {
            Some(megabytes) => {
                Command::new("prlimit").arg(format!("--data={}", u64::from(megabytes) << 20)).arg(program)
            }
            None => Command::new(program),
        };
        let command = command.env(mutants::BUG, self.order.mutants.join(","));
        command.args(logs::ARGUMENTS).args([subcommand, "--data-dir"]).arg(data_dir)
    }

    fn server(&self, member: u32, host: &Host) -> Daemon {
        let own = name("s", member);
        let mut command = self.command(host, "server", &server_dir(host));
        command = command.args(["--name", &own, "--pod-cidr", &self.pod_cidr]);
        command = command.arg("--config").arg(host.dir().join(SERVER_CONFIG));
        command = command.args(self.order.cluster().fast_failover.then_some("--failover=fast"));
        command = command.args(self.etcd_flags.get(member as usize).into_iter().flatten());
        for (index, (peer, api)) in (0..).zip(self.peers.iter().zip(&self.apis)) {
            command = command.arg("--server").arg(format!("{}={peer},{api}", name("s", index)));
        }
        Daemon { name: own, owner: Member(member), command, role: Role::Main, may_exit: false }
    }

    /// Prepares a host for an agent. The agents' preferred servers are spread over all servers.
    fn agent(&self, node: u32, host: &Host) -> Result<Daemon, Error> {
        let own = name("n", node);
        let mut command = self.command(host, "agent", &agent_dir(self.order, host));
        command = command.args(["--node", &own, "--token-file"]).arg(host.dir().join(AGENT_TOKEN));
        for api in self.apis.iter().cycle().skip(node as usize).take(self.apis.len()) {
            command = command.args(["--server", api]);
        }
        if !host.address().is_loopback() {
            command = command.arg("--ip").arg(host.address().to_string());
        }
        if self.order.runtime == Runtime::Containerd {
            // Containers outlive their agent.
            host.on_close(&self.command(host, "reset", &agent_dir(self.order, host)))?;
            command = command.args(["--runtime", Runtime::Containerd.name(), "--pod-cidr", &self.pod_cidr]);
            command = command.arg("--root-dir").arg(host.dir().join("pods"));
            command = command.arg("--image-archive").arg(host.install(&self.order.images())?);
            command = command.args(NODE_SETTINGS.into_iter().flat_map(|setting| ["--node-setting", setting]));
            command = command.env("HTTPS_PROXY", NO_REGISTRY);
        }
        Ok(Daemon { name: own, owner: Node(node), command, role: Role::Main, may_exit: false })
    }

    /// Issues the administrator's credentials. They are a certificate, because a server that is cut off accepts no
    /// token, and must still be sampled.
    fn admin(&self, first: &Host) -> Result<ClientConfig, Error> {
        let command = self.command(first, "kubeconfig", &server_dir(first));
        let kubeconfig =
            first.run(&command.args(["--user", "admin", "--group", "system:masters", "--server", &self.apis[0]]))?;
        let config = client::kubeconfig::parse(&kubeconfig, &|file: &str| Err(format!("it refers to {file}")));
        let config =
            config.map_err(io::Error::other).map_err(Error::machine("the administrator's kubeconfig is unusable"))?;
        Ok(ClientConfig { endpoints: self.apis.clone(), ..config })
    }
}
