//! The way of the servers' addresses and generation from the store's roster to all clients.
//!
//! ```text
//! roster ─┬▶ the clients of the server's own controllers
//!         └▶ its API server ── /seaworthy/servers ─▶ all clients of an agent ─▶ servers.json ─▶ its next start, its gateway
//! ```

use crate::control::ControlConfig;
use crate::files;
use crate::store_handle::StoreHandle;
use apiserver::ServerList;
use client::{Learned, Servers};
use rt::disk::Dir;
use rt::task::AbortOnDrop;
use rt::time::sleep;
use std::collections::BTreeSet;
use std::io;
use std::sync::Arc;
use std::time::Duration;
use store::roster::Roster;

/// File in a node's directory.
const FILE: &str = "servers.json";

/// Name of the client that asks for the addresses.
pub(crate) const COMPONENT: &str = "server-list";

/// Interval between reads of the roster: less than it takes to add one server and remove another.
const READ_EVERY: Duration = Duration::from_millis(100);

/// Pause after the file could not be written.
const SAVE_RETRY: Duration = Duration::from_secs(5);

/// Passes the roster on to a server's API server, its controllers and its own clients, at once and whenever it changes.
pub(crate) fn publish(store: StoreHandle, control: &ControlConfig, own: Servers) -> AbortOnDrop<()> {
    let (list, ports, reload) =
        (control.api.servers.clone(), control.controllers.server_ports.clone(), control.reload.clone());
    let own_ports = ports.get();
    let pass_on = move |roster: &Roster| {
        let members =
            roster.members.values().map(|member| &member.address).filter(|it| **it != crate::up::own_address());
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
            sleep(READ_EVERY).await;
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
pub(crate) fn port(address: &str) -> Option<u16> {
    address.rsplit_once(':')?.1.parse().ok()
}

/// Includes learners, so that clients know a new server before the last old one can be removed.
fn api_addresses(roster: &Roster) -> Vec<String> {
    let addresses: BTreeSet<&String> = roster.members.values().map(|member| &member.address.client).collect();
    addresses.into_iter().filter(|address| **address != crate::up::own_address().client).cloned().collect()
}

/// Returns the `given` servers, with what the node in `dir` has learned earlier.
///
/// # Errors
/// Those of the disk. A damaged file is ignored, because servers tell its contents again.
pub(crate) async fn load(dir: &str, given: Vec<String>) -> io::Result<Servers> {
    let servers = Servers::new(given);
    let text = match files::read(&Dir::open(dir).await?, FILE).await {
        Err(error) if error.kind() == io::ErrorKind::InvalidData => Some(String::new()),
        text => text?,
    };
    match text.as_deref().map(serde_json::from_str) {
        Some(Ok(learned)) => servers.set(learned),
        Some(Err(error)) => tracing::warn!(%error, "ignoring {dir}/{FILE}, which is damaged"),
        None => {}
    }
    Ok(servers)
}

/// Writes the file of the node in `dir`.
pub(crate) async fn save(dir: &str, learned: &Learned) -> io::Result<()> {
    files::replace(&Dir::open(dir).await?, FILE, &serde_json::to_string(learned)?).await
}

/// Keeps the file of the node in `dir` current, forever.
pub(crate) async fn remember(dir: String, servers: Servers) {
    let mut saved = Learned::default();
    loop {
        servers.differs_from(saved.clone()).await;
        let learned = servers.learned();
        match save(&dir, &learned).await {
            Ok(()) => saved = learned,
            Err(error) => {
                tracing::warn!(%error, "cannot write {dir}/{FILE}");
                sleep(SAVE_RETRY).await;
            }
        }
    }
}
