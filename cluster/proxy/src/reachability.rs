//! Finds the nodes that this one cannot reach, so that new connections go to the pods of others.
//!
//! A probe is a TCP connection to the port of a node's agent. A refusal counts as a response, because it comes from the
//! node's kernel, and pods keep serving without their agent. Without a response, the probe is repeated, also at the
//! node's address in the pod network, which firewalls allow, and at its pods.
//!
//! ```text
//! unproven ──node responds──▶ reachable ──no response for 2 s──▶ lost ──node responds──▶ reachable
//!     ▲                            │                               │
//!     └──── only a pod responds ◀──┴───────────────────────────────┘
//! ```
//!
//! **Invariant:** a node that has never responded is never avoided, so a firewall costs no traffic
//! (`only_a_previously_reachable_node_is_avoided`).
//! **Invariant:** a node that has lost most of its peers avoids none (`a_node_that_loses_most_peers_suspects_itself`).

use api::ObjectExt;
use api::core::v1::Node;
use api::discovery::v1::EndpointSlice;
use api::object::is_node_ready;
use api::service::{AGENT_PORT, is_ready};
use client::plan::reference;
use client::{Caches, Following, Note, Recorder};
use rt::Live;
use rt::net::TcpStream;
use rt::task::AbortOnDrop;
use rt::time::{Instant, sleep};
use std::collections::{BTreeMap, BTreeSet};
use std::io::ErrorKind;
use std::net::{IpAddr, SocketAddr};
use std::sync::{Arc, Mutex};
use std::time::Duration;
use telemetry::{Metric, Registry};
use tokio::sync::mpsc;

/// The ports that are tried in turn at a node's address in the pod network. A firewall may allow only the Ingress port.
/// At the node's own address, a load balancer's rules on this machine could intercept that port.
const GATEWAY_PORTS: [u16; 2] = [AGENT_PORT, 80];
/// Minimum interval between checks of one node.
const MIN_ROUND_INTERVAL: Duration = Duration::from_secs(1);
/// Interval between the starts of checks. It limits a node to 20 checks a second, and to 40 concurrent ones.
const CHECK_INTERVAL: Duration = Duration::from_millis(50);
/// Number and interval of the probes in a check. Each uses a new connection, so TCP's backoff delays none.
const PROBES: usize = 5;
const PROBE_INTERVAL: Duration = Duration::from_millis(400);
/// Minimum number of nodes to check, even if fewer have endpoints. The extra ones show whether this node itself is cut
/// off.
const MIN_PEERS: usize = 5;

const AVOIDED: Metric<0> =
    Metric::gauge("seaworthy_proxy_avoided_nodes", &[], "Unreachable nodes whose pods get no new connections.");
const DECISIONS: Metric<1> = Metric::counter(
    "seaworthy_proxy_reachability_decisions_total",
    &["reason"],
    "Decisions about unreachable nodes, by the reason of their event.",
);

/// The addresses at which a node is probed.
#[derive(Clone, Debug, PartialEq, Eq)]
struct Peer {
    agent: SocketAddr,
    /// Its address in the pod network.
    gateway: Option<IpAddr>,
    /// Some of its ready endpoints.
    pods: Vec<SocketAddr>,
}

/// The result of a check.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Outcome {
    NodeAnswered,
    PodAnswered,
    Silent,
    /// This machine could not send a probe, for example for lack of file descriptors.
    Unknown,
}

/// The nodes that have responded at least once, each with whether it is lost.
#[derive(Debug, Default)]
struct Proven(BTreeMap<String, bool>);

impl Proven {
    fn record(&mut self, node: &str, outcome: Outcome) {
        match outcome {
            Outcome::NodeAnswered => drop(self.0.insert(node.to_owned(), false)),
            Outcome::PodAnswered => drop(self.0.remove(node)),
            Outcome::Silent => self.0.get_mut(node).into_iter().for_each(|is_lost| *is_lost = true),
            Outcome::Unknown => {}
        }
    }

    /// Returns the nodes to avoid, or `None` if the fault is more likely this node's own.
    fn to_avoid(&self) -> Option<BTreeSet<String>> {
        let lost: BTreeSet<_> = self.0.iter().filter(|(_, is_lost)| **is_lost).map(|(node, _)| node.clone()).collect();
        (lost.len() < 2 || lost.len() * 2 <= self.0.len()).then_some(lost)
    }
}

/// Checks the other nodes, and publishes those to avoid. Nodes initially in `avoided` stay there until they respond.
pub(crate) struct Prober {
    /// This node; empty on another host.
    pub(crate) node: String,
    pub(crate) following: Following,
    pub(crate) recorder: Option<Recorder>,
    pub(crate) metrics: Registry,
    pub(crate) avoided: Live<BTreeSet<String>>,
}

