//! Tests that a node does its job while it reaches no server.

use crate::cluster::{Cluster, address, start_agent};
use crate::handover::gateways;
use needs::processes::until;

#[test]
#[ignore = "needs root, containerd and kubectl"]
fn a_node_without_servers_repairs_itself_after_a_restart() {
    let cluster = Cluster::start("a_node_without_servers_repairs_itself_after_a_restart");
    let (node, ip) = (cluster.add_node("n20"), address("n20"));
    cluster
        .check("kubectl apply -f $MANIFESTS/autonomy.yaml; kubectl wait --for=condition=Ready pod/alone --timeout=60s");
    let service = cluster.check("kubectl get service alone -o jsonpath={.spec.clusterIP}");
    let (on_node, curl) = (node.enter(), "curl -sS -f -m 1");
    let name = format!("alone.{}.svc.cluster.local", cluster.namespace);
    // The page has the length of two passwords.
    let ways = [
        ("the Service", format!("{on_node} {curl} http://{service} | grep -x 24")),
        ("the Ingress", format!("{curl} -H 'Host: alone.example' http://{ip} | grep -x 24")),
        ("the host port", format!("{curl} http://{ip}:8088 | grep -x 24")),
        ("cluster DNS", format!("{on_node} busybox nslookup -type=a {name} 10.96.0.10 | grep {service}")),
        // The node itself passes every policy.
        ("the policy", format!("{on_node} {curl} http://{ip}:8089 && ! {curl} http://{ip}:8089")),
    ];
    let serves = |when: &str| {
        for (what, command) in &ways {
            until(&format!("{what} {when}"), || cluster.run(command));
        }
    };
    serves("at first");

    ["s1", "s2", "s3"].iter().for_each(|server| cluster.shared.cut("n20", server));
    node.stop("log", "KILL");
    let programs = "$(grep -lx httpd /proc/[0-9]*/comm | cut -d/ -f3)";
    node.check(&format!("kill -KILL {} {programs}; nft flush ruleset", gateways(&node).join(" ")));
    start_agent(&node);
    serves("after a restart");
    node.check("nft flush ruleset; iptables -t nat -F");
    serves("after a flush");
    node.check("kill -KILL $(grep -lx pause /proc/[0-9]*/comm | cut -d/ -f3)");
    // The pod gets a new address, which only its host ports follow.
    until("the end of the sandbox", || cluster.run(&format!("! {}", ways[2].1)));
    for (what, command) in [&ways[2], &ways[4]] {
        until(&format!("{what} in a new sandbox"), || cluster.run(command));
    }

    // The second pattern is the password in base64.
    let files = "find n20 -xdev -type f -size -2M -exec grep -la -e open-sesame -e b3Blbi1zZXNhbWU {} +";
    // containerd's database has the environment of each container.
    assert_eq!(node.check(&format!("{files} | grep -v /containerd/; true")), "");
}
