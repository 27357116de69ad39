//! The fix for each weakness, and its form as a patch. The patches that are shown are the ones that were applied.

use crate::application::{Application, Machine, Manifest, ZONE_LABEL};
use crate::causes::Weakness;
use crate::judge::{self, Failure};
use crate::workload::{Kind, Model, Workload, subject_of};
use crate::{Case, Change, Remedy, Violation};
use api::core::v1::Container;
use api::patch::{self, PatchKind};
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};

const HOST_LABEL: &str = "kubernetes.io/hostname";
/// Limit of nodes that are added to each zone. A larger gap is not a matter of spare capacity.
const MAX_SPARE_NODES: usize = 3;
/// Limit of replicas that are added to a workload.
const MAX_SPARE_REPLICAS: u32 = 10;
/// Long enough to outlast a short partition.
const TOLERATION_SECONDS: u32 = 30;

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Fix {
    Replicas(u32),
    Spread,
    Budget,
    /// A rollout starts a new pod before it stops an old one.
    Surge,
    /// A rollout stops an old pod before it starts a new one.
    NoSurge,
    ReadinessProbe,
    SlowerProbe,
    Toleration,
    Nodes,
}

/// The fixes that are being tried.
#[derive(Default)]
pub(super) struct Fixes {
    by_workload: BTreeMap<usize, BTreeSet<Fix>>,
    /// Workloads whose fixes made something worse.
    withdrawn: BTreeSet<usize>,
    /// Number of nodes that are added to each zone.
    spare_nodes: usize,
}

impl Fixes {
    /// Adds the fixes for failures, and returns the cases that needed a new one.
    pub(crate) fn extend<'a>(&mut self, model: &Model, failures: impl Iterator<Item = &'a Failure<'a>>) -> Vec<Case> {
        let (mut cases, more_nodes) = (BTreeSet::new(), (self.spare_nodes + 1).min(MAX_SPARE_NODES));
        for failure in failures.filter(|it| !self.withdrawn.contains(&it.cause.workload)) {
            let workload = failure.cause.workload;
            for fix in propose(model, failure).into_iter().filter(|fix| describe(model, workload, *fix).is_some()) {
                let fixes = self.by_workload.entry(workload).or_default();
                // Of the two strategies the first stays. Only room for a surge can help then.
                let fix = match fix {
                    Fix::NoSurge if fixes.contains(&Fix::Surge) => Fix::Nodes,
                    Fix::Surge if fixes.contains(&Fix::NoSurge) => continue,
                    other => other,
                };
                let grows = fix == Fix::Nodes && std::mem::replace(&mut self.spare_nodes, more_nodes) < more_nodes;
                if fixes.insert(fix) || grows {
                    cases.insert(failure.run.case.clone());
                }
            }
        }
        cases.into_iter().collect()
    }

    /// Drops the fixes of workloads permanently. Returns whether there were any.
    pub(crate) fn withdraw(&mut self, workloads: impl Iterator<Item = usize>) -> bool {
        let before = self.by_workload.len();
        self.withdrawn.extend(workloads);
        self.by_workload.retain(|workload, _| !self.withdrawn.contains(workload));
        self.by_workload.len() < before
    }

    pub(crate) fn changes_workload(&self, workload: usize) -> bool {
        self.by_workload.contains_key(&workload)
    }

    /// Returns the application with all fixes, or `None` if there are none or a patch does not apply.
    pub(crate) fn apply(&self, model: &Model) -> Option<Model> {
        self.by_workload.first_key_value()?;
        let mut application = model.application.clone();
        let changes = self.by_workload.keys().flat_map(|workload| self.patches(model, *workload).1);
        for change in changes.chain([Change::AddNodes { like: self.new_nodes(model) }]) {
            apply(&mut application, change)?;
        }
        Some(Model::new(application, model.settings.clone()))
    }

    pub(crate) fn remedy(&self, model: &Model, workload: usize, runs: usize) -> Option<Remedy> {
        let takes_room = |fix: &Fix| matches!(fix, Fix::Nodes | Fix::Replicas(_) | Fix::Surge);
        let needs_nodes = self.by_workload.get(&workload)?.iter().any(takes_room);
        let ((mut steps, mut changes), like) = (self.patches(model, workload), self.new_nodes(model));
        if needs_nodes && !like.is_empty() {
            steps.push(if like.len() == 1 { "add a node".to_owned() } else { format!("add {} nodes", like.len()) });
            changes.push(Change::AddNodes { like });
        }
        let last = steps.pop()?;
        let steps = if steps.is_empty() { last } else { format!("{} and {last}", steps.join(", ")) };
        Some(Remedy { summary: format!("For {}, {steps}.", model.subject(workload)), changes, runs })
    }

    /// Returns the descriptions and the changes for a workload's fixes, with one patch for each object.
    fn patches(&self, model: &Model, workload: usize) -> (Vec<String>, Vec<Change>) {
        let fixes = &self.by_workload[&workload];
        let most = fixes.iter().rfind(|fix| matches!(fix, Fix::Replicas(_)));
        let fixes = most.into_iter().chain(fixes.range(Fix::Spread..Fix::Nodes));
        let (mut steps, mut changes) = (Vec::new(), Vec::new());
        for (step, change) in fixes.filter_map(|fix| describe(model, workload, *fix)) {
            steps.push(step);
            match (changes.first_mut(), change) {
                // A merge would replace one list of containers by the other.
                (Some(Change::Patch { subject: first, patch: all }), Change::Patch { subject, patch })
                    if *first == subject && all.pointer("/spec/template/spec/containers").is_none() =>
                {
                    patch::merge(all, patch);
                }
                (_, change) => changes.push(change),
            }
        }
        (steps, changes)
    }

    /// Returns the nodes to copy: one in each zone for every workload that lacks room.
    fn new_nodes(&self, model: &Model) -> Vec<String> {
        let lacking = self.by_workload.iter().filter(|(_, fixes)| fixes.contains(&Fix::Nodes));
        let names: BTreeSet<_> = lacking.flat_map(|(index, _)| one_per_zone(model, &model.workloads[*index])).collect();
        names.into_iter().flat_map(|name| vec![name; self.spare_nodes]).collect()
    }
}

