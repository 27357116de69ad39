//! The arguments and configuration files, and their conversion into the settings of the components.

mod audit;
mod aws;
pub mod config_file;
pub mod containers;
pub mod etcd;
mod failover;
mod issuer;
pub mod members;
pub mod node;
pub mod node_labels;
mod oidc;
mod options;
mod schedule;
pub mod server_addresses;

use crate::cli::args::aws::{AwsAgentArgs, AwsServerArgs};
use crate::cli::args::node::NodeArgs;
use crate::cli::args::options::OptionArgs;
use crate::cli::commands::AdminCommand;
use crate::cli::commands::why::WhyArgs;
use clap::{Args, Parser, Subcommand, ValueEnum};
use store::Format;

/// Seaworthy, a container orchestrator with the Kubernetes API.
#[derive(Debug, Parser)]
#[command(name = "seaworthy", version, propagate_version = true, after_help = EXAMPLES)]
pub struct Cli {
    #[command(subcommand)]
    pub command: Command,
    /// Format of the logs on standard error.
    #[arg(long, global = true, value_enum, default_value_t = LogFormat::Human)]
    pub log_format: LogFormat,
    /// Log filter: a level, or levels by target as in RUST_LOG. [default: info for servers and agents, warn for `up`]
    #[arg(long, global = true, value_name = "FILTER")]
    pub log: Option<String>,
}

/// The commands, grouped by purpose for the help text.
pub const GROUPS: [(&str, &[&str]); 5] = [
    ("Run a cluster", &["up", "server", "agent", "reset"]),
    ("Find problems", &["status", "why"]),
    ("Administer it", &["kubeconfig", "member", "node", "rotate", "snapshot", "recover"]),
    ("Set up machines", &["user-data", "boot", "completion"]),
    ("Use the store alone", &["store", "kv"]),
];

const EXAMPLES: &str = "\
Examples:
  Run a whole cluster in one process, and use it with kubectl:
    seaworthy up
    kubectl --kubeconfig ~/.local/share/seaworthy/kubeconfig get nodes

  Run a server, and add a hollow node from another terminal:
    seaworthy server --name s1 --data-dir ./s1 \\
      --server s1=127.0.0.1:2380,127.0.0.1:6443
    seaworthy agent --node n1 --data-dir ./n1 --server 127.0.0.1:6443 \\
      --token-file ./s1/agent-token

  For three servers, see `seaworthy server --help`.";

#[derive(Debug, Subcommand)]
pub enum Command {
    /// Run a whole cluster in this process: store, control plane and nodes, with hollow or real containers.
    #[command(after_help = UP_EXAMPLES)]
    Up(UpArgs),
    /// Run a server: a member of the store with a control plane. A cluster has one to seven servers.
    #[command(after_help = SERVER_EXAMPLES)]
    Server(ServerArgs),
    /// Run a node's agent, with hollow or real containers.
    #[command(after_help = AGENT_EXAMPLES)]
    Agent(AgentArgs),
    #[command(flatten)]
    Admin(AdminCommand),
    /// Explain why an object is not ready, not rolled out, not reachable or not gone.
    Why(WhyArgs),
    /// Stop the real containers that a stopped cluster or agent left running.
    #[command(after_help = RESET_EXAMPLES)]
    Reset {
        /// Data directory of `up` or of an agent, which must not be running. [default: that of `up`]
        #[arg(long, value_name = "DIR")]
        data_dir: Option<String>,
    },
    /// Print a cloud-init file with which new machines become a cluster at their first boot.
    #[command(after_help = USER_DATA_EXAMPLES)]
    UserData(UserDataArgs),
    /// Print a kubeconfig for a user, with a newly issued certificate.
    #[command(after_help = KUBECONFIG_EXAMPLES)]
    Kubeconfig(KubeconfigArgs),
    /// Run a member of the store, without a control plane.
    #[command(after_help = STORE_EXAMPLES)]
    Store(StoreArgs),
    /// Read, write and watch keys of a store, and show the status of its members.
    #[command(after_help = KV_EXAMPLES)]
    Kv(KvArgs),
    /// Serve cluster DNS and Ingresses on a node. The agent starts this.
    #[command(hide = true)]
    Gateway {
        /// File with the settings, which the agent writes.
        file: String,
    },
    /// Print a shell's completion script for this program's commands and flags.
    #[command(after_help = COMPLETION_EXAMPLES)]
    Completion {
        /// Shell to print the script for.
        #[arg(value_enum)]
        shell: clap_complete::Shell,
    },
    /// Write a manual page for each command, for packages.
    #[command(hide = true)]
    Man {
        /// Existing directory to write them to.
        dir: String,
    },
}

