//! Real packets through real rules, in network namespaces that disappear with the test. It needs root.
//!
//! ```text
//!  client 10.9.0.2 ──┐                      ┌── a 10.42.0.2
//!                   lan ── node 10.9.0.1 ───┤               pods of the node
//!  far    10.9.0.3 ──┘                      └── b 10.42.0.3
//!    └─ 10.42.1.2: a pod of another node
//! ```
//!
//! Every pod responds to each connection and datagram with its name and the client's address.
#![expect(clippy::unwrap_used, reason = "a panic is how a test fails")]

mod common;

use common::{Lan, ask, isolated, sh, tables_of, until};
use linux::Linux;
use proxy::{Changed, HostNetwork, Nftables};
use rt::task::block_on;
use std::sync::Arc;
use std::thread::sleep;
use std::time::Duration;

const TABLE: &str = "seaworthy-services-test";

/// The node's network.
struct Node(Arc<Nftables>);

impl Node {
    fn new() -> Node {
        Node(Arc::new(Nftables::new(Linux::real().network, TABLE)))
    }

    /// Applies the rules for Services in the notation of [`tables_of`].
    async fn serve(&self, services: &[&str]) {
        self.0.apply(&tables_of(services), Changed::ALL).await.unwrap();
    }
}

#[test]
#[ignore = "needs root, iproute2 and nftables"]
fn cluster_ips_lead_to_endpoints_from_pods_and_from_the_node() {
    isolated(|| {
        let _lan = Lan::new();
        block_on(async {
            let node = Node::new();
            node.serve(&["web 10.96.0.1 to=a,b,far", "six fd00:96::1 to=a6,b6", "none 10.96.0.2"]).await;
            // A pod keeps its address, except when it reaches itself.
            assert_eq!(ask("a", "tcp 10.96.0.1:80", 40), "a 10.42.0.1, b 10.42.0.2, far 10.42.0.2");
            assert_eq!(ask("a", "udp 10.96.0.1:80", 40), "a 10.42.0.1, b 10.42.0.2, far 10.42.0.2");
            assert_eq!(ask("a", "tcp [fd00:96::1]:80", 30), "a fd00:42::1, b fd00:42::2");
            assert_eq!(ask("node", "tcp 10.96.0.1:80", 40), "a 10.9.0.1, b 10.9.0.1, far 10.9.0.1");
            // Addresses and ports without endpoints are refused immediately.
            for from in ["a", "node"] {
                for at in ["10.96.0.1:81", "10.96.0.2:80"] {
                    assert_eq!(ask(from, &format!("tcp {at}"), 1), "refused", "{from} {at}");
                    // The kernel rate-limits ICMP messages for each client.
                    until("refused", || ask(from, &format!("udp {at}"), 1));
                }
            }
            // A removed endpoint gets no more connections, and without any they are refused.
            node.serve(&["web 10.96.0.1 to=b"]).await;
            assert_eq!(ask("a", "tcp 10.96.0.1:80", 10), "b 10.42.0.2");
            node.serve(&["web 10.96.0.1"]).await;
            assert_eq!(ask("a", "tcp 10.96.0.1:80", 1), "refused");
            node.serve(&[]).await;
            assert_eq!(sh(&format!("nft list table inet {TABLE} | grep -c 10.96 || true")), "0\n");
        });
    });
}

#[test]
#[ignore = "needs root, iproute2 and nftables"]
fn node_ports_are_open_to_all_but_loopback() {
    isolated(|| {
        let _lan = Lan::new();
        block_on(async {
            let node = Node::new();
            node.serve(&["web 10.96.0.1 port=30080 to=a,far"]).await;
            // The reply of another node's pod would bypass this node, so that pod sees the node, not the client.
            assert_eq!(ask("client", "tcp 10.9.0.1:30080", 30), "a 10.9.0.2, far 10.9.0.1");
            assert_eq!(ask("client", "udp 10.9.0.1:30080", 30), "a 10.9.0.2, far 10.9.0.1");
            assert_eq!(ask("b", "tcp 10.9.0.1:30080", 30), "a 10.42.0.3, far 10.42.0.3");
            assert_eq!(ask("node", "tcp 10.9.0.1:30080", 30), "a 10.9.0.1, far 10.9.0.1");
            assert_eq!(ask("node", "tcp 127.0.0.1:30080", 1), "refused");
            node.serve(&["web 10.96.0.1 port=30080"]).await;
            assert_eq!(ask("client", "tcp 10.9.0.1:30080", 1), "refused");
        });
    });
}

