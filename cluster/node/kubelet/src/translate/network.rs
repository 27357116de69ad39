//! Host names, DNS settings and host ports of pods.

use crate::config::AgentConfig;
use crate::runtime::{Dns, HostPort};
use api::ObjectExt;
use api::core::v1::{HostAlias, Pod, PodDNSConfigOption};
use std::fmt::Write;
use std::net::IpAddr;

/// The kernel's length limit for host names.
const MAX_HOSTNAME: usize = 64;
/// Length limit of a label in a DNS name. A pod's own name is cut to this length.
const MAX_LABEL: usize = 63;
/// Maximum number of name servers that a resolver asks.
const MAX_SERVERS: usize = 3;
/// Maximum number of search domains of a pod, as in Kubernetes.
const MAX_SEARCHES: usize = 32;
/// Largest length of all search domains together, as in Kubernetes.
const MAX_SEARCH_CHARS: usize = 2048;
/// Option that makes resolvers try names of Services before names of the outside world.
const CLUSTER_OPTION: &str = "ndots:5";

/// The name of a pod in its own network.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct HostNames {
    /// First part of the name.
    pub(crate) host: String,
    /// Rest of the name, if the pod has a subdomain.
    pub(crate) domain: Option<String>,
}

impl HostNames {
    /// Returns the name of a pod and its `subdomain`.
    pub(crate) fn of(pod: &Pod, node: &AgentConfig) -> HostNames {
        let spec = pod.spec.as_ref();
        let some = |text: Option<&String>| text.filter(|text| !text.is_empty()).cloned();
        if let Some(host) = some(spec.and_then(|spec| spec.hostname_override.as_ref())) {
            return HostNames { host, domain: None };
        }
        let mut host = some(spec.and_then(|spec| spec.hostname.as_ref())).unwrap_or_else(|| pod.name().to_owned());
        if host.len() > MAX_LABEL {
            host.truncate(host.floor_char_boundary(MAX_LABEL));
            host.truncate(host.trim_end_matches(['-', '.']).len());
        }
        let subdomain = some(spec.and_then(|spec| spec.subdomain.as_ref()));
        let cluster = &node.containers.cluster_domain;
        let domain = subdomain.map(|subdomain| format!("{subdomain}.{}.svc.{cluster}", pod.namespace()));
        HostNames { host, domain }
    }

    /// Returns the name that `hostname` prints in the pod.
    ///
    /// # Errors
    /// Fails if the pod asks for its full name, and that is too long for the kernel.
    pub(crate) fn kernel(&self, pod: &Pod) -> Result<String, String> {
        let full = pod.spec.as_ref().and_then(|spec| spec.set_hostname_as_fqdn) == Some(true);
        let Some(domain) = self.domain.as_ref().filter(|_| full) else { return Ok(self.host.clone()) };
        let name = format!("{}.{domain}", self.host);
        if name.len() > MAX_HOSTNAME {
            return Err(format!(
                "failed to construct FQDN from pod hostname and cluster domain, FQDN {name} is too long \
                 ({MAX_HOSTNAME} characters is the max, {} characters requested)",
                name.len()
            ));
        }
        Ok(name)
    }
}

/// Parses `/etc/resolv.conf`. As in the system's resolver, only the last line of searches counts. Domains lose their
/// final dot and `.` is dropped, as by the kubelet, because it breaks lookups with musl.
pub(crate) fn resolver(text: &str) -> Dns {
    let mut dns = Dns::default();
    for line in text.lines() {
        let mut words = line.split_whitespace().map(str::to_owned);
        match words.next().as_deref() {
            Some("nameserver") => dns.servers.extend(words.next()),
            Some("search" | "domain") => {
                let domains = words.map(|word| word.trim_end_matches('.').to_owned());
                dns.searches = domains.filter(|domain| !domain.is_empty()).collect();
            }
            Some("options") => words.for_each(|option| set(&mut dns.options, option)),
            Some(_) | None => {}
        }
    }
    dns
}

/// Returns whether all name servers are systemd's stub resolver, which serves only the node itself.
pub(crate) fn is_stub(dns: &Dns) -> bool {
    !dns.servers.is_empty() && dns.servers.iter().all(|server| server == "127.0.0.53" || server == "127.0.0.54")
}