const COMPLETION_EXAMPLES: &str = "\
Examples:
  seaworthy completion bash \\
    > ~/.local/share/bash-completion/completions/seaworthy
  seaworthy completion fish > ~/.config/fish/completions/seaworthy.fish";

const UP_EXAMPLES: &str = "\
Hollow nodes simulate machines. Their containers are programs in memory that listen on IP addresses of their own, \
answer HTTP requests and probes, and exit as configured. The image name selects the behavior (hollow/job, \
hollow/crash, ...); any other image runs a web server. On Linux, you can reach pods at their IP addresses from this \
machine without further setup.

With --runtime containerd, this machine is the node and can run any image. This requires root, and the Debian \
packages containerd, runc, containernetworking-plugins, iptables, nftables and iproute2 or their equivalents. \
Containers keep running after this process exits; to stop them, run `seaworthy reset`.

All data is kept in the data directory. To resume the cluster after a stop or a crash, run the same command again.

Examples:
  Start a cluster with one node, and create a deployment:
    seaworthy up
    export KUBECONFIG=~/.local/share/seaworthy/kubeconfig
    kubectl create deployment hello --image=nginx --replicas=3

  Run real containers:
    sudo seaworthy up --runtime containerd

  Start a second cluster on the same machine, with ten nodes:
    seaworthy up --hollow-nodes 10 --data-dir ./big --listen 127.0.0.1:7443 \\
      --pod-cidr 127.32.0.0/11

  Accept clients from other machines (anyone who has the kubeconfig has full
  access):
    seaworthy up --listen 0.0.0.0:6443 --name cluster.example

Exits with status 0 after SIGTERM or Ctrl-C, 1 after a fatal error, and 2 if the arguments are invalid.";

#[derive(Debug, Args)]
pub struct UpArgs {
    /// Directory for all data; created if absent. [default: $XDG_DATA_HOME/seaworthy, or ~/.local/share/seaworthy]
    #[arg(long, value_name = "DIR")]
    pub data_dir: Option<String>,
    /// Address on which the API server listens; port 0 picks a free one. [default: 127.0.0.1:6443, or 0.0.0.0:6443 with
    /// real containers, which reach it at the node's address]
    #[arg(long, value_name = "IP:PORT")]
    pub listen: Option<std::net::SocketAddr>,
    /// Additional name or address at which clients reach the API server; can be repeated.
    #[arg(long = "name", value_name = "NAME")]
    pub names: Vec<String>,
    /// Number of hollow nodes. [default: 1, or 0 with --disable '*']
    #[arg(long, value_name = "N")]
    pub hollow_nodes: Option<u32>,
    /// CIDR range of pod IP addresses. Hollow pods need a range in 127.0.0.0/8. [default: 127.64.0.0/10, or
    /// 10.244.0.0/16 for real pods]
    #[arg(long, value_name = "RANGE")]
    pub pod_cidr: Option<roles::PodRange>,
    /// CIDR range of the cluster IPs of Services. Two clusters on one machine need different ranges. [default:
    /// 10.96.0.0/16]
    #[arg(long, value_name = "RANGE")]
    pub service_cidr: Option<apiserver::ServiceCidr>,
    #[command(flatten)]
    pub containers: RuntimeArgs,
    #[command(flatten)]
    pub registration: NodeArgs,
    /// File to write the kubeconfig to. An existing file is only overwritten if seaworthy wrote it for this cluster.
    /// [default: kubeconfig in the data directory]
    #[arg(long, value_name = "FILE")]
    pub kubeconfig: Option<String>,
    #[command(flatten)]
    pub restart: RestartArgs,
    #[command(flatten)]
    pub options: OptionArgs,
}

// The flags of every command whose data directory remembers settings.
#[derive(Debug, Default, Args)]
pub struct RestartArgs {
    /// Settings that return to their defaults, such as disable,audit-log-path, or '*' for all. Without this, most
    /// settings that are left out keep their values from the last start. Can be repeated.
    #[arg(long, value_name = "NAMES")]
    pub forget: Vec<String>,
}

