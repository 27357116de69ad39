//! Finds the nodes that this one cannot reach, so that new connections go to the pods of others.
//!
//! A probe is a TCP connection to the port of a node's agent. A refusal counts as a response, because it comes from the
//! node's kernel, and pods keep serving without their agent. Without a response, the probe is repeated, also at the
//! node's address in the pod network, which firewalls allow, and at its pods.
//!
//! ```text
//! unproven ──node responds──▶ reachable ──no response for 2 s──▶ lost ◀──▶ returning: the node responds, its pods not
//!     ▲                         │    ▲                            │
//!     └── only a pod responds ◀─┘    └── node and a pod respond ◀─┘
//! ```
//!
//! A node that has rebooted responds long before it has pods. NetworkPolicies may hide running pods from the probes,
//! so a returning node also counts as reachable once the servers have had time to remove its endpoints, and have not.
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
use std::pin::pin;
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
/// Time after a node's return by which the servers would have noticed that its agent is missing: their grace period,
/// which began before.
const RETURN_TIME: Duration = Duration::from_secs(50);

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

/// The party that responds to a probe.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Responder {
    Node,
    Pod,
}

/// The result of a check.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Outcome {
    /// The node responded, and so did a pod if one was needed.
    Serving,
    /// The node responded, but none of the pods that it had before it was lost.
    OnlyNode,
    OnlyPod,
    Silent,
    /// This machine could not send a probe, for example for lack of file descriptors.
    Unknown,
}

/// The state of a node that has responded at least once.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Standing {
    Reachable,
    Lost,
    Returning {
        since: Duration,
        /// The revision of the caches at the last check. A later one shows that the servers are running.
        revision: i64,
    },
}

/// The nodes that have responded at least once.
#[derive(Debug, Default)]
struct Proven(BTreeMap<String, Standing>);

impl Proven {
    fn record(&mut self, node: &str, outcome: Outcome, revision: i64, now: Duration) {
        let standing = match (outcome, self.0.get(node).copied()) {
            (Outcome::Unknown, _) | (Outcome::Silent, None) => return,
            (Outcome::OnlyPod, _) => {
                self.0.remove(node);
                return;
            }
            (Outcome::Silent, Some(_)) => Standing::Lost,
            (Outcome::OnlyNode, Some(Standing::Lost)) => Standing::Returning { since: now, revision },
            (Outcome::OnlyNode, Some(Standing::Returning { since, revision: before }))
                if now < since + RETURN_TIME || revision == before =>
            {
                Standing::Returning { since, revision }
            }
            (Outcome::Serving | Outcome::OnlyNode, _) => Standing::Reachable,
        };
        self.0.insert(node.to_owned(), standing);
    }

    /// Returns the nodes to avoid, or `None` if the fault is more likely this node's own.
    fn to_avoid(&self) -> Option<BTreeSet<String>> {
        let lost = self.0.iter().filter(|(_, standing)| **standing != Standing::Reachable);
        let lost: BTreeSet<_> = lost.map(|(node, _)| node.clone()).collect();
        (lost.len() < 2 || lost.len() * 2 <= self.0.len()).then_some(lost)
    }
}

