//! Tests of the directories of the provisioner `local-path`: they are created once, and erased only on a current order.

use crate::scene::{Scene, is_ready, ms, s};
use crate::volumes::{check, pod};
use api::volume::directory::{ORDER, STATE};
use api::volume::local_path::{DELETE, DELETED, DRIVER};
use rt::fs;
use rt::time::sleep;
use serde_json::{Value, json};

const DIR: &str = "/var/lib/kubelet/local-path/pv";
const AWAY: &str = "/tmp/away";
const MISSING: &str = "the data of persistentvolume \"pv\" is missing: /var/lib/kubelet/local-path/pv on node n1";

/// Creates a new volume with its claim, and the pod `a` that uses it.
fn provision(scene: &Scene, annotations: &Value, handle: &str) {
    let claim = json!({"name": "data", "namespace": "default", "uid": "u"});
    let spec = json!({
        "csi": {"driver": DRIVER, "volumeHandle": handle},
        "claimRef": claim,
        "persistentVolumeReclaimPolicy": "Delete",
    });
    scene.api.put(
        "persistentvolumes",
        "",
        json!({"metadata": {"name": "pv", "annotations": annotations}, "spec": spec}),
    );
    let mut claim = json!({"metadata": claim, "spec": {"volumeName": "pv"}});
    claim["metadata"]["annotations"] = json!({"pv.kubernetes.io/bind-completed": "yes"});
    scene.api.put("persistentvolumeclaims", "default", claim);
    scene.api.create_pod(&pod("a", json!({"name": "v", "persistentVolumeClaim": {"claimName": "data"}})));
}

async fn start_pod(scene: &Scene) {
    provision(scene, &json!({STATE: "new"}), "pv");
    scene.ready("a").await;
}

async fn end_pod(scene: &Scene) {
    scene.api.delete_pod("a", 1);
    scene.gone("a", s(30)).await;
}

fn change(scene: &Scene, plural: &str, name: &str, patch: Value) {
    let mut object: Value = scene.api.get(plural, name).unwrap();
    api::patch::merge(&mut object, patch);
    scene.api.put(plural, "", object);
}

fn annotation(scene: &Scene, plural: &str, name: &str, key: &str) -> Value {
    scene.api.get::<Value>(plural, name).unwrap()["metadata"]["annotations"][key].take()
}

fn state(scene: &Scene) -> Value {
    annotation(scene, "persistentvolumes", "pv", STATE)
}

/// Does what the controller does when the claim is gone.
fn order_deletion(scene: &Scene) {
    let released = json!({"metadata": {"annotations": {ORDER: "n1/u"}}, "status": {"phase": "Released"}});
    change(scene, "persistentvolumes", "pv", released);
    change(scene, "nodes", "n1", json!({"metadata": {"annotations": {format!("{DRIVER}/pv"): DELETE}}}));
}

fn is_answered(scene: &Scene) -> bool {
    annotation(scene, "nodes", "n1", &format!("{DRIVER}/pv")) == DELETED
}

async fn exists(scene: &Scene) -> bool {
    scene.world.spawn_on(scene.node, "look", fs::metadata(DIR)).await.unwrap().is_ok()
}

/// Moves a directory, and waits until that is on the disk.
async fn rename(scene: &Scene, from: &'static str, to: &'static str) {
    scene.world.spawn_on(scene.node, "move", fs::rename(from, to)).await.unwrap().unwrap();
    sleep(s(6)).await;
}

fn reboot(scene: &Scene) {
    scene.world.power_off(scene.node);
    scene.world.power_on(scene.node);
}

async fn await_event(scene: &Scene, words: &str) {
    scene.until(words, s(60), |scene| scene.has_event(words).then_some(())).await;
}

async fn await_ready(scene: &Scene) {
    scene.until("ready pod", s(400), |scene| scene.api.pod("a").filter(is_ready)).await;
}

#[test]
fn a_missing_directory_fails_the_mount_until_it_is_back_or_given_up() {
    check(|scene, _| async move {
        start_pod(&scene).await;
        for is_back in [true, false] {
            rename(&scene, DIR, AWAY).await;
            reboot(&scene);
            await_event(&scene, MISSING).await;
            sleep(s(100)).await;
            assert!(!is_ready(&scene.api.pod("a").unwrap()) && !exists(&scene).await);
            if is_back {
                rename(&scene, AWAY, DIR).await;
            } else {
                change(&scene, "persistentvolumes", "pv", json!({"metadata": {"annotations": {STATE: "new"}}}));
            }
            await_ready(&scene).await;
            assert_eq!((exists(&scene).await, state(&scene)), (true, json!("created")));
        }
    });
}

#[test]
fn a_container_does_not_restart_without_its_directory() {
    check(|scene, _| async move {
        start_pod(&scene).await;
        rename(&scene, DIR, AWAY).await;
        assert!(scene.faults.inject(&scene.target("a"), hollow::Fault::Crash(1)));
        await_event(&scene, MISSING).await;
        assert!(!is_ready(&scene.api.pod("a").unwrap()));
        rename(&scene, AWAY, DIR).await;
        await_ready(&scene).await;
    });
}

#[test]
fn a_power_loss_undoes_no_step_that_the_api_shows() {
    check(|scene, _| async move {
        provision(&scene, &json!({STATE: "new"}), "pv");
        scene.until("record", s(20), |scene| (state(scene) == "created").then_some(())).await;
        reboot(&scene);
        sleep(s(20)).await;
        assert!(is_ready(&scene.api.pod("a").unwrap()) && exists(&scene).await);
        end_pod(&scene).await;
        sleep(s(6)).await;
        order_deletion(&scene);
        scene.until("answer", s(20), |scene| is_answered(scene).then_some(())).await;
        reboot(&scene);
        sleep(ms(100)).await;
        assert_eq!((exists(&scene).await, state(&scene)), (false, json!("deleting")));
    });
}

#[test]
fn a_volume_that_is_rescued_while_its_agent_is_away_keeps_its_data() {
    check(|scene, _| async move {
        start_pod(&scene).await;
        end_pod(&scene).await;
        scene.world.kill(scene.node);
        order_deletion(&scene);
        change(&scene, "persistentvolumes", "pv", json!({"spec": {"persistentVolumeReclaimPolicy": "Retain"}}));
        scene.world.restart(scene.node);
        sleep(s(100)).await;
        assert_eq!((exists(&scene).await, is_answered(&scene)), (true, false));
    });
}

#[test]
fn a_released_volume_stays_while_a_pod_uses_it_or_its_disk_is_missing() {
    check(|scene, _| async move {
        start_pod(&scene).await;
        order_deletion(&scene);
        await_event(&scene, "a pod still uses").await;
        rename(&scene, DIR, AWAY).await;
        end_pod(&scene).await;
        await_event(&scene, "is missing, so its data may still exist").await;
        assert_eq!((is_answered(&scene), state(&scene)), (false, json!("created")));
        rename(&scene, AWAY, DIR).await;
        scene.until("answer", s(60), |scene| is_answered(scene).then_some(())).await;
        assert!(!exists(&scene).await);
    });
}

#[test]
fn a_volume_that_names_the_directory_of_another_does_not_start_empty() {
    check(|scene, _| async move {
        sleep(s(1)).await;
        let old = fs::create_dir_all("/var/lib/kubelet/local-path/old", 0o777);
        scene.world.spawn_on(scene.node, "create", old).await.unwrap().unwrap();
        provision(&scene, &json!({}), "old");
        await_event(&scene, "to use the data of \"old\", give the persistentvolume that name").await;
        assert!(!exists(&scene).await);
    });
}
