//! Chooses the objects that a drill creates, and lists those that it leaves out.

use super::documents::Document;
use super::mistakes::{self, Objects, Release};
use super::redact::{DATA, inert, redact, sleep_seconds};
use super::{
    CONFIGURATION, DEFINITION, InputError, Key, Options, RIGHTS, Snapshot, WEBHOOKS, WORKLOADS, code, custom, gateways,
    guesses, items, key, lifetimes, listed, nodes, remove, text, validate, ways,
};
use crate::application::{Manifest, Placed};
use crate::hooks::{self, Hook, INSTALL, ROLLBACK, UPGRADE};
use crate::outcome::{Subject, Unjudged};
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};

const NO_EFFECT: &str = "Kinds without an effect on drills are left out";
const HOOKS: &str = "Helm's tests and other hooks that no drill runs are left out";
const UNKNOWN: &str = "drills do not know what objects of this kind do";

/// The simulated kinds without which a pod cannot start.
const NEEDED: [&str; 6] =
    ["ConfigMap", "PersistentVolumeClaim", "PriorityClass", "RuntimeClass", "Secret", "ServiceAccount"];

/// The parts of the input that a drill leaves out or changes.
#[derive(Default)]
struct Notes {
    /// Names, by the introduction of the sentence that lists them.
    lists: BTreeMap<&'static str, BTreeSet<String>>,
    unjudged: BTreeSet<Unjudged>,
}

impl Notes {
    fn add(&mut self, introduction: &'static str, name: impl Into<String>) {
        self.lists.entry(introduction).or_default().insert(name.into());
    }

    fn add_unjudged(&mut self, subject: Subject, reason: &str) {
        self.unjudged.insert(Unjudged { subject, reason: reason.to_owned() });
    }
}