/// The container runtime of a node, with its settings.
#[derive(Clone, Debug, Default, Args)]
pub struct RuntimeArgs {
    /// Container runtime: `hollow` to simulate containers, `containerd` to start a containerd for this node, or
    /// unix:///PATH to use the existing runtime that listens on this socket. [default: that of the last start,
    /// initially hollow]
    #[arg(long, value_name = "RUNTIME")]
    pub runtime: Option<String>,
    /// Mirror to pull a registry's images from before trying the registry itself; `*` matches any registry. Can be
    /// repeated.
    #[arg(long = "registry-mirror", value_name = "HOST=URL")]
    pub registry_mirrors: Vec<String>,
    /// PEM file with the CA certificate of a registry; can be repeated.
    #[arg(long = "registry-ca", value_name = "HOST=FILE")]
    pub registry_authorities: Vec<String>,
    /// Image archive written by `docker save`, or a directory of such archives, to import at startup; can be repeated.
    /// Archives may be compressed.
    #[arg(long = "image-archive", value_name = "PATH")]
    pub image_archives: Vec<String>,
    /// TOML file to merge into the configuration of the node's containerd, in version 2 of its format; can be repeated.
    #[arg(long = "containerd-config", value_name = "FILE")]
    pub containerd_configs: Vec<String>,
    /// The kubelet's CredentialProviderConfig, or a directory of such files: programs that log in to registries.
    #[arg(long = "image-credential-provider-config", value_name = "PATH")]
    pub provider_config: Option<String>,
    /// Directory with the programs of the credential providers.
    #[arg(long = "image-credential-provider-bin-dir", value_name = "DIR")]
    pub provider_bin_dir: Option<String>,
    /// Directory for the volumes and logs of real pods. Set it if another agent on this machine uses the default.
    /// [default: /var/lib/kubelet, with logs in /var/log/pods and /var/log/containers]
    #[arg(long, value_name = "DIR")]
    pub root_dir: Option<String>,
    /// Network between the pods of different nodes: `routes` for routes within a network segment and VXLAN otherwise,
    /// `vxlan` for VXLAN alone, or `none` to leave it and NetworkPolicies to a CNI plugin of your own. [default:
    /// routes, or none with unix:///PATH]
    #[arg(long, value_name = "NETWORK")]
    pub pod_network: Option<String>,
    /// Proxy for the addresses and ports of Services: the built-in one, `nftables`, or `none` to leave them to a
    /// network of your own. [default: nftables]
    #[arg(long, value_name = "PROXY")]
    pub service_proxy: Option<String>,
    /// How Services and Ingresses treat pods on a node that this one cannot reach: `avoid` them within seconds, or
    /// `keep` them until the node is not ready, as Kubernetes does. [default: avoid]
    #[arg(long, value_name = "POLICY")]
    pub unreachable_nodes: Option<String>,
    /// CIDR range of proxies in front of Ingresses whose X-Forwarded-* headers are trusted. Can be repeated.
    #[arg(long, value_name = "RANGE")]
    pub ingress_trusted_proxy: Vec<String>,
    /// CIDR range of load balancers in front of Ingresses that send the PROXY protocol. Can be repeated.
    #[arg(long, value_name = "RANGE")]
    pub ingress_proxy_protocol: Vec<String>,
    /// File that gets a line of JSON for each request to an Ingress on this node. At 100 MiB it becomes FILE.1.
    #[arg(long, value_name = "FILE")]
    pub ingress_access_log: Option<String>,
    /// Name servers that cluster DNS queries for an external zone, instead of the node's own. Can be repeated.
    #[arg(long = "stub-zone", value_name = "ZONE=IP,IP")]
    pub stub_zones: Vec<String>,
    /// Field of Kubernetes' KubeletConfiguration, such as maxPods=200, allowedUnsafeSysctls=net.core.*,
    /// evictionHard.memory.available=200Mi, systemReserved.cpu=500m or shutdownGracePeriod=30s. Can be repeated.
    #[arg(long = "node-setting", value_name = "NAME=VALUE")]
    pub node_settings: Vec<String>,
}

const SERVER_EXAMPLES: &str = "\
To found a cluster, give every server the same list of all servers, in the same order. The first server creates the \
cluster's certificate authority and the tokens with which others join, and keeps them in its data directory. Later \
servers need only --join and the token. A server with an empty directory replaces the member of its name, unless \
that still answers.