#[test]
#[ignore = "needs root, iproute2 and nftables"]
fn a_pod_with_a_host_port_does_not_reach_the_nodes_loopback() {
    isolated(|| {
        let _lan = Lan::new();
        sh("echo 1 >/proc/sys/net/ipv4/conf/a/route_localnet
            ip netns exec a sh -c 'echo 1 >/proc/sys/net/ipv4/conf/eth0/route_localnet'
            ip -n a link set lo down
            ip -n a address flush lo");
        // The refusal comes from the node.
        assert_eq!(ask("a", "tcp 127.0.0.1:9", 1), "refused");
        block_on(Node::new().serve(&[]));
        assert_eq!(ask("a", "tcp 127.0.0.1:9", 1), "silence");
        assert_eq!(ask("node", "tcp 127.0.0.1:9", 1), "refused");
    });
}

#[test]
#[ignore = "needs root, iproute2 and nftables"]
fn a_client_with_affinity_stays_with_its_endpoint() {
    isolated(|| {
        let _lan = Lan::new();
        block_on(async {
            let mut node = Node::new();
            let service = "web 10.96.0.1 sticky=4";
            node.serve(&[&format!("{service} to=a,b,far")]).await;
            let first = ask("client", "tcp 10.96.0.1:80", 30);
            assert!(!first.contains(','), "{first}");
            let kept = first.split(' ').next().unwrap();
            let others: Vec<&str> = ["a", "b", "far"].into_iter().filter(|it| *it != kept).collect();
            // Removing another endpoint changes nothing.
            node.serve(&[&format!("{service} to={kept},{}", others[0])]).await;
            assert_eq!(ask("client", "tcp 10.96.0.1:80", 30), first);
            // Neither does a new agent, which replaces all rules.
            for _ in 0..6 {
                node = Node::new();
                node.serve(&[&format!("{service} to={kept},{}", others[0])]).await;
                assert_eq!(ask("client", "tcp 10.96.0.1:80", 1), first);
            }
            // When its own endpoint is removed, the client gets another and stays with it.
            node.serve(&[&format!("{service} to={}", others.join(","))]).await;
            let second = ask("client", "tcp 10.96.0.1:80", 30);
            assert!(!second.contains(',') && second != first, "{second}");
            // After four seconds without connections it may get any. Each time, the kernel picks one of two at random.
            let has_moved = (0..25).any(|_| {
                sleep(Duration::from_millis(4100));
                ask("client", "tcp 10.96.0.1:80", 1) != second
            });
            assert!(has_moved, "the client's affinity never expires");
        });
    });
}

#[test]
#[ignore = "needs root, iproute2 and nftables"]
fn local_policies_and_allowed_sources_hold() {
    isolated(|| {
        let _lan = Lan::new();
        block_on(async {
            let node = Node::new();
            let external = "external=203.0.113.1 balancer=203.0.113.7 port=30080 outside-local";
            node.serve(&[&format!("web 10.96.0.1 {external} to=a,far")]).await;
            let addresses = ["203.0.113.1:80", "203.0.113.7:80", "10.9.0.1:30080"];
            for at in addresses {
                assert_eq!(ask("client", &format!("tcp {at}"), 20), "a 10.9.0.2", "{at}");
            }
            // Without a local endpoint, a load balancer tries another node; local clients reach all endpoints.
            node.serve(&[&format!("web 10.96.0.1 {external} to=far")]).await;
            for at in addresses {
                assert_eq!(ask("client", &format!("tcp {at}"), 1), "silence", "{at}");
                assert_eq!(ask("b", &format!("tcp {at}"), 1), "far 10.42.0.3", "{at}");
                assert_eq!(ask("node", &format!("tcp {at}"), 1), "far 10.9.0.1", "{at}");
            }
            node.serve(&[&format!("web 10.96.0.1 {external}")]).await;
            assert_eq!(ask("client", "tcp 203.0.113.1:80", 1), "refused");

            node.serve(&["web 10.96.0.1 inside-local external=203.0.113.1 to=a,far"]).await;
            assert_eq!(ask("b", "tcp 10.96.0.1:80", 20), "a 10.42.0.3");
            assert_eq!(ask("b", "tcp 203.0.113.1:80", 30), "a 10.42.0.3, far 10.42.0.3");
            node.serve(&["web 10.96.0.1 inside-local to=far"]).await;
            assert_eq!(ask("b", "tcp 10.96.0.1:80", 1), "refused");

            let guarded = "web 10.96.0.1 external=203.0.113.1 balancer=203.0.113.7 to=a";
            node.serve(&[&format!("{guarded} allow=10.9.0.2/32,10.9.0.0/30")]).await;
            assert_eq!(ask("client", "tcp 203.0.113.7:80", 1), "a 10.9.0.2");
            assert_eq!(ask("b", "tcp 203.0.113.7:80", 1), "silence");
            assert_eq!(ask("b", "tcp 203.0.113.1:80", 1), "a 10.42.0.3", "the list is for the load balancer alone");
        });
    });
}

/// Returns the rules of a table as a sorted list of its parts, without those that are empty.
fn rules_of(table: &str) -> Vec<String> {
    let listing = sh(&format!("nft --stateless list table inet {table}"));
    let parts = listing.split("\n\t}\n").map(|part| part.trim().trim_start_matches(&format!("table inet {table} {{")));
    let mut parts: Vec<String> = parts.map(|part| part.trim().to_owned()).filter(|part| part.contains('\n')).collect();
    parts.sort();
    parts
}

#[test]
#[ignore = "needs root, iproute2 and nftables"]
fn changes_lead_to_the_same_rules_as_a_fresh_start() {
    isolated(|| {
        // Each word is selected by one bit of a counter whose step is coprime to its range.
        let words = [
            "to=a",
            "to=a,b,far",
            "port=30080",
            "external=203.0.113.1",
            "balancer=203.0.113.7",
            "allow=10.0.0.0/8,10.1.0.0/16",
            "sticky=60",
            "inside-local",
            "outside-local",
            "sctp",
        ];
        let service = |name: &str, ip: &str, bits: usize| {
            let chosen = words.iter().enumerate().filter(|(at, _)| bits >> at & 1 == 1).map(|(_, word)| *word);
            [name, ip].into_iter().chain(chosen).collect::<Vec<&str>>().join(" ")
        };
        block_on(async {
            let (node, fresh) = (Node::new(), "fresh");
            for step in 0..40 {
                // The second Service claims some addresses of the first, and is sometimes absent.
                let mut services =
                    vec![service("web", "10.96.0.1", step * 389), service("six", "fd00:96::1", step * 211)];
                services.truncate(1 + step % 3);
                let services: Vec<&str> = services.iter().map(String::as_str).collect();
                node.serve(&services).await;
                let other = Nftables::new(Linux::real().network, fresh);
                other.apply(&tables_of(&services), Changed::ALL).await.unwrap();
                let rules = rules_of(TABLE);
                assert!(rules.len() > 5, "the rules were not read: {rules:?}");
                assert_eq!(rules, rules_of(fresh), "step {step}: {services:?}");
            }
        });
    });
}

#[test]
#[ignore = "needs root, iproute2 and nftables"]
fn lost_rules_and_stale_flows_are_repaired() {
    isolated(|| {
        let _lan = Lan::new();
        block_on(async {
            let node = Node::new();
            let keeper = node.0.clone();
            let keeping = rt::task::spawn("keep", async move { match keeper.keep().await {} }).abort_on_drop();
            // One flow starts before its Service exists and bypasses it; the endpoint of another is removed.
            node.serve(&["two 10.96.0.2 to=a"]).await;
            assert_eq!(ask("b", "udp 10.96.0.1:80 from=4000", 1), "silence");
            assert_eq!(ask("b", "udp 10.96.0.2:80 from=4001", 1), "a 10.42.0.3");
            node.serve(&["web 10.96.0.1 to=a", "two 10.96.0.2 to=far", "load 10.96.0.3 health=30999 to=far"]).await;
            until("a 10.42.0.3", || ask("b", "udp 10.96.0.1:80 from=4000", 1));
            until("far 10.42.0.3", || ask("b", "udp 10.96.0.2:80 from=4001", 1));

            let health = || ask("client", "http 10.9.0.1:30999", 1);
            until("503 localEndpoints 0", health);
            node.serve(&["web 10.96.0.1 to=a", "load 10.96.0.3 health=30999 to=a,far"]).await;
            until("200 localEndpoints 1", health);

            for loss in ["flush ruleset", &format!("flush table inet {TABLE}")] {
                sh(&format!("nft {loss}"));
                until("a 10.42.0.3", || ask("b", "tcp 10.96.0.1:80", 1));
            }
            // A change that the kernel refuses, because the table is gone, replaces all of it at once.
            sh(&format!("nft delete table inet {TABLE}"));
            node.serve(&["web 10.96.0.1 to=far"]).await;
            assert_eq!(ask("b", "tcp 10.96.0.1:80", 1), "far 10.42.0.3");

            drop(keeping);
            sh("nft add table inet others");
            for _ in 0..2 {
                proxy::remove(&*Linux::real().network, TABLE).await.unwrap();
                assert_eq!(sh("nft list tables"), "table inet others\n");
            }
        });
    });
}

#[test]
#[ignore = "needs root, iproute2 and nftables"]
fn a_missing_kernel_feature_is_reported() {
    isolated(|| {
        // Stands in for nft on a kernel without `fib`.
        sh(r#"
        mount -t tmpfs run /run
        real=$(command -v nft)
        cp $real /run/real
        echo '#!/bin/sh
            script=$(cat)
            case "$script" in *"fib "*) echo "Could not process rule: No such file or directory" >&2; exit 1;; esac
            echo "$script" | /run/real -f -' >/run/nft
        chmod +x /run/nft
        mount --bind /run/nft $real
    "#);
        block_on(async {
            let error = Node::new().0.apply(&tables_of(&["web 10.96.0.1 to=a"]), Changed::ALL).await.unwrap_err();
            let expected =
                "the kernel lacks fib for nftables: load the module nft_fib_inet, or use a kernel that has it";
            assert_eq!(error.to_string(), expected);
            assert_eq!(sh("/run/real list tables"), "", "the search leaves nothing behind");
        });
    });
}
