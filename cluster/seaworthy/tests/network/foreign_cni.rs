//! Nodes that leave their network to others: a CNI plugin that is installed as add-ons install theirs, or a proxy.

use crate::cluster::{Cluster, start_agent_with};
use needs::processes::until;

/// The addresses are neither in the Node's range nor in the cluster's, as with the AWS VPC CNI.
const NETWORK: &str = r#"{"cniVersion": "0.4.0", "name": "add-on", "plugins": [{"type": "add-on",
    "ipam": {"type": "host-local", "dataDir": "/run/ipam", "subnet": "10.77.0.0/24", "routes": [{"dst": "0.0.0.0/0"}]}}]}"#;

#[test]
#[ignore = "needs root, containerd and kubectl"]
fn pods_of_another_cni_plugin_keep_their_addresses() {
    let cluster = Cluster::start("pods_of_another_cni_plugin_keep_their_addresses");
    let node = cluster.add_node("n15");
    node.stop("log", "KILL");
    node.check("mkdir -p /etc/cni/net.d && mount -t tmpfs none /etc/cni/net.d && mount -t tmpfs none /opt");
    node.check(&format!("echo '{NETWORK}' >/etc/cni/net.d/10.conflist"));
    start_agent_with(&node, "--runtime containerd --data-dir n15/data --root-dir n15/pods --pod-network none");
    let run = |name: &str, rest: &str| {
        let spec = r#"{"spec":{"nodeName":"n15","restartPolicy":"Never","terminationGracePeriodSeconds":1}}"#;
        cluster.check(&format!("kubectl run {name} --image=busybox:1 --overrides='{spec}' {rest}"));
    };
    run("server", "--port=80 --expose -- httpd -f -v -p 0.0.0.0:80");
    until("a missing plugin", || cluster.run("kubectl get events | grep 'failed to find plugin'"));
    node.check("mkdir -p /opt/cni/bin && cp /usr/lib/cni/ptp /opt/cni/bin/add-on");
    cluster.check("kubectl wait --for=condition=Ready pod/server --timeout=60s");
    let service = cluster.check("kubectl get service server -o jsonpath={.spec.clusterIP}");
    run("client", &format!("-- sh -c 'while true; do wget {service}; sleep 1; done'"));
    let first = until("a request", || cluster.run("kubectl logs server | grep -m 1 response"));
    let client = cluster.check("kubectl get pod client -o jsonpath={.status.podIP}");
    assert!(client.starts_with("10.77.") && first.starts_with(&format!("{client}:")), "{client}: {first}");

    node.stop("log", "KILL");
    node.check(&format!("{} reset --data-dir n15/data", env!("CARGO_BIN_EXE_seaworthy")));
    assert_eq!(node.check("find /run/ipam -name '10.*'"), "");
    cluster.check("kubectl delete node n15");
}

#[test]
#[ignore = "needs root, containerd and kubectl"]
fn a_node_can_leave_services_to_another_proxy() {
    let cluster = Cluster::start("a_node_can_leave_services_to_another_proxy");
    let node = cluster.add_node("n21");
    let address = cluster.check("kubectl -n default get service kubernetes -o jsonpath={.spec.clusterIP}");
    let rules = format!("nft list ruleset | grep -Fw {address}");
    until("the rules of Services", || {
        node.command(&rules).status().unwrap().success().then_some(()).ok_or(String::new())
    });
    node.stop("log", "KILL");
    start_agent_with(&node, "--runtime containerd --data-dir n21/data --root-dir n21/pods --service-proxy none");
    let spec = r#"{"spec":{"nodeName":"n21","terminationGracePeriodSeconds":1}}"#;
    cluster.check(&format!("kubectl run client --image=busybox:1 --overrides='{spec}' -- sleep 1000"));
    let lookup = "kubectl exec client -- nslookup -type=a kubernetes.default.svc.cluster.local";
    assert!(until("cluster DNS", || cluster.run(lookup)).contains(&address));
    node.check(&format!("! {rules}"));
    cluster.check("kubectl delete pod client && kubectl delete node n21");
}
