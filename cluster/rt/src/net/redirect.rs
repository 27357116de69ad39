//! Rules by which a host redirects the connections that its programs make: the tables of a service proxy and of cluster
//! DNS, as data.
//!
//! ```text
//! connect("web.default.svc.cluster.local:80") -> names -> 10.96.0.7:80 -> redirects -> 10.1.2.3:8080
//! ```
//!
//! The tables belong to the host's kernel and resolver: they outlive the process that set them, and a reboot clears
//! them. A real node uses nftables and a name server instead: there, setting them fails with `Unsupported`.

use crate::backend::{self, KernelChange};
use imbl::OrdMap;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

/// Destinations of connections, by requested address. Cloning is cheap: clones share unchanged parts.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Redirects(pub OrdMap<SocketAddr, Arc<Backends>>);

/// Destinations of connections to one address.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Backends {
    /// The possible destinations. Each connection goes to a random one; if there are none, it is refused.
    pub to: Vec<SocketAddr>,
    /// Client affinity: all connections of this host go to the destination chosen last, as long as the time between two
    /// of them is shorter than this.
    pub affinity: Option<Duration>,
}

/// Names that this host's resolver knows in addition to host names. Cloning is cheap.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Names {
    /// Addresses of each name, which is in lower case.
    pub table: OrdMap<String, Arc<[IpAddr]>>,
    /// Domain below which every address has a name made of the address and one more label, whether or not the address
    /// is in use: `10-1-2-3.default.pod.cluster.local` for `pod.cluster.local` (CoreDNS' `pods insecure`).
    pub dashed_under: Option<Arc<str>>,
}

impl Names {
    /// Returns the addresses of a name, ignoring case, or `None` if it is not known.
    pub fn find(&self, name: &str) -> Option<Arc<[IpAddr]>> {
        let name = name.to_ascii_lowercase();
        self.table.get(&name).cloned().or_else(|| self.dashed(&name).map(|address| Arc::from([address])))
    }

    fn dashed(&self, name: &str) -> Option<IpAddr> {
        let below = name.strip_suffix(&**self.dashed_under.as_ref()?)?.strip_suffix('.')?;
        let (dashed, domain) = below.split_once('.')?;
        let is_label = !domain.is_empty() && !domain.contains('.');
        let address = |sign| dashed.replace('-', sign).parse().ok();
        address(".").or_else(|| address(":")).filter(|_| is_label)
    }
}

/// Adds `address` to this host, as a node does for the address of a pod. It behaves like the address of a separate
/// network namespace: only a listener bound to it receives its connections, and a listener on all of the host's
/// addresses does not.
///
/// The address stays until it is removed or the host reboots. If the process dies, connections to it are refused.
///
/// # Errors
/// `AddrInUse` if another running host has the address; `Unsupported` on a real machine.
pub fn add_address(address: IpAddr) -> io::Result<()> {
    backend::current().configure(KernelChange::AddAddress(address))
}

/// Removes an address that [`add_address`] added: its listeners receive nothing more, and connections to it get no
/// response.
pub fn remove_address(address: IpAddr) {
    // This fails only on backends that cannot add addresses.
    let _ = backend::current().configure(KernelChange::RemoveAddress(address));
}

/// Sets the redirects for new connections of this host's programs. Existing connections are not affected.
///
/// # Errors
/// `Unsupported` on a real machine.
pub fn set_redirects(redirects: Redirects) -> io::Result<()> {
    backend::current().configure(KernelChange::Redirects(redirects))
}

/// Sets the names that this host's resolver knows in addition to host names.
///
/// # Errors
/// `Unsupported` on a real machine.
pub fn set_names(names: Names) -> io::Result<()> {
    backend::current().configure(KernelChange::Names(names))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn dashed_name_resolves_to_its_address() {
        let table = [("web.default".to_owned(), Arc::from([IpAddr::from([10, 96, 0, 1])]))].into_iter().collect();
        let names = Names { table, dashed_under: Some("pod.cluster.local".into()) };
        let found = |name: &str| names.find(name).map(|addresses| addresses[0].to_string());
        assert_eq!(found("Web.default").as_deref(), Some("10.96.0.1"));
        assert_eq!(found("10-1-2-3.default.pod.cluster.local").as_deref(), Some("10.1.2.3"));
        assert_eq!(found("fd00--7.default.pod.cluster.local").as_deref(), Some("fd00::7"));
        for unknown in [
            "10-1-2-3.pod.cluster.local",
            "10-1-2-3.a.b.pod.cluster.local",
            "10-1-2-3.default.xpod.cluster.local",
            "10-1-2.default.pod.cluster.local",
            "10-1-2-3.default.svc.cluster.local",
        ] {
            assert_eq!(found(unknown), None, "{unknown}");
        }
        assert_eq!(Names::default().find("10-1-2-3.default.pod.cluster.local"), None);
    }
}
