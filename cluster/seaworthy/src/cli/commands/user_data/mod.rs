//! `seaworthy user-data`: a cloud-init file with which new machines become a cluster at their first boot.
//!
//! ```text
//! flags ─▶ Plan ─▶ cloud-config ── cloud-init writes its files and runs first-boot.sh ─▶ packages, archive,
//!          PreparedCluster ─┘                                                            /etc/seaworthy, units
//! ```
//!
//! All machines get the same file. The script determines from a machine's addresses whether it is a server. User input
//! appears only in files that the script copies or reads as values, never in its code.
//!
//! **Invariant:** the file fits into the user data of EC2, which has 16 KiB (`the_file_is_valid_and_fits`).

use crate::cli::args::containers::Containers;
use crate::cli::args::node::NodeArgs;
use crate::cli::args::{RuntimeArgs, UserDataArgs, node_labels};
use crate::cli::console::say;
use crate::pki::join::JoinToken;
use crate::pki::kubeconfig;
use crate::server::prepared::PreparedCluster;
use roles::PodRange;
use rt::time::Timestamp;
use serde::Serialize;
use std::fmt::Write;
use std::net::{IpAddr, Ipv4Addr};

#[cfg(test)]
mod tests;

/// The script that makes a machine a server or a node.
const SCRIPT: &str = include_str!("first-boot.sh");
/// Directory of the script and its input files. Must match the path in the script.
const DIR: &str = "/etc/seaworthy/first-boot";
/// Port for other servers, and port for clients.
const PORTS: [u16; 2] = [2380, 6443];
/// Number of digits of a SHA-256 checksum.
const CHECKSUM_DIGITS: usize = 64;

/// Header of the file. cloud-init recognizes the format by its first line.
const HEAD: &str = "#cloud-config
# Makes new machines servers and nodes of a Seaworthy cluster.";
const SECRET_CLUSTER: &str = "# Secret: whoever can read this has full access to the cluster.";
const SECRET_TOKEN: &str = "# Secret: whoever can read this can add nodes to the cluster.";

/// The secrets that the machines get.
#[derive(Debug)]
enum Access {
    /// The secrets of a new cluster.
    New(Box<PreparedCluster>),
    /// The agent token, to join existing servers.
    Join(JoinToken),
}

/// The validated contents of the file, apart from secrets.
#[derive(Debug)]
struct Plan {
    servers: Vec<(String, Ipv4Addr)>,
    archive: String,
    sha256: String,
    servers_are_nodes: bool,
    /// Settings of the servers and of the agents, in the form of their configuration files.
    server_settings: String,
    node_settings: String,
    node_labels: Vec<String>,
}

