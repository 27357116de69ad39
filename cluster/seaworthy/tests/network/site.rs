//! A site of a few pods that receives continuous requests from a pod and from an outside host during a disruption.

use crate::cluster::{Cluster, address};
use needs::processes::until;
use std::time::Instant;

/// The script that the clients run.
const SCRIPT: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/network/ask.sh");

/// Requests of each client per second: see `ask.sh`.
const RATE: f64 = 34.0;

/// A site with its clients.
pub struct Site {
    pub cluster: Cluster,
    began: Instant,
}

impl Site {
    /// Starts the site and its clients: a pod on `node` that calls the Service's address, and a host outside the
    /// cluster that calls the Ingress at the node's port 80.
    pub fn start(cluster: Cluster, replicas: u32, node: &str) -> Self {
        cluster.check("sed s/NAMESPACE/$NAMESPACE/ $MANIFESTS/nginx.yaml | kubectl apply -f -");
        cluster.check(&format!("kubectl scale deployment/web --replicas={replicas}"));
        cluster.check("kubectl rollout status deployment/web --timeout=60s");
        let (namespace, ip) = (&cluster.namespace, address(node));
        let host = format!("{namespace}.example.org");
        until("the Ingress", || cluster.run(&format!("curl -sS -f -m 2 -H 'Host: {host}' http://{ip}/")));
        let service = cluster.check("kubectl get service web -o jsonpath={.spec.clusterIP}");
        let pod = include_str!("manifests/caller.yaml");
        let pod = pod.replace("NODE", node).replace("SCRIPT", SCRIPT).replace("SERVICE", &service);
        cluster.check(&format!("kubectl apply -f - <<'END'\n{pod}\nEND"));
        cluster.check("kubectl wait --for=condition=Ready pod/caller --timeout=60s");
        cluster.shared.outside.spawn(namespace, &format!("{SCRIPT} http://{ip}/ {host}"));
        Self { cluster, began: Instant::now() }
    }

    /// Checks that every request until now has succeeded.
    pub fn assert_no_failed_requests(&self) {
        let seconds = self.began.elapsed().as_secs_f64();
        let inside = self.cluster.check("kubectl logs caller --timestamps");
        let outside = &self.cluster.shared.outside;
        let printed = outside.output(&self.cluster.namespace);
        outside.stop(&self.cluster.namespace, "TERM");
        for (client, printed) in [("the pod", inside), ("the client outside", printed)] {
            let failed: Vec<&str> = printed.lines().filter(|line| !line.contains(" status=200 exit=0 ")).collect();
            let all = printed.lines().count();
            let first = failed[..failed.len().min(20)].join("\n");
            assert!(failed.is_empty(), "{client}: {} of {all} requests failed, such as:\n{first}", failed.len());
            // A machine that runs compilers may be slow.
            assert!(all as f64 > RATE * seconds / 4.0, "{client} has only asked {all} times in {seconds:.0} s");
            let kept = printed.lines().filter(|line| line.contains("kept ")).count();
            let opened =
                printed.lines().filter(|line| line.contains("kept ") && !line.contains("connections=0 ")).count();
            assert!(opened * 4 < kept, "{client} has opened {opened} connections for {kept} requests");
            println!("{client}: {all} requests, {kept} of them over {opened} connections");
        }
    }
}