fn propose(model: &Model, failure: &Failure<'_>) -> Vec<Fix> {
    let workload = &model.workloads[failure.cause.workload];
    let least = judge::limits(model, &failure.run.case, failure.cause.workload).min_ready.unwrap_or(1).max(1);
    let survives = |replicas: &u32| replicas - replicas.div_ceil(domains(model, workload).1.max(2)) >= least;
    let enough = (workload.replicas..=workload.replicas + MAX_SPARE_REPLICAS).find(survives);
    let replicas = Fix::Replicas(enough.unwrap_or(workload.replicas));
    let can_shrink = failure.violation == Violation::RolloutStuck && workload.replicas > least;
    match failure.cause.weakness {
        Weakness::SingleReplica if describe(model, failure.cause.workload, replicas).is_none() => Vec::new(),
        Weakness::SingleReplica => vec![replicas, Fix::Spread, Fix::Budget],
        Weakness::Colocation => vec![replicas, Fix::Spread],
        Weakness::Skew => vec![Fix::Spread],
        Weakness::Strategy => vec![Fix::Surge],
        Weakness::NoReadinessProbe => vec![Fix::ReadinessProbe],
        Weakness::LooseBudget | Weakness::TightBudget => vec![Fix::Budget],
        Weakness::Capacity | Weakness::Exclusion | Weakness::Admission if can_shrink => vec![Fix::NoSurge],
        Weakness::Capacity | Weakness::Exclusion => vec![Fix::Nodes],
        Weakness::ImpatientProbe => vec![Fix::SlowerProbe],
        Weakness::Toleration => vec![Fix::Toleration],
        Weakness::Admission | Weakness::Volume | Weakness::Other => Vec::new(),
    }
}

fn one_per_zone(model: &Model, workload: &Workload) -> Vec<String> {
    let by_zone: BTreeMap<_, _> = model.nodes_for(workload).into_iter().map(|it| (it.zone(), &it.name)).collect();
    by_zone.into_values().cloned().collect()
}

/// Returns the label of the widest failure domains that a workload can spread over, and their number.
fn domains(model: &Model, workload: &Workload) -> (&'static str, u32) {
    match one_per_zone(model, workload).len() {
        0 | 1 => (HOST_LABEL, model.nodes_for(workload).len() as u32),
        zones => (ZONE_LABEL, zones as u32),
    }
}

