//! The environment variables through which containers find Services. Their names are those of Kubernetes and, before
//! it, of Docker's links.

use crate::config::ContainerSettings;
use api::ObjectExt;
use api::core::v1::{Pod, Service, ServicePort, ServiceSpec};
use api::{IntOrString, ObjectMeta};
use std::collections::BTreeMap;

/// Name of the API server's Service. Every container gets its variables, whatever its namespace and
/// `enableServiceLinks` are.
const API_SERVER: &str = "kubernetes";

/// Returns the variables for Services that a pod's containers get: always those of the API server, and those of the
/// pod's namespace unless `enableServiceLinks` is false. Without an address of the API server, there are none.
pub(super) fn variables<'a>(
    pod: &Pod,
    services: impl Iterator<Item = &'a Service>,
    settings: &ContainerSettings,
) -> BTreeMap<String, String> {
    let Some((host, port)) = &settings.api_server else { return BTreeMap::new() };
    let links = pod.spec.as_ref().is_none_or(|spec| spec.enable_service_links != Some(false));
    let mut variables = BTreeMap::new();
    for service in services {
        let is_master = service.namespace() == "default" && service.name() == API_SERVER;
        if links && service.namespace() == pod.namespace() && !is_master {
            add(&mut variables, service);
        }
    }
    // The Service in the default namespace wins over one of the same name in the pod's namespace.
    add(&mut variables, &api_server(host, *port));
    variables
}

/// Returns the Service of the API server, with the address that containers use.
fn api_server(host: &str, port: u16) -> Service {
    let port = ServicePort {
        name: Some("https".to_owned()),
        port: i32::from(port),
        protocol: Some("TCP".to_owned()),
        target_port: Some(IntOrString::Int(i32::from(port))),
        ..ServicePort::default()
    };
    Service {
        metadata: ObjectMeta { name: Some(API_SERVER.to_owned()), ..ObjectMeta::default() },
        spec: Some(ServiceSpec {
            cluster_ip: Some(host.to_owned()),
            ports: Some(vec![port]),
            ..ServiceSpec::default()
        }),
        status: None,
    }
}

fn add(variables: &mut BTreeMap<String, String>, service: &Service) {
    let Some(spec) = &service.spec else { return };
    let Some(ip) = spec.cluster_ip.as_deref().filter(|ip| !ip.is_empty() && *ip != "None") else { return };
    let ports = spec.ports.as_deref().unwrap_or_default();
    let Some(first) = ports.first() else { return };
    let name = variable_name(service.name());
    let mut put = |suffix: String, value: String| variables.insert(format!("{name}_{suffix}"), value);
    put("SERVICE_HOST".to_owned(), ip.to_owned());
    put("SERVICE_PORT".to_owned(), first.port.to_string());
    put("PORT".to_owned(), url(ip, first));
    for port in ports {
        if let Some(port_name) = port.name.as_deref().filter(|name| !name.is_empty()) {
            put(format!("SERVICE_PORT_{}", variable_name(port_name)), port.port.to_string());
        }
        let protocol = protocol(port);
        let link = format!("PORT_{}_{protocol}", port.port);
        put(format!("{link}_PROTO"), protocol.to_lowercase());
        put(format!("{link}_PORT"), port.port.to_string());
        put(format!("{link}_ADDR"), ip.to_owned());
        put(link, url(ip, port));
    }
}

fn url(ip: &str, port: &ServicePort) -> String {
    let host = if ip.contains(':') { format!("[{ip}]") } else { ip.to_owned() };
    format!("{}://{host}:{}", protocol(port).to_lowercase(), port.port)
}

fn protocol(port: &ServicePort) -> String {
    port.protocol.as_deref().filter(|protocol| !protocol.is_empty()).unwrap_or("TCP").to_uppercase()
}

fn variable_name(name: &str) -> String {
    let name = name.replace(['-', '.'], "_").to_uppercase();
    if name.starts_with(|first: char| first.is_ascii_digit()) { format!("_{name}") } else { name }
}

