//! Names of Services and pods, as containers resolve them.

use crate::behaviour::table;
use crate::context::Context;
use crate::failure::{Failure, Outcome, ensure};
use crate::manifests::{one_shot, shell};
use crate::network::dns_message::{Record, question, values};
use crate::objects::Patch;
use crate::servers::SOCAT;
use serde_json::{Value, json};
use std::net::IpAddr;
use std::time::Duration;

table! {
    "DNS should provide DNS for the cluster" => the_api_has_a_name,
    "DNS should provide /etc/hosts entries for the cluster" => a_pod_resolves_its_own_name,
    "DNS should provide DNS for services" => services_have_names,
    "DNS should resolve DNS of partial qualified names for services [LinuxOnly]" => services_have_short_names,
    "DNS should provide DNS for pods for Hostname" => a_pod_of_a_service_resolves_its_own_name,
    "DNS should provide DNS for pods for Subdomain" => a_pod_of_a_service_has_a_name,
    "DNS should provide DNS for ExternalName services" => an_external_name_is_an_alias,
    "DNS should support configurable pod DNS nameservers" => a_pod_can_have_custom_name_servers,
}

/// Timeout for a name to resolve everywhere.
const RESOLVE_TIMEOUT: Duration = Duration::from_secs(600);

const HOST: &str = "dns-querier-1";
const SUBDOMAIN: &str = "dns-test-service";
const LABEL: &str = "dns-test";

/// A pod that queries name servers.
struct Querier<'a> {
    context: &'a Context,
    server: String,
    /// Domains in which short names are looked up.
    search: Vec<String>,
    /// The `ndots` option: a name with at least this many dots is first tried as it is.
    dots: usize,
    /// Domain of the cluster, such as `cluster.local`.
    domain: String,
}

impl<'a> Querier<'a> {
    /// Runs a pod named `querier` in a subdomain.
    async fn run(context: &'a Context, subdomain: &str) -> Outcome<Self> {
        let mut container = shell("querier", "sleep 1000000");
        container["image"] = json!(SOCAT);
        let mut pod = one_shot("querier", &[container], &[]);
        pod["metadata"]["labels"] = json!({LABEL: "true"});
        pod["spec"]["hostname"] = json!(HOST);
        pod["spec"]["subdomain"] = json!(subdomain);
        context.run_pod(&pod).await?;
        let resolver = context.shell("querier", "", "cat /etc/resolv.conf").await?;
        let words = |name: &str| {
            let line = resolver.lines().map(|line| line.split_whitespace().collect::<Vec<_>>());
            line.filter(|words| words.first() == Some(&name)).flat_map(|words| words[1..].to_vec()).collect::<Vec<_>>()
        };
        let search: Vec<String> = words("search").into_iter().map(str::to_owned).collect();
        let own = format!("{}.svc.", context.namespace());
        let domain = search.iter().find_map(|domain| domain.strip_prefix(&own));
        let domain =
            domain.ok_or_else(|| Failure::from(format!("the resolver knows no domain: {resolver}")))?.to_owned();
        let server = words("nameserver").first().copied().unwrap_or_default().to_owned();
        let dots = words("options").iter().find_map(|option| option.strip_prefix("ndots:")?.parse().ok()).unwrap_or(1);
        Ok(Self { context, server, search, dots, domain })
    }

    /// Returns the fully qualified form of a name in the test's namespace.
    fn fqdn(&self, name: &str) -> String {
        format!("{name}.{}.svc.{}", self.context.namespace(), self.domain)
    }

    /// Queries records of exactly this name, over UDP or TCP.
    async fn lookup(&self, name: &str, record: Record, by_tcp: bool) -> Outcome<Vec<String>> {
        let question = question(name, record);
        let length = u16::try_from(question.len()).unwrap_or(u16::MAX).to_be_bytes();
        let (kind, before) = if by_tcp { ("TCP", &length[..]) } else { ("UDP", &[][..]) };
        let escaped: String = before.iter().chain(&question).map(|byte| format!("\\{byte:03o}")).collect();
        let server = if self.server.contains(':') { format!("[{}]", self.server) } else { self.server.clone() };
        let script = format!("printf '{escaped}' | socat -t 1 - {kind}:{server}:53 | hexdump -v -e '1/1 \"%02x\"'");
        let answer = self.context.shell("querier", "", &script).await?;
        let bytes =
            hex::decode(answer.trim()).map_err(|_| format!("expected a DNS response in hexadecimal: {answer}"))?;
        values(bytes.get(before.len()..).unwrap_or_default(), record)
    }

