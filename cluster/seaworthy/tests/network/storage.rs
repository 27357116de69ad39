//! Tests of storage and devices, with the plugins in the directory `plugins`. These are written against the
//! specifications, and use a different gRPC implementation than the agent.

use crate::cluster::{Cluster, start_agent};
use crate::host::Host;
use needs::processes::until;
use std::fs;

const PLUGINS: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/network/plugins");

/// Debian's Python, which has the package python3-grpcio.
const PYTHON: &str = "/usr/bin/python3";

fn start_plugin(host: &Host, name: &str) {
    host.spawn(name, &format!("{PYTHON} -B {PLUGINS}/{name}.py {}", host.name));
}

/// Waits until a command prints this text.
fn await_output(cluster: &Cluster, line: &str, expected: &str) {
    until(line, || {
        cluster.run(line).and_then(|printed| if printed.trim() == expected { Ok(()) } else { Err(printed) })
    });
}

/// The pods that each identity of the StatefulSet has had, by UID.
struct Identities<'a>(&'a Cluster, [Vec<String>; 3]);

impl Identities<'_> {
    /// Waits until each identity has a new pod on this node, which sees the writes of all its predecessors in order.
    fn await_replacement_on(&mut self, node: &str) {
        for (ordinal, uids) in self.1.iter_mut().enumerate() {
            let look = format!(
                "kubectl get pod db-{ordinal} -o jsonpath='{{.status.phase}} {{.spec.nodeName}} {{.metadata.uid}}'"
            );
            let uid = until(&look, || {
                let printed = self.0.run(&look)?;
                let uid = printed.strip_prefix(&format!("Running {node} ")).map(str::to_owned);
                uid.filter(|uid| !uids.contains(uid)).ok_or(printed)
            });
            uids.push(uid);
            await_output(self.0, &format!("kubectl exec db-{ordinal} -- cat /data/writers | uniq"), &uids.join("\n"));
        }
    }
}