The data directory remembers the server's name, addresses, CIDR ranges and most other settings. A configuration file \
has the same names as the flags.

Examples:
  Run three servers on one machine, each in its own terminal:
    S=\"--server s1=127.0.0.1:2380,127.0.0.1:6443
       --server s2=127.0.0.1:2480,127.0.0.1:6444
       --server s3=127.0.0.1:2580,127.0.0.1:6445\"
    seaworthy server --name s1 --data-dir ./s1 $S
    seaworthy server --name s2 --data-dir ./s2 $S --token-file ./s1/server-token
    seaworthy server --name s3 --data-dir ./s3 $S --token-file ./s1/server-token
    kubectl --kubeconfig ./s1/kubeconfig get nodes

  Run a single server for nodes with real containers, and add another from a
  second machine:
    seaworthy server --address 10.0.0.11 --pod-cidr 10.244.0.0/16
    seaworthy server --join https://10.0.0.11:6443 --token-file server-token

  Read the configuration from a file, and the token from the environment:
    SEAWORTHY_TOKEN=sw1.server.... seaworthy server \\
      --config /etc/seaworthy/server.toml

Exits with status 0 after SIGTERM or Ctrl-C, 1 after a fatal error, 2 if the arguments are invalid, and 3 if the \
server was removed or its data directory is refused.";

#[derive(Debug, Default, Args)]
pub struct ServerArgs {
    /// Configuration file in TOML. Command-line flags override it.
    #[arg(long, value_name = "FILE")]
    pub config: Option<String>,
    /// Name of this server, as given with --server. [default without --server: the host name]
    #[arg(long, value_name = "NAME")]
    pub name: Option<String>,
    /// Directory for all data; created if absent. [default: $XDG_DATA_HOME/seaworthy-server]
    #[arg(long, value_name = "DIR")]
    pub data_dir: Option<String>,
    /// Name of a server, its address for other servers, and its address for clients. Repeat for every server, including
    /// this one.
    #[arg(long = "server", value_name = "NAME=HOST:PORT,HOST:PORT")]
    pub servers: Vec<String>,
    /// Host of this server, or its addresses for other servers and for clients, instead of --server. A host alone uses
    /// the ports 2380 and 6443. [default with --join: this machine's address]
    #[arg(long, value_name = "HOST|HOST:PORT,HOST:PORT")]
    pub address: Option<String>,
    /// URL of an API server of the cluster to join; can be repeated. Ignored once this server has joined.
    #[arg(long, value_name = "URL")]
    pub join: Vec<String>,
    /// Address to listen on for clients, if it differs from the one given with --server or --address.
    #[arg(long, value_name = "HOST:PORT")]
    pub listen: Option<String>,
    /// Address to listen on for other servers, if it differs from the one given with --server or --address.
    #[arg(long, value_name = "HOST:PORT")]
    pub listen_peer: Option<String>,
    /// Additional name or address at which clients reach this server; can be repeated.
    #[arg(long = "tls-name", value_name = "NAME")]
    pub tls_names: Vec<String>,
    /// CIDR range of pod IP addresses, the same for all servers. Hollow pods need a range in 127.0.0.0/8, real pods one
    /// outside it, such as 10.244.0.0/16. [default: that of the cluster; for a new one 127.64.0.0/10]
    #[arg(long, value_name = "RANGE")]
    pub pod_cidr: Option<String>,
    /// CIDR range of the cluster IPs of Services, the same for all servers and agents. [default: 10.96.0.0/16]
    #[arg(long, value_name = "RANGE")]
    pub service_cidr: Option<String>,
    /// File with the server token, to join existing servers. Or set SEAWORTHY_TOKEN to the token itself.
    #[arg(long, value_name = "FILE")]
    pub token_file: Option<String>,
    /// Newest format of the store's log and snapshots. Keep the previous version's format during a rolling upgrade to
    /// be able to roll back. [default: the latest]
    #[arg(long, value_name = "N")]
    pub store_format: Option<String>,
    #[command(flatten)]
    pub restart: RestartArgs,
    #[command(flatten)]
    pub aws: AwsServerArgs,
    #[command(flatten)]
    pub options: OptionArgs,
}