    /// Resolves a name as a stub resolver does, also trying each domain in the search list.
    async fn resolve(&self, name: &str, record: Record, by_tcp: bool) -> Outcome<Vec<String>> {
        let mut names: Vec<String> = self.search.iter().map(|domain| format!("{name}.{domain}")).collect();
        let as_it_is = if name.matches('.').count() >= self.dots { 0 } else { names.len() };
        names.insert(as_it_is, name.to_owned());
        for name in names {
            let found = self.lookup(&name, record, by_tcp).await?;
            if !found.is_empty() {
                return Ok(found);
            }
        }
        Ok(Vec::new())
    }

    /// Waits until a name's records satisfy the predicate `are`, over both UDP and TCP.
    async fn expect(&self, name: &str, record: Record, are: impl Fn(&[String]) -> bool + Send) -> Outcome {
        for by_tcp in [false, true] {
            let by = if by_tcp { "TCP" } else { "UDP" };
            let mut wait = self.context.wait(&format!("{name} is known by {by} as {record:?}"), RESOLVE_TIMEOUT);
            loop {
                let last = match self.resolve(name, record, by_tcp).await {
                    Ok(found) if are(&found) => break,
                    Ok(found) => json!(found),
                    Err(failure) => json!(failure.to_string()),
                };
                wait.again_after(&last).await?;
            }
        }
        Ok(())
    }

    async fn expect_resolvable(&self, names: &[String]) -> Outcome {
        for name in names {
            let record = if name.starts_with('_') { Record::Srv } else { self.address() };
            self.expect(name, record, |found| !found.is_empty()).await?;
        }
        Ok(())
    }

    /// Returns the address record type for this cluster: A or AAAA.
    fn address(&self) -> Record {
        if self.server.contains(':') { Record::Aaaa } else { Record::A }
    }
}

async fn the_api_has_a_name(context: &Context) -> Outcome {
    let querier = Querier::run(context, SUBDOMAIN).await?;
    querier.expect_resolvable(&[format!("kubernetes.default.svc.{}", querier.domain)]).await
}

/// Checks that the pod's hosts file has its fully qualified name and its short name.
async fn hosts_have_the_pod(querier: &Querier<'_>, subdomain: &str) -> Outcome {
    let hosts = querier.context.shell("querier", "", "cat /etc/hosts").await?;
    let fqdn = querier.fqdn(&format!("{HOST}.{subdomain}"));
    for name in [fqdn.as_str(), HOST] {
        let is_there = hosts.lines().any(|line| line.split_whitespace().skip(1).any(|word| word == name));
        ensure(is_there, format!("/etc/hosts lacks {name}: {hosts}"))?;
    }
    Ok(())
}

async fn a_pod_resolves_its_own_name(context: &Context) -> Outcome {
    hosts_have_the_pod(&Querier::run(context, SUBDOMAIN).await?, SUBDOMAIN).await
}

/// Creates a Service for the querier, with a cluster IP or headless.
async fn create_service(context: &Context, name: &str, is_headless: bool) -> Outcome<Value> {
    let mut spec = json!({"selector": {LABEL: "true"}, "ports": [{"port": 80, "name": "http", "protocol": "TCP"}]});
    if is_headless {
        spec["clusterIP"] = json!("None");
    }
    let service = json!({"apiVersion": "v1", "kind": "Service", "metadata": {"name": name}, "spec": spec});
    Ok(context.objects("v1", "services").create(&service).await?)
}

/// Returns the name for the reverse lookup of an address.
fn reverse(address: IpAddr) -> String {
    match address {
        IpAddr::V4(address) => {
            let [a, b, c, d] = address.octets();
            format!("{d}.{c}.{b}.{a}.in-addr.arpa")
        }
        IpAddr::V6(address) => {
            let digits = address.octets().into_iter().rev().map(|byte| format!("{:x}.{:x}.", byte & 15, byte >> 4));
            digits.collect::<String>() + "ip6.arpa"
        }
    }
}

