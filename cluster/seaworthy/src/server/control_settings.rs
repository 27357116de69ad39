//! The configuration of a control plane on a real machine: the names by which it is reached, certificates and
//! credentials.

use crate::server::ServerProcessError;
use crate::server::keys::{ClusterSecrets, KeyAuthenticator};
use apiserver::{AdmissionPlugins, Build, ServiceCidr};
use roles::addresses::{NODE_BITS, range};
use roles::{Access, CONTROLLERS, ControlConfig, PodRange, SCHEDULER, StoreHandle};
use rt::net::TcpListener;
use rt::time::Timestamp;
use rt::tls::{ClientTls, TlsError};
use std::collections::BTreeMap;
use std::io;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::sync::Arc;

/// User name of API servers when they connect to the agents of nodes, the same as in Kubernetes.
const AGENTS_CLIENT: &str = "kube-apiserver-kubelet-client";

/// Names by which every API server is reached, the same as in Kubernetes.
pub(crate) const SERVER_NAMES: [&str; 5] =
    ["localhost", "kubernetes", "kubernetes.default", "kubernetes.default.svc", "kubernetes.default.svc.cluster.local"];

/// An error binding an address. Its message is meant for the operator.
#[derive(Debug, thiserror::Error)]
#[error("cannot listen on {address}: {error}; {}", self.advice())]
pub struct ListenError {
    pub address: String,
    pub error: io::Error,
}

impl ListenError {
    fn advice(&self) -> &'static str {
        if self.error.kind() == io::ErrorKind::AddrNotAvailable {
            "choose an address of this machine. With a --server list, check that --name selects this machine's entry"
        } else {
            "choose another address, or stop the program that uses it"
        }
    }
}

/// Returns the address to listen on. Port 0 becomes a port that is free at this moment.
pub(crate) async fn free_address(listen: &str) -> Result<SocketAddr, ListenError> {
    let failed = |error| ListenError { address: listen.to_owned(), error };
    TcpListener::bind(listen).await.map_err(failed)?.local_addr().map_err(failed)
}

/// Returns the address at which this machine reaches a server that listens on `listen`.
pub(crate) fn reached_at(listen: SocketAddr) -> SocketAddr {
    match listen.ip() {
        ip if !ip.is_unspecified() => listen,
        _ => SocketAddr::from((Ipv4Addr::LOCALHOST, listen.port())),
    }
}

/// The settings of a control plane, before certificates are issued.
pub(crate) struct ControlSettings<'a> {
    pub(crate) name: &'a str,
    /// Address on which its API server listens.
    pub(crate) listen: SocketAddr,
    /// Additional names and addresses by which it is reached.
    pub(crate) names: &'a [String],
    /// `host:port` of all API servers, its own first.
    pub(crate) api_servers: Vec<String>,
    /// Range from which nodes get addresses for pods.
    pub(crate) pods: PodRange,
    /// Range of the cluster IPs of Services.
    pub(crate) services: ServiceCidr,
    /// True if there is certainly no other server; see [`ControlConfig::sole`].
    pub(crate) sole: bool,
    /// Address at which clients reach it from anywhere, unless that is a host name.
    pub(crate) advertise: Option<IpAddr>,
    /// Admission plugins that are off by default.
    pub(crate) admission_plugins: AdmissionPlugins,
    /// The commit that the program was built from, for `/version`.
    pub(crate) build: Build,
}