const AGENT_EXAMPLES: &str = "\
An agent joins through any server that answers, learns the addresses of all servers, and fails over to another when \
one fails. A configuration file has the same names as the flags.

Examples:
  Add a node to the servers from `seaworthy server --help`:
    seaworthy agent --node n1 --data-dir ./n1 --server 127.0.0.1:6443 \\
      --token-file ./s1/agent-token

  Add a node with real containers, to servers that were started with --pod-cidr
  10.244.0.0/16:
    sudo seaworthy agent --node n1 --server 10.0.0.1:6443 \\
      --token-file agent-token --runtime containerd

  Find out first whether the machine can be such a node:
    sudo seaworthy agent --check

Exits with status 0 after SIGTERM or Ctrl-C, 1 after a fatal error, and 2 if the arguments are invalid.";

#[derive(Debug, Default, Args)]
pub struct AgentArgs {
    /// Configuration file in TOML. Command-line flags override it.
    #[arg(long, value_name = "FILE")]
    pub config: Option<String>,
    /// Name of the node. [default with --cloud: the instance's ID]
    #[arg(long, value_name = "NAME")]
    pub node: Option<String>,
    /// Directory for all data; created if absent. [default: $XDG_DATA_HOME/seaworthy-agent]
    #[arg(long, value_name = "DIR")]
    pub data_dir: Option<String>,
    /// Address of an API server; can be repeated.
    #[arg(long = "server", value_name = "HOST:PORT")]
    pub servers: Vec<String>,
    /// IP address of the node. [default: the machine's address, or for a hollow node an address in 127.127.0.0/16
    /// derived from its name]
    #[arg(long, value_name = "IP")]
    pub ip: Option<String>,
    /// File with the agent token, to join the cluster. Or set SEAWORTHY_TOKEN to the token itself.
    #[arg(long, value_name = "FILE")]
    pub token_file: Option<String>,
    /// CIDR range of pod IP addresses. Traffic within it keeps its source address. [default: that of the servers, or
    /// 10.244.0.0/16]
    #[arg(long, value_name = "RANGE")]
    pub pod_cidr: Option<String>,
    /// CIDR range of the cluster IPs of Services. [default: that of the servers, or 10.96.0.0/16]
    #[arg(long, value_name = "RANGE")]
    pub service_cidr: Option<String>,
    #[command(flatten)]
    pub containers: RuntimeArgs,
    #[command(flatten)]
    pub registration: NodeArgs,
    /// Test whether this machine can be a node with real containers, print what is wrong and how to fix it, and exit.
    #[arg(long, conflicts_with = "uninstall")]
    pub check: bool,
    /// Remove the node from this machine: its containers, images, firewall rules, routes and the agent's files. Volumes
    /// stay. The agent must not be running.
    #[arg(long)]
    pub uninstall: bool,
    #[command(flatten)]
    pub restart: RestartArgs,
    #[command(flatten)]
    pub aws: AwsAgentArgs,
}

const USER_DATA_EXAMPLES: &str = "\
All machines get the same file. A machine that has the address of a server becomes this server, and a node as well; \
every other machine becomes a node, named after its host name. The file holds the secrets of a new cluster: whoever \
can read it has full access. Each run of this command makes another cluster.

Examples:
  Three servers and any number of nodes, and a kubeconfig for you:
    seaworthy user-data --server s1=10.0.0.11 --server s2=10.0.0.12 \\
      --server s3=10.0.0.13 \\
      --archive https://example.com/seaworthy-0.2.0-x86_64.tar.gz --sha256 SUM \\
      --kubeconfig ./kubeconfig > user-data

  More nodes for servers that exist, with a file that only lets machines join as
  nodes:
    seaworthy user-data --server s1=10.0.0.11 --token-file agent-token \\
      --archive /opt/seaworthy.tar.gz > user-data";

const USER_DATA_RUNTIME: &str = "\
Container runtime: `containerd` to start a containerd for this node, or unix:///PATH to use the existing runtime that listens on
this socket. [default: containerd]";