#[cfg(test)]
mod tests {
    use super::*;
    use api::core::v1::PodSpec;
    use expect_test::{Expect, expect};

    /// Checks the variables of Services, given as words `NAMESPACE/NAME=ADDRESS:PORT,PORT..`; a port is
    /// `[NAME.]NUMBER[/PROTOCOL]`.
    fn check(services: &str, links: bool, expect: Expect) {
        let service = |word: &str| {
            let (name, rest) = word.split_once('=').unwrap();
            let (namespace, name) = name.split_once('/').unwrap();
            let (ip, ports) = rest.split_once(':').unwrap();
            let port = |text: &str| {
                let (text, protocol) = text.split_once('/').unwrap_or((text, ""));
                let (name, number) = text.split_once('.').unwrap_or(("", text));
                let some = |text: &str| (!text.is_empty()).then(|| text.to_owned());
                let (name, protocol) = (some(name), some(protocol));
                ServicePort { name, protocol, port: number.parse().unwrap(), ..ServicePort::default() }
            };
            Service {
                metadata: ObjectMeta {
                    name: Some(name.to_owned()),
                    namespace: Some(namespace.to_owned()),
                    ..ObjectMeta::default()
                },
                spec: Some(ServiceSpec {
                    cluster_ip: Some(ip.to_owned()),
                    ports: Some(ports.split(',').map(port).collect()),
                    ..ServiceSpec::default()
                }),
                status: None,
            }
        };
        let services: Vec<Service> = services.split_whitespace().map(service).collect();
        let pod = Pod {
            metadata: ObjectMeta { namespace: Some("d".to_owned()), ..ObjectMeta::default() },
            spec: Some(PodSpec { enable_service_links: Some(links), ..PodSpec::default() }),
            status: None,
        };
        let settings =
            ContainerSettings { api_server: Some(("10.0.0.1".to_owned(), 6443)), ..ContainerSettings::default() };
        let variables = variables(&pod, services.iter(), &settings);
        let own = variables.iter().filter(|(name, _)| !name.starts_with("KUBERNETES_PORT"));
        expect.assert_eq(&own.map(|(name, value)| format!("{name}={value}\n")).collect::<String>());
    }

    #[test]
    fn services_of_the_namespace_are_links() {
        check(
            "d/my-db=10.9.0.1:db.5432,53/UDP other/web=10.9.0.2:80 d/headless=None:80 default/kubernetes=10.9.0.3:443",
            true,
            expect![[r#"
                KUBERNETES_SERVICE_HOST=10.0.0.1
                KUBERNETES_SERVICE_PORT=6443
                KUBERNETES_SERVICE_PORT_HTTPS=6443
                MY_DB_PORT=tcp://10.9.0.1:5432
                MY_DB_PORT_53_UDP=udp://10.9.0.1:53
                MY_DB_PORT_53_UDP_ADDR=10.9.0.1
                MY_DB_PORT_53_UDP_PORT=53
                MY_DB_PORT_53_UDP_PROTO=udp
                MY_DB_PORT_5432_TCP=tcp://10.9.0.1:5432
                MY_DB_PORT_5432_TCP_ADDR=10.9.0.1
                MY_DB_PORT_5432_TCP_PORT=5432
                MY_DB_PORT_5432_TCP_PROTO=tcp
                MY_DB_SERVICE_HOST=10.9.0.1
                MY_DB_SERVICE_PORT=5432
                MY_DB_SERVICE_PORT_DB=5432
            "#]],
        );
    }

    #[test]
    fn without_links_only_the_api_server_has_variables() {
        check(
            "d/my-db=10.9.0.1:5432",
            false,
            expect![[r#"
                KUBERNETES_SERVICE_HOST=10.0.0.1
                KUBERNETES_SERVICE_PORT=6443
                KUBERNETES_SERVICE_PORT_HTTPS=6443
            "#]],
        );
    }
}
