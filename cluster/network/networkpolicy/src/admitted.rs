//! Evaluates one policy for one port of a pod, for `seaworthy why`.

use crate::rules::{Endpoint, Peer, Policy};
use api::core::v1::Pod;
use api::networking::v1::NetworkPolicy;
use rt::net::{Ports, Protocol};

/// The clients that a policy admits. Of several policies, the greatest applies.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Admitted {
    Nobody,
    Some,
    Everybody,
}

/// Returns whom a policy of a pod's namespace admits to a port, or `None` if it does not restrict the pod's ingress.
pub fn admitted(policy: &NetworkPolicy, pod: &Pod, protocol: &str, port: i32) -> Option<Admitted> {
    let policy = Policy::parse(policy);
    let endpoint = Endpoint::of(pod, "").filter(|it| policy.selects(&it.labels))?;
    let protocol = Protocol::parse(Some(protocol))?;
    let port = u16::try_from(port).ok()?;
    let covers = |ports: Vec<Ports>| {
        ports.is_empty() || ports.iter().any(|it| it.protocol == protocol && (it.first..=it.last).contains(&port))
    };
    let rules = policy.ingress?.into_iter().filter(|rule| rule.ports.of(&endpoint).is_some_and(covers));
    let peers = rules.map(|rule| match rule.peer {
        Peer::All => Admitted::Everybody,
        Peer::Pods(_) | Peer::Block(_) => Admitted::Some,
    });
    Some(peers.max().unwrap_or(Admitted::Nobody))
}
