//! The controllers, kubelets and container programs of a drill's cluster.

use super::volumes;
use crate::application::Machine;
use crate::hooks;
use crate::observer::Observer;
use crate::workload::containers::{READINESS, REPLICA_VARIABLE, parse_replica};
use crate::workload::{Kind, Model};
use api::apps::v1::StatefulSet;
use api::core::v1::Pod;
use api::{Quantity, Status};
use client::{Answers, Caches, Controller, Key, Now, Plan, Verb, Watch, Write};
use controllers::pod;
use hollow::{ContainerSpec, Program, Programs};
use kubelet::{AgentConfig, Capacity};
use rt::lock;
use std::sync::{Arc, Mutex};
use std::time::Duration;

/// The user of all images. It is not root, so that `runAsNonRoot` holds.
const IMAGE_USER: i64 = 65_534;

/// Prefixes of the names of controllers that cannot affect the pods or their requests.
const UNUSED_CONTROLLERS: [&str; 12] = [
    "bootstrap",
    "certificate",
    "clusterrole",
    "cronjob",
    "endpoint",
    "ingress",
    "job-orphan",
    "namespace",
    "root-ca",
    "service-lb",
    "serviceaccount-token",
    "ttl-after-finished",
];

/// Creates the controllers that can affect an application. The others cost many writes, or watch every kind.
pub(super) fn controllers(model: &Model, is_upgrade: bool) -> Vec<Box<dyn Controller>> {
    let config = controllers::Config {
        // Room for 8,192 nodes with a thousand pods each.
        cluster_cidr: "10.128.0.0/9".to_owned(),
        node_cidr_mask_size: 22,
        // A drill predicts what Kubernetes does.
        nodes: rt::Live::new(controllers::nodelifecycle::Config { keeps_endpoints: false, ..<_>::default() }),
        ..controllers::Config::default()
    };
    let has = |kind| model.application.objects.iter().chain(&model.application.previous).any(|it| it.kind() == kind);
    let volumes = || model.workloads.iter().flat_map(|it| it.pod.volumes.iter().flatten());
    let matters = |name: &str| match name {
        "endpoint-slice-controller" => true,
        "garbage-collector-controller" => {
            is_upgrade || model.application.all().any(hooks::is_hook) || volumes().any(|it| it.ephemeral.is_some())
        }
        "horizontal-pod-autoscaler" => has("HorizontalPodAutoscaler"),
        "job-controller" => model.workloads.iter().any(|it| it.kind == Kind::Job),
        "resourcequota-controller" => has("ResourceQuota"),
        _ => !UNUSED_CONTROLLERS.iter().any(|prefix| name.starts_with(prefix)),
    };
    let as_in_kubernetes = |controller: Box<dyn Controller>| -> Box<dyn Controller> {
        if controller.name() == "statefulset-controller" {
            Box::new(WaitingStatefulSets(controller))
        } else {
            controller
        }
    };
    controllers::all(&config).into_iter().filter(|it| matters(it.name())).map(as_in_kubernetes).collect()
}

/// The StatefulSet controller without Seaworthy's recovery from a broken template. Users deploy on Kubernetes, where a
/// set with `OrderedReady` waits for an unready pod even after a rollback.
struct WaitingStatefulSets(Box<dyn Controller>);

impl Controller for WaitingStatefulSets {
    fn name(&self) -> &'static str {
        self.0.name()
    }

    fn watches(&self) -> Vec<Watch> {
        self.0.watches()
    }

    fn reconcile(&mut self, caches: &Caches, key: &Key, now: Now) -> Plan {
        let mut plan = self.0.reconcile(caches, key, now);
        let spec = caches.get::<StatefulSet>(&key.namespace, &key.name).map(|set| &set.spec);
        if let Some(spec) = spec.filter(|it| it.pod_management_policy.as_deref() != Some("Parallel")) {
            let first = spec.ordinals.as_ref().and_then(|it| it.start).unwrap_or(0);
            let ordinals = first..first.saturating_add(spec.replicas.unwrap_or(1));
            plan.writes.retain(|write| {
                let ordinal = write.name.rsplit('-').next().and_then(|it| it.parse::<i32>().ok());
                let pod = caches.get::<Pod>(&write.namespace, &write.name).filter(|_| write.resource.is::<Pod>());
                !(matches!(write.verb, Verb::Delete { .. })
                    && ordinal.is_some_and(|it| ordinals.contains(&it))
                    && pod.is_some_and(|it| pod::is_active(it) && !pod::is_ready(it)))
            });
        }
        plan
    }

    fn refused(&mut self, key: &Key, write: &Write, status: &Status) {
        self.0.refused(key, write, status);
    }

    fn answered(&mut self, key: &Key, answers: Answers) {
        self.0.answered(key, answers);
    }

    fn restart(&mut self) {
        self.0.restart();
    }
}

