//! Propagates the servers' addresses and generation from the store's roster to all clients.
//!
//! ```text
//! roster ─┬▶ the clients of the server's own controllers
//!         └▶ its API server ── /seaworthy/servers ─▶ an agent's clients ─▶ servers.json ─▶ its next start, its gateway
//! ```

use crate::server::control::ControlConfig;
use crate::server::store_handle::StoreHandle;
use apiserver::ServerList;
use client::{Learned, Servers};
use rt::task::AbortOnDrop;
use rt::time::sleep;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;
use store::roster::Roster;
use store::server::MemberAddress;

/// Interval between reads of the roster: less than it takes to add one server and remove another.
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// Publishes the roster to a server's API server, its controllers and its own clients, now and whenever it changes.
pub(crate) fn publish(store: StoreHandle, control: &ControlConfig, own: Servers) -> AbortOnDrop<()> {
    let (list, ports, reload) =
        (control.api.servers.clone(), control.controllers.server_ports.clone(), control.reload.clone());
    let own_ports = ports.get();
    let pass_on = move |roster: &Roster| {
        let members = roster.members.values().map(|member| &member.address).filter(|it| **it != up_address());
        let used: BTreeSet<u16> =
            members.flat_map(|it| [port(&it.peer), port(&it.client)]).flatten().chain(own_ports.clone()).collect();
        if ports.get() != used {
            ports.set(used);
            reload.set(());
        }
        let (generation, addresses) = (roster.generation, api_addresses(roster));
        own.set(Learned { generation: Some(generation), addresses: addresses.clone() });
        let newer = ServerList { generation, addresses };
        if *list.get() != newer {
            list.set(Arc::new(newer));
        }
    };
    let mut known = store.roster();
    pass_on(&known);
    let follow = async move {
        loop {
            sleep(POLL_INTERVAL).await;
            let roster = store.roster();
            if !Arc::ptr_eq(&roster, &known) {
                pass_on(&roster);
                known = roster;
            }
        }
    };
    rt::task::spawn("server-list", follow).abort_on_drop()
}

/// Returns the port of `host:port`.
pub fn port(address: &str) -> Option<u16> {
    address.rsplit_once(':')?.1.parse().ok()
}

/// Includes learners, so that clients know a new server before the last old one can be removed.
fn api_addresses(roster: &Roster) -> Vec<String> {
    let addresses: BTreeSet<&String> = roster.members.values().map(|member| &member.address.client).collect();
    addresses.into_iter().filter(|address| **address != up_address().client).cloned().collect()
}

/// Returns the addresses of the only member of `seaworthy up`. Nothing connects to them, but they identify the cluster
/// that the data directory belongs to, so they must not change.
pub fn up_address() -> MemberAddress {
    MemberAddress { name: "up".to_owned(), peer: store::roster::NO_PEER.to_owned(), client: "embedded:2".to_owned() }
}
