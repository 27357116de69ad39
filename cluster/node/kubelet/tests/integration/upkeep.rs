//! Tests of a node agent that keeps its node healthy, on a simulated machine.

use crate::scene::{Scene, first, is_ready, phase_of, s, web, with_configured_node, with_node_on};
use api::core::v1::{Node, NodeCondition, Pod};
use kubelet::AgentConfig;
use kubelet::upkeep::Upkeep;
use kubelet::upkeep::cgroups::{CgroupDriver, cgroup_parent};
use linux::cgroups::Bound;
use linux::machine::{Facts, Load};
use rt::fs;
use rt::time::sleep;
use serde_json::json;
use simulator::kernel::{Config, Kernel};
use simulator::{CallEffect, CallFault};

const GIB: u64 = 1 << 30;

fn kernel() -> Kernel {
    let text = str::to_owned;
    let facts = Facts {
        cores: 2,
        memory_bytes: 4 * GIB,
        pids_max: 1000,
        kernel: text("6.1.0"),
        os_image: text("Debian GNU/Linux 12 (bookworm)"),
        architecture: text("arm64"),
        machine_id: text("abc"),
        ..Facts::default()
    };
    let kernel = Kernel::new(Config { facts, ..Config::default() });
    kernel.set_load(Load { available_bytes: 3 * GIB, pids: 100 });
    kernel
}

fn condition(scene: &Scene, kind: &str) -> Option<NodeCondition> {
    let node: Node = scene.api.get("nodes", "n1")?;
    node.status?.conditions?.into_iter().find(|condition| condition.type_ == kind)
}

fn pod(name: &str, priority: i32) -> Pod {
    let mut pod = web(name, "hollow/web:1", "Always", &[]);
    pod.spec.as_mut().unwrap().priority = Some(priority);
    pod
}

#[test]
fn a_node_shows_its_machine_and_keeps_what_others_advertise() {
    with_node_on(Some(kernel()), 1, |scene| async move {
        scene.until("status", s(30), |scene| condition(scene, "Ready").filter(|it| it.status == "True")).await;
        let mut node: Node = scene.api.get("nodes", "n1").unwrap();
        let status = node.status.as_mut().unwrap();
        let info = status.node_info.clone().unwrap();
        assert_eq!(
            [info.architecture, info.kernel_version, info.os_image, info.machine_id],
            ["arm64", "6.1.0", "Debian GNU/Linux 12 (bookworm)", "abc"]
        );
        let amount = |status: &api::core::v1::NodeStatus, resource: &str| {
            let of = |amounts: &Option<std::collections::BTreeMap<_, api::QuantityText>>| {
                amounts.as_ref().unwrap()[resource].0.clone()
            };
            (of(&status.capacity), of(&status.allocatable))
        };
        assert_eq!(amount(status, "cpu"), ("2".to_owned(), "2".to_owned()));
        assert_eq!(amount(status, "memory"), ("4Gi".to_owned(), "3996Mi".to_owned()));
        let gpus = ("example.com/gpu".to_owned(), api::QuantityText("2".to_owned()));
        status.capacity.as_mut().unwrap().extend([gpus]);
        scene.api.put("nodes", "", serde_json::to_value(&node).unwrap());
        sleep(s(700)).await;
        let node: Node = scene.api.get("nodes", "n1").unwrap();
        assert_eq!(amount(&node.status.unwrap(), "example.com/gpu"), ("2".to_owned(), "2".to_owned()));
    });
}

#[test]
fn the_least_important_pod_is_evicted_under_memory_pressure() {
    for seed in 1..=4 {
        let kernel = kernel();
        with_node_on(Some(kernel.clone()), seed, |scene| async move {
            scene.api.create_pod(&pod("important", 5));
            scene.api.create_pod(&pod("lowly", 1));
            scene.ready("important").await;
            scene.ready("lowly").await;
            kernel.set_load(Load { available_bytes: GIB / 16, pids: 100 });
            let evicted = scene.phase("lowly", "Failed", s(30)).await;
            kernel.set_load(Load { available_bytes: 3 * GIB, pids: 100 });
            let status = evicted.status.unwrap();
            let message = "The node was low on resource: memory. Threshold quantity: 100Mi, available: 64Mi. \
                           Container web was using 8Mi, request is 0, has larger consumption of memory. ";
            assert_eq!((status.reason.as_deref(), status.message.as_deref()), (Some("Evicted"), Some(message)));
            let disrupted = status.conditions.iter().flatten().find(|it| it.type_ == "DisruptionTarget").unwrap();
            assert_eq!(disrupted.reason.as_deref(), Some("TerminationByKubelet"));
            scene
                .until("pressure", s(30), |scene| condition(scene, "MemoryPressure").filter(|it| it.status == "True"))
                .await;
            scene.api.create_pod(&pod("late", 1));
            let refused = scene.phase("late", "Failed", s(10)).await.status.unwrap();
            assert_eq!(
                refused.message.as_deref(),
                Some("Pod was rejected: The node had condition: [MemoryPressure]. ")
            );
            sleep(s(320)).await;
            assert_eq!(condition(&scene, "MemoryPressure").unwrap().status, "False");
            assert_eq!(phase_of(&scene.api.pod("important").unwrap()), "Running");
            assert!(scene.has_event("Attempting to reclaim memory"));
        });
    }
}

