//! `seaworthy agent --uninstall` in an agent's own directory. `paths` gives it all others.

use crate::fixture::Cluster;
use crate::host::simulated;
use simulator::{CallEffect, CallFault};
use std::fs;

const UNINSTALL: &str = "agent --uninstall --data-dir n1";

/// Returns a cluster whose agent n1 has run a pod, and is stopped.
fn with_stopped_agent(test: &str) -> Cluster {
    let mut c = Cluster::new(test);
    c.found(&["s1"], "");
    c.agent("n1", "s1", "");
    c.run_pod("s1", "web");
    c.stop("n1");
    c
}

#[test]
fn only_the_files_of_the_agent_are_removed() {
    let mut c = with_stopped_agent("uninstall-foreign");
    c.start("s2", &format!("server --name s2 --data-dir n1/nodes/s2 {}", c.list(&["s2"])));
    c.logged("s2", "token for agents");
    let foreign = ["agent.json.bak", "kubelet/local-path/pvc-1/db", "nodes/n1/notes", "nodes/n1/pods/local-path/db"];
    for path in foreign.map(|name| c.path("n1").join(name)) {
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        fs::write(path, "precious").unwrap();
    }
    for _ in 0..2 {
        let printed = c.ok(UNINSTALL);
        assert_eq!(printed.matches("\nkept ").count(), 5, "{printed}");
    }
    foreign.iter().for_each(|name| assert_eq!(fs::read(c.path("n1").join(name)).unwrap(), b"precious"));
    assert!(!c.path("n1/agent.json").exists() && !c.path("n1/nodes/n1/pods.json").exists());
    assert!(c.path("n1/nodes/s2/keys.json").exists() && c.path("n1/nodes/s2/store/VERSION").exists());

    // The volumes can serve a new node.
    c.start("n1", &format!("agent --node n2 --data-dir n1 --server {} --token-file agent-token", c.api("s1")));
    c.node_ready("s1", "n2");
}

#[test]
fn an_interrupted_uninstallation_is_repeated() {
    let mut c = with_stopped_agent("uninstall-interrupted");
    let operation = simulator::operations().find(|it| it.name == "folder.change").unwrap();
    let effect = CallEffect::Fail(operation.error("EIO").unwrap());
    for file in ["*/pods.json", "*/agent.json", "*/machine-secret"] {
        let fault = CallFault { operation: operation.name.to_owned(), caller: file.to_owned(), effect, once: false };
        simulated(|host| host.set_call_fault(Some(fault)));
        assert_eq!(c.run(UNINSTALL).code, 1, "{file}");
        simulated(|host| host.set_call_fault(None));
        c.restart("n1");
        assert_eq!(c.exited("n1"), 1);
        assert!(c.log("n1").contains("`seaworthy agent --uninstall` has not finished"));
        // Images that are half removed keep their containerd from starting, so nothing may try that.
        fs::create_dir_all(c.path("n1/nodes/n1/containerd/root/content")).unwrap();
    }
    assert_eq!(c.ok(UNINSTALL), "removed the node in n1, with 0 pods\n");
    assert!(!c.path("n1").exists());
}
