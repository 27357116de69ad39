//! Looks for the faults that fail no loop of this server: those of other servers, links, leaders and nodes.
//!
//! Each becomes a [lasting failure](Failures), like those of the loops. Servers observe each other, because one that
//! hangs reports nothing.
//!
//! **Invariant:** a fault that users notice, or that uses up the cluster's tolerance, is named within 30 s (C119), and
//! no alarm lasts without a fault (C120).

use super::control::{Components, SYSTEM_NAMESPACE};
use super::progress::ask_pace;
use super::store_handle::StoreHandle;
use api::ObjectExt;
use api::coordination::v1::Lease;
use api::core::v1::{Node, NodeCondition};
use apiserver::{Core, Pace};
use client::{Caches, Client, ClientConfig, Watchdog};
use remedy::Remedy;
use rt::Live;
use rt::time::Instant;
use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;
use store::server::{Health, MemberAddress};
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
/// Time from which a response from memory is slow. A leader that commits as slowly hands over.
const SLOW: Duration = Duration::from_millis(500);
/// Number of rounds by which another server is judged.
const JUDGED_ROUNDS: usize = 8;
/// Time without a renewal after which a leader is missing: longer than its Lease lasts by default.
const LEADER_TIMEOUT: Duration = Duration::from_secs(20);

/// The task that looks for faults.
#[derive(Clone)]
pub(crate) struct Alarm {
    pub(crate) core: Arc<Core>,
    /// Receives whether the other servers are better places for a leader than this one.
    pub(crate) is_far: Live<bool>,
    pub(crate) failures: Failures,
    pub(crate) store: StoreHandle,
    pub(crate) stall: Live<Option<String>>,
    pub(crate) client: ClientConfig,
    pub(crate) components: Components,
    /// The components that must have a leader.
    pub(crate) elected: Vec<&'static str>,
}

/// Another server.
struct Peer {
    address: MemberAddress,
    client: Client,
    pace: Live<Option<Pace>>,
    /// The flaw in each recent round, oldest first.
    flaws: VecDeque<Option<String>>,
    service: Attempts,
    link: Attempts,
}

/// The result of asking another server for its pace.
struct Probe {
    flaw: Option<String>,
    is_slow: bool,
    /// The server's [`Pace::far`].
    is_far: bool,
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
            self.follow_roster(&mut peers);
            self.check_peers(&mut peers, &health).await;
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

    fn follow_roster(&self, peers: &mut BTreeMap<u64, Peer>) {
        let roster = self.store.roster();
        let own = self.store.member();
        peers.retain(|id, peer| roster.members.get(id).is_some_and(|entry| entry.address == peer.address));
        for (id, entry) in roster.members.iter().filter(|(id, _)| own != 0 && **id != own) {
            peers.entry(*id).or_insert_with(|| {
                let [service, link] =
                    [RELY_ON, HEAR].map(|it| self.failures.attempts(it).with_patience(Duration::ZERO));
                let endpoints = vec![entry.address.client.clone()];
                let client = Client::new(ClientConfig { endpoints, max_attempts: 1, ..self.client.clone() });
                Peer {
                    address: entry.address.clone(),
                    client,
                    pace: Live::default(),
                    flaws: VecDeque::new(),
                    service,
                    link,
                }
            });
        }
    }

    async fn check_peers(&self, peers: &mut BTreeMap<u64, Peer>, health: &Health) {
        let roster = self.store.roster();
        let own = roster.members.get(&self.store.member()).filter(|_| roster.is_agreed());
        let start =
            |peer: &Peer| rt::task::spawn("pace", probe(peer.client.clone(), peer.pace.clone())).abort_on_drop();
        let tasks: Vec<_> = peers.values().map(start).collect();
        let mut probes = Vec::new();
        for ((id, peer), task) in peers.iter_mut().zip(tasks) {
            let name = &peer.address.name;
            let deaf = own.filter(|_| health.silences.get(id) >= Some(&LINK_TIMEOUT));
            let advice = deaf.map(|own| format!("check that it runs, and can send to {}", own.address.peer));
            peer.link.record_for(name, advice);
            let is_full = health.members.get(id).is_some_and(|member| member.disk_full);
            let probe = task.await.ok();
            let flaw = probe.as_ref().and_then(|it| it.flaw.clone());
            probes.extend(probe);
            peer.flaws.push_back(is_full.then(|| "its disk is full".to_owned()).or(flaw));
            peer.flaws.drain(..peer.flaws.len().saturating_sub(JUDGED_ROUNDS));
            peer.service.record_for(name, lasting_flaw(peer.flaws.make_contiguous()));
        }
        self.core.set_far(are_all_slow(&probes));
        self.is_far.set(is_far_from_most(&probes));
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
        let stall = ready.message.clone().filter(|it| ready.status == "False" && it.contains(Watchdog::NO_PROGRESS));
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

/// Asks a server for its pace, and keeps that in `last`.
async fn probe(client: Client, last: Live<Option<Pace>>) -> Probe {
    let began = Instant::now();
    let pace = ask_pace(&client).await;
    let is_slow = began.elapsed() >= SLOW;
    let before = last.get();
    last.set(pace.clone().ok().flatten());
    let flaw = match pace {
        Err(error) => Some(format!("its API does not respond ({error})")),
        Ok(Some(pace)) if pace.slow => Some("it makes no progress, or too little".to_owned()),
        Ok(pace @ Some(_)) if pace == before => Some("its timers stand still".to_owned()),
        Ok(_) => is_slow.then(|| format!("its API takes over {SLOW:?} to respond")),
    };
    let flaw = flaw.map(|flaw| format!("{flaw}; check its log, load, disk and network"));
    Probe { flaw, is_slow, is_far: last.get().is_some_and(|it| it.far) }
}

fn are_all_slow(probes: &[Probe]) -> bool {
    !probes.is_empty() && probes.iter().all(|it| it.is_slow)
}

/// Returns whether all other servers respond slowly, and fewer than half of them say the same about their own peers.
fn is_far_from_most(probes: &[Probe]) -> bool {
    are_all_slow(probes) && 2 * probes.iter().filter(|it| it.is_far).count() < probes.len()
}

/// Returns the last flaw if most rounds have had one, unless they were a single outage that is over.
fn lasting_flaw(rounds: &[Option<String>]) -> Option<&String> {
    let outages = rounds.split(Option::is_none).filter(|outage| !outage.is_empty()).count();
    let is_over = outages == 1 && rounds.last() == Some(&None);
    rounds.iter().flatten().last().filter(|_| 2 * rounds.iter().flatten().count() > JUDGED_ROUNDS && !is_over)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_server_is_far_only_if_the_others_are_close_together() {
        // Each peer is `q`uick, `s`low, or slow and `f`ar from its own peers.
        let is_far = |peers: &str| {
            let probe = |state| Probe { flaw: None, is_slow: state != 'q', is_far: state == 'f' };
            is_far_from_most(&Vec::from_iter(peers.chars().map(probe)))
        };
        assert!(["ss", "ssss", "sssf"].into_iter().all(is_far));
        assert!(!["", "qs", "sf", "ff", "ssff"].into_iter().any(is_far));
    }

    #[test]
    fn a_server_that_flaps_stays_reported_and_one_that_is_back_does_not() {
        let lasts = |rounds: &str| {
            lasting_flaw(&Vec::from_iter(rounds.chars().map(|it| (it == 'x').then(String::new)))).is_some()
        };
        assert!(["...xxxxx", "xx.xx.x."].into_iter().all(lasts));
        assert!(!["xxxx", "x.x.x..x", "xxxxxxx."].into_iter().any(lasts));
    }
}
