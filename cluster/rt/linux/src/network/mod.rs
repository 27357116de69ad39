//! The node's network: its addresses, the kernel's forwarding, and packet filters.

mod addresses;
mod connections;
mod forward;
pub mod links;
mod netlink;
mod real;
mod routes;

pub use addresses::{Address, Addresses, Route};
pub use connections::Connection;
pub use real::Real;
pub use rt::net::{Protocol, Range};

use crate::BoxFuture;
use links::{Change, Links};
use std::io;
use std::net::IpAddr;

/// The kernel's network, in this process's namespace.
pub trait Network: Send + Sync {
    /// Reads the addresses of all interfaces and the default routes.
    ///
    /// # Errors
    /// Returns kernel errors.
    fn addresses(&self) -> BoxFuture<'_, io::Result<Addresses>>;

    /// Sets a kernel parameter.
    ///
    /// # Errors
    /// `NotFound` if the kernel lacks it, naming the module to load; `PermissionDenied`.
    fn set(&self, setting: Setting, value: u32) -> BoxFuture<'_, io::Result<()>>;

    /// Allows packets from and to `range` even if the machine's firewall drops forwarded packets by default.
    /// Idempotent: call it periodically, since a firewall that restarts loses the rules.
    ///
    /// # Errors
    /// The error output of the program that controls the firewall; `NotFound`, naming the package to install, if there
    /// is none.
    fn allow_forwarding(&self, range: Range) -> BoxFuture<'_, io::Result<()>>;

    /// Undoes [`allow_forwarding`](Self::allow_forwarding). Safe to repeat.
    ///
    /// # Errors
    /// Same as [`allow_forwarding`](Self::allow_forwarding).
    fn disallow_forwarding(&self, range: Range) -> BoxFuture<'_, io::Result<()>>;

    /// Reads all interfaces and routes, and the entries of the VXLAN device `tunnel` if it exists.
    ///
    /// # Errors
    /// The error output of the program that shows them; `NotFound`, naming the package to install, if there is none.
    fn links<'a>(&'a self, tunnel: &'a str) -> BoxFuture<'a, io::Result<Links>>;

    /// Changes routes and VXLAN entries. Continues after a change fails.
    ///
    /// # Errors
    /// Same as [`links`](Self::links), which then shows the changes that were applied.
    fn change_links<'a>(&'a self, changes: &'a [Change]) -> BoxFuture<'a, io::Result<()>>;

    /// Adds `address` to the loopback interface, or removes it. Safe to repeat.
    ///
    /// # Errors
    /// Same as [`links`](Self::links).
    fn answer_for(&self, address: IpAddr, wanted: bool) -> BoxFuture<'_, io::Result<()>>;

    /// Lets interfaces keep the IPv6 routes that routers advertise to them. Call it before setting
    /// [`Setting::ForwardIpv6`], which otherwise removes them.
    ///
    /// # Errors
    /// Returns kernel errors.
    fn keep_advertised_routes(&self) -> BoxFuture<'_, io::Result<()>>;

    /// Replaces the whole content of the table `name` of family inet in one transaction. `rules` is the table's body in
    /// the syntax of nft(8).
    ///
    /// # Errors
    /// The error output of nft, after which nothing has changed; `NotFound`, naming the package to install, without
    /// nft; `PermissionDenied` without the rights of root.
    fn set_table<'a>(&'a self, name: &'a str, rules: &'a str) -> BoxFuture<'a, io::Result<()>>;

    /// Applies a script of nft(8) in one transaction. It changes only the table `name` of family inet, which exists.
    ///
    /// # Errors
    /// Same as [`set_table`](Self::set_table).
    fn change_table<'a>(&'a self, name: &'a str, script: &'a str) -> BoxFuture<'a, io::Result<()>>;

    /// Returns the number of rules in a chain of the table `name`, or `None` if there is no such chain. This takes
    /// microseconds, so use it to detect that the table was flushed.
    ///
    /// # Errors
    /// Returns kernel errors, such as `PermissionDenied`.
    fn count_rules<'a>(&'a self, name: &'a str, chain: &'a str) -> BoxFuture<'a, io::Result<Option<u32>>>;

    /// Returns the table `name` of family inet as nft(8) prints it, or `None` if there is none.
    ///
    /// # Errors
    /// Same as [`set_table`](Self::set_table).
    fn table<'a>(&'a self, name: &'a str) -> BoxFuture<'a, io::Result<Option<String>>>;

    /// Removes the table `name` of family inet. Succeeds if it is already gone.
    ///
    /// # Errors
    /// Same as [`set_table`](Self::set_table).
    fn remove_table<'a>(&'a self, name: &'a str) -> BoxFuture<'a, io::Result<()>>;

    /// Returns all connections of a protocol that the kernel tracks.
    ///
    /// # Errors
    /// Returns kernel errors, such as `PermissionDenied`.
    fn connections(&self, protocol: Protocol) -> BoxFuture<'_, io::Result<Vec<Connection>>>;

    /// Deletes conntrack entries. The next packet of each starts a new connection, and is redirected by the current
    /// rules. Returns how many entries still existed.
    ///
    /// # Errors
    /// Returns kernel errors, such as `PermissionDenied`.
    fn forget_connections(&self, connections: Vec<Connection>) -> BoxFuture<'_, io::Result<usize>>;
}

/// A kernel parameter that pods' networks need.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Setting {
    /// Forwarding of IPv4 packets.
    ForwardIpv4,
    /// Forwarding of IPv6 packets. It makes interfaces lose the routes that they learned from advertisements, unless
    /// their `accept_ra` is 2.
    ForwardIpv6,
    /// Filtering of IPv4 packets between the ports of a bridge. Without it, a pod cannot reach a Service whose endpoint
    /// is on the same node.
    FilterBridgedIpv4,
    /// Filtering of IPv6 packets between the ports of a bridge, for the same reason.
    FilterBridgedIpv6,
    /// Seconds for which a half-closed TCP connection stays tracked. It is only ever raised.
    CloseWaitSeconds,
}