/// Returns the description and the change of a fix, or `None` if it does not suit the workload.
fn describe(model: &Model, index: usize, fix: Fix) -> Option<(String, Change)> {
    let workload = &model.workloads[index];
    let scales = matches!(workload.kind, Kind::Deployment | Kind::StatefulSet) && !shares_disk(model, workload);
    let surges = workload.kind != Kind::StatefulSet && !shares_disk(model, workload);
    let in_pod = |spec: Value| json!({"template": {"spec": spec}});
    let rolling = |surge: u8| {
        let limits = json!({"maxSurge": surge, "maxUnavailable": 1 - surge});
        json!({workload.strategy_field(): {"type": "RollingUpdate", "rollingUpdate": limits}})
    };
    let (words, spec) = match fix {
        Fix::Nodes => return Some(("add nodes".to_owned(), Change::AddNodes { like: one_per_zone(model, workload) })),
        // A patch would not reach the pods of these kinds.
        _ if matches!(workload.kind, Kind::Pod | Kind::ReplicaSet) => return None,
        Fix::Budget => return budget(model, workload),
        Fix::Replicas(count) if scales && count > workload.replicas => {
            // A drill cannot tell a web server from a database that must have one primary.
            let caveat = if workload.kind == Kind::StatefulSet {
                " (if it replicates its data)"
            } else if workload.replicas == 1 {
                " (if it keeps no state of its own)"
            } else {
                ""
            };
            (format!("run {count} replicas{caveat}"), json!({"replicas": count}))
        }
        Fix::Spread if scales => {
            let (label, _) = domains(model, workload);
            let words = format!(
                "spread the pods over {}",
                if label == ZONE_LABEL { "the available zones" } else { "the available nodes" }
            );
            let mut constraints = vec![spread(workload, label, "DoNotSchedule")];
            // A pod's first constraint switches off the scheduler's default ones, which also spread over nodes.
            if label == ZONE_LABEL && workload.pod.topology_spread_constraints.as_ref().is_none_or(Vec::is_empty) {
                constraints.push(spread(workload, HOST_LABEL, "ScheduleAnyway"));
            }
            (words, in_pod(json!({"topologySpreadConstraints": constraints})))
        }
        Fix::Surge if surges => ("start each new pod before an old one stops".to_owned(), rolling(1)),
        Fix::NoSurge if surges => ("stop one old pod before each new one starts".to_owned(), rolling(0)),
        Fix::Replicas(_) | Fix::Spread | Fix::Surge | Fix::NoSurge => return None,
        Fix::ReadinessProbe => {
            ("add a readiness probe".to_owned(), in_pod(json!({"containers": [readiness(model, workload)?]})))
        }
        Fix::SlowerProbe => {
            let containers: Vec<_> = workload.pod.containers.iter().filter_map(|it| startup(workload, it)).collect();
            ("let the probes wait for the start".to_owned(), in_pod(json!({"containers": containers})))
        }
        Fix::Toleration => {
            let short = ["unreachable", "not-ready"].map(|state| {
                let key = format!("node.kubernetes.io/{state}");
                json!({"key": key, "operator": "Exists", "effect": "NoExecute", "tolerationSeconds": TOLERATION_SECONDS})
            });
            // A patch replaces the whole list, and the first toleration that matches a taint decides.
            let own = workload.pod.tolerations.iter().flatten().map(|it| json!(it));
            let all: Vec<_> =
                short.iter().cloned().chain(own.filter(|it| short.iter().all(|new| new["key"] != it["key"]))).collect();
            (format!("leave a lost node after {TOLERATION_SECONDS} s"), in_pod(json!({"tolerations": all})))
        }
    };
    Some((words, Change::Patch { subject: workload.subject.clone(), patch: json!({"spec": spec}) }))
}

/// Returns whether all pods of a workload use one volume that only one node can attach.
fn shares_disk(model: &Model, workload: &Workload) -> bool {
    let claims = || workload.pod.volumes.iter().flatten().filter_map(|it| it.persistent_volume_claim.as_ref());
    model.application.objects.iter().any(|it| {
        (it.kind(), it.namespace()) == ("PersistentVolumeClaim", &workload.subject.namespace)
            && claims().any(|claim| claim.claim_name == it.name())
            && !it.object["spec"]["accessModes"].to_string().contains("Many")
    })
}

fn spread(workload: &Workload, label: &str, when_unsatisfiable: &str) -> Value {
    // Without `Honor`, a lost zone would count as the emptiest, and keep replacements out of all others.
    let mut constraint = json!({
        "topologyKey": label, "maxSkew": 1, "whenUnsatisfiable": when_unsatisfiable, "nodeTaintsPolicy": "Honor",
        "labelSelector": workload.spec()["selector"],
    });
    if workload.kind == Kind::Deployment {
        constraint["matchLabelKeys"] = json!(["pod-template-hash"]);
    }
    constraint
}