/// The role of an object in a drill.
enum Role {
    Created,
    /// Its controller creates it again, it is checked without a run, or it does not affect the application.
    Implied,
    /// Listed under this introduction and name.
    LeftOut(&'static str, String),
    /// Left out for this reason, although it may affect the application.
    Unjudged(&'static str),
    /// A pod that an operator created for an object of this kind and name.
    Operated(String, String),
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
        let Decoded { mut all, twins, customs } = decode(custom::translate(documents, options)?, options, &mut notes)?;
        drop_external_webhooks(&mut all, options, &mut notes);
        let written = all.iter().filter(|(_, it)| !it.manifest.is_live());
        let written: Objects<'_> = written.map(|(key, it)| (key.clone(), &it.manifest)).collect();
        let with_twins: Vec<_> = written.values().copied().chain(twins.iter().map(|it| &it.manifest)).collect();
        let mut found = [mistakes::find(&written), guesses::find(&written), lifetimes::find(&with_twins)].concat();
        // The clients of a scenario send real requests, and its steps may complete a way.
        if !options.is_scenario {
            let objects = all.iter().map(|(key, it)| (key.clone(), &it.manifest)).collect();
            let ways::Found { mistakes, unjudged, assumed } = ways::find(&objects, &customs);
            found.extend(mistakes);
            notes.unjudged.extend(unjudged);
            assumed.into_iter().for_each(|(introduction, name)| notes.add(introduction, name));
        }
        // A saved snapshot already has those that redaction does not hide.
        found.retain(|new| self.mistakes.iter().all(|it| (&it.subject, &it.text) != (&new.subject, &new.text)));
        self.mistakes.extend(found);
        let released = customs.iter().map(|it| (it.key(), it)).chain(written).collect();
        self.release = Release::of(&released, lifetimes::needed_before_upgrade(&with_twins));
        let mut created = Vec::new();
        for Document { manifest, .. } in all.values() {
            match role(manifest, &all, options) {
                Role::Created => {
                    if options.functions.is_none() {
                        note_changes(manifest, &mut notes);
                    }
                    if manifest.kind() == "Service" && crate::workload::Service::new(manifest).is_none() {
                        notes.add_unjudged(manifest.subject(), "it has no selector");
                    }
                    created.push(manifest.key());
                }
                Role::Implied => {}
                Role::LeftOut(introduction, name) => notes.add(introduction, name),
                Role::Unjudged(reason) => notes.add_unjudged(manifest.subject(), reason),
                Role::Operated(kind, name) => {
                    notes.add_unjudged(Subject { kind, name, ..manifest.subject() }, Unjudged::OPERATED);
                }
            }
            let node = text(&manifest.object["spec"]["nodeName"]).to_owned();
            if manifest.kind() == "Pod" && !node.is_empty() && !has_ended(manifest) {
                match workload_of(manifest, &all).map(Manifest::subject) {
                    Some(Subject { namespace, name: workload, kind }) => {
                        let pod = manifest.name().to_owned();
                        self.placement.push(Placed { namespace, kind, workload, pod, node });
                    }
                    None => neighbours.push(manifest.object.clone()),
                }
            }
        }
        // Pods may need the twins of these kinds. Any other would be a second subject of the same name.
        let (twins, others): (Vec<_>, Vec<_>) =
            twins.into_iter().partition(|it| NEEDED.contains(&it.manifest.kind()) && is_run(&it.manifest));
        for other in others.iter().filter(|it| validate::matters(it.manifest.kind())) {
            notes.add("Hooks that have the name of another object are left out", other.manifest.title());
        }
        for mut document in created.iter().filter_map(|key| all.remove(key)).chain(twins) {
            let manifest = &document.manifest;
            if WORKLOADS.contains(&manifest.kind()) {
                self.template_hashes.insert(manifest.key(), rt::hash::fnv64(manifest.template().to_string()));
            } else if CONFIGURATION.contains(&manifest.kind()) {
                let data = json!(DATA.map(|field| &manifest.object[field]));
                self.template_hashes.insert(manifest.key(), rt::hash::fnv64(data.to_string()));
            }
            match &options.functions {
                Some(functions) if code::is_kept(&document.manifest) => code::check(&document.manifest, functions)?,
                Some(_) | None => redact(&mut document.manifest),
            }
            validate::check(&document, document.manifest.resource())?;
            self.objects.push(document.manifest);
        }
        let subjects = self.objects.iter().map(|it| key(it.declared_kind(), it.namespace(), it.name()));
        let subjects: BTreeSet<Key> = subjects.collect();
        self.placement.retain(|it| subjects.contains(&key(&it.kind, &it.namespace, &it.workload)));
        self.assumptions.extend(nodes::reserve(&mut self.objects, &neighbours));
        for (introduction, names) in notes.lists {
            // A saved snapshot already has the sentences about the objects that it keeps.
            let sentence = listed(introduction, names).filter(|it| !self.assumptions.contains(it));
            self.assumptions.extend(sentence);
        }
        notes.unjudged.retain(|it| !self.unjudged.contains(it));
        self.unjudged.extend(notes.unjudged);
        Ok(self)
    }
}

/// The objects of the input, with their namespaces.
struct Decoded {
    /// Those of built-in kinds, each once.
    all: Documents,
    /// The hooks that have the name of one of those.
    twins: Vec<Document>,
    /// Custom resources and their definitions.
    customs: Vec<Manifest>,
}

fn decode(documents: Vec<Document>, options: &Options, notes: &mut Notes) -> Result<Decoded, InputError> {
    let mut customs = Vec::new();
    let mut all = Documents::new();
    let mut twins = Vec::new();
    let mut generated = BTreeMap::new();
    for mut document in documents {
        let (kind, is_live) = (document.manifest.kind().to_owned(), document.manifest.is_live());
        let Some(resource) = validate::resource(&document)? else {
            let mut manifest = document.manifest;
            let namespace = options.namespace_of(&manifest).to_owned();
            api::patch::merge(&mut manifest.object, json!({"metadata": {"namespace": namespace}}));
            if options.is_scenario || !gateways::is_read(&manifest) {
                let reason = if custom::describes_pods(&manifest) { Unjudged::OPERATED } else { UNKNOWN };
                notes.add_unjudged(manifest.subject(), reason);
            }
            customs.push(manifest);
            continue;
        };
        if kind == DEFINITION {
            notes.add(NO_EFFECT, kind);
            remove(&mut document.manifest.object, &["spec"]);
            customs.push(document.manifest);
            continue;
        }
        for field in validate::decode(&mut document, resource)? {
            // A cluster of a later release has fields that this one does not know.
            if !is_live && !options.ignore_unknown_fields {
                let other = if options.is_scenario { "remove it" } else { "pass --ignore-unknown-fields" };
                let release = api::release::name();
                let why =
                    format!("unknown field in Kubernetes {release}; correct it, or if a newer release has it, {other}");
                return Err(document.error(&field, &why));
            }
            notes.add("Unknown fields are left out", format!("{field} of {kind}"));
        }
        let metadata = &mut document.manifest.object["metadata"];
        if !resource.namespaced {
            remove(metadata, &["namespace"]);
        } else if metadata["namespace"].is_null() {
            metadata["namespace"] = options.default_namespace().into();
        }
        if let (None, Some(prefix)) = (metadata.get("name"), metadata["generateName"].as_str()) {
            let number = generated.entry(format!("{prefix:.58}")).and_modify(|it| *it += 1).or_insert(1_u32);
            metadata["name"] = format!("{prefix:.58}{number:05}").into();
        }
        // A cluster has accepted a live object. It is checked only after redaction, because errors quote values.
        if !is_live {
            validate::check(&document, resource)?;
        }
        twins.extend(insert(&mut all, document, notes));
    }
    Ok(Decoded { all, twins, customs })
}

/// Adds an object. Returns the hook that has to give way, if two have the same name.
fn insert(all: &mut Documents, document: Document, notes: &mut Notes) -> Option<Document> {
    let manifest = &document.manifest;
    let rank = |it: &Manifest| Hook::of(it).map_or(3, |hook| u8::from(hook.runs_in(INSTALL)) + u8::from(is_run(it)));
    match all.get(&manifest.key()).map(|it| &it.manifest) {
        Some(earlier) if earlier.object == manifest.object => {}
        Some(earlier) if hooks::is_hook(manifest) && rank(manifest) <= rank(earlier) => return Some(document),
        Some(earlier) if hooks::is_hook(earlier) => return all.insert(manifest.key(), document),
        Some(_) => notes.add("The last of several definitions counts, as with kubectl apply", manifest.title()),
        None => {}
    }
    all.insert(manifest.key(), document);
    None
}

/// Returns false for the hooks that no drill creates.
fn is_run(manifest: &Manifest) -> bool {
    Hook::of(manifest).is_none_or(|hook| match manifest.kind() {
        _ if manifest.is_live() => !hook.is_awaited,
        "CronJob" => hook.is_lasting(),
        _ => [INSTALL, UPGRADE, ROLLBACK].into_iter().any(|events| hook.runs_in(events)),
    })
}

/// Removes the webhooks that no Service of the input serves, since no drill can take them down. One that a step points
/// at a Service which nothing has stays, and is dead.
fn drop_external_webhooks(all: &mut Documents, options: &Options, notes: &mut Notes) {
    let services: BTreeSet<Key> = all.keys().filter(|[kind, ..]| kind == "Service").cloned().collect();
    for Document { manifest, .. } in all.values_mut().filter(|it| WEBHOOKS.contains(&it.manifest.kind())) {
        let subject = manifest.subject();
        let is_live = manifest.is_live();
        let Some(Value::Array(webhooks)) = manifest.object.get_mut("webhooks") else { continue };
        webhooks.retain(|webhook| {
            let service = &webhook["clientConfig"]["service"];
            let namespace = text(&service["namespace"]);
            let name = text(&service["name"]);
            let service = key("Service", namespace, name);
            let is_dead = !name.is_empty() && options.assumed.as_ref().is_some_and(|it| !it.contains(&service));
            if services.contains(&service) || is_dead {
                return true;
            }
            if !is_live && services.iter().any(|[.., other]| other == name) {
                let reason = format!("its Service {name} is not in the namespace {namespace}; check --namespace");
                notes.unjudged.insert(Unjudged { subject: subject.clone(), reason });
            } else {
                notes.add("Webhooks without a Service in the input admit every request", subject.name.as_str());
            }
            false
        });
    }
}

fn role(manifest: &Manifest, all: &Documents, options: &Options) -> Role {
    let (kind, object) = (manifest.kind(), &manifest.object);
    let (spec, owner) = (&object["spec"], controller(manifest));
    let claim = key("PersistentVolumeClaim", text(&spec["claimRef"]["namespace"]), text(&spec["claimRef"]["name"]));
    let is_unready = |condition: &Value| condition["type"] == "Ready" && condition["status"] != "True";
    let is_assumed = options.assumed.as_ref().is_none_or(|it| it.contains(&manifest.key()));
    match (kind, owner) {
        _ if has_ended(manifest) => Role::Implied,
        _ if CONFIGURATION.contains(&kind) && is_run(manifest) && !manifest.is_live() => Role::Created,
        _ if options.is_scenario && (RIGHTS.contains(&kind) || CONFIGURATION.contains(&kind)) && is_run(manifest) => {
            Role::Created
        }
        ("ConfigMap" | "Secret" | "ControllerRevision" | "Endpoints" | "EndpointSlice" | "Event", _) => Role::Implied,
        ("Job", Some(_)) | ("Pod", Some(("Job", _))) | ("PersistentVolumeClaim", Some(("Pod", _))) => Role::Implied,
        ("MutatingAdmissionPolicy" | "ValidatingAdmissionPolicy", _) => Role::Unjudged("admission policies do not run"),
        _ if options.is_scenario && super::OF_REQUESTS.contains(&kind) && is_run(manifest) => Role::Created,
        _ if super::OF_REQUESTS.contains(&kind) => Role::Implied,
        _ if !validate::matters(kind) => Role::LeftOut(NO_EFFECT, kind.to_owned()),
        _ if !is_run(manifest) => Role::LeftOut(HOOKS, manifest.title()),
        _ if WEBHOOKS.contains(&kind) && items(&object["webhooks"]).is_empty() => Role::Implied,
        ("HorizontalPodAutoscaler", _) if !has_target(manifest, all) && is_assumed => {
            Role::Unjudged("its workload is not in the input")
        }
        ("Pod", Some(_)) if workload_of(manifest, all).is_some() => Role::Implied,
        ("Pod", Some((kind, name))) => Role::Operated(kind.to_owned(), name.to_owned()),
        ("ReplicaSet" | "ReplicationController", Some(_)) if spec["replicas"] == 0 => Role::Implied,
        ("ReplicaSet", _) if parent(manifest, all).is_some() => Role::Implied,
        ("PriorityClass", _) if manifest.name().starts_with("system-") => Role::Implied,
        ("PersistentVolume", _) if manifest.is_live() && spec["claimRef"].is_object() && !all.contains_key(&claim) => {
            Role::Implied
        }
        ("Node", _) if items(&object["status"]["conditions"]).iter().any(is_unready) => {
            Role::LeftOut("Nodes that are not ready are left out", manifest.name().to_owned())
        }
        _ => Role::Created,
    }
}

fn has_target(autoscaler: &Manifest, all: &Documents) -> bool {
    let target = &autoscaler.object["spec"]["scaleTargetRef"];
    let kind = text(&target["kind"]);
    matches!(kind, "Deployment" | "StatefulSet" | "ReplicaSet" | "ReplicationController")
        && all.contains_key(&key(kind, autoscaler.namespace(), text(&target["name"])))
}

fn has_ended(Manifest { object, .. }: &Manifest) -> bool {
    let is_final = |it: &Value| matches!(text(&it["type"]), "Complete" | "Failed") && it["status"] == "True";
    !object["metadata"]["deletionTimestamp"].is_null()
        || (object["kind"] == "Job" && items(&object["status"]["conditions"]).iter().any(is_final))
        || api::pod::is_terminal_phase(object["status"]["phase"].as_str())
}

/// Returns kind and name of an object's controller.
fn controller(manifest: &Manifest) -> Option<(&str, &str)> {
    let owner = items(&manifest.object["metadata"]["ownerReferences"]).iter().find(|it| it["controller"] == true)?;
    Some((text(&owner["kind"]), text(&owner["name"])))
}

/// Returns an object's controller, if that is a workload of the input.
fn parent<'a>(manifest: &Manifest, all: &'a Documents) -> Option<&'a Manifest> {
    let (kind, name) = controller(manifest)?;
    let find = |kind: &str, name: &str| all.get(&key(kind, manifest.namespace(), name)).map(|it| &it.manifest);
    if !WORKLOADS.contains(&kind) {
        return find("Deployment", name).filter(|it| it.declared_kind() == kind);
    }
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
fn note_changes(manifest: &Manifest, notes: &mut Notes) {
    if manifest.object["spec"]["unschedulable"] == true {
        notes.add("Cordoned nodes stay closed to new pods, by a taint", manifest.name());
    }
    if hooks::is_hook(manifest) && !manifest.is_live() && validate::matters(manifest.kind()) {
        notes.add("Hooks run as in Helm without --wait, and their Jobs succeed", manifest.title());
    }
    let comes_late = |hook: Hook| !hook.runs_in(INSTALL) && !hook.is_deleted_after && !hook.is_awaited;
    if WORKLOADS.contains(&manifest.kind()) && !manifest.is_live() && Hook::of(manifest).is_some_and(comes_late) {
        let reason = "it is a hook that the installation does not create".to_owned();
        notes.unjudged.insert(Unjudged { subject: manifest.subject(), reason });
    }
    if manifest.declared_kind() == "Rollout" {
        notes.add("Rollouts run as Deployments, without steps, analysis and traffic routing", manifest.name());
    }
    if manifest.kind() == "HorizontalPodAutoscaler" {
        let target = text(&manifest.object["spec"]["scaleTargetRef"]["name"]);
        notes.add("There is no load, so autoscalers only keep workloads in their range", target);
    }
    let spec = manifest.pod_spec();
    inert(manifest)
        .into_iter()
        .for_each(|it| notes.add("Fields that need other controllers or real hosts are left out", it));
    let has_unknown_hook = |container: &Value| {
        let hook = &container["lifecycle"]["preStop"];
        let seconds = sleep_seconds(&hook["exec"]["command"], &container["env"]);
        !hook.is_null() && hook["sleep"].is_null() && seconds.is_none()
    };
    if items(&spec["containers"]).iter().any(has_unknown_hook) {
        notes.add("preStop hooks without a sleep take no time", manifest.title());
    }
}