async fn services_have(context: &Context, names: impl Fn(&Querier<'_>) -> Vec<String> + Send) -> Outcome {
    create_service(context, SUBDOMAIN, true).await?;
    let regular = create_service(context, "test-service-2", false).await?;
    let querier = Querier::run(context, SUBDOMAIN).await?;
    querier.expect_resolvable(&names(&querier)).await?;
    let address = regular["spec"]["clusterIP"].as_str().and_then(|address| address.parse().ok());
    let address = address.ok_or_else(|| Failure::from("the Service has no address"))?;
    let name = querier.fqdn("test-service-2") + ".";
    querier.expect(&reverse(address), Record::Ptr, |found| found.contains(&name)).await
}

async fn services_have_names(context: &Context) -> Outcome {
    let names = |querier: &Querier<'_>| {
        [SUBDOMAIN, "_http._tcp.dns-test-service", "_http._tcp.test-service-2"].map(|name| querier.fqdn(name)).to_vec()
    };
    services_have(context, names).await
}

async fn services_have_short_names(context: &Context) -> Outcome {
    let namespace = context.namespace().to_owned();
    let names = move |_: &Querier<'_>| {
        vec![
            SUBDOMAIN.to_owned(),
            format!("{SUBDOMAIN}.{namespace}"),
            format!("{SUBDOMAIN}.{namespace}.svc"),
            format!("_http._tcp.{SUBDOMAIN}.{namespace}.svc"),
            format!("_http._tcp.test-service-2.{namespace}.svc"),
        ]
    };
    services_have(context, names).await
}

async fn a_pod_of_a_service_resolves_its_own_name(context: &Context) -> Outcome {
    create_service(context, "dns-test-service-2", true).await?;
    hosts_have_the_pod(&Querier::run(context, "dns-test-service-2").await?, "dns-test-service-2").await
}

async fn a_pod_of_a_service_has_a_name(context: &Context) -> Outcome {
    create_service(context, "dns-test-service-2", true).await?;
    let querier = Querier::run(context, "dns-test-service-2").await?;
    let names = [format!("{HOST}.dns-test-service-2"), "dns-test-service-2".to_owned()];
    querier.expect_resolvable(&names.map(|name| querier.fqdn(&name))).await
}

async fn an_external_name_is_an_alias(context: &Context) -> Outcome {
    let services = context.objects("v1", "services");
    let spec = json!({"type": "ExternalName", "externalName": "foo.example.com"});
    let service = json!({"apiVersion": "v1", "kind": "Service", "metadata": {"name": "external"}, "spec": spec});
    services.create(&service).await?;
    let querier = Querier::run(context, SUBDOMAIN).await?;
    let name = querier.fqdn("external");
    querier.expect(&name, Record::Cname, |found| found == ["foo.example.com."]).await?;

    services.patch("external", Patch::Merge, &json!({"spec": {"externalName": "bar.example.com"}})).await?;
    querier.expect(&name, Record::Cname, |found| found == ["bar.example.com."]).await?;

    let spec = json!({"type": "ClusterIP", "ports": [{"port": 80, "name": "http", "protocol": "TCP"}]});
    let service = services.patch("external", Patch::Merge, &json!({"spec": spec})).await?;
    let address = service["spec"]["clusterIP"].as_str().unwrap_or_default();
    querier.expect(&name, querier.address(), |found| found == [address]).await
}

async fn a_pod_can_have_custom_name_servers(context: &Context) -> Outcome {
    let mut pod = one_shot("resolver", &[shell("resolver", "sleep 1000000")], &[]);
    pod["spec"]["dnsPolicy"] = json!("None");
    pod["spec"]["dnsConfig"] = json!({"nameservers": ["1.1.1.1"], "searches": ["resolv.conf.local"]});
    context.run_pod(&pod).await?;
    let resolver = context.shell("resolver", "", "cat /etc/resolv.conf").await?;
    let has = |line: &str| resolver.lines().any(|its| its.trim_end() == line);
    ensure(has("nameserver 1.1.1.1") && has("search resolv.conf.local"), format!("/etc/resolv.conf is {resolver}"))
}
