//! Supplies the objects that an application refers to, but expects to find in its cluster.

use super::redact::{DATA, mask_data};
use super::{Key, WORKLOADS, items, items_mut, key, listed, remove, text};
use crate::application::{Machine, Manifest, VOLUME_DRIVER};
use crate::hooks::{self, Hook, INSTALL};
use api::codec::Decode;
use api::core::v1::PersistentVolume;
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

/// The name of the stand-in for a default StorageClass.
const DEFAULT_CLASS: &str = "drill-default";
const IS_DEFAULT_CLASS: &str = "storageclass.kubernetes.io/is-default-class";

/// Adds the stand-ins to a rendering, and returns the sentences that list them. `shared` are the claims that several
/// pods mount.
pub(super) fn add(objects: &mut Vec<Manifest>, nodes: &[Machine], shared: &BTreeSet<Key>) -> Vec<String> {
    let mut names = replace_volumes(objects, nodes);
    let mut shared_names = BTreeSet::new();
    let has_default = objects.iter().any(|it| it.object["metadata"]["annotations"][IS_DEFAULT_CLASS] == "true");
    let is_installed = |it: &Manifest| Hook::of(it).is_none_or(|hook| hook.runs_in(INSTALL));
    let mut known: BTreeSet<Key> = objects.iter().filter(|it| is_installed(it)).map(Manifest::key).collect();
    let later: BTreeSet<Key> = objects.iter().filter(|it| !is_installed(it)).map(Manifest::key).collect();
    // A stand-in can need another, so the list grows while it is read.
    let mut next = 0;
    while let Some(manifest) = objects.get_mut(next) {
        next += 1;
        let is_later = !is_installed(manifest);
        for reference in references(manifest, has_default) {
            if !(is_later && later.contains(&reference)) && known.insert(reference.clone()) {
                let mut manifest = Manifest { object: stand_in(&reference), origin: None };
                if shared.contains(&reference) {
                    manifest.object["spec"]["accessModes"] = json!(["ReadWriteMany"]);
                    shared_names.insert(manifest.name().to_owned());
                } else {
                    names.insert(manifest.title());
                }
                objects.push(manifest);
            }
        }
    }
    let shared = listed("Missing claims that several pods mount are assumed to be ReadWriteMany", shared_names);
    shared.into_iter().chain(listed("Missing objects have stand-ins", names)).collect()
}

/// Returns the claims that more than one pod of a rendering's workloads can mount.
pub(super) fn shared_claims(objects: &[Manifest]) -> BTreeSet<Key> {
    let mut pods = BTreeMap::<Key, u64>::new();
    for workload in objects.iter().filter(|it| WORKLOADS.contains(&it.kind()) || hooks::is_hook(it)) {
        let autoscaled = workload.autoscaler_among(objects).and_then(|it| it.object["spec"]["maxReplicas"].as_u64());
        let count = match workload.kind() {
            "DaemonSet" => 2,
            _ => autoscaled.unwrap_or_else(|| workload.replicas_among(objects).into()),
        };
        for claim in mounted_claims(workload) {
            *pods.entry(claim).or_default() += count;
        }
    }
    pods.into_iter().filter(|(_, count)| *count > 1).map(|(claim, _)| claim).collect()
}

pub(super) fn mounted_claims(manifest: &Manifest) -> BTreeSet<Key> {
    let templates = items(&manifest.object["spec"]["volumeClaimTemplates"]);
    // The claim template of a StatefulSet replaces a volume of the same name.
    let is_used = |volume: &&Value| !templates.iter().any(|template| template["metadata"]["name"] == volume["name"]);
    let volumes = items(&manifest.pod_spec()["volumes"]).iter().filter(is_used);
    let names = volumes.filter_map(|volume| volume["persistentVolumeClaim"]["claimName"].as_str());
    names.map(|name| key("PersistentVolumeClaim", manifest.namespace(), name)).collect()
}