impl ControlSettings<'_> {
    /// Returns the configuration, with newly issued certificates.
    pub(crate) fn config(
        self,
        shared: &ClusterSecrets,
        store: StoreHandle,
        now: Timestamp,
    ) -> Result<ControlConfig, TlsError> {
        let gateway = self.gateway();
        let mut control = ControlConfig::new(self.name, &self.listen.to_string(), self.api_servers);
        control.api.service_cidr = self.services;
        let mut names = names(&control, self.listen.ip(), self.names);
        names.extend(gateway.map(|ip| ip.to_string()));
        control.api.tls = shared.authority.server(&names, now)?;
        control.api.names = names;
        control.api.agents = shared.authority.agents_client(AGENTS_CLIENT, now)?;
        shared.supply(&control)?;
        control.api.loopback_pods = self.pods.is_hollow();
        control.api.node_gateways = !self.pods.is_hollow();
        control.controllers.cluster_cidr = self.pods.to_string();
        control.controllers.node_cidr_mask_size = NODE_BITS;
        control.sole = self.sole;
        control.api.advertise = gateway.or_else(|| self.advertise.and_then(advertised));
        // A wildcard listener already covers the gateway.
        control.api.listen_too = gateway.filter(|_| !self.listen.ip().is_unspecified());
        control.api.admission_plugins = self.admission_plugins;
        control.api.build = self.build;
        control.access = access(shared, store, now)?;
        Ok(control)
    }

    /// Returns the address at which hollow pods find a server that other machines do not reach. It is the gateway of
    /// their range, because endpoints in 127.0.0.0/16 are refused.
    fn gateway(&self) -> Option<Ipv4Addr> {
        let ip = self.listen.ip();
        let is_local = ip.is_loopback() || ip.is_unspecified();
        // Several servers on one machine would share the address, but not the port.
        (self.sole && self.pods.is_hollow() && is_local).then(|| self.pods.gateway())
    }
}

/// Checks that the pod and Service ranges do not overlap.
///
/// # Errors
/// Fails if they do.
pub(crate) fn apart(pods: PodRange, services: ServiceCidr) -> Result<(), ServerProcessError> {
    if !range(pods).overlaps(range(services)) {
        return Ok(());
    }
    Err(ServerProcessError::Config(format!(
        "pods and Services cannot share addresses, but {pods} and {services} overlap; choose another range with \
         --pod-cidr or --service-cidr"
    )))
}

/// Checks that a server's host is not in a range of real pods.
///
/// # Errors
/// Fails if it is.
pub(crate) fn outside(pods: PodRange, host: &str) -> Result<(), ServerProcessError> {
    if pods.is_hollow() || !host.parse().is_ok_and(|ip| range(pods).contains(ip)) {
        return Ok(());
    }
    Err(ServerProcessError::Config(format!(
        "--pod-cidr {pods} contains this server's address {host}; choose a range that no machine uses"
    )))
}

/// Returns the address for the endpoints of the API server, which other machines must reach: never loopback.
fn advertised(ip: IpAddr) -> Option<Ipv4Addr> {
    match ip {
        IpAddr::V4(ip) => Some(ip).filter(|ip| !ip.is_loopback() && !ip.is_unspecified() && !ip.is_link_local()),
        IpAddr::V6(_) => None,
    }
}

fn names(control: &ControlConfig, listen: IpAddr, further: &[String]) -> Vec<String> {
    let service = IpAddr::V4(control.api.service_cidr.at(1));
    let own = [listen, IpAddr::V4(Ipv4Addr::LOCALHOST), service].map(|ip| ip.to_string());
    let mut names: Vec<String> = SERVER_NAMES.iter().map(|name| (*name).to_owned()).chain(own).collect();
    names.extend(further.iter().cloned());
    names.sort();
    names.dedup();
    names
}

fn access(shared: &ClusterSecrets, store: StoreHandle, now: Timestamp) -> Result<Access, TlsError> {
    let mut components: BTreeMap<&'static str, ClientTls> = BTreeMap::new();
    for name in [CONTROLLERS, SCHEDULER] {
        components.insert(name, shared.authority.client(&format!("system:{name}"), None, now)?);
    }
    Ok(Access::Shown { authenticator: Arc::new(KeyAuthenticator::new(shared.clone(), store)), components })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pod_and_service_ranges_must_not_overlap() {
        let services = ServiceCidr::default();
        assert!(apart(PodRange::default(), services).is_ok() && apart(PodRange::real(), services).is_ok());
        let error = apart("10.0.0.0/8".parse().unwrap(), services).unwrap_err().to_string();
        assert!(error.contains("10.0.0.0/8 and 10.96.0.0/16 overlap"), "{error}");
    }

    #[test]
    fn local_only_addresses_are_not_advertised() {
        let one = |text: &str| advertised(text.parse().unwrap()).is_some();
        assert_eq!(
            ["10.0.0.1", "127.0.0.1", "0.0.0.0", "169.254.0.1", "::1"].map(one),
            [true, false, false, false, false]
        );
    }
}