/// Returns the content of a pod's `/etc/resolv.conf`, from its policy and its own settings; `node` has the node's
/// settings. Also returns messages about what had to be left out.
pub(crate) fn dns(pod: &Pod, config: &AgentConfig, node: &Dns) -> (Dns, Vec<String>) {
    let spec = pod.spec.as_ref();
    let host_network = spec.and_then(|spec| spec.host_network) == Some(true);
    let policy = spec.and_then(|spec| spec.dns_policy.as_deref()).unwrap_or("ClusterFirst");
    let servers = &config.containers.cluster_dns;
    let cluster = match policy {
        "ClusterFirstWithHostNet" => true,
        "None" | "Default" => false,
        _ => !host_network,
    };
    let mut dns = match policy {
        "None" => Dns::default(),
        _ if cluster && !servers.is_empty() => {
            let domain = &config.containers.cluster_domain;
            let mut searches =
                vec![format!("{}.svc.{domain}", pod.namespace()), format!("svc.{domain}"), domain.clone()];
            extend(&mut searches, &node.searches);
            Dns {
                servers: servers.iter().map(IpAddr::to_string).collect(),
                searches,
                options: vec![CLUSTER_OPTION.to_owned()],
            }
        }
        _ => node.clone(),
    };
    if let Some(own) = spec.and_then(|spec| spec.dns_config.as_ref()) {
        extend(&mut dns.servers, own.nameservers.as_deref().unwrap_or_default());
        extend(&mut dns.searches, own.searches.as_deref().unwrap_or_default());
        own.options.iter().flatten().for_each(|option| set(&mut dns.options, format_option(option)));
    }
    let left_out = bound(&mut dns);
    (dns, left_out)
}

/// Appends the strings that are not in `all` yet.
fn extend(all: &mut Vec<String>, more: &[String]) {
    for one in more {
        if !all.contains(one) {
            all.push(one.clone());
        }
    }
}

/// Returns an option as `resolv.conf` has it.
fn format_option(option: &PodDNSConfigOption) -> String {
    let name = option.name.as_deref().unwrap_or_default();
    match option.value.as_deref() {
        Some(value) if !value.is_empty() => format!("{name}:{value}"),
        Some(_) | None => name.to_owned(),
    }
}

/// Sets an option, and replaces one of the same name.
fn set(options: &mut Vec<String>, option: String) {
    match options.iter_mut().find(|known| known.split(':').next() == option.split(':').next()) {
        Some(known) => *known = option,
        None => options.push(option),
    }
}

/// Truncates the settings to the limits of resolvers. Returns Kubernetes' messages about that.
fn bound(dns: &mut Dns) -> Vec<String> {
    let mut left_out = Vec::new();
    if dns.servers.len() > MAX_SERVERS {
        dns.servers.truncate(MAX_SERVERS);
        left_out.push(format!(
            "Nameserver limits were exceeded, some nameservers have been omitted, the applied nameserver line is: {}",
            dns.servers.join(" ")
        ));
    }
    let before = dns.searches.len();
    dns.searches.truncate(MAX_SEARCHES);
    while dns.searches.join(" ").len() > MAX_SEARCH_CHARS {
        dns.searches.pop();
    }
    if dns.searches.len() < before {
        left_out.push(format!(
            "Search Line limits were exceeded, some search paths have been omitted, the applied search line is: {}",
            dns.searches.join(" ")
        ));
    }
    left_out
}

/// Returns the `/etc/hosts` of a pod with its own network.
pub(crate) fn hosts(pod: &Pod, ips: &[IpAddr], names: &HostNames) -> String {
    let mut hosts = "# Kubernetes-managed hosts file.\n\
                     127.0.0.1\tlocalhost\n\
                     ::1\tlocalhost ip6-localhost ip6-loopback\n\
                     fe00::0\tip6-localnet\n\
                     fe00::0\tip6-mcastprefix\n\
                     fe00::1\tip6-allnodes\n\
                     fe00::2\tip6-allrouters\n"
        .to_owned();
    let host = &names.host;
    let own = names.domain.as_ref().map_or_else(|| host.clone(), |domain| format!("{host}.{domain}\t{host}"));
    for ip in ips {
        // Writing to a string cannot fail.
        let _ = writeln!(hosts, "{ip}\t{own}");
    }
    hosts + &aliases(pod)
}

