//! Looks for the faults that fail no loop of this server: those of other servers, links, leaders and nodes.
//!
//! Each becomes a [lasting failure](Failures), like those of the loops. Servers observe each other, because one that
//! hangs reports nothing.
//!
//! **Invariant:** a fault that users notice, or that uses up the cluster's tolerance, is named within 30 s (C119), and
//! no alarm lasts without a fault (C120).

use super::control::{Components, SYSTEM_NAMESPACE};
use super::store_handle::StoreHandle;
use api::ObjectExt;
use api::coordination::v1::Lease;
use api::core::v1::{Node, NodeCondition};
use client::{Caches, Watchdog};
use remedy::Remedy;
use rt::Live;
use std::collections::BTreeMap;
use std::time::Duration;
use store::server::Health;
use telemetry::{Attempts, Failures};

/// The actions whose failures `seaworthy status` relates to what it sees itself.
pub const SERVE: &str = "serve";
pub const HEAR: &str = "hear";
pub const RELY_ON: &str = "rely on";
pub const CHANGE_MEMBERS: &str = "commit a change of members";

const ROUND_INTERVAL: Duration = Duration::from_secs(2);
/// Time without a message after which a link is cut. Members report each second. It is short, because operators check
/// the status between the restarts of two servers.
const LINK_TIMEOUT: Duration = Duration::from_secs(5);
/// Time without a renewal after which a leader is missing: longer than its Lease lasts by default.
const LEADER_TIMEOUT: Duration = Duration::from_secs(20);

/// The task that looks for faults.
#[derive(Clone)]
pub(crate) struct Alarm {
    /// The lasting problems of the other servers, by their IDs.
    pub(crate) problems: Live<BTreeMap<u64, &'static str>>,
    pub(crate) failures: Failures,
    pub(crate) store: StoreHandle,
    pub(crate) stall: Live<Option<String>>,
    pub(crate) components: Components,
    /// The components that must have a leader.
    pub(crate) elected: Vec<&'static str>,
}

impl Alarm {
    pub(crate) async fn run(self) {
        let [service, change, nodes, space] =
            [SERVE, CHANGE_MEMBERS, "use the node", "extend its log"].map(|it| self.failures.attempts(it));
        let stream = self.failures.attempts("write to standard error");
        // Agents report only failures that already last.
        let agents = self.failures.attempts("rely on the node").with_patience(Duration::ZERO);
        let leaders = self.failures.attempts("find a server that runs").with_patience(LEADER_TIMEOUT);
        let mut peers = BTreeMap::new();
        let mut renewals = BTreeMap::new();
        loop {
            let round = self.failures.jobs().pause("look for problems", ROUND_INTERVAL);
            let health =
                if let StoreHandle::Embedded(local) = &self.store { local.health() } else { Health::default() };
            let unready = self.store.unready().or(self.stall.get());
            service.record_for("", unready.as_ref());
            change.record_for("", self.pending_change(&health));
            let is_full = health.members.get(&self.store.member()).is_some_and(|own| own.disk_full);
            space.record_for("", is_full.then_some("its disk is full, and writes will fail soon; make room"));
            stream.record_for("", rt::log::trouble().map(|why| format!("{why}; its log lines may be lost")));
            let caches = self.node_caches();
            nodes.record_all(&caches.as_ref().map(unready_nodes).unwrap_or_default());
            agents.record_all(&caches.as_ref().map(failing_agents).unwrap_or_default());
            drop(caches);
            for component in &self.elected {
                let version = lease(&self.store, component).map(|lease| lease.metadata.resource_version);
                let is_stale = renewals.insert(component, version.clone()) == Some(version) && unready.is_none();
                leaders.record_for(component, is_stale.then_some("nobody renews its Lease"));
            }
            self.check_peers(&mut peers, &health);
            round.await;
        }
    }

    fn pending_change(&self, health: &Health) -> Option<String> {
        let roster = self.store.roster();
        if !roster.is_agreed() || health.voters.is_empty() || health.voters == roster.voters() {
            return None;
        }
        let names = health.voters.iter().filter_map(|id| Some(&*roster.members.get(id)?.address.name));
        let names = Vec::from_iter(names).join(", ");
        Some(format!("until a majority of {names} has written it, nothing commits; {}", Remedy::StartOrRecover))
    }