impl Prober {
    /// Checks the nodes in turn, forever.
    pub(crate) async fn run(self) {
        let lost: BTreeMap<_, _> = self.avoided.get().into_iter().map(|node| (node, true)).collect();
        self.metrics.set(AVOIDED, [], i64::try_from(lost.len()).unwrap_or(i64::MAX));
        let (prober, proven) = (Arc::new(self), Arc::new(Mutex::new(Proven(lost))));
        let mut checks: BTreeMap<String, AbortOnDrop<()>> = BTreeMap::new();
        let (mut peers, mut revisions) = (BTreeMap::new(), [0; 2]);
        loop {
            let (began, caches) = (Instant::now(), prober.following.caches());
            let newest = [Node::resource(), EndpointSlice::resource()].map(|it| caches.revision(it));
            if std::mem::replace(&mut revisions, newest) != newest {
                let before = std::mem::replace(&mut peers, choose_peers(&caches, &prober.node));
                let stays = |node: &String| {
                    peers.get(node).is_some_and(|now| before.get(node).is_none_or(|it| it.agent == now.agent))
                };
                checks.retain(|node, _| stays(node));
                prober.change(&proven, |proven| proven.0.retain(|node, _| stays(node)));
            }
            drop(caches);
            for (node, peer) in &peers {
                if checks.get(node).is_some_and(|check| !check.is_finished()) {
                    continue;
                }
                let (prober, proven, name, peer) = (prober.clone(), proven.clone(), node.clone(), peer.clone());
                let check = async move {
                    let was_lost = rt::lock(&proven).0.get(&name).copied();
                    let outcome = check(&peer, was_lost.is_some()).await;
                    if (was_lost, outcome) != (Some(false), Outcome::NodeAnswered) {
                        prober.change(&proven, |proven| proven.record(&name, outcome));
                    }
                };
                checks.insert(node.clone(), rt::task::spawn("reachability-check", check).abort_on_drop());
                sleep(CHECK_INTERVAL).await;
            }
            sleep(MIN_ROUND_INTERVAL.saturating_sub(began.elapsed())).await;
        }
    }

    /// Applies a change to the state, and publishes and reports the resulting decisions.
    fn change(&self, proven: &Mutex<Proven>, change: impl FnOnce(&mut Proven)) {
        let mut proven = rt::lock(proven);
        let before = proven.to_avoid();
        change(&mut proven);
        let (after, own) = (proven.to_avoid(), &self.node);
        if after == before {
            return;
        }
        if after.is_none() {
            mark::sometimes!("proxy suspects its own node");
            self.report(own, true, "NodeIsolated", format!("{own} cannot reach most other nodes, so it avoids none"));
        }
        let (before, after) = (before.unwrap_or_default(), after.unwrap_or_default());
        for node in after.difference(&before) {
            mark::sometimes!("proxy avoids a node");
            let message = format!("{own} cannot reach {node}, and sends new connections to the pods of other nodes");
            self.report(node, true, "NodeAvoided", message);
        }
        for node in before.difference(&after) {
            self.report(node, false, "NodeNoLongerAvoided", format!("{own} no longer avoids {node}"));
        }
        self.metrics.set(AVOIDED, [], i64::try_from(after.len()).unwrap_or(i64::MAX));
        self.avoided.set(after);
    }

    fn report(&self, about: &str, warning: bool, reason: &'static str, message: String) {
        tracing::info!("{message}");
        self.metrics.add(DECISIONS, [reason], 1);
        if let (Some(recorder), Some(node)) = (&self.recorder, self.following.caches().get::<Node>("", about)) {
            recorder.record(&Note { regarding: reference(&**node), warning, reason, message });
        }
    }
}