/// Returns the `/etc/hosts` of a pod that has host aliases in the node's network; `node` is the node's file.
pub(crate) fn node_hosts(pod: &Pod, node: &str) -> String {
    format!("# Kubernetes-managed hosts file (host network).\n{node}{}", aliases(pod))
}

fn aliases(pod: &Pod) -> String {
    let aliases = pod.spec.as_ref().and_then(|spec| spec.host_aliases.as_deref()).unwrap_or_default();
    if aliases.is_empty() {
        return String::new();
    }
    let line =
        |alias: &HostAlias| format!("{}\t{}\n", alias.ip, alias.hostnames.as_deref().unwrap_or_default().join("\t"));
    format!("\n# Entries added by HostAliases.\n{}", aliases.iter().map(line).collect::<String>())
}

/// Returns the ports of the node that are forwarded to a pod with its own network.
pub(crate) fn host_ports(pod: &Pod) -> Vec<HostPort> {
    let containers = crate::pod::containers(pod).into_iter().filter(|named| named.kind != crate::pod::Kind::Init);
    let ports = containers.flat_map(|named| named.container.ports.iter().flatten()).filter_map(|port| {
        Some(HostPort {
            protocol: port.protocol.clone().unwrap_or_else(|| "TCP".to_owned()),
            container_port: u16::try_from(port.container_port).ok()?,
            host_port: u16::try_from(port.host_port?).ok().filter(|port| *port > 0)?,
            host_ip: port.host_ip.clone().unwrap_or_default(),
        })
    });
    ports.collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use api::ObjectMeta;
    use api::core::v1::{PodDNSConfig, PodSpec};
    use expect_test::{Expect, expect};

    fn node() -> AgentConfig {
        AgentConfig::new("n", "10.0.0.1".parse().unwrap(), "data")
    }

    fn pod(name: &str, spec: PodSpec) -> Pod {
        let metadata =
            ObjectMeta { name: Some(name.to_owned()), namespace: Some("d".to_owned()), ..ObjectMeta::default() };
        Pod { metadata, spec: Some(spec), status: None }
    }

    /// Checks the names of a pod. Possible words are `host=`, `sub=`, `override=` and `full`.
    fn check_names(name: &str, words: &str, expect: Expect) {
        let mut spec = PodSpec::default();
        for word in words.split_whitespace() {
            match word.split_once('=') {
                Some(("host", value)) => spec.hostname = Some(value.to_owned()),
                Some(("sub", value)) => spec.subdomain = Some(value.to_owned()),
                Some(("override", value)) => spec.hostname_override = Some(value.to_owned()),
                _ => spec.set_hostname_as_fqdn = Some(true),
            }
        }
        let pod = pod(name, spec);
        let names = HostNames::of(&pod, &node());
        let kernel = names.kernel(&pod).unwrap_or_else(|error| error);
        let hosts = hosts(&pod, &["10.1.0.2".parse().unwrap()], &names);
        expect.assert_eq(&format!("{kernel}: {}", hosts.lines().last().unwrap().replace('\t', " ")));
    }

    #[test]
    fn names_follow_from_the_spec() {
        check_names("a", "", expect!["a: 10.1.0.2 a"]);
        check_names("a", "host=b sub=s", expect!["b: 10.1.0.2 b.s.d.svc.cluster.local b"]);
        check_names("a", "sub=s full", expect!["a.s.d.svc.cluster.local: 10.1.0.2 a.s.d.svc.cluster.local a"]);
        check_names("a", "host=b sub=s override=x.example.com", expect!["x.example.com: 10.1.0.2 x.example.com"]);
        check_names(
            &format!("{}-b", "a".repeat(62)),
            "",
            expect![
                "aaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaa: 10.1.0.2 aaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaa"
            ],
        );
        check_names(
            &"a".repeat(50),
            "sub=s full",
            expect![
                "failed to construct FQDN from pod hostname and cluster domain, FQDN aaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaa.s.d.svc.cluster.local is too long (64 characters is the max, 72 characters requested): 10.1.0.2 aaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaa.s.d.svc.cluster.local aaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaa"
            ],
        );
    }

    /// Checks the DNS settings of a pod. `own` is `SERVERS/SEARCHES/OPTIONS`, each separated by commas.
    fn check_dns(policy: &str, cluster: bool, own: &str, expect: Expect) {
        let list = |text: &str| text.split(',').filter(|it| !it.is_empty()).map(str::to_owned).collect::<Vec<_>>();
        let mut parts = own.split('/').map(list);
        let option = |text: String| {
            let (name, value) = text.split_once(':').map_or((text.as_str(), None), |(name, value)| (name, Some(value)));
            PodDNSConfigOption { name: Some(name.to_owned()), value: value.map(str::to_owned) }
        };
        let own = PodDNSConfig {
            nameservers: parts.next(),
            searches: parts.next(),
            options: parts.next().map(|options| options.into_iter().map(option).collect()),
        };
        let (policy, host_network) = (policy.trim_start_matches("host:"), policy.starts_with("host:"));
        let spec = PodSpec {
            dns_policy: Some(policy.to_owned()),
            host_network: Some(host_network),
            dns_config: Some(own),
            ..PodSpec::default()
        };
        let mut config = node();
        config.containers.cluster_dns = if cluster { vec!["10.96.0.10".parse().unwrap()] } else { Vec::new() };
        let node = resolver("# theirs\nnameserver 1.1.1.1\nsearch old\nsearch corp lan\noptions timeout:2 ndots:1\n");
        let (dns, left_out) = dns(&pod("a", spec), &config, &node);
        let left_out: Vec<&str> = left_out.iter().filter_map(|text| text.split(' ').next()).collect();
        let parts = [dns.servers, dns.searches, dns.options].map(|words| words.join(","));
        expect.assert_eq(&format!("{} {left_out:?}", parts.join("/")));
    }

    #[test]
    fn the_resolver_follows_from_policy_and_settings() {
        check_dns("ClusterFirst", false, "", expect!["1.1.1.1/corp,lan/timeout:2,ndots:1 []"]);
        check_dns(
            "ClusterFirst",
            true,
            "",
            expect!["10.96.0.10/d.svc.cluster.local,svc.cluster.local,cluster.local,corp,lan/ndots:5 []"],
        );
        check_dns("host:ClusterFirst", true, "", expect!["1.1.1.1/corp,lan/timeout:2,ndots:1 []"]);
        check_dns(
            "host:ClusterFirstWithHostNet",
            true,
            "",
            expect!["10.96.0.10/d.svc.cluster.local,svc.cluster.local,cluster.local,corp,lan/ndots:5 []"],
        );
        check_dns(
            "Default",
            true,
            "1.1.1.1,2.2.2.2/lan,more/ndots:3,rotate",
            expect!["1.1.1.1,2.2.2.2/corp,lan,more/timeout:2,ndots:3,rotate []"],
        );
        check_dns(
            "None",
            true,
            "1.1.1.1,2.2.2.2,3.3.3.3,4.4.4.4/a/",
            expect![[r#"1.1.1.1,2.2.2.2,3.3.3.3/a/ ["Nameserver"]"#]],
        );
    }

    /// The expected results are those of the kubelet's `parseResolvConf`.
    #[test]
    fn the_nodes_search_domains_lose_their_dots_and_its_options_add_up() {
        assert_eq!(resolver("search .\n").searches, [""; 0]);
        assert_eq!(resolver("search corp. . lan\n").searches, ["corp", "lan"]);
        assert_eq!(resolver("options ndots:1 edns0\noptions ndots:2 rotate\n").options, ["ndots:2", "edns0", "rotate"]);
    }

    #[test]
    fn systemds_stub_is_detected() {
        assert!(is_stub(&resolver("nameserver 127.0.0.53\noptions edns0 trust-ad\n")));
        assert!(!is_stub(&resolver("nameserver 10.0.0.2\nnameserver 127.0.0.53\n")));
        assert!(!is_stub(&resolver("")));
    }

    #[test]
    fn aliases_come_last_in_the_hosts_file() {
        let alias = HostAlias { ip: "10.9.9.9".to_owned(), hostnames: Some(vec!["x".to_owned(), "y".to_owned()]) };
        let pod = pod("a", PodSpec { host_aliases: Some(vec![alias]), ..PodSpec::default() });
        expect![[r#"
            # Kubernetes-managed hosts file (host network).
            127.0.0.1 localhost

            # Entries added by HostAliases.
            10.9.9.9	x	y
        "#]]
        .assert_eq(&node_hosts(&pod, "127.0.0.1 localhost\n"));
    }
}
