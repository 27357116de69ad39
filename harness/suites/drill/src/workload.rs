//! The workloads and Services of an application, parsed once for all runs.

use crate::Subject;
use crate::application::{Application, Machine, Manifest};
use crate::settings::{Settings, Timing};
use api::codec::Decode;
use api::core::v1::{Container, PodSpec, Probe};
use api::matching::{NodeRequirement, Selector, tolerates};
use serde::de::DeserializeOwned;
use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

pub(crate) type Labels = BTreeMap<String, String>;

/// An application with the facts that runs need. Subjects are numbered: first the workloads, then the Services.
pub(crate) struct Model {
    pub application: Application,
    pub settings: Settings,
    pub workloads: Vec<Workload>,
    pub services: Vec<(Subject, Labels)>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Kind {
    Deployment,
    StatefulSet,
    DaemonSet,
    /// A ReplicaSet or ReplicationController.
    ReplicaSet,
    Pod,
}

pub(crate) struct Workload {
    pub subject: Subject,
    pub kind: Kind,
    pub manifest: Manifest,
    pub pod: PodSpec,
    /// Has no meaning for a DaemonSet.
    pub replicas: u32,
    pub timing: Timing,
    /// The PodDisruptionBudgets that select its pods.
    pub budgets: Vec<Subject>,
}

impl Model {
    pub(crate) fn new(application: Application, settings: Settings) -> Self {
        let objects = || application.objects.iter();
        let workloads = objects().filter_map(|it| Workload::new(it, &application, &settings)).collect();
        let services = objects()
            .filter(|it| it.kind() == "Service" && it.object["spec"]["type"] != "ExternalName")
            .map(|it| (subject_of(it), parse::<Labels>(&it.object["spec"]["selector"])))
            .filter(|(_, selector)| !selector.is_empty())
            .collect();
        Self { application, settings, workloads, services }
    }

    pub(crate) fn subjects(&self) -> impl Iterator<Item = &Subject> {
        self.workloads.iter().map(|it| &it.subject).chain(self.services.iter().map(|(subject, _)| subject))
    }

    pub(crate) fn subject(&self, index: usize) -> &Subject {
        self.workloads.get(index).map_or_else(|| &self.services[index - self.workloads.len()].0, |it| &it.subject)
    }

    pub(crate) fn zones(&self) -> BTreeSet<&str> {
        self.application.nodes.iter().filter_map(Machine::zone).collect()
    }

    /// Returns the nodes whose labels and taints admit a workload's pods.
    pub(crate) fn nodes_for(&self, workload: &Workload) -> Vec<&Machine> {
        let (required, tolerations) = (NodeRequirement::of_pod(&workload.pod), &workload.pod.tolerations);
        let admits = |node: &&Machine| {
            let mut taints = node.taints.iter().filter(|taint| taint.effect != "PreferNoSchedule");
            required.matches(&node.name, &node.labels)
                && workload.pod.node_name.as_ref().is_none_or(|name| name.is_empty() || *name == node.name)
                && taints.all(|taint| tolerations.iter().flatten().any(|it| tolerates(it, taint)))
        };
        self.application.nodes.iter().filter(admits).collect()
    }
}

impl Workload {
    fn new(manifest: &Manifest, application: &Application, settings: &Settings) -> Option<Self> {
        let kind = match manifest.kind() {
            "Deployment" => Kind::Deployment,
            "StatefulSet" => Kind::StatefulSet,
            "DaemonSet" => Kind::DaemonSet,
            "ReplicaSet" | "ReplicationController" => Kind::ReplicaSet,
            "Pod" => Kind::Pod,
            _ => return None,
        };
        let object = &manifest.object;
        let template = if kind == Kind::Pod { object } else { &object["spec"]["template"] };
        let labels: Labels = parse(&template["metadata"]["labels"]);
        let selects = |budget: &&Manifest| {
            (budget.kind(), budget.namespace()) == ("PodDisruptionBudget", manifest.namespace())
                && Selector::new(parse::<Option<_>>(&budget.object["spec"]["selector"]).as_ref()).matches(&labels)
        };
        // The API server reports a template that does not parse.
        let pod = api::core::v1::Pod::from_value(&serde_json::json!({"spec": template["spec"]}));
        Some(Self {
            subject: subject_of(manifest),
            kind,
            manifest: manifest.clone(),
            pod: pod.ok().and_then(|pod| pod.spec).unwrap_or_default(),
            replicas: parse::<Option<u32>>(&object["spec"]["replicas"]).unwrap_or(1),
            timing: settings.timing_of(manifest.kind(), manifest.namespace(), manifest.name()),
            budgets: application.objects.iter().filter(selects).map(subject_of).collect(),
        })
    }

    pub(crate) fn spec(&self) -> &Value {
        &self.manifest.object["spec"]
    }

    /// Returns the name of the field of its spec with the rollout strategy.
    pub(crate) fn strategy_field(&self) -> &'static str {
        if self.kind == Kind::Deployment { "strategy" } else { "updateStrategy" }
    }

    pub(crate) fn strategy(&self) -> &Value {
        &self.spec()[self.strategy_field()]
    }

    /// Returns whether a change of its template replaces its pods.
    pub(crate) fn rolls(&self) -> bool {
        !matches!(self.kind, Kind::ReplicaSet | Kind::Pod)
            && self.spec()["paused"] != true
            && self.strategy()["type"] != "OnDelete"
    }

    /// Returns the number of pods that a rollout leaves alone.
    pub(crate) fn partition(&self) -> u32 {
        parse(&self.strategy()["rollingUpdate"]["partition"])
    }

    /// Returns whether a probe keeps its pods unready until they serve.
    pub(crate) fn is_probed(&self) -> bool {
        self.pod.containers.iter().any(|it| it.readiness_probe.is_some() || it.startup_probe.is_some())
    }

    /// Returns an upper bound of the time from a pod's binding until it is available.
    pub(crate) fn start_time(&self) -> Duration {
        let wait = |probe: &Probe| {
            let number = |set: Option<i32>, default| set.filter(|it| *it > 0).map_or(default, i64::from).unsigned_abs();
            number(probe.initial_delay_seconds, 0)
                + number(probe.period_seconds, 10) * number(probe.success_threshold, 1)
        };
        let start = |it: &Container| {
            u64::from(self.timing.start_seconds)
                + it.startup_probe.iter().chain(&it.readiness_probe).map(wait).sum::<u64>()
        };
        let slowest = self.pod.containers.iter().map(start).max().unwrap_or(0);
        let seconds = api::pod::sidecars(&self.pod).map(start).fold(slowest, u64::saturating_add);
        Duration::from_secs(seconds.saturating_add(parse(&self.spec()["minReadySeconds"])))
    }
}

pub(crate) fn subject_of(manifest: &Manifest) -> Subject {
    Subject { namespace: manifest.namespace().into(), name: manifest.name().into(), kind: manifest.kind().into() }
}

/// Reads an optional field of a valid object.
fn parse<T: DeserializeOwned + Default>(value: &Value) -> T {
    T::deserialize(value).unwrap_or_default()
}
