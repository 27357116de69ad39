//! The kernel settings and rules needed to forward packets between pods and other interfaces.
//!
//! Each pod has its own interface and route, so that its packets are always routed. The kernel's settings for bridges
//! do not matter.

use crate::PodNetworkConfig;
use crate::view::Trouble;
use api::ingress::PACKET_MARK;
use linux::Linux;
use linux::network::{Range, Setting};
use rt::time::Instant;
use std::collections::BTreeSet;
use std::io;
use std::time::Duration;

/// Name of the table with the rules for packets that leave the cluster.
pub(crate) const TABLE: &str = "seaworthy-pods";
/// Name of the table for the Ingress controller's packets. It stays as it is until the node's range is known.
pub(crate) const INGRESS_TABLE: &str = "seaworthy-ingress";
const CHAIN: &str = "postrouting";
/// Interval between checks of our rules in the machine's firewall. Each check runs several programs.
const FIREWALL_CHECK_INTERVAL: Duration = Duration::from_secs(60);
/// Time for which a pod may still answer a client that has closed its own side, as kube-proxy sets it. The kernel's
/// default is a minute, after which the answer's addresses are no longer translated.
const CLOSE_WAIT_SECONDS: u32 = 3600;

/// The last applied settings and rules.
#[derive(Default)]
pub(crate) struct Forwarding {
    /// Time of the last firewall check, and its errors.
    firewall: Option<(Instant, Vec<Trouble>)>,
    /// Number of rules in the table, once it is created.
    rules: Option<u32>,
    /// The content of [`INGRESS_TABLE`].
    ingress: String,
}

impl Forwarding {
    /// Restores missing settings and rules. Returns the problems.
    pub(crate) async fn keep(&mut self, config: &PodNetworkConfig, linux: &Linux) -> Vec<Trouble> {
        let mut troubles = Vec::new();
        let mut note = |result: io::Result<()>, what: &str| {
            if let Err(error) = result {
                troubles.push(Trouble { text: format!("{what}: {error}"), is_fault: true });
            }
        };
        let families: BTreeSet<bool> = config.pods.iter().map(|range| range.is_ipv4()).collect();
        for is_ipv4 in families {
            let setting = if is_ipv4 { Setting::ForwardIpv4 } else { Setting::ForwardIpv6 };
            let kept = if is_ipv4 { Ok(()) } else { linux.network.keep_advertised_routes().await };
            let set = kept.and(linux.network.set(setting, 1).await);
            note(set, "pods have no network, because the kernel does not forward packets");
        }
        let masqueraded = self.masquerade(config, linux).await;
        note(masqueraded, "pods cannot reach addresses outside of the cluster");
        // The rules above have loaded the module that has this setting.
        if let Err(error) = linux.network.set(Setting::CloseWaitSeconds, CLOSE_WAIT_SECONDS).await {
            let text = format!("half-closed connections through Services are lost after a minute: {error}");
            troubles.push(Trouble { text, is_fault: false });
        }
        if self.firewall.as_ref().is_none_or(|(asked, _)| asked.elapsed() >= FIREWALL_CHECK_INTERVAL) {
            self.firewall = Some((Instant::now(), open_firewall(&config.pods, linux).await));
        }
        troubles.extend(self.firewall.iter().flat_map(|(_, refused)| refused.iter().cloned()));
        troubles
    }

    /// Sets the source of the Ingress controller's packets to pods to the gateway address of the node's `own` ranges.
    /// Nothing else sends from it to other nodes, so their NetworkPolicies can distinguish the controller from
    /// masqueraded clients.
    pub(crate) async fn identify_ingress(&mut self, pods: &[Range], own: &[Range], linux: &Linux) -> io::Result<()> {
        let rule = |own: &Range| {
            let (all, family) = (pods.iter().find(|all| all.overlaps(*own))?, if own.is_ipv4() { "ip" } else { "ip6" });
            Some(format!("    meta mark {PACKET_MARK:#x} {family} daddr {all} snat {family} to {}\n", own.at(1)?))
        };
        let rules: String = own.iter().filter_map(rule).collect();
        let is_lost = linux.network.count_rules(INGRESS_TABLE, CHAIN).await?.unwrap_or(0) == 0;
        if !rules.is_empty() && (is_lost || rules != self.ingress) {
            let table = format!("chain {CHAIN} {{\n    type nat hook postrouting priority srcnat;\n{rules}}}\n");
            linux.network.set_table(INGRESS_TABLE, &table).await?;
            self.ingress = rules;
        }
        Ok(())
    }

    async fn masquerade(&mut self, config: &PodNetworkConfig, linux: &Linux) -> io::Result<()> {
        let network = &linux.network;
        if self.rules.is_none() || network.count_rules(TABLE, CHAIN).await? != self.rules {
            network.set_table(TABLE, &masquerading(&config.pods, config.services)).await?;
            self.rules = network.count_rules(TABLE, CHAIN).await?;
        }
        Ok(())
    }
}

/// Lets pods' packets pass the machine's firewall.
async fn open_firewall(pods: &[Range], linux: &Linux) -> Vec<Trouble> {
    let mut troubles = Vec::new();
    for range in pods {
        if let Err(error) = linux.network.allow_forwarding(*range).await {
            let text = format!("cannot let pods' packets pass this machine's firewall: {error}");
            troubles.push(Trouble { text, is_fault: false });
        }
    }
    troubles
}

/// Returns the rules that masquerade packets from pods to the outside. The plugin `ptp` could do it too, but its
/// per-pod rules triple its run time.
fn masquerading(pods: &[Range], services: Range) -> String {
    let family = |range: &Range| if range.is_ipv4() { "ip" } else { "ip6" };
    let kept = pods.iter().chain([&services]).map(|range| format!("    {} daddr {range} return\n", family(range)));
    let changed = pods.iter().map(|range| format!("    {} saddr {range} masquerade fully-random\n", family(range)));
    let rules: String = kept.chain(changed).collect();
    format!(
        "chain {CHAIN} {{\n    type nat hook postrouting priority srcnat;\n    ip daddr 224.0.0.0/4 return\n    \
         ip6 daddr ff00::/8 return\n{rules}}}\n"
    )
}

#[cfg(test)]
mod tests {
    use super::*;
    use expect_test::expect;

    #[test]
    fn only_traffic_leaving_the_cluster_is_masqueraded() {
        let pods = ["10.42.0.0/16", "fd42::/48"].map(|range| range.parse().unwrap());
        expect![[r#"
            chain postrouting {
                type nat hook postrouting priority srcnat;
                ip daddr 224.0.0.0/4 return
                ip6 daddr ff00::/8 return
                ip daddr 10.42.0.0/16 return
                ip6 daddr fd42::/48 return
                ip daddr 10.43.0.0/16 return
                ip saddr 10.42.0.0/16 masquerade fully-random
                ip6 saddr fd42::/48 masquerade fully-random
            }
        "#]]
        .assert_eq(&masquerading(&pods, "10.43.0.0/16".parse().unwrap()));
    }
}