/// Checks the other nodes, and publishes those to avoid. Nodes initially in `avoided` count as lost.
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
        let lost: BTreeMap<_, _> = self.avoided.get().into_iter().map(|node| (node, Standing::Lost)).collect();
        self.metrics.set(AVOIDED, [], i64::try_from(lost.len()).unwrap_or(i64::MAX));
        let (prober, proven) = (Arc::new(self), Arc::new(Mutex::new(Proven(lost))));
        let mut checks: BTreeMap<String, AbortOnDrop<()>> = BTreeMap::new();
        let (mut peers, mut revisions) = (BTreeMap::new(), [0; 2]);
        let started = Instant::now();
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
                    let standing = rt::lock(&proven).0.get(&name).copied();
                    let outcome = check(&peer, standing).await;
                    if (standing, outcome) != (Some(Standing::Reachable), Outcome::Serving) {
                        let revision = prober.following.caches().revision(Node::resource());
                        prober.change(&proven, |proven| proven.record(&name, outcome, revision, started.elapsed()));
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
        for endpoint in slice.endpoints.iter().flatten().filter(|endpoint| is_ready(endpoint)) {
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

/// Checks a node. Its pods are probed only if it has a `standing`, so that those behind a firewall are left alone.
async fn check(peer: &Peer, standing: Option<Standing>) -> Outcome {
    let needs_pod = standing.is_some_and(|it| it != Standing::Reachable) && !peer.pods.is_empty();
    let (sender, mut responders) = mpsc::channel(1);
    // Count probes instead of time, so that a pause of this process is not mistaken for an unresponsive peer.
    let repeat = async {
        let mut probes = Vec::new();
        for turn in 0..PROBES {
            let gateway = peer.gateway.map(|ip| SocketAddr::new(ip, GATEWAY_PORTS[turn % GATEWAY_PORTS.len()]));
            let node = [peer.agent].into_iter().chain(gateway).filter(|_| turn > 0).map(|it| (it, Responder::Node));
            let pod = turn.checked_rem(peer.pods.len()).map(|index| (peer.pods[index], Responder::Pod));
            for (address, owner) in node.chain(pod.filter(|_| needs_pod || (standing.is_some() && turn > 0))) {
                // The node's kernel refuses connections for a pod in its network, whether or not the pod exists.
                let refuser = if address.ip() == peer.agent.ip() { Responder::Node } else { owner };
                let sender = sender.clone();
                let probe = async move {
                    // Only the first probe can indicate a local problem: a route to the pods may be missing.
                    if let Ok(Some(is_accepted)) = probe(address).await {
                        let _ = sender.send(if is_accepted { owner } else { refuser }).await;
                    }
                };
                probes.push(rt::task::spawn("reachability-probe", probe).abort_on_drop());
            }
            sleep(PROBE_INTERVAL).await;
        }
    };
    let (mut repeat, mut first) = (pin!(repeat), pin!(probe(peer.agent)));
    let (mut has_node, mut has_pod, mut awaits_first) = (false, false, true);
    // A pod's response does not end the check, because the node's may be a moment behind it.
    while !has_node || (needs_pod && !has_pod) {
        tokio::select! {
            biased;
            response = &mut first, if awaits_first => {
                let Ok(response) = response else { return Outcome::Unknown };
                has_node |= response.is_some();
                awaits_first = false;
            }
            Some(responder) = responders.recv() => {
                has_node |= responder == Responder::Node;
                has_pod |= responder == Responder::Pod;
            }
            () = &mut repeat => {
                return if has_node { Outcome::OnlyNode } else if has_pod { Outcome::OnlyPod } else { Outcome::Silent };
            }
        }
    }
    Outcome::Serving
}

/// Connects once. Returns whether the kernel at `address` accepts the connection, or `None` if it is unreachable.
async fn probe(address: SocketAddr) -> Result<Option<bool>, ErrorKind> {
    match TcpStream::connect(&address.to_string()).await.map_err(|error| error.kind()) {
        Ok(_) => Ok(Some(true)),
        Err(ErrorKind::ConnectionRefused | ErrorKind::ConnectionReset) => Ok(Some(false)),
        Err(ErrorKind::HostUnreachable | ErrorKind::NetworkUnreachable | ErrorKind::TimedOut) => Ok(None),
        Err(other) => Err(other),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the nodes to avoid after checks such as `a+ a-`: the node serves (+), only a pod responds (p), only the
    /// node does (n, or N after news from a server), nothing does (-), or no probe can be sent (?). Each
    /// takes 3 s.
    fn avoided(checks: &str) -> Option<String> {
        let (mut proven, mut revision) = (Proven::default(), 0);
        for (turn, (node, outcome)) in (0..).zip(checks.split(' ').map(|check| check.split_at(1))) {
            revision += i64::from(outcome == "N");
            let outcome = match outcome {
                "+" => Outcome::Serving,
                "p" => Outcome::OnlyPod,
                "n" | "N" => Outcome::OnlyNode,
                "-" => Outcome::Silent,
                _ => Outcome::Unknown,
            };
            proven.record(node, outcome, revision, Duration::from_secs(3 * turn));
        }
        proven.to_avoid().map(String::from_iter)
    }

    #[test]
    fn a_lost_node_is_avoided_until_a_pod_responds_or_the_servers_vouch_for_it() {
        let returning = |checks: &str, last: &str| avoided(&format!("a+ a-{} {last}", checks.repeat(16))).unwrap();
        assert_eq!(returning(" aN", "aN"), "a");
        assert_eq!(returning(" aN", "an an an"), "a");
        assert_eq!(returning(" aN", "a- aN aN"), "a");
        assert_eq!(returning(" aN", "aN aN"), "");
        assert_eq!(returning(" an", "a+"), "");
    }

    #[test]
    fn a_pod_that_responds_first_does_not_hide_its_node() {
        let checked = simulator::run(simulator::Config::default(), async |world: simulator::World| {
            let [near, far] = [1, 2].map(|last| world.add_host(&format!("n{last}"), [10, 0, 0, last].into()));
            let quick = world.add_host("pod", [10, 0, 0, 3].into());
            for host in [near, far, quick] {
                world.start(host, || Box::pin(std::future::pending()));
            }
            let slow = simulator::LinkConfig { delay: PROBE_INTERVAL * 3 / 2, ..world.link(near, far) };
            world.set_link(near, far, slow);
            let at = |last| SocketAddr::from(([10, 0, 0, last], AGENT_PORT));
            let peer = Peer { agent: at(2), gateway: None, pods: vec![at(3)] };
            let checked = world.spawn_on(near, "check", async move { check(&peer, Some(Standing::Reachable)).await });
            checked.await.unwrap()
        });
        assert_eq!(checked.unwrap(), Outcome::Serving);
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