#[derive(Debug, Default, Args)]
#[command(mut_arg("runtime", |arg| arg.help(USER_DATA_RUNTIME)))]
pub struct UserDataArgs {
    /// Name and IPv4 address of a server; repeat for every server.
    #[arg(long = "server", value_name = "NAME=IP", required = true)]
    pub servers: Vec<String>,
    /// URL of the release archive, or its path if it is already on the machines. [default: use the installed program]
    #[arg(long, value_name = "URL")]
    pub archive: Option<String>,
    /// SHA-256 checksum of the archive, which a URL requires.
    #[arg(long, value_name = "SUM")]
    pub sha256: Option<String>,
    /// Run no pods on the servers.
    #[arg(long)]
    pub dedicated_servers: bool,
    /// File with an agent token of existing servers. All machines become nodes of their cluster.
    #[arg(long, value_name = "FILE")]
    pub token_file: Option<String>,
    /// File to write the new cluster's kubeconfig to; it must not exist.
    #[arg(long, value_name = "FILE", conflicts_with = "token_file")]
    pub kubeconfig: Option<String>,
    /// Additional name or address at which clients reach the servers; can be repeated.
    #[arg(long = "tls-name", value_name = "NAME")]
    pub tls_names: Vec<String>,
    /// CIDR range of pod IP addresses. [default: 10.244.0.0/16]
    #[arg(long, value_name = "RANGE")]
    pub pod_cidr: Option<roles::PodRange>,
    /// CIDR range of the cluster IPs of Services. [default: 10.96.0.0/16]
    #[arg(long, value_name = "RANGE")]
    pub service_cidr: Option<apiserver::ServiceCidr>,
    /// Label of all nodes; can be repeated. Labels of a single machine can be in its file /etc/seaworthy/node-labels.
    #[arg(long = "node-label", value_name = "KEY=VALUE")]
    pub node_labels: Vec<String>,
    /// Taint of all nodes; can be repeated.
    #[arg(long = "node-taint", value_name = "KEY[=VALUE]:EFFECT")]
    pub node_taints: Vec<String>,
    /// Set to `external` if a cloud controller manager initializes the Nodes and sets their addresses.
    #[arg(long, value_name = "external")]
    pub cloud_provider: Option<String>,
    #[command(flatten)]
    pub containers: RuntimeArgs,
}

const RESET_EXAMPLES: &str = "\
Real containers and their containerd keep running after the process that started them exits. This command stops \
both, and keeps images and all other data: when you start the cluster again, it recreates the containers of its \
pods. To remove the cluster for good, delete the data directory afterwards, which also has its snapshots.

Examples:
  sudo seaworthy reset
  sudo seaworthy reset --data-dir ./n1";

const KUBECONFIG_EXAMPLES: &str = "\
The certificate is valid for one year and cannot be revoked. What the user may do is up to the roles that are bound \
to the name or to the group; the command says which these are. Members of the group system:masters may do anything. \
The administrator's kubeconfig is already in the data directory.

Examples:
  seaworthy kubeconfig --user ann --group developers > ann.kubeconfig
  seaworthy kubeconfig --data-dir ./s1 --server cluster.example:6443 \\
    --user ann --group system:masters";

#[derive(Debug, Args)]
pub struct KubeconfigArgs {
    /// Data directory of `up` or of a server. [default: that of `up` if it exists, else as for `status`]
    #[arg(long, value_name = "DIR")]
    pub data_dir: Option<String>,
    /// Address of the API server. [default: that of the data directory's server]
    #[arg(long, value_name = "HOST:PORT")]
    pub server: Option<String>,
    /// Name of the user.
    #[arg(long, value_name = "NAME")]
    pub user: String,
    /// Group of the user.
    #[arg(long, value_name = "GROUP")]
    pub group: Option<String>,
}

const STORE_EXAMPLES: &str = "\
Give every member the same list of all members, in the same order. A member listens on the addresses in its own \
entry.

Examples:
  Run three members on one machine, each in its own terminal:
    M=\"--member s1=127.0.0.1:2380,127.0.0.1:2379
       --member s2=127.0.0.1:2480,127.0.0.1:2479
       --member s3=127.0.0.1:2580,127.0.0.1:2579\"
    seaworthy store --name s1 --data-dir ./s1 $M
    seaworthy store --name s2 --data-dir ./s2 $M
    seaworthy store --name s3 --data-dir ./s3 $M

  Listen on other addresses than those that clients and members connect to, and
  log in JSON:
    seaworthy store --name s1 --data-dir /var/lib/seaworthy \\
      --listen-peer 0.0.0.0:2380 --listen-client 0.0.0.0:2379 \\
      --member 1:s1=a.example:2380,a.example:2379 \\
      --member 2:s2=b.example:2380,b.example:2379 \\
      --member 3:s3=c.example:2380,c.example:2379 --log-format json