#[test]
#[ignore = "needs root, containerd and kubectl"]
fn each_identity_of_a_stateful_set_keeps_its_data() {
    let cluster = Cluster::start("each_identity_of_a_stateful_set_keeps_its_data");
    let (disks, outside) = (cluster.shared.dir.join("switch/disks"), &cluster.shared.outside);
    fs::create_dir(&disks).unwrap();
    outside.spawn("proxy", "env HOME=outside kubectl proxy --kubeconfig s1/kubeconfig");
    start_plugin(outside, "sidecars");
    let (first, second) = (cluster.add_node("n10"), cluster.add_node("n11"));
    start_plugin(&first, "driver");
    let entry = r#"[{"allocatable":{"count":9},"name":"disks.example.com","nodeID":"id-n10","topologyKeys":["disks.example.com/rack"]}]"#;
    await_output(&cluster, "kubectl get csinode n10 -o jsonpath={.spec.drivers}", entry);
    cluster.check("kubectl apply -f $MANIFESTS/disks.yaml");
    fs::write(disks.join("slot-taken"), "").unwrap();
    let mut identities = Identities(&cluster, Default::default());
    identities.await_replacement_on("n10");
    assert_eq!(cluster.check("kubectl exec db-1 -- cat /inline/greeting"), "hello db-1 open\n");
    await_output(&cluster, "kubectl get csinode n10 -o jsonpath={.spec.drivers[0].allocatable.count}", "8");

    // A new agent finds the driver again, and unmounts the volumes of pods that were deleted while no agent ran.
    cluster.check("kubectl cordon n10");
    first.stop("log", "KILL");
    cluster.check("kubectl delete pod db-0 --force && kubectl delete pod db-1 db-2 --wait=false");
    start_agent(&first);
    until("the end of all mounts", || {
        let left = first.check("grep kubernetes.io.csi /proc/self/mountinfo || true");
        if left.is_empty() { Ok(()) } else { Err(left) }
    });
    cluster.check("kubectl uncordon n10");
    identities.await_replacement_on("n10");

    cluster.check(r#"kubectl patch pvc data-db-0 -p '{"spec":{"resources":{"requests":{"storage":"2Gi"}}}}'"#);
    // Changing the pod makes the agent check the claim before its one-minute resync.
    let size = "kubectl annotate --overwrite pod db-0 at=$(date +%s%N) >/dev/null; kubectl get pvc data-db-0 -o \
                jsonpath={.status.capacity.storage}";
    await_output(&cluster, size, "2Gi");
    assert!(fs::read_to_string(disks.join("sizes")).unwrap().starts_with("2147483648\n"));

    start_plugin(&second, "driver");
    cluster.check("kubectl drain n10 --pod-selector=app=db --timeout=90s");
    identities.await_replacement_on("n11");

    cluster.check("kubectl uncordon n10");
    second.switch_off();
    // The node controller would write this 50 seconds later.
    cluster.check(r#"kubectl patch node n11 --subresource=status -p '{"status":{"conditions":[{"type":"Ready","status":"Unknown"}]}}'"#);
    cluster.check("kubectl taint node n11 node.kubernetes.io/out-of-service=nodeshutdown:NoExecute");
    identities.await_replacement_on("n10");
    assert_eq!(fs::read_to_string(disks.join("mistakes")).unwrap_or_default(), "");
    outside.stop("sidecars", "KILL");
    cluster.check("kubectl delete node n10 n11");
}

#[test]
#[ignore = "needs root, containerd and kubectl"]
fn a_claim_gets_a_directory_of_an_nfs_export_until_it_is_deleted() {
    let cluster = Cluster::start("a_claim_gets_a_directory_of_an_nfs_export_until_it_is_deleted");
    let (export, node) = (cluster.shared.dir.join("switch/export"), &cluster.shared.nodes[0]);
    fs::create_dir(&export).unwrap();
    // The controller asks the first ready node to delete a directory, and `mount` finds its helpers only in /sbin.
    node.check(&format!(
        "mkdir /run/sbin && cp {PLUGINS}/mount.nfs /run/sbin && mount -t overlay -o lowerdir=/run/sbin:/sbin/ overlay \
         /sbin/"
    ));
    cluster.check(&format!("sed s,EXPORT,{}, $MANIFESTS/nfs.yaml | kubectl apply -f -", export.display()));
    await_output(&cluster, "kubectl exec writer -- sh -c 'echo kept >/claimed/file && cat /export/pvc-*/file'", "kept");
    let refused = cluster.run("kubectl exec writer -- sh -c 'echo lost >$(ls /export/pvc-*/file)'").unwrap_err();
    assert!(refused.contains("Read-only file system"), "{refused}");
    let volume = cluster.check("kubectl get pvc shared -o jsonpath={.spec.volumeName}");
    let mounts = node.check("cat /run/nfs-mounts");
    assert!(mounts.contains(&format!("files:{}/{volume} -o rw,nfsvers=4.1\n", export.display())), "{mounts}");
    cluster.check("kubectl delete pod writer");
    assert_eq!(fs::read_to_string(export.join(&volume).join("file")).unwrap(), "kept\n");
    cluster.check("kubectl delete pvc shared");
    await_output(&cluster, &format!("kubectl get pv {volume} --ignore-not-found"), "");
    assert_eq!(fs::read_dir(&export).unwrap().count(), 0);
}

#[test]
#[ignore = "needs root, containerd and kubectl"]
fn a_device_stays_with_its_pod_through_a_restart_of_the_agent() {
    let cluster = Cluster::start("a_device_stays_with_its_pod_through_a_restart_of_the_agent");
    let node = cluster.add_node("n12");
    let counts = r"kubectl get node n12 -o jsonpath='{.status.capacity.example\.com/widget} {.status.allocatable.example\.com/widget}'";
    let gets = |pod: &str, device: &str| {
        let container = r#"{"name":"main","image":"busybox:1","command":["sleep","1000"],"resources":{"limits":{"example.com/widget":1}}}"#;
        let spec = format!(r#"{{"nodeName":"n12","terminationGracePeriodSeconds":1,"containers":[{container}]}}"#);
        cluster.check(&format!(r#"kubectl run {pod} --image=busybox:1 --overrides='{{"spec":{spec}}}'"#));
        await_output(
            &cluster,
            &format!("kubectl exec {pod} -- sh -c 'head -c 1 /dev/widget >/dev/null && echo $WIDGET'"),
            device,
        );
    };
    start_plugin(&node, "devices");
    await_output(&cluster, counts, "3 2");
    gets("first", "b");
    node.stop("log", "KILL");
    start_agent(&node);
    gets("second", "a");
    cluster.check("kubectl delete pod first");
    gets("third", "b");
    node.stop("devices", "KILL");
    await_output(&cluster, counts, "3 0");
    let refusal = r#"requested API version "v0" is not supported by kubelet. Supported version is ["v1beta1"]"#;
    assert_eq!(node.output("devices"), format!("{refusal}\nprepared b\nprepared a\nprepared b\n"));
    cluster.check("kubectl delete node n12");
}
