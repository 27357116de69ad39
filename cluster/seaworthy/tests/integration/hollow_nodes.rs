//! Hollow nodes beside real ones. A real node is here only what it leaves in a directory or tells the servers.

use crate::fixture::Cluster;
use crate::host::until;
use api::hollow::TAINT;
use serde_json::{Value, json};
use std::fs;

const NODES: &str = "/api/v1/nodes";
const PODS: &str = "/api/v1/namespaces/default/pods";

fn call(c: &Cluster, method: &str, path: &str, body: &Value) -> Value {
    let (code, text) = c.request("s1", method, path, &if body.is_null() { String::new() } else { body.to_string() });
    assert!(code < 300 && code > 0, "{method} {path}: {text}");
    serde_json::from_str(&text).unwrap()
}

fn register(c: &Cluster, name: &str, runtime: &str) -> Value {
    let status = json!({"nodeInfo": {"containerRuntimeVersion": runtime}});
    call(c, "POST", NODES, &json!({"metadata": {"name": name}, "status": status}))
}

/// Returns the pods whose phase is Running.
fn running(c: &Cluster) -> Vec<String> {
    let pods = call(c, "GET", &format!("{PODS}?fieldSelector=status.phase=Running"), &Value::Null);
    pods["items"].as_array().unwrap().iter().map(|pod| pod["metadata"]["name"].as_str().unwrap().to_owned()).collect()
}

#[test]
fn beside_a_real_node_a_hollow_one_runs_only_pods_that_ask_for_it() {
    let mut c = Cluster::new("hollow-taint");
    c.found(&["s1"], "");
    c.agent("n1", "s1", "");
    c.run_pod("s1", "earlier");
    let containers = json!([{"name": "c", "image": "nginx"}]);
    let spec = |toleration| json!({"containers": containers, "tolerations": [toleration]});
    let (labels, everything) = (json!({"a": "b"}), json!({"operator": "Exists"}));
    let template = json!({"metadata": {"labels": labels}, "spec": spec(everything.clone())});
    let set = json!({"metadata": {"name": "d"}, "spec": {"selector": {"matchLabels": labels}, "template": template}});
    call(&c, "POST", "/apis/apps/v1/namespaces/default/daemonsets", &set);
    until("the daemon runs", || running(&c).len() == 2);

    register(&c, "real", "containerd://2.1.4");
    until("the hollow node is empty", || running(&c).is_empty());
    assert!(register(&c, "later", "hollow://1.0")["spec"]["taints"].to_string().contains(TAINT));

    call(&c, "DELETE", &format!("{NODES}/real"), &Value::Null);
    let bound = json!({"containers": containers, "nodeName": "n1"});
    let wanted = spec(json!({"key": TAINT, "operator": "Exists"}));
    for (name, mut spec) in [("bound", bound), ("tolerant", spec(everything)), ("wanted", wanted)] {
        spec["nodeSelector"] = json!({"kubernetes.io/hostname": "n1"});
        call(&c, "POST", PODS, &json!({"metadata": {"name": name}, "spec": spec}));
    }
    until("a pod runs", || running(&c).contains(&"wanted".to_owned()));
    assert_eq!(running(&c), ["wanted"]);

    let (later, real) = (format!("{NODES}/later"), json!({"containerRuntimeVersion": "containerd://2.1.4"}));
    call(&c, "PATCH", &format!("{later}/status"), &json!({"status": {"nodeInfo": real}}));
    until("a real node has no such taint", || {
        !call(&c, "GET", &later, &Value::Null)["spec"].to_string().contains(TAINT)
    });
}

#[test]
fn a_real_node_is_not_reinstalled_as_a_hollow_one() {
    let mut c = Cluster::new("hollow-reinstall");
    c.pods = seaworthy::PodRange::real();
    c.found(&["s1"], "");
    call(&c, "POST", "/seaworthy/join/agent", &json!({"name": "n1", "is_real": true}));
    c.agent("n1", "s1", "");
    c.refused("n1", 1, "n1 is the name of a node with real containers");
    call(&c, "POST", "/seaworthy/join/agent", &json!({"name": "n1", "is_real": true}));
}

#[test]
fn the_directory_of_a_real_node_never_starts_a_hollow_one() {
    let mut c = Cluster::new("hollow-directory");
    c.found(&["s1"], "");
    for (name, command, version) in
        [("n1", format!("agent --node n1 --server {}", c.api("s1")), "agent"), ("u2", "up".to_owned(), "up")]
    {
        // These are the files of a release that remembered no settings.
        fs::create_dir_all(c.path(name).join("nodes/n1")).unwrap();
        fs::write(c.path(name).join("VERSION"), format!("seaworthy {version} 1\n")).unwrap();
        fs::write(c.path(name).join("nodes/n1/runtime-socket"), "/absent.sock").unwrap();
        c.start(name, &format!("{command} --data-dir {name} --runtime hollow"));
        c.refused(name, 2, "has --runtime unix:///absent.sock, not hollow");
        // This setting is refused before a runtime is opened, unless that is containerd.
        c.start(name, &format!("{command} --data-dir {name} --image-archive /absent.tar"));
        c.refused(name, 2, "--runtime is not set, and keeps the value unix:///absent.sock");
    }
}
