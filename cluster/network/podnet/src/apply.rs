//! Applies the planned routes to the kernel, and keeps them in place.

use crate::forwarding::{Forwarding, INGRESS_TABLE, TABLE};
use crate::member::Member;
use crate::plan::{Plan, changes, interface_of, plan, tunnel_mtu};
use crate::reach::{self, PodPaths};
use crate::view::Trouble;
use crate::{PodNetwork, PodNetworkConfig, TUNNEL};
use api::core::v1::Node;
use client::{Change, Client, Informers, Subscription};
use linux::Linux;
use linux::network::Range;
use rt::task::BoxFuture;
use rt::time::{Instant, sleep, timeout};
use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::IpAddr;
use std::time::Duration;

/// Interval at which lost routes and settings are restored.
const RESYNC_INTERVAL: Duration = Duration::from_secs(10);
/// Delay for batching Node changes.
const BATCH_DELAY: Duration = Duration::from_millis(100);

/// Keeps the routes to the pods of all nodes up to date, forever. They stay as they are when the future is dropped;
/// [`remove`] removes them. With [`PodNetwork::None`], it removes an earlier agent's routes and rules, and returns.
pub fn run(config: PodNetworkConfig, client: Client, linux: Linux) -> BoxFuture<'static, ()> {
    Box::pin(async move {
        if config.network == PodNetwork::None {
            // If the programs that create routes and rules are missing, there is nothing to remove.
            if let Err(error) = remove(&config.pods, &linux).await
                && error.kind() != io::ErrorKind::NotFound
            {
                tracing::warn!(%error, "cannot remove the routes to the pods of other nodes");
            }
            return;
        }
        let mut informers = Informers::new(client);
        informers.follow::<Node>();
        let following = informers.start();
        let mut subscription = following.subscribe();
        let ways = PodPaths::default();
        let _asking = rt::task::spawn("podnet-reach", reach::run(ways.clone(), config.port, config.view.clone()));
        let _asking = _asking.abort_on_drop();
        let mut forwarding = Forwarding::default();
        let mut members = BTreeMap::new();
        config.view.set_up(forwarding.keep(&config, &linux).await);
        // Until all Nodes are listed, the routes to any of them may still be needed.
        following.synced().await;
        loop {
            next(&mut subscription, &mut members).await;
            let mut troubles = forwarding.keep(&config, &linux).await;
            let own = members.get(&config.node).map_or(&[][..], |own| &own.ranges);
            if let Err(error) = forwarding.identify_ingress(&config.pods, own, &linux).await {
                let text = format!(
                    "the NetworkPolicies of other nodes cannot recognise this node's Ingress controller: {error}"
                );
                troubles.push(Trouble { text, is_fault: false });
            }
            let members: Vec<Member> = members.values().cloned().collect();
            match apply(&config, &members, &linux).await {
                Ok(plan) => {
                    troubles.extend(plan.troubles);
                    *rt::lock(&ways) = plan.ways;
                }
                Err(trouble) => troubles.push(trouble),
            }
            config.view.set_up(troubles);
        }
    })
}

/// Waits for a relevant change of a node, or until the next resync.
async fn next(subscription: &mut Subscription, members: &mut BTreeMap<String, Member>) {
    let until = Instant::now() + RESYNC_INTERVAL;
    while let Ok(changes) = timeout(until - Instant::now(), subscription.next()).await {
        // Most changes are status reports, which are irrelevant here.
        if update(members, &changes) {
            sleep(BATCH_DELAY).await;
            return;
        }
    }
}

/// Applies changes to `members`. Returns whether anything changed.
fn update(members: &mut BTreeMap<String, Member>, changes: &[Change]) -> bool {
    let mut is_changed = false;
    for change in changes {
        let name = change.name.to_string();
        let member = change.new::<Node>().map(|node| Member::of(&node));
        is_changed |= members.get(&name) != member.as_ref();
        match member {
            Some(member) => members.insert(name, member),
            None => members.remove(&name),
        };
    }
    is_changed
}

/// Plans the kernel's entries, applies them, and returns the plan.
async fn apply(config: &PodNetworkConfig, members: &[Member], linux: &Linux) -> Result<Plan, Trouble> {
    let explain = |error: io::Error| {
        let text = format!("cannot set up the routes to the pods of other nodes: {error}");
        Trouble { text, is_fault: true }
    };
    let links = linux.network.links(TUNNEL).await.map_err(explain)?;
    let plan = plan(config, members, &links)?;
    let changes = changes(&plan.entries, &links);
    if !changes.is_empty() {
        tracing::info!(changes = changes.len(), "changing the routes to the pods of other nodes");
        linux.network.change_links(&changes).await.map_err(explain)?;
    }
    Ok(plan)
}

/// Removes the routes to the pods of other nodes, the VXLAN device, and the rules for packets of `pods`. Safe to
/// repeat. Forwarding stays enabled, because others may need it.
///
/// # Errors
/// Returns the error output of the failed program, or the package to install if it is missing.
pub fn remove<'a>(pods: &'a [Range], linux: &'a Linux) -> BoxFuture<'a, io::Result<()>> {
    Box::pin(async move {
        let links = linux.network.links(TUNNEL).await?;
        linux.network.change_links(&changes(&BTreeSet::new(), &links)).await?;
        linux.network.remove_table(INGRESS_TABLE).await?;
        linux.network.remove_table(TABLE).await?;
        for range in pods {
            linux.network.disallow_forwarding(*range).await?;
        }
        Ok(())
    })
}

/// Returns the MTU of pods on a machine with the address `ip`, or `None` if the user's plugin decides it. Packets of
/// this size fit into the tunnel, so none depends on path MTU discovery.
///
/// # Errors
/// Same as [`links`](linux::network::Network::links).
pub fn pod_mtu(network: PodNetwork, ip: IpAddr, linux: &Linux) -> BoxFuture<'_, io::Result<Option<u32>>> {
    Box::pin(async move {
        if network == PodNetwork::None {
            return Ok(None);
        }
        let links = linux.network.links(TUNNEL).await?;
        Ok(interface_of(&links, ip).map(|interface| tunnel_mtu(ip, interface.mtu)))
    })
}
