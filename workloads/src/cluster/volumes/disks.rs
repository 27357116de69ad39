//! Pods that move between nodes with the disks of a CSI driver.

use super::claims;
use crate::cluster::requests::ApiWrite;
use crate::cluster::routine::{DISK_DRIVER, IMAGES, NAMESPACE, Routine, change, create, create_pod, with_image};
use crate::cluster::tasks::Tasks;
use rt::random::Random;
use serde_json::json;

pub(crate) fn start(tasks: &mut Tasks) {
    if tasks.setting.has_disks {
        tasks.routine(|_| on_disks());
        tasks.user(|setting, _| claims::restore(setting));
    }
}

/// Returns the routine of a StatefulSet whose pods are replaced often, so that their disks move between nodes. Another
/// disk is used by two run-once pods on different nodes, which are kept after they complete.
fn on_disks() -> Routine {
    let class = json!({"metadata": {"name": "disks"}, "provisioner": DISK_DRIVER});
    let mut spec = with_image("vault", IMAGES[0]);
    spec["replicas"] = 2.into();
    spec["podManagementPolicy"] = "Parallel".into();
    spec["volumeClaimTemplates"] = json!([{"metadata": {"name": "data"}, "spec": claims::claim("disks")}]);
    spec["template"]["spec"]["containers"][0]["volumeMounts"] = claims::mounts();
    let action = |random: &mut Random| {
        let pod = format!("vault-{}", random.below(2));
        vec![match random.below(10) {
            0..=4 => ApiWrite::delete_pod(NAMESPACE, &pod),
            5..=8 => ApiWrite::force_pod(NAMESPACE, &pod),
            _ => change("statefulsets", "vault", &json!({"replicas": random.range(1..3)})),
        }]
    };
    let first = vec![
        ApiWrite::create_object("storageclasses", "", "disks", class),
        create("statefulsets", "vault", &spec),
        create("persistentvolumeclaims", "archive", &claims::claim("disks")),
        backup("n1"),
    ];
    Routine { first, action, pause_ms: 300..9_000, last: vec![backup("n2")] }
}

fn backup(node: &str) -> ApiWrite {
    let container = json!({"name": "main", "image": "hollow/job:1", "volumeMounts": claims::mounts()});
    let volume = json!({"name": "data", "persistentVolumeClaim": {"claimName": "archive"}});
    let spec = json!({
        "restartPolicy": "Never", "nodeSelector": {"kubernetes.io/hostname": node}, "containers": [container],
        "volumes": [volume],
    });
    create_pod(&format!("backup-{node}"), &json!({"app": "backup"}), &spec)
}