/// Switches claims to dynamic provisioning if their volumes are missing or unreachable. Returns their descriptions.
fn replace_volumes(objects: &mut Vec<Manifest>, nodes: &[Machine]) -> BTreeSet<String> {
    objects.retain(|it| {
        let is_reachable = |volume: PersistentVolume| {
            let allowed = api::volume::nodes_of(&volume);
            nodes.iter().any(|node| allowed.matches(&node.name, &node.labels))
        };
        it.object["spec"]["claimRef"].is_null() || PersistentVolume::from_value(&it.object).is_ok_and(is_reachable)
    });
    let volumes = objects.iter().filter(|it| it.kind() == "PersistentVolume");
    let classes: BTreeMap<String, String> =
        volumes.map(|it| (it.name().to_owned(), text(&it.object["spec"]["storageClassName"]).to_owned())).collect();
    let has_volumes = |class: &str| classes.values().any(|other| other == class);
    let mut replaced = BTreeSet::new();
    for manifest in objects {
        let description = format!("the volumes of {}", manifest.title());
        if manifest.object["provisioner"] == "kubernetes.io/no-provisioner" && !has_volumes(manifest.name()) {
            manifest.object["provisioner"] = VOLUME_DRIVER.into();
            replaced.insert(description.clone());
        }
        each_claim(manifest, |claim| {
            let spec = &mut claim["spec"];
            let is_static = spec["storageClassName"] == "" || spec["selector"].is_object();
            if let Some(class) = classes.get(text(&spec["volumeName"])) {
                spec["storageClassName"] = class.as_str().into();
            } else if spec["volumeName"].is_string() || (is_static && !has_volumes(text(&spec["storageClassName"]))) {
                remove(spec, &["volumeName", "selector"]);
                if spec["storageClassName"] == "" {
                    remove(spec, &["storageClassName"]);
                }
                replaced.insert(description.clone());
            }
        });
    }
    replaced
}

/// Visits an object if it is a claim, and its templates of claims.
fn each_claim(manifest: &mut Manifest, mut visit: impl FnMut(&mut Value)) {
    if manifest.kind() == "PersistentVolumeClaim" {
        return visit(&mut manifest.object);
    }
    let pod_spec = format!("{}/spec", manifest.template_pointer());
    let Some(spec) = manifest.object.pointer_mut(&pod_spec) else { return };
    items_mut(spec, "volumes").filter_map(|it| it.pointer_mut("/ephemeral/volumeClaimTemplate")).for_each(&mut visit);
    items_mut(&mut manifest.object["spec"], "volumeClaimTemplates").for_each(visit);
}

/// Returns the objects that an object needs, except those that every cluster has.
fn references(manifest: &mut Manifest, has_default_class: bool) -> Vec<Key> {
    let (spec, namespace) = (manifest.pod_spec(), manifest.namespace());
    let account = spec.get("serviceAccountName").unwrap_or(&spec["serviceAccount"]);
    let mut needed = vec![
        key("Namespace", "", namespace),
        key("ServiceAccount", namespace, text(account)),
        key("PriorityClass", "", text(&spec["priorityClassName"])),
        key("RuntimeClass", "", text(&spec["runtimeClassName"])),
    ];
    needed.extend(mounted_claims(manifest));
    each_claim(manifest, |claim| {
        let annotated = claim["metadata"]["annotations"]["volume.beta.kubernetes.io/storage-class"].as_str();
        let class = annotated.or(claim["spec"]["storageClassName"].as_str());
        needed.extend(class.or((!has_default_class).then_some(DEFAULT_CLASS)).map(|it| key("StorageClass", "", it)));
    });
    needed.retain(|[kind, _, name]| match (kind.as_str(), name.as_str()) {
        (_, "") | ("Namespace" | "ServiceAccount", "default") => false,
        ("Namespace", "kube-system") => false,
        ("PriorityClass", name) => !name.starts_with("system-"),
        _ => true,
    });
    needed
}

fn stand_in([kind, namespace, name]: &Key) -> Value {
    let mut object = match kind.as_str() {
        "PriorityClass" => json!({"apiVersion": "scheduling.k8s.io/v1", "value": 0}),
        "RuntimeClass" => json!({"apiVersion": "node.k8s.io/v1", "handler": "runc"}),
        "StorageClass" => json!({
            "apiVersion": "storage.k8s.io/v1",
            "metadata": {"annotations": {IS_DEFAULT_CLASS: (name == DEFAULT_CLASS).to_string()}},
            "allowVolumeExpansion": true,
            "provisioner": VOLUME_DRIVER,
            "volumeBindingMode": "WaitForFirstConsumer",
        }),
        "PersistentVolumeClaim" => json!({
            "apiVersion": "v1",
            "spec": {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Gi"}}},
        }),
        _ => json!({"apiVersion": "v1"}),
    };
    object["kind"] = kind.as_str().into();
    object["metadata"]["name"] = name.as_str().into();
    if !namespace.is_empty() {
        object["metadata"]["namespace"] = namespace.as_str().into();
    }
    object
}

/// A Secret, a ConfigMap or one of their keys.
pub(crate) struct Missing {
    pub kind: &'static str,
    pub name: String,
    pub key: Option<String>,
    /// True if the object is in the input and has other keys. An empty one may be filled at run time.
    pub is_certain: bool,
}

impl Missing {
    fn identity(&self, namespace: &str) -> Key {
        key(self.kind, namespace, &self.key.as_ref().map_or(self.name.clone(), |key| format!("{}/{key}", self.name)))
    }
}

impl fmt::Display for Missing {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let key = self.key.as_ref().map(|key| format!("key {key} of ")).unwrap_or_default();
        write!(f, "{key}{} {}", self.kind, self.name)
    }
}

