//! Tests that the data of a claim is neither lost nor replaced, on a node whose root directory is a symbolic link.

use crate::cluster::Cluster;
use needs::processes::until;
use std::fs;

const POD: &str = r#"kubectl run db --image=busybox:1 --override-type=strategic --overrides='{"spec":{
    "terminationGracePeriodSeconds":1,
    "volumes":[{"name":"v","persistentVolumeClaim":{"claimName":"data"}}],
    "containers":[{"name":"db","volumeMounts":[{"name":"v","mountPath":"/data","subPath":"part"}]}]
}}' -- sleep 1000"#;

fn create_claim(cluster: &Cluster, volume: &str) {
    cluster.check(&format!(
        r#"echo '{{"apiVersion":"v1","kind":"PersistentVolumeClaim","metadata":{{"name":"data"}},"spec":{{
            "accessModes":["ReadWriteOnce"],"resources":{{"requests":{{"storage":"1Mi"}}}},"volumeName":"{volume}"
        }}}}' | kubectl create -f -"#
    ));
}

fn await_output(cluster: &Cluster, line: &str, words: &str) {
    until(words, || {
        let output = String::from_utf8_lossy(&cluster.command(line).output().unwrap().stdout).into_owned();
        if output.contains(words) { Ok(()) } else { Err(output) }
    });
}

#[test]
#[ignore = "needs root, containerd and kubectl"]
fn a_volume_outlasts_a_missing_disk_and_a_withdrawn_order() {
    let cluster = Cluster::configured("lost-volume", 208, "", |dir| {
        fs::create_dir(dir.join("disk")).unwrap();
        std::os::unix::fs::symlink("disk", dir.join("kubelet")).unwrap();
    });
    let [there, away] = ["disk/local-path", "away"].map(|name| cluster.shared.dir.join(name));
    let delete_pod = || cluster.check("kubectl delete pod db --timeout=60s");
    create_claim(&cluster, "");
    cluster.check(POD);
    await_output(&cluster, "kubectl exec db -- sh -c 'echo kept | tee /data/file'", "kept");
    let volume = cluster.check("kubectl get pvc data -o jsonpath={.spec.volumeName}");
    delete_pod();

    fs::rename(&there, &away).unwrap();
    cluster.check(POD);
    await_output(&cluster, "kubectl get events", "does not exist; bring its disk back");
    delete_pod();
    cluster.check("kubectl delete pvc data");
    await_output(&cluster, "kubectl get events -n default", "is missing, so its data may still exist");

    let rescue = r#"{"spec":{"persistentVolumeReclaimPolicy":"Retain","claimRef":null}}"#;
    cluster.check(&format!("kubectl patch pv {volume} -p '{rescue}'"));
    fs::rename(&away, &there).unwrap();
    cluster.shared.kill();
    cluster.shared.restart();
    create_claim(&cluster, &volume);
    cluster.check(POD);
    await_output(&cluster, "kubectl exec db -- cat /data/file", "kept");
    assert!(!cluster.check("kubectl get nodes -o jsonpath={..annotations}").contains(&volume));
}