#[test]
fn a_terminating_pod_that_fills_the_memory_is_evicted_first() {
    let kernel = kernel();
    with_node_on(Some(kernel.clone()), 1, |scene| async move {
        let greedy = [("HOLLOW_MEMORY_MIB", "3000"), ("HOLLOW_DRAIN_MS", "600000")];
        scene.api.create_pod(&web("greedy", "hollow/web:1", "Always", &greedy));
        scene.api.create_pod(&pod("modest", 0));
        scene.ready("greedy").await;
        scene.ready("modest").await;
        scene.api.delete_pod("greedy", 300);
        sleep(s(1)).await;
        kernel.set_load(Load { available_bytes: GIB / 16, pids: 100 });
        scene.until("eviction", s(30), |scene| scene.has_event("Attempting to reclaim memory").then_some(())).await;
        kernel.set_load(Load { available_bytes: 3 * GIB, pids: 100 });
        scene.gone("greedy", s(10)).await;
        assert_eq!(phase_of(&scene.api.pod("modest").unwrap()), "Running");
    });
}

#[test]
fn an_evicted_pod_is_not_ready_while_it_drains() {
    let kernel = kernel();
    with_node_on(Some(kernel.clone()), 1, |scene| async move {
        scene.api.create_pod(&web("a", "hollow/web:1", "Always", &[("HOLLOW_IGNORE_TERM", "true")]));
        scene.ready("a").await;
        kernel.set_load(Load { available_bytes: GIB / 16, pids: 100 });
        scene.phase("a", "Failed", s(30)).await;
        let is_evicted = |pod: &Pod| json!(pod.status).to_string().contains("DisruptionTarget");
        let draining = scene.api.history("a").into_iter().find(is_evicted).unwrap();
        assert!(phase_of(&draining) == "Running" && !is_ready(&draining), "{draining:?}");
    });
}

#[test]
fn the_pod_that_fills_the_disk_is_evicted_alone_although_nothing_of_it_runs() {
    let configure = |config: &mut AgentConfig| {
        config.upkeep = Upkeep::parse([("evictionHard.nodefs.available", "960Mi")]).unwrap();
    };
    for (image, env) in [("hollow/web:1", &[("HOLLOW_RUN_MS", "200")][..]), ("absent/web:1", &[])] {
        with_configured_node(Some(kernel()), configure, 1, move |scene| async move {
            scene.faults.fail_pulls("absent");
            let mut culprit = json!(web("culprit", image, "Always", env));
            culprit["spec"]["volumes"] = json!([{"name": "e", "emptyDir": {}}]);
            culprit["spec"]["containers"][0]["volumeMounts"] = json!([{"name": "e", "mountPath": "/e"}]);
            scene.api.put("pods", "default", culprit);
            scene.api.create_pod(&pod("healthy", 0));
            scene.ready("healthy").await;
            sleep(s(45)).await;
            let uid = scene.target("culprit").pod_uid;
            let path = format!("/var/lib/kubelet/pods/{uid}/volumes/kubernetes.io~empty-dir/e/a");
            let fill = async move { fs::write(&path, vec![1; 65 << 20], 0o644).await.unwrap() };
            scene.world.spawn_on(scene.node, "fill", fill).await.unwrap();
            scene.phase("culprit", "Failed", s(30)).await;
            sleep(s(330)).await;
            assert_eq!(phase_of(&scene.api.pod("healthy").unwrap()), "Running");
            assert_eq!(condition(&scene, "DiskPressure").unwrap().status, "False");
        });
    }
}