/// A cloud-config.
#[derive(Serialize)]
struct CloudConfig {
    write_files: Vec<File>,
    runcmd: Vec<[&'static str; 2]>,
}

/// A file that cloud-init writes.
#[derive(Serialize)]
struct File {
    path: String,
    permissions: &'static str,
    content: String,
}

/// Prints the file, and writes the kubeconfig of a new cluster if its path is given; `read` reads a file with a token.
///
/// # Errors
/// Returns a one-sentence message if an argument is invalid or the output cannot be written.
pub async fn print(args: UserDataArgs, read: impl Fn(&str) -> Result<String, String>) -> Result<(), String> {
    let plan = plan(&args)?;
    let access = match &args.token_file {
        Some(path) => Access::Join(agent_token(path, &read(path)?)?),
        None => {
            let cluster = PreparedCluster::create(Timestamp::now()).map_err(|error| error.to_string())?;
            Access::New(Box::new(cluster))
        }
    };
    if let (Some(path), Access::New(cluster), Some((_, ip))) = (&args.kubeconfig, &access, plan.servers.first()) {
        let text = cluster.kubeconfig(&format!("{ip}:{}", PORTS[1]));
        kubeconfig::require_same_cluster(path, &text).await.map_err(|error| error.to_string())?;
        kubeconfig::write(path, &text).await.map_err(|error| error.to_string())?;
    }
    say(cloud_config(&plan, &access)?.trim_end()).map_err(|error| error.to_string())
}

fn agent_token(path: &str, text: &str) -> Result<JoinToken, String> {
    let token: JoinToken = text.parse().map_err(|error| format!("{path}: {error}"))?;
    if token.role != crate::pki::join::Role::Agent {
        return Err(format!("{path} has the token of servers; copy agent-token from a server's data directory"));
    }
    Ok(token)
}

/// Checks the arguments.
fn plan(args: &UserDataArgs) -> Result<Plan, String> {
    let servers: Vec<(String, Ipv4Addr)> = args.servers.iter().map(|text| server(text)).collect::<Result<_, _>>()?;
    for (place, (name, ip)) in servers.iter().enumerate() {
        if servers[..place].iter().any(|(other, its)| other == name || its == ip) {
            return Err(format!("server {name}={ip} has the name or the address of another one"));
        }
    }
    let pods = args.pod_cidr.unwrap_or(PodRange::real());
    if pods.is_hollow() {
        return Err(format!("--pod-cidr {pods} is for hollow pods; choose a range outside 127.0.0.0/8"));
    }
    let runtime = args.containers.runtime.clone().unwrap_or_else(|| "containerd".to_owned());
    if runtime == "hollow" {
        return Err("machines with hollow containers need no user data; choose another --runtime".to_owned());
    }
    let containers = RuntimeArgs { runtime: Some(runtime), ..args.containers.clone() };
    Containers::of(containers.clone()).config()?;
    for text in &args.node_labels {
        node_labels::parse(text)?;
    }
    if let Some(name) = args.tls_names.iter().find(|name| !is_host(name)) {
        return Err(format!("--tls-name {name:?} is neither a host name nor an IP address"));
    }
    let (archive, sha256) = archive(args)?;
    let addresses =
        |ports: &[u16], ip: &Ipv4Addr| ports.iter().map(|port| format!("{ip}:{port}")).collect::<Vec<_>>().join(",");
    let named = servers.iter().map(|(name, ip)| format!("{name}={}", addresses(&PORTS, ip))).collect();
    let apis = servers.iter().map(|(_, ip)| addresses(&PORTS[1..], ip)).collect();
    let ranges = [("pod-cidr", pods.to_string()), ("service-cidr", args.service_cidr.unwrap_or_default().to_string())];
    Ok(Plan {
        servers_are_nodes: !args.dedicated_servers,
        server_settings: settings(&ranges, &[("server", named), ("tls-name", args.tls_names.clone())]),
        node_settings: settings(&ranges, &[("server", apis)])
            + &runtime_settings_toml(containers)?
            + &node_settings_toml(args)?,
        node_labels: args.node_labels.clone(),
        servers,
        archive,
        sha256,
    })
}

/// Parses `NAME=IP`. The name becomes that of a node if the machine has none.
fn server(text: &str) -> Result<(String, Ipv4Addr), String> {
    let form = || format!("server {text:?} is not of the form NAME=IP, such as s1=10.0.0.11");
    let (name, ip) = text.split_once('=').ok_or_else(form)?;
    if let Some(wrong) = api::names::dns1123_label(name).into_iter().next() {
        return Err(format!("server {text:?}: {wrong}"));
    }
    let ip: Ipv4Addr = ip.parse().map_err(|_| form())?;
    if ip.is_loopback() || ip.is_unspecified() {
        return Err(format!("server {text:?}: other machines cannot reach this address"));
    }
    Ok((name.to_owned(), ip))
}

fn is_host(name: &str) -> bool {
    name.parse::<IpAddr>().is_ok() || api::names::dns1123_subdomain(name).is_empty()
}

/// Returns the archive's URL or path and its checksum, which are empty if there are none.
fn archive(args: &UserDataArgs) -> Result<(String, String), String> {
    let (archive, sum) = (args.archive.clone().unwrap_or_default(), args.sha256.clone().unwrap_or_default());
    if archive.is_empty() {
        let without = |_| "--sha256 is the checksum of an archive; set --archive too".to_owned();
        return Some(sum).filter(String::is_empty).map(|sum| (archive, sum)).ok_or(()).map_err(without);
    }
    let is_url = ["https://", "http://"].iter().any(|scheme| archive.starts_with(scheme));
    if !is_url && !archive.starts_with('/') || archive.contains(char::is_control) {
        return Err(format!("archive {archive:?} is neither a URL nor the absolute path of a file on the machines"));
    }
    if is_url && sum.is_empty() {
        return Err(
            "an archive from a URL needs its checksum: set --sha256 to what `sha256sum` prints for it".to_owned()
        );
    }
    if !sum.is_empty() && (sum.len() != CHECKSUM_DIGITS || !sum.bytes().all(|byte| byte.is_ascii_hexdigit())) {
        return Err(format!("{sum:?} is not a SHA-256 checksum, which has {CHECKSUM_DIGITS} hexadecimal digits"));
    }
    Ok((archive, sum.to_lowercase()))
}

/// Returns the settings of the Nodes, apart from their labels.
fn node_settings_toml(args: &UserDataArgs) -> Result<String, String> {
    let (node_taints, cloud_provider) = (args.node_taints.clone(), args.cloud_provider.clone());
    let cloud = cloud_provider.clone().map(|name| ("cloud-provider", name));
    let text = settings(cloud.as_slice(), &[("node-taint", node_taints.clone())]);
    let node = NodeArgs { node_taints, cloud_provider, ..NodeArgs::default() };
    node.registration(&mut <_>::default()).map(|_| text)
}

/// Returns the settings of the container runtime.
fn runtime_settings_toml(containers: RuntimeArgs) -> Result<String, String> {
    let RuntimeArgs {
        runtime,
        registry_mirrors,
        registry_authorities,
        image_archives,
        containerd_configs,
        provider_config,
        provider_bin_dir,
        root_dir,
        pod_network,
        service_proxy,
        unreachable_nodes,
        ingress_trusted_proxy,
        ingress_proxy_protocol,
        ingress_access_log,
        stub_zones,
        node_settings,
    } = containers;
    let authorities = registry_authorities.iter().filter_map(|text| text.split_once('=')).map(|(_, file)| file);
    let paths = image_archives.iter().chain(&containerd_configs).chain(&provider_config).chain(&provider_bin_dir);
    for path in authorities.chain(paths.chain(&root_dir).chain(&ingress_access_log).map(String::as_str)) {
        if !path.starts_with('/') {
            return Err(format!("{path:?} has to be the absolute path of a file or directory on the machines"));
        }
    }
    let single = [
        ("runtime", runtime),
        ("root-dir", root_dir),
        ("pod-network", pod_network),
        ("service-proxy", service_proxy),
        ("unreachable-nodes", unreachable_nodes),
        ("ingress-access-log", ingress_access_log),
        ("image-credential-provider-config", provider_config),
        ("image-credential-provider-bin-dir", provider_bin_dir),
    ];
    let single: Vec<(&str, String)> = single.into_iter().filter_map(|(name, value)| Some((name, value?))).collect();
    let lists = [
        ("registry-mirror", registry_mirrors),
        ("registry-ca", registry_authorities),
        ("image-archive", image_archives),
        ("containerd-config", containerd_configs),
        ("ingress-trusted-proxy", ingress_trusted_proxy),
        ("ingress-proxy-protocol", ingress_proxy_protocol),
        ("stub-zone", stub_zones),
        ("node-setting", node_settings),
    ];
    Ok(settings(&single, &lists))
}

/// Returns the lines of a configuration file. Omits empty lists.
fn settings(single: &[(&str, String)], lists: &[(&str, Vec<String>)]) -> String {
    let value = |text: &String| toml::Value::String(text.clone());
    let single = single.iter().map(|(name, text)| (name, value(text)));
    let lists = lists.iter().filter(|(_, values)| !values.is_empty());
    let lists = lists.map(|(name, values)| (name, toml::Value::Array(values.iter().map(value).collect())));
    single.chain(lists).map(|(name, value)| format!("{name} = {value}\n")).collect()
}

fn cloud_config(plan: &Plan, access: &Access) -> Result<String, String> {
    let file = |name: &str, content: String| File { path: format!("{DIR}/{name}"), permissions: "0600", content };
    let mut files = vec![
        file("first-boot.sh", SCRIPT.to_owned()),
        file("node.toml", plan.node_settings.clone()),
        file("node-labels", plan.node_labels.iter().map(|label| format!("{label}\n")).collect()),
    ];
    let (servers, token, secret) = match access {
        Access::New(cluster) => {
            files.push(file("server.toml", plan.server_settings.clone()));
            files.push(file("server.env", format!("SEAWORTHY_SECRETS={cluster}\n")));
            let token = cluster.agent_token().map_err(|error| error.to_string())?;
            (plan.servers.as_slice(), token.to_string(), SECRET_CLUSTER)
        }
        Access::Join(token) => (&[][..], token.to_string(), SECRET_TOKEN),
    };
    files.push(file("node.env", format!("SEAWORTHY_TOKEN={token}\n")));
    files.push(file("settings", variables(plan, servers)));
    let config = CloudConfig { write_files: files, runcmd: vec![["sh", "/etc/seaworthy/first-boot/first-boot.sh"]] };
    let config = serde_json::to_value(config).map_err(|error| error.to_string())?;
    Ok(format!("{HEAD}\n{secret}\n{}", api::yaml::write(&config)))
}

/// Returns the variables that the script reads.
fn variables(plan: &Plan, servers: &[(String, Ipv4Addr)]) -> String {
    let servers: Vec<String> = servers.iter().map(|(name, ip)| format!("{name}={ip}")).collect();
    let are_nodes = if plan.servers_are_nodes { "yes" } else { "" };
    let all = [
        ("archive", plan.archive.as_str()),
        ("sha256", &plan.sha256),
        ("servers", &servers.join(" ")),
        ("servers_are_nodes", are_nodes),
    ];
    let mut text = String::new();
    for (name, value) in all {
        // Within single quotes, a shell treats everything but a single quote literally.
        let _ = writeln!(text, "{name}='{}'", value.replace('\'', r"'\''"));
    }
    text
}