fn budget(model: &Model, workload: &Workload) -> Option<(String, Change)> {
    if let Some(budget) = workload.budgets.first() {
        model
            .application
            .objects
            .iter()
            .find(|it| subject_of(it) == *budget && it.object["spec"]["maxUnavailable"] != 1)?;
        let patch = json!({"spec": {"minAvailable": null, "maxUnavailable": 1}});
        return Some((
            format!("set budget {} to maxUnavailable 1", budget.name),
            Change::Patch { subject: budget.clone(), patch },
        ));
    }
    let (mut name, namespace) = (workload.subject.name.clone(), workload.subject.namespace.as_str());
    let objects = || model.application.objects.iter();
    while objects().any(|it| (it.kind(), it.namespace(), it.name()) == ("PodDisruptionBudget", namespace, &name)) {
        name.push_str("-pods");
    }
    let object = json!({
        "apiVersion": "policy/v1", "kind": "PodDisruptionBudget", "metadata": {"name": name, "namespace": namespace},
        "spec": {"maxUnavailable": 1, "selector": workload.spec()["selector"]},
    });
    Some(("add a PodDisruptionBudget".to_owned(), Change::Create { object }))
}

/// Returns the patch of a container with a probe of its first TCP port, or else of the port of its Service.
fn readiness(model: &Model, workload: &Workload) -> Option<Value> {
    let declared = workload.pod.containers.iter().find_map(|container| {
        let port = container.ports.iter().flatten().find(|it| it.protocol.as_deref().is_none_or(|it| it == "TCP"))?;
        Some((container, i64::from(port.container_port)))
    });
    let (container, port) = declared.or_else(|| {
        let labels = &workload.spec()["template"]["metadata"]["labels"];
        let (service, _) = model.services.iter().find(|(service, selector)| {
            service.namespace == workload.subject.namespace && selector.iter().all(|(key, value)| labels[key] == *value)
        })?;
        let ports = &model.application.objects.iter().find(|it| subject_of(it) == *service)?.object["spec"]["ports"];
        let port = ports.as_array()?.iter().find(|it| it["protocol"].as_str().is_none_or(|it| it == "TCP"))?;
        Some((workload.pod.containers.first()?, port["targetPort"].as_i64().or(port["port"].as_i64())?))
    })?;
    Some(json!({"name": container.name, "readinessProbe": {"tcpSocket": {"port": port}}}))
}

/// Returns the patch of a container whose probes wait for twice its start time.
fn startup(workload: &Workload, container: &Container) -> Option<Value> {
    let seconds = workload.timing.start_seconds.saturating_mul(2);
    if container.startup_probe.is_some() {
        let probe = json!({"periodSeconds": 10, "failureThreshold": seconds.div_ceil(10) + 1});
        return Some(json!({"name": container.name, "startupProbe": probe}));
    }
    // A new startup probe would need the command or path, which the input does not keep.
    container.liveness_probe.as_ref()?;
    Some(json!({"name": container.name, "livenessProbe": {"initialDelaySeconds": seconds}}))
}

fn apply(application: &mut Application, change: Change) -> Option<()> {
    match change {
        Change::Create { object } => application.objects.push(Manifest { object, origin: None }),
        Change::Patch { subject, patch } => {
            // A new template replaces the pods, so the scheduler places them again.
            if patch.pointer("/spec/template").is_some() {
                let patched = (&subject.kind, &subject.namespace, &subject.name);
                application.placement.retain(|it| (&it.kind, &it.namespace, &it.workload) != patched);
            }
            let manifest = application.objects.iter_mut().find(|it| subject_of(it) == subject)?;
            let schema = api::schema::find_or_custom(&manifest.resource().type_name);
            manifest.object =
                patch::apply(PatchKind::Strategic, schema, manifest.object.take(), patch, usize::MAX).ok()?;
        }
        Change::AddNodes { like } => {
            for original in like {
                let nodes = &mut application.nodes;
                let mut names = (0..=nodes.len()).map(|number| format!("spare-{}", number + 1));
                let name = names.find(|name| nodes.iter().all(|it| it.name != *name))?;
                let mut node = Machine { name, ..nodes.iter().find(|it| it.name == original)?.clone() };
                node.labels.insert(HOST_LABEL.to_owned(), node.name.clone());
                nodes.push(node);
            }
        }
    }
    Some(())
}
