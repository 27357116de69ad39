//! Chooses the objects that a drill creates, and lists those that it leaves out.

use super::documents::Document;
use super::redact::redact;
use super::{
    InputError, Key, Options, Snapshot, WORKLOADS, items, key, listed, nodes, remove, stand_ins, text, validate,
};
use crate::application::{Manifest, Placed};
use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};

const NO_EFFECT: &str = "Kinds without an effect on drills are left out";
const JOBS: &str = "Jobs and Helm's hooks and tests are left out";
const FOREIGN_PODS: &str = "Pods of controllers that do not run are left out";

/// Names, by the introduction of the sentence that lists them.
#[derive(Default)]
struct Notes(BTreeMap<&'static str, BTreeSet<String>>);

impl Notes {
    fn add(&mut self, introduction: &'static str, name: impl Into<String>) {
        self.0.entry(introduction).or_default().insert(name.into());
    }
}

/// The role of an object in a drill.
enum Role {
    Created,
    /// Its controller creates it again, or it does not affect the application.
    Implied,
    /// Listed under this introduction and name.
    LeftOut(&'static str, String),
}

type Documents = BTreeMap<Key, Document>;

impl Snapshot {
    /// Adds the objects of the input. `neighbours` are pods that only use capacity of the nodes.
    pub(super) fn select(
        mut self,
        documents: Vec<Document>,
        mut neighbours: Vec<Value>,
        options: &Options,
    ) -> Result<Self, InputError> {
        let mut notes = Notes::default();
        let mut all = decode(documents, options, &mut notes)?;
        hold_autoscalers(&mut all, &mut notes);
        let mut created = Vec::new();
        for Document { manifest, .. } in all.values() {
            match role(manifest, &all) {
                Role::Created => {
                    note_changes(manifest, &all, &mut notes);
                    created.push(manifest.key());
                }
                Role::Implied => {}
                Role::LeftOut(introduction, name) => notes.add(introduction, name),
            }
            let node = text(&manifest.object["spec"]["nodeName"]).to_owned();
            if manifest.kind() == "Pod" && !node.is_empty() && !has_ended(manifest) {
                match workload_of(manifest, &all).map(Manifest::key) {
                    Some([kind, namespace, workload]) => {
                        self.placement.push(Placed {
                            namespace,
                            kind,
                            workload,
                            pod: manifest.name().to_owned(),
                            node,
                        });
                    }
                    None => neighbours.push(manifest.object.clone()),
                }
            }
        }
        for mut document in created.iter().filter_map(|key| all.remove(key)) {
            redact(&mut document.manifest);
            validate::check(&document, document.manifest.resource())?;
            self.objects.push(document.manifest);
        }
        self.placement.retain(|it| created.binary_search(&key(&it.kind, &it.namespace, &it.workload)).is_ok());
        self.assumptions.extend(nodes::reserve(&mut self.objects, &neighbours));
        self.assumptions.extend(notes.0.into_iter().filter_map(|(introduction, names)| listed(introduction, names)));
        if !self.objects.iter().any(|it| WORKLOADS.contains(&it.kind())) {
            let why = "nothing to drill: found no Deployment, StatefulSet, DaemonSet, ReplicaSet or Pod";
            self.assumptions.insert(0, why.to_owned());
            return Err(InputError(self.assumptions.join("\n")));
        }
        Ok(self)
    }
}

/// Returns the objects of built-in kinds, each once, with name and namespace.
fn decode(documents: Vec<Document>, options: &Options, notes: &mut Notes) -> Result<Documents, InputError> {
    let (mut all, mut generated) = (Documents::new(), BTreeMap::new());
    for mut document in documents {
        let (kind, is_live) = (document.manifest.kind().to_owned(), document.manifest.is_live());
        let Some(resource) = validate::resource(&document)? else {
            notes.add("Custom resources and other unknown kinds are left out, with any pods that they stand for", kind);
            continue;
        };
        if kind == "CustomResourceDefinition" {
            notes.add(NO_EFFECT, kind);
            continue;
        }
        for field in validate::decode(&mut document, resource)? {
            // A cluster of a later release has fields that this one does not know.
            if !is_live && !options.ignore_unknown_fields {
                return Err(document.error(&field, "unknown field; correct it, or pass --ignore-unknown-fields"));
            }
            notes.add("Unknown fields are left out", format!("{field} of {kind}"));
        }
        let metadata = &mut document.manifest.object["metadata"];
        if !resource.namespaced {
            remove(metadata, &["namespace"]);
        } else if metadata["namespace"].is_null() {
            metadata["namespace"] = options.namespace.as_deref().unwrap_or("default").into();
        }
        if let (None, Some(prefix)) = (metadata.get("name"), metadata["generateName"].as_str()) {
            let number = generated.entry(format!("{prefix:.58}")).and_modify(|it| *it += 1).or_insert(1_u32);
            metadata["name"] = format!("{prefix:.58}{number:05}").into();
        }
        // A cluster has accepted a live object. It is checked only after redaction, because errors quote values.
        if !is_live {
            validate::check(&document, resource)?;
        }
        let manifest = &document.manifest;
        if all.get(&manifest.key()).is_some_and(|earlier| earlier.manifest.object != manifest.object) {
            notes.add("The last of several definitions counts, as with kubectl apply", manifest.title());
        }
        all.insert(manifest.key(), document);
    }
    Ok(all)
}

/// Moves the replicas of workloads into the range of their autoscalers. Without load, nothing else would change them.
fn hold_autoscalers(all: &mut Documents, notes: &mut Notes) {
    let autoscalers: Vec<_> = all.extract_if(.., |[kind, ..], _| kind == "HorizontalPodAutoscaler").collect();
    for (_, Document { manifest, .. }) in autoscalers {
        let spec = &manifest.object["spec"];
        let (kind, name) = (text(&spec["scaleTargetRef"]["kind"]), text(&spec["scaleTargetRef"]["name"]));
        let scales = matches!(kind, "Deployment" | "StatefulSet" | "ReplicaSet" | "ReplicationController");
        let Some(target) = all.get_mut(&key(kind, manifest.namespace(), name)).filter(|_| scales) else { continue };
        let (replicas, count) =
            (&mut target.manifest.object["spec"]["replicas"], |it: &Value| it.as_u64().unwrap_or(1));
        // Zero replicas switch an autoscaler off.
        if count(replicas) > 0 {
            *replicas = count(replicas).min(count(&spec["maxReplicas"])).max(count(&spec["minReplicas"])).into();
        }
        notes.add("Autoscaled workloads keep their size (raise minReplicas for more)", format!("{name} at {replicas}"));
    }
}

fn role(manifest: &Manifest, all: &Documents) -> Role {
    let (kind, object) = (manifest.kind(), &manifest.object);
    let (spec, owner) = (&object["spec"], controller(manifest));
    let hook = text(&object["metadata"]["annotations"]["helm.sh/hook"]);
    let claim = key("PersistentVolumeClaim", text(&spec["claimRef"]["namespace"]), text(&spec["claimRef"]["name"]));
    let is_unready = |condition: &Value| condition["type"] == "Ready" && condition["status"] != "True";
    match (kind, owner) {
        _ if has_ended(manifest) => Role::Implied,
        ("ConfigMap" | "Secret" | "ControllerRevision" | "Endpoints" | "EndpointSlice" | "Event", _) => Role::Implied,
        ("Job", Some(_)) | ("PersistentVolumeClaim", Some(("Pod", _))) => Role::Implied,
        ("Job" | "CronJob", _) => Role::LeftOut(JOBS, manifest.title()),
        _ if !validate::matters(kind) => Role::LeftOut(NO_EFFECT, kind.to_owned()),
        // The objects of install hooks stay in the cluster, but their pods end.
        _ if !hook.is_empty() && (kind == "Pod" || !hook.contains("install")) => Role::LeftOut(JOBS, manifest.title()),
        ("Pod", Some(_)) if workload_of(manifest, all).is_some() => Role::Implied,
        ("Pod", Some((kind, name))) => Role::LeftOut(FOREIGN_PODS, format!("{kind} {name}")),
        ("ReplicaSet" | "ReplicationController", Some(_)) if spec["replicas"] == 0 => Role::Implied,
        ("ReplicaSet", _) if parent(manifest, all).is_some() => Role::Implied,
        ("PriorityClass", _) if manifest.name().starts_with("system-") => Role::Implied,
        ("PersistentVolume", _) if manifest.is_live() && spec["claimRef"].is_object() && !all.contains_key(&claim) => {
            Role::Implied
        }
        ("Service", _) if spec["selector"].is_null() || spec["type"] == "ExternalName" => {
            Role::LeftOut("Services without a selector are left out", manifest.name().to_owned())
        }
        ("Node", _) if items(&object["status"]["conditions"]).iter().any(is_unready) => {
            Role::LeftOut("Nodes that are not ready are left out", manifest.name().to_owned())
        }
        _ => Role::Created,
    }
}

fn has_ended(Manifest { object, .. }: &Manifest) -> bool {
    !object["metadata"]["deletionTimestamp"].is_null()
        || api::pod::is_terminal_phase(object["status"]["phase"].as_str())
}

/// Returns kind and name of an object's controller.
fn controller(manifest: &Manifest) -> Option<(&str, &str)> {
    let owner = items(&manifest.object["metadata"]["ownerReferences"]).iter().find(|it| it["controller"] == true)?;
    Some((text(&owner["kind"]), text(&owner["name"])))
}

/// Returns an object's controller, if that is a workload of the input.
fn parent<'a>(manifest: &Manifest, all: &'a Documents) -> Option<&'a Manifest> {
    let (kind, name) = controller(manifest).filter(|(kind, _)| WORKLOADS.contains(kind))?;
    let find = |kind: &str, name: &str| all.get(&key(kind, manifest.namespace(), name)).map(|it| &it.manifest);
    // `kubectl get deployments,pods` lacks the ReplicaSets, which are named after their Deployments.
    find(kind, name).or_else(|| find("Deployment", name.rsplit_once('-').filter(|_| kind == "ReplicaSet")?.0))
}

/// Returns the workload that creates a pod, which is the pod itself if it has no controller.
fn workload_of<'a>(pod: &'a Manifest, all: &'a Documents) -> Option<&'a Manifest> {
    if controller(pod).is_none() {
        return Some(pod);
    }
    let owner = parent(pod, all)?;
    Some(parent(owner, all).unwrap_or(owner))
}

/// Notes the ways in which an object behaves differently in a drill.
fn note_changes(manifest: &Manifest, all: &Documents, notes: &mut Notes) {
    if manifest.object["spec"]["unschedulable"] == true {
        notes.add("Cordoned nodes stay closed to new pods, by a taint", manifest.name());
    }
    let spec = manifest.pod_spec();
    for field in ["readinessGates", "resourceClaims", "schedulerName", "schedulingGates"] {
        if !spec[field].is_null() && spec[field] != "default-scheduler" {
            notes.add("Fields that need other controllers are left out", format!("{field} of {}", manifest.title()));
        }
    }
    if !manifest.is_live() {
        let find = |kind: &str, name: &str| all.get(&key(kind, manifest.namespace(), name)).map(|it| &it.manifest);
        for name in stand_ins::missing_configuration(spec, &find) {
            notes.add("Missing configuration is assumed to exist", name);
        }
    }
}