/// Returns the size of a node.
pub(crate) fn capacity(node: &Machine) -> Capacity {
    let amount = |name: &str| node.allocatable.get(name).and_then(|text| Quantity::parse(text).ok());
    let default = Capacity::default();
    Capacity {
        cpu_milli: amount("cpu").map_or(default.cpu_milli, |it| it.milli_value()),
        memory_bytes: amount("memory").map_or(default.memory_bytes, |it| it.value()),
        storage_bytes: amount("ephemeral-storage").map_or(default.storage_bytes, |it| it.value()),
        pods: amount("pods").map_or(default.pods, |it| it.value()),
    }
}

/// Gives a kubelet the size, labels, taints and volume driver of its node.
pub(super) fn configure_kubelet(node: &Machine, config: &mut AgentConfig) {
    config.capacity = capacity(node);
    volumes::register(config.drivers.get_or_insert_default(), &node.name);
    config.registration.labels.clone_from(&node.labels);
    config.registration.taints.clone_from(&node.taints);
}

/// The behaviour of containers. It notifies the observer when one really serves, which the API does not show.
pub(crate) struct Images {
    pub model: Arc<Model>,
    pub observer: Arc<Mutex<Observer>>,
    /// The behaviour of containers that are not the application's.
    pub others: Arc<dyn Programs>,
}

impl Programs for Images {
    fn program(&self, container: &ContainerSpec) -> Program {
        let Some(replica) = container.env.get(REPLICA_VARIABLE) else { return self.others.program(container) };
        if container.is_initial {
            return Program::job(Duration::ZERO, 0);
        }
        let Some((index, version)) = parse_replica(replica) else { return Program::job(hooks::RUN_TIME, 0) };
        let workload = self.model.workloads[index].at(version);
        let mut containers = api::pod::long_running_containers(&workload.pod);
        let follows_main = containers.any(|it| it.name == container.name && workload.follows_main(it));
        let is_slow = follows_main && !self.model.application.runs_code;
        let starts_after = Duration::from_secs(if is_slow { workload.timing.start_seconds.into() } else { 0 });
        let never_ready = follows_main && self.model.workloads[index].is_broken(version);
        let serves = self.model.is_scenario && !never_ready && workload.pod.host_network != Some(true);
        let ports = workload.listeners.iter().filter(|(_, name)| **name == container.name).map(|(port, _)| *port);
        let ports = Some(ports.collect());
        let uid = container.pod_uid.clone();
        let name = container.name.clone();
        let start =
            lock(&self.observer).change_containers(&uid, |it| it.container_started(&uid, &name, index, version));
        let is_awaited = workload.hook.as_ref().is_some_and(|hook| hook.is_awaited);
        if is_awaited && workload.pod.containers.iter().any(|it| it.name == name) {
            return Program::job(hooks::RUN_TIME, 0);
        }
        if !never_ready {
            let observer = self.observer.clone();
            // The task dies with its node.
            drop(rt::task::spawn("container-start", async move {
                rt::time::sleep(starts_after).await;
                lock(&observer).change_containers(&uid, |it| it.container_serves(&uid, &name, start));
            }));
        }
        let drain = Duration::from_secs(workload.timing.shutdown_seconds.into());
        // An evicted pod must not complete its Job.
        let term_code = if workload.kind == Kind::Job { 143 } else { 0 };
        Program { serves, ports, starts_after, drain, never_ready, term_code, ..Program::server("") }
    }

    fn exists(&self, image: &str) -> bool {
        self.others.exists(image)
    }

    fn user(&self) -> Option<i64> {
        Some(IMAGE_USER)
    }

    fn passes(&self, container: &ContainerSpec, command: &[String]) -> bool {
        command.first().is_none_or(|it| it != READINESS)
            || lock(&self.observer).traffic.missed_need(&container.pod_uid).is_none()
    }
}