    /// Returns caches with the Nodes. Only the server that runs the controllers has them.
    fn node_caches(&self) -> Option<Caches> {
        let caches = self.components.controllers.following()?.caches();
        let has_nodes = caches.resources().any(|kind| kind.is::<Node>());
        has_nodes.then_some(caches)
    }

    /// Records whether this server can rely on each other one, and hears it. Each has a failure of its own.
    fn check_peers(&self, peers: &mut BTreeMap<u64, [Attempts; 2]>, health: &Health) {
        let (roster, member, problems) = (self.store.roster(), self.store.member(), self.problems.get());
        let own = roster.members.get(&member).filter(|_| roster.is_agreed());
        peers.retain(|id, _| roster.members.contains_key(id));
        for (id, entry) in roster.members.iter().filter(|(id, _)| member != 0 && **id != member) {
            let attempts = || [RELY_ON, HEAR].map(|it| self.failures.attempts(it).with_patience(Duration::ZERO));
            let [service, link] = peers.entry(*id).or_insert_with(attempts);
            let of_peer =
                |error: Option<String>| error.map(|it| (entry.address.name.clone(), it)).into_iter().collect();
            let deaf = own.filter(|_| health.silences.get(id) >= Some(&LINK_TIMEOUT));
            link.record_all(&of_peer(
                deaf.map(|own| format!("check that it runs, and can send to {}", own.address.peer)),
            ));
            let is_full = health.members.get(id).is_some_and(|member| member.disk_full);
            let problem = problems.get(id).map(|problem| format!("{problem}; check its log, load, disk and network"));
            service.record_all(&of_peer(is_full.then(|| "its disk is full".to_owned()).or(problem)));
        }
    }
}

/// Returns the nodes that are neither ready nor cordoned, if they are a third of all, as when one of three zones is
/// lost. Fewer are routine.
fn unready_nodes(caches: &Caches) -> BTreeMap<String, String> {
    let problem = |node: &Node| {
        let ready = condition(node, "Ready").filter(|it| it.status != "True" && !is_cordoned(node))?;
        let why = ready.message.as_deref().unwrap_or("not ready").trim_end_matches('.');
        Some((node.name().into(), format!("{why}; {}", Remedy::RepairNode)))
    };
    let unready: BTreeMap<_, _> = caches.all::<Node>().filter_map(|node| problem(node)).collect();
    if 3 * unready.len() >= caches.all::<Node>().count() { unready } else { BTreeMap::new() }
}

/// Returns the lasting failures and stalls that agents report. That of a silent node may be outdated.
fn failing_agents(caches: &Caches) -> BTreeMap<String, String> {
    let problem = |node: &Node| {
        let ready = condition(node, "Ready").filter(|it| it.status != "Unknown" && !is_cordoned(node))?;
        let stall = ready.message.clone().filter(|_| ready.reason.as_deref() == Some(Watchdog::STALLED));
        let failure = condition(node, kubelet::FAILURE_CONDITION).and_then(|it| it.message.clone());
        Some((node.name().into(), failure.or(stall)?))
    };
    let mut problems: BTreeMap<String, String> = caches.all::<Node>().filter_map(|node| problem(node)).collect();
    // An alarm lists all nodes, but has room for the cause of only one.
    if problems.values().min() != problems.values().max() {
        problems.iter_mut().for_each(|(node, problem)| *problem = format!("{node}, for example, {problem}"));
    }
    problems
}

fn condition<'a>(node: &'a Node, type_: &str) -> Option<&'a NodeCondition> {
    node.status.as_ref()?.conditions.iter().flatten().find(|it| it.type_ == type_)
}

fn is_cordoned(node: &Node) -> bool {
    node.spec.as_ref().is_some_and(|spec| spec.unschedulable == Some(true))
}

/// Returns the name of the server that holds the Lease of a component, or held it last.
pub fn leader_of(store: &StoreHandle, component: &str) -> Option<String> {
    Some(lease(store, component)?.spec?.holder_identity?.rsplit_once('_')?.0.to_owned())
}

fn lease(store: &StoreHandle, component: &str) -> Option<Lease> {
    apiserver::stored_object(&store.latest(), SYSTEM_NAMESPACE, component).ok()
}