/// Returns the other nodes that have ready endpoints and, if there are any, more ready nodes up to [`MIN_PEERS`].
fn choose_peers(caches: &Caches, own: &str) -> BTreeMap<String, Peer> {
    let mut pods: BTreeMap<&str, Vec<SocketAddr>> = BTreeMap::new();
    for slice in caches.all::<EndpointSlice>() {
        let port = slice.ports.iter().flatten().find_map(|port| u16::try_from(port.port?).ok());
        for endpoint in slice.endpoints.iter().filter(|endpoint| is_ready(endpoint)) {
            let Some(node) = endpoint.node_name.as_deref().filter(|node| *node != own) else { continue };
            let known = pods.entry(node).or_default();
            if known.len() < PROBES {
                known.extend(endpoint.addresses.first().and_then(|ip| Some(SocketAddr::new(ip.parse().ok()?, port?))));
            }
        }
    }
    let witnesses = caches.all::<Node>().filter(|node| node.name() != own && is_node_ready(node));
    for node in witnesses {
        if !(1..MIN_PEERS).contains(&pods.len()) {
            break;
        }
        pods.entry(node.name()).or_default();
    }
    let peer = |(name, pods): (&str, _)| {
        let node = caches.get::<Node>("", name)?;
        let addresses = node.status.as_ref()?.addresses.as_ref()?;
        let ip = addresses.iter().filter(|it| it.type_ == "InternalIP").find_map(|it| it.address.parse().ok())?;
        let gateway = crate::pod_ranges(node).first().and_then(|range| range.at(1));
        Some((name.to_owned(), Peer { agent: SocketAddr::new(ip, AGENT_PORT), gateway, pods }))
    };
    pods.into_iter().filter_map(peer).collect()
}

/// Checks a node. Its pods are probed only if it `is_proven`, so that those behind a firewall are left alone.
async fn check(peer: &Peer, is_proven: bool) -> Outcome {
    let (sender, mut outcomes) = mpsc::channel(1);
    // Count probes instead of time, so that a pause of this process is not mistaken for an unresponsive peer.
    let repeat = async {
        let mut probes = Vec::new();
        for turn in 1..PROBES {
            sleep(PROBE_INTERVAL).await;
            let gateway = peer.gateway.map(|ip| SocketAddr::new(ip, GATEWAY_PORTS[turn % GATEWAY_PORTS.len()]));
            let node = [peer.agent].into_iter().chain(gateway).map(|address| (address, Outcome::NodeAnswered));
            let pod = turn.checked_rem(peer.pods.len()).map(|index| (peer.pods[index], Outcome::PodAnswered));
            for (address, answered) in node.chain(pod.filter(|_| is_proven)) {
                let sender = sender.clone();
                let probe = async move {
                    // Only the first probe can indicate a local problem: a route to the pods may be missing.
                    if probe(address, answered).await == Some(answered) {
                        let _ = sender.try_send(answered);
                    }
                };
                probes.push(rt::task::spawn("reachability-probe", probe).abort_on_drop());
            }
        }
        sleep(PROBE_INTERVAL).await;
    };
    tokio::select! {
        biased;
        Some(outcome) = probe(peer.agent, Outcome::NodeAnswered) => outcome,
        Some(outcome) = outcomes.recv() => outcome,
        () = repeat => Outcome::Silent,
    }
}

/// Connects once. Returns `answered` if a kernel at `address` responds, and `None` if the address is unreachable.
async fn probe(address: SocketAddr, answered: Outcome) -> Option<Outcome> {
    match TcpStream::connect(&address.to_string()).await.map_err(|error| error.kind()) {
        Ok(_) | Err(ErrorKind::ConnectionRefused | ErrorKind::ConnectionReset) => Some(answered),
        Err(ErrorKind::HostUnreachable | ErrorKind::NetworkUnreachable | ErrorKind::TimedOut) => None,
        Err(_) => Some(Outcome::Unknown),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the nodes to avoid after checks such as `a+ a-`: the node responds (+), only a pod does (p), nothing
    /// does (-), or no probe can be sent (?).
    fn avoided(checks: &str) -> Option<String> {
        let mut proven = Proven::default();
        for (node, outcome) in checks.split(' ').map(|check| check.split_at(1)) {
            let outcome = match outcome {
                "+" => Outcome::NodeAnswered,
                "p" => Outcome::PodAnswered,
                "-" => Outcome::Silent,
                _ => Outcome::Unknown,
            };
            proven.record(node, outcome);
        }
        proven.to_avoid().map(String::from_iter)
    }

    #[test]
    fn only_a_previously_reachable_node_is_avoided() {
        assert_eq!(avoided("a+ b+ a- c-").unwrap(), "a");
        for checks in ["a-", "a+ a- a+", "a+ a- ap", "a+ ap a-", "a+ a?"] {
            assert_eq!(avoided(checks).unwrap(), "", "{checks}");
        }
    }

    #[test]
    fn a_node_that_loses_most_peers_suspects_itself() {
        assert_eq!(avoided("a+ a-").unwrap(), "a");
        assert_eq!(avoided("a+ b+ c+ d+ a- b-").unwrap(), "ab");
        assert_eq!(avoided("a+ b+ c+ a- b-"), None);
        assert_eq!(avoided("a+ b+ c+ a- b- b+").unwrap(), "a");
    }
}