/// Only the agent's writes fail, because the hollow runtime needs its disk to stop a container, unlike containerd.
#[test]
fn the_files_of_an_evicted_pod_are_removed_although_no_record_can_be_written() {
    let configure = |config: &mut AgentConfig| {
        config.upkeep = Upkeep::parse([("evictionHard.nodefs.available", "960Mi")]).unwrap();
    };
    with_configured_node(Some(kernel()), configure, 1, |scene| async move {
        let mut culprit = json!(pod("culprit", 0));
        culprit["spec"]["volumes"] = json!([{"name": "e", "emptyDir": {}}]);
        culprit["spec"]["containers"][0]["volumeMounts"] = json!([{"name": "e", "mountPath": "/e"}]);
        scene.api.put("pods", "default", culprit);
        scene.api.create_pod(&pod("healthy", 0));
        scene.ready("culprit").await;
        scene.ready("healthy").await;
        let operation = simulator::operations().find(|it| it.name == "file.write_at").unwrap();
        let (caller, effect) = ("*/pods.json*".to_owned(), CallEffect::Fail(operation.error("ENOSPC").unwrap()));
        let fault = CallFault { operation: operation.name.to_owned(), caller, effect, once: false };
        scene.world.set_call_fault(scene.node, 0, Some(fault));
        let uid = scene.target("culprit").pod_uid;
        let path = format!("/var/lib/kubelet/pods/{uid}/volumes/kubernetes.io~empty-dir/e/a");
        let is_removed = async move {
            fs::write(&path, vec![1; 65 << 20], 0o644).await.unwrap();
            sleep(s(60)).await;
            fs::metadata(&path).await.is_err()
        };
        assert!(scene.world.spawn_on(scene.node, "fill", is_removed).await.unwrap());
        assert!(scene.world.calls_hit(scene.node, 0) > 0);
        scene.world.set_call_fault(scene.node, 0, None);
        scene.phase("culprit", "Failed", s(30)).await;
        scene.until("peace", s(30), |scene| condition(scene, "Ready").filter(|it| it.status == "True")).await;
        assert_eq!(phase_of(&scene.api.pod("healthy").unwrap()), "Running");
    });
}

#[test]
fn the_pod_with_most_processes_is_evicted_under_pid_pressure() {
    let configure = |config: &mut AgentConfig| {
        config.containers.cgroup_driver = Some(CgroupDriver::Cgroupfs);
        config.upkeep = Upkeep::parse([("evictionHard.pid.available", "10%")]).unwrap();
    };
    for (forking, other) in [("a", "b"), ("b", "a")] {
        let kernel = kernel();
        with_configured_node(Some(kernel.clone()), configure, 1, move |scene| async move {
            scene.api.create_pod(&pod("a", 0));
            scene.api.create_pod(&pod("b", 0));
            scene.ready(other).await;
            kernel.spawn(&cgroup_parent(&scene.ready(forking).await, CgroupDriver::Cgroupfs)).unwrap();
            kernel.set_load(Load { available_bytes: 3 * GIB, pids: 950 });
            scene.phase(forking, "Failed", s(30)).await;
            assert_eq!(phase_of(&scene.api.pod(other).unwrap()), "Running");
        });
    }
}

#[test]
fn a_pod_has_a_limit_of_processes() {
    fn set(config: &mut AgentConfig, limit: Option<&str>) {
        config.containers.cgroup_driver = Some(CgroupDriver::Cgroupfs);
        config.upkeep = Upkeep::parse(limit.map(|value| ("podPidsLimit", value))).unwrap();
    }
    let configurations: [fn(&mut AgentConfig); 3] =
        [|config| set(config, None), |config| set(config, Some("900")), |config| set(config, Some("-1"))];
    // The machine has 1,000 process IDs.
    for (configure, limit) in configurations.into_iter().zip([Bound::Max(500), Bound::Max(900), Bound::Unlimited]) {
        let kernel = kernel();
        with_configured_node(Some(kernel.clone()), configure, 1, move |scene| async move {
            scene.api.create_pod(&pod("a", 0));
            let group = cgroup_parent(&scene.ready("a").await, CgroupDriver::Cgroupfs);
            assert_eq!(kernel.limits(&group).unwrap().pids, Some(limit));
        });
    }
}

/// The kubelet 1.34 ends with the same limits. It does not lower memory below its use either.
#[test]
fn a_pods_cgroup_covers_its_containers_throughout_a_resize() {
    let kernel = kernel();
    let configure = |config: &mut AgentConfig| config.containers.cgroup_driver = Some(CgroupDriver::Cgroupfs);
    with_configured_node(Some(kernel.clone()), configure, 1, move |scene| async move {
        let container = |name: &str, policy: &str| {
            json!({
                "name": name, "image": "hollow/sleep", "env": [{"name": "HOLLOW_MEMORY_MIB", "value": "30"}],
                "resizePolicy": [{"resourceName": "memory", "restartPolicy": policy}],
                "resources": {"requests": {"memory": "1Mi"}, "limits": {"memory": "64Mi"}},
            })
        };
        let mut new = serde_json::to_value(pod("a", 0)).unwrap();
        new["spec"]["containers"] =
            json!([container("restarts", "RestartContainer"), container("stays", "NotRequired")]);
        scene.api.create_pod(&serde_json::from_value(new).unwrap());
        let group = cgroup_parent(&scene.ready("a").await, CgroupDriver::Cgroupfs);
        for (generation, (index, memory, pod_mib)) in
            (2..).zip([(0, "256Mi", 320), (1, "128Mi", 384), (0, "32Mi", 160), (1, "20Mi", 160), (1, "40Mi", 72)])
        {
            let mut resized = serde_json::to_value(scene.api.pod("a").unwrap()).unwrap();
            resized["metadata"]["generation"] = generation.into();
            resized["spec"]["containers"][index]["resources"]["limits"]["memory"] = memory.into();
            scene.api.put("pods", "default", resized);
            sleep(s(60)).await;
            assert_eq!(kernel.limits(&group).unwrap().memory_bytes, Some(Bound::Max(pod_mib << 20)), "{memory}");
        }
    });
}