Exits with status 0 after SIGTERM or Ctrl-C, 1 after a fatal error, and 2 if the arguments are invalid.";

#[derive(Debug, Args)]
pub struct StoreArgs {
    /// Name of this member, as given with --member.
    #[arg(long, value_name = "NAME")]
    pub name: String,
    /// Directory for this member's log and snapshots; created if absent.
    #[arg(long, value_name = "DIR")]
    pub data_dir: String,
    /// Name of a member, its address for other members, and its address for clients. Repeat for every member, including
    /// this one. Members without IDs are numbered in this order.
    #[arg(long = "member", value_name = "[ID:]NAME=HOST:PORT,HOST:PORT", required = true)]
    pub members: Vec<String>,
    /// Address to listen on for other members, if it differs from the one given with --member.
    #[arg(long, value_name = "HOST:PORT")]
    pub listen_peer: Option<String>,
    /// Address to listen on for clients, if it differs from the one given with --member.
    #[arg(long, value_name = "HOST:PORT")]
    pub listen_client: Option<String>,
    /// Number of applied entries between two snapshots.
    #[arg(long, value_name = "N", default_value_t = 10_000)]
    pub snapshot_entries: u64,
    /// Maximum size of all keys and values in bytes. Above it, the store only accepts requests that free space.
    /// [default: about a quarter of the memory, at most 8 GiB]
    #[arg(long, value_name = "BYTES")]
    pub quota_bytes: Option<u64>,
    /// Compact history that is older than this; 0 keeps it until `kv compact` is run.
    #[arg(long, value_name = "SECONDS", default_value_t = 300)]
    pub compact_after: u64,
    /// Newest format of the log and snapshots. Keep the previous version's format during a rolling upgrade to be able
    /// to roll back.
    #[arg(long, value_name = "N", default_value_t = Format::LATEST)]
    pub store_format: Format,
}

const KV_EXAMPLES: &str = "\
Examples:
  seaworthy kv \\
    --endpoints 127.0.0.1:2379,127.0.0.1:2479,127.0.0.1:2579 put color blue
  seaworthy kv get color
  seaworthy kv get --prefix /registry/
  seaworthy kv watch --prefix /registry/ --revision 42
  seaworthy kv compact
  seaworthy kv status";

#[derive(Debug, Args)]
pub struct KvArgs {
    /// Client addresses of the store's members.
    #[arg(long, global = true, value_delimiter = ',', default_value = "127.0.0.1:2379", value_name = "HOST:PORT,...")]
    pub endpoints: Vec<String>,
    #[command(subcommand)]
    pub command: KvCommand,
}

#[derive(Debug, Subcommand)]
pub enum KvCommand {
    /// Set a key.
    Put {
        /// Key to set.
        key: String,
        /// New value.
        value: String,
    },
    /// Read a key, or all keys with a prefix.
    Get {
        /// Key to read.
        key: String,
        /// Read all keys that begin with KEY.
        #[arg(long)]
        prefix: bool,
        /// Revision to read; 0 for the latest.
        #[arg(long, default_value_t = 0)]
        revision: i64,
    },
    /// Delete a key, or all keys with a prefix.
    Delete {
        /// Key to delete.
        key: String,
        /// Delete all keys that begin with KEY.
        #[arg(long)]
        prefix: bool,
        /// Accept the empty prefix, which deletes everything.
        #[arg(long, requires = "prefix")]
        force: bool,
    },
    /// Print changes as they happen, until interrupted.
    Watch {
        /// Key to watch.
        key: String,
        /// Watch all keys that begin with KEY.
        #[arg(long)]
        prefix: bool,
        /// First revision to print; 0 for changes from now on.
        #[arg(long, default_value_t = 0)]
        revision: i64,
    },
    /// Compact history, which frees the space of overwritten and deleted values.
    Compact {
        /// Oldest revision that stays readable; 0 for the current one.
        #[arg(default_value_t = 0)]
        revision: i64,
    },
    /// Show the status of each member.
    Status,
}

/// Format of the logs.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum LogFormat {
    /// Human-readable text.
    Human,
    /// One JSON object per line.
    Json,
}