/// Adds the Secrets, ConfigMaps and keys that pods need and a rendering lacks: all, or those among `assumed`. Returns
/// the sentence that lists them.
pub(super) fn add_configuration(objects: &mut Vec<Manifest>, assumed: Option<&BTreeSet<Key>>) -> Option<String> {
    let mut names = BTreeSet::new();
    let mut positions: BTreeMap<Key, usize> = objects.iter().map(Manifest::key).zip(0..).collect();
    let mut added = BTreeSet::new();
    for (object, missing) in lacking_configuration(objects) {
        if assumed.is_some_and(|it| !it.contains(&object) && !it.contains(&missing.identity(&object[1]))) {
            continue;
        }
        if missing.key.is_none() && added.insert(object.clone()) {
            positions.insert(object.clone(), objects.len());
            objects.push(Manifest { object: stand_in(&object), origin: None });
        }
        let Some(manifest) = positions.get(&object).map(|position| &mut objects[*position]) else { continue };
        if let Some(key) = &missing.key {
            manifest.object["data"][key] = "".into();
            mask_data(&mut manifest.object, missing.kind == "Secret", 0);
        }
        // A key that is certainly missing is a finding.
        names.extend((!missing.is_certain).then(|| manifest.title()));
    }
    listed("Missing configuration is assumed to exist", names)
}

/// Returns the identities of the Secrets, ConfigMaps and keys that [`add_configuration`] would add.
pub(super) fn assumed_configuration(objects: &[Manifest]) -> BTreeSet<Key> {
    lacking_configuration(objects).iter().map(|(object, missing)| missing.identity(&object[1])).collect()
}

/// Returns each object that pods need and a rendering lacks, and each such key with its object.
fn lacking_configuration(objects: &[Manifest]) -> Vec<(Key, Missing)> {
    let is_installed = |it: &&Manifest| Hook::of(it).is_none_or(|hook| hook.runs_in(INSTALL));
    let empty = Manifest { object: json!({}), origin: None };
    let by_key: BTreeMap<Key, &Manifest> = objects.iter().map(|it| (it.key(), it)).collect();
    let of_pod = |pod: &Manifest| {
        let find = |kind: &str, name: &str| by_key.get(&key(kind, pod.namespace(), name)).copied();
        let objects = missing_configuration(pod.pod_spec(), &|kind, name| {
            find(kind, name).filter(|it| is_installed(it) || !is_installed(&pod))
        });
        let keys = missing_configuration(pod.pod_spec(), &|kind, name| find(kind, name).or(Some(&empty)));
        let all = objects.into_iter().filter(|it| it.key.is_none()).chain(keys);
        Vec::from_iter(all.map(|it| (key(it.kind, pod.namespace(), &it.name), it)))
    };
    objects.iter().flat_map(of_pod).collect()
}

/// Returns the Secrets, ConfigMaps and keys that a part of a pod spec requires and `find` lacks.
pub(crate) fn missing_configuration<'a>(
    part: &Value,
    find: &dyn Fn(&str, &str) -> Option<&'a Manifest>,
) -> Vec<Missing> {
    let mut missing: Vec<_> = items(part).iter().flat_map(|item| missing_configuration(item, find)).collect();
    for (field, value) in part.as_object().into_iter().flatten() {
        let kind = match field.as_str() {
            "secret" | "secretRef" | "secretKeyRef" => "Secret",
            "configMap" | "configMapRef" | "configMapKeyRef" => "ConfigMap",
            _ => {
                missing.extend(missing_configuration(value, find));
                continue;
            }
        };
        let name = text(value.get("secretName").unwrap_or(&value["name"]));
        match find(kind, name) {
            _ if name.is_empty() || value["optional"] == true => {}
            None => missing.push(Missing { kind, name: name.to_owned(), key: None, is_certain: false }),
            Some(Manifest { object, .. }) => {
                let keys = items(&value["items"]).iter().chain([value]).filter_map(|it| it["key"].as_str());
                let lacks = |key: &&str| DATA.iter().all(|it| object[it][key].is_null());
                let is_certain = DATA.iter().any(|it| object[it].as_object().is_some_and(|keys| !keys.is_empty()));
                let keys = keys.filter(lacks).map(|key| Some(key.to_owned()));
                missing.extend(keys.map(|key| Missing { kind, name: name.to_owned(), key, is_certain }));
            }
        }
    }
    missing
}