fn annotated(name: &str, key: &str) -> Pod {
    let mut pod = pod(name, 0);
    pod.metadata.annotations = Some([(key.to_owned(), "file".to_owned())].into());
    pod
}

/// The kubelet overwrites this annotation on every pod that it reads from the API.
#[test]
fn a_pod_that_claims_to_be_static_is_evicted_and_refused_like_any_other() {
    let kernel = kernel();
    with_node_on(Some(kernel.clone()), 1, |scene| async move {
        scene.api.create_pod(&annotated("early", "kubernetes.io/config.source"));
        scene.ready("early").await;
        kernel.set_load(Load { available_bytes: GIB / 16, pids: 100 });
        scene.phase("early", "Failed", s(30)).await;
        scene.api.create_pod(&annotated("late", "kubernetes.io/config.source"));
        let refused = scene.phase("late", "Failed", s(10)).await.status.unwrap();
        assert!(refused.message.unwrap().starts_with("Pod was rejected"));
    });
}

/// The kubelet does the same with a mirror pod for which it has no static pod.
#[test]
fn a_mirror_pod_is_deleted_without_running() {
    with_node_on(Some(kernel()), 1, |scene| async move {
        scene.api.create_pod(&annotated("mirror", "kubernetes.io/config.mirror"));
        scene.gone("mirror", s(30)).await;
        assert!(!scene.has_event("Container started") && !scene.has_event("Pulling"));
        assert!(scene.api.history("mirror").iter().all(|pod| phase_of(pod) != "Running"));
    });
}

#[test]
fn logs_are_linked_rotated_and_removed() {
    with_node_on(Some(kernel()), 1, |scene| async move {
        scene.api.create_pod(&pod("a", 0));
        let running = scene.ready("a").await;
        let folder = format!("/var/log/pods/default_a_{}/web", running.metadata.uid.clone().unwrap());
        let (id, _, _) = first(&running);
        let link = format!("/var/log/containers/a_default_web-{}.log", id.rsplit('/').next().unwrap());
        let log = format!("{folder}/0.log");
        for expected in ["0.log.1970", "0.log.1970 0.log.1970.gz", "0.log.1970 0.log.1970.gz 0.log.1970.gz"] {
            let (folder, log) = (folder.clone(), log.clone());
            let files = scene.world.spawn_on(scene.node, "test", async move {
                fs::create_dir_all(&folder, 0o755).await.unwrap();
                fs::write(&log, vec![b'x'; 10 << 20], 0o640).await.unwrap();
                sleep(s(15)).await;
                fs::read_dir(&folder).await.unwrap()
            });
            let files = files.await.unwrap().into_iter();
            let files = files.map(|file| if file.name.ends_with(".gz") { "0.log.1970.gz" } else { "0.log.1970" });
            let mut files: Vec<&str> = files.collect();
            files.sort_unstable();
            assert_eq!(files.join(" "), expected);
        }
        let target = link.clone();
        let target = scene.world.spawn_on(scene.node, "test", async move { fs::read_link(&target).await });
        assert_eq!(target.await.unwrap().unwrap(), log);
        let foreign = "/var/log/pods/default_a_of-another-kubelet";
        scene.world.spawn_on(scene.node, "test", fs::create_dir(foreign, 0o755)).await.unwrap().unwrap();
        scene.api.delete_pod("a", 1);
        scene.gone("a", s(20)).await;
        sleep(s(130)).await;
        let left = scene.world.spawn_on(scene.node, "test", async move {
            fs::remove_dir(foreign).await.unwrap();
            (fs::read_dir("/var/log/pods").await.unwrap(), fs::read_dir("/var/log/containers").await.unwrap())
        });
        assert_eq!(left.await.unwrap(), (Vec::new(), Vec::new()));
    });
}
