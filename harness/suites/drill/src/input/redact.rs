//! Prepares a decoded object for a record or a snapshot.
//!
//! Every field stays, with two exceptions. Free text that only the application's code would read can hold credentials,
//! so it is masked or dropped. Fields that need something which a simulated cluster lacks are [inert], and are listed.

use super::{TEMPLATE_CHANGED, WEBHOOKS, items, items_mut, remove, text};
use crate::application::{DECLARED_KIND, Manifest, VOLUME_DRIVER};
use crate::hooks;
use base64::prelude::{BASE64_STANDARD, Engine};
use serde_json::{Value, json};

/// The annotations that Kubernetes itself or a drill acts on.
const ANNOTATIONS: [&str; 8] = [
    "controller.kubernetes.io/pod-deletion-cost",
    "kubernetes.io/service-account.name",
    "service.kubernetes.io/topology-mode",
    "storageclass.kubernetes.io/is-default-class",
    "volume.beta.kubernetes.io/storage-class",
    "helm.sh/resource-policy",
    DECLARED_KIND,
    TEMPLATE_CHANGED,
];

/// The replacement of free text.
const MASK: &str = "redacted";

/// The fields of a pod that need other controllers, or a real kernel.
const INERT: [&str; 5] = ["hostUsers", "readinessGates", "resourceClaims", "schedulerName", "schedulingGates"];
/// The fields of a pod that the API server sets, and refuses in a new one.
const ADMITTED: [&str; 4] = ["ephemeralContainers", "overhead", "preemptionPolicy", "priority"];
/// The sources of volumes that simulated nodes have.
pub(super) const VOLUMES: [&str; 7] =
    ["configMap", "downwardAPI", "emptyDir", "ephemeral", "persistentVolumeClaim", "projected", "secret"];
/// The fields of a Service that depend on the addresses of another cluster.
const ADDRESSES: [&str; 7] = [
    "clusterIPs",
    "externalIPs",
    "healthCheckNodePort",
    "ipFamilies",
    "ipFamilyPolicy",
    "loadBalancerIP",
    "loadBalancerSourceRanges",
];
/// The fields that hold the values of a ConfigMap or a Secret.
pub(super) const DATA: [&str; 3] = ["data", "binaryData", "stringData"];

// The options of storage drivers and the addresses of webhooks hold credentials.
const CLAIM: &str = "accessModes resources selector storageClassName volumeMode volumeName";
const VOLUME: &str =
    "accessModes capacity claimRef nodeAffinity persistentVolumeReclaimPolicy storageClassName volumeMode";
const STORAGE_CLASS: &str =
    "apiVersion kind metadata allowVolumeExpansion allowedTopologies provisioner reclaimPolicy volumeBindingMode";

/// The labels that the API server gives to the pods of a Job, and refuses in a new one.
const JOB_LABELS: [&str; 2] = ["controller-uid", "batch.kubernetes.io/controller-uid"];

/// Redacts an object. Idempotent.
pub(super) fn redact(manifest: &mut Manifest) {
    let kind = manifest.kind().to_owned();
    let is_live = manifest.is_live();
    let template = manifest.template_pointer();
    let is_live_hook = is_live && hooks::is_hook(manifest);
    let object = &mut manifest.object;
    // A cluster does not show which of its hooks the next release has, and no upgrade removes one that it lacks.
    if is_live_hook {
        remove(&mut object["metadata"]["annotations"], &hooks::ANNOTATIONS);
        object["metadata"]["annotations"]["helm.sh/resource-policy"] = "keep".into();
    }
    metadata(object);
    match kind.as_str() {
        "Node" => {
            keep(object, "/spec", "taints unschedulable");
            keep(object, "/status", "allocatable capacity");
            return;
        }
        "Namespace" => remove(object, &["spec"]),
        "ConfigMap" | "Secret" => mask_data(object, kind == "Secret", 0),
        "StorageClass" => keep(object, "", STORAGE_CLASS),
        "PriorityClass" => remove(object, &["description"]),
        "PersistentVolume" => {
            keep(object, "/spec", VOLUME);
            keep(object, "/spec/claimRef", "name namespace");
            object["spec"]["csi"] = json!({"driver": VOLUME_DRIVER, "volumeHandle": object["metadata"]["name"]});
        }
        "PersistentVolumeClaim" => claim(object),
        "Service" => service(&mut object["spec"]),
        // The placement has the scheduler's choice.
        "Pod" if is_live => remove(&mut object["spec"], &["nodeName"]),
        // The built-in controller serves it, over plain HTTP.
        "Ingress" => {
            keep(object, "/spec", "defaultBackend rules");
            object["spec"]["ingressClassName"] = "seaworthy".into();
        }
        "Job" => job(object),
        "CronJob" => object.pointer_mut("/spec/jobTemplate").into_iter().for_each(metadata),
        "HorizontalPodAutoscaler" => autoscaler(&mut object["spec"]),
        kind if WEBHOOKS.contains(&kind) => items_mut(object, "webhooks").for_each(webhook),
        "StatefulSet" => items_mut(&mut object["spec"], "volumeClaimTemplates").for_each(claim),
        _ => {}
    }
    object.pointer_mut(template).into_iter().for_each(pod);
    remove(object, &["status"]);
}

/// Returns the fields of an object that cannot act in a simulated cluster.
pub(super) fn inert(manifest: &Manifest) -> Vec<String> {
    let spec = manifest.pod_spec();
    let is_set =
        |value: &Value| !value.is_null() && *value != "default-scheduler" && *value != true && *value != json!([]);
    let mut fields = Vec::from_iter(INERT.into_iter().filter(|field| is_set(&spec[field])));
    fields.extend(is_set(&spec["securityContext"]["sysctls"]).then_some("sysctls"));
    fields.extend((is_set(&manifest.object["metadata"]["finalizers"]) && !manifest.is_live()).then_some("finalizers"));
    let containers = || items(&spec["initContainers"]).iter().chain(items(&spec["containers"]));
    fields.extend(containers().any(|it| it["imagePullPolicy"] == "Never").then_some("imagePullPolicy Never"));
    fields.extend(containers().any(|it| is_set(&it["lifecycle"]["postStart"])).then_some("postStart"));
    let sources = items(&spec["volumes"]).iter().filter_map(Value::as_object).flat_map(|it| it.keys());
    fields.extend(sources.map(String::as_str).filter(|it| *it != "name" && !VOLUMES.contains(it)));
    fields.into_iter().map(|field| format!("{field} of {}", manifest.title())).collect()
}

/// Replaces the values of a ConfigMap or a Secret with a number, by which the API server sees that they change.
pub(super) fn mask_data(object: &mut Value, is_secret: bool, version: usize) {
    // The Secrets of registries must be JSON.
    let mask = json!({MASK: version}).to_string();
    for field in DATA {
        let is_encoded = field == "binaryData" || (field == "data" && is_secret);
        let mask = if is_encoded { BASE64_STANDARD.encode(&mask) } else { mask.clone() };
        let values = object.get_mut(field).and_then(Value::as_object_mut).into_iter().flat_map(|it| it.values_mut());
        values.filter(|it| !it.is_null()).for_each(|value| *value = mask.as_str().into());
    }
}

fn autoscaler(spec: &mut Value) {
    // Scaling to zero needs the metrics, and a drill assumes that the workload is in use.
    if spec["minReplicas"] == 0 {
        spec["minReplicas"] = 1.into();
    }
}

/// Keeps only the fields, separated by spaces, of the map at a JSON pointer.
fn keep(value: &mut Value, pointer: &str, fields: &str) {
    if let Some(Value::Object(map)) = value.pointer_mut(pointer) {
        map.retain(|field, _| fields.split(' ').any(|kept| kept == field));
    }
}

fn metadata(object: &mut Value) {
    keep(object, "/metadata", "annotations labels name namespace");
    keep(object, "/metadata/annotations", &[&ANNOTATIONS[..], &hooks::ANNOTATIONS].concat().join(" "));
    if object["metadata"]["annotations"] == json!({}) {
        remove(&mut object["metadata"], &["annotations"]);
    }
}

fn claim(claim: &mut Value) {
    metadata(claim);
    keep(claim, "/spec", CLAIM);
    remove(claim, &["status"]);
}

/// Drops addresses and node ports, which belong to the ranges of another cluster.
fn service(spec: &mut Value) {
    remove(spec, &ADDRESSES);
    if spec["clusterIP"] != "None" {
        remove(spec, &["clusterIP"]);
    }
    items_mut(spec, "ports").for_each(|port| remove(port, &["nodePort"]));
}

fn job(job: &mut Value) {
    remove(&mut job["spec"], &["managedBy"]);
    if job["spec"]["manualSelector"] != true {
        remove(&mut job["spec"], &["selector"]);
        for pointer in ["/metadata/labels", "/spec/template/metadata/labels"] {
            job.pointer_mut(pointer).into_iter().for_each(|labels| remove(labels, &JOB_LABELS));
        }
    }
}

fn webhook(webhook: &mut Value) {
    keep(webhook, "/clientConfig", "service");
    keep(webhook, "/clientConfig/service", "name namespace port");
}

fn pod(pod: &mut Value) {
    metadata(pod);
    let spec = &mut pod["spec"];
    remove(spec, &INERT);
    remove(spec, &ADMITTED);
    security_context(spec);
    items_mut(spec, "initContainers").for_each(container);
    items_mut(spec, "containers").for_each(container);
    for volume in items_mut(spec, "volumes") {
        if let Some(template) = volume.pointer_mut("/ephemeral/volumeClaimTemplate") {
            claim(template);
        } else if let Some(sources) = volume.pointer_mut("/projected/sources").and_then(Value::as_array_mut) {
            sources.retain(|it| it["clusterTrustBundle"].is_null() && it["podCertificate"].is_null());
        } else if holds_data_on_node(volume) {
            *volume = json!({"name": volume["name"], "hostPath": {"path": "/data"}});
        } else if VOLUMES.iter().all(|source| volume[source].is_null()) {
            *volume = json!({"name": volume["name"], "emptyDir": {}});
        }
    }
}

/// Returns whether a volume is a directory of the node, other than those through which agents inspect the node.
fn holds_data_on_node(volume: &Value) -> bool {
    let system = ["/proc", "/sys", "/dev", "/etc", "/run", "/var/run", "/var/log", "/usr", "/lib"];
    let path = volume["hostPath"]["path"].as_str().map(std::path::Path::new);
    path.is_some_and(|path| path.parent().is_some() && !system.iter().any(|it| path.starts_with(it)))
}

/// Drops the credentials of Windows, and the fields that need a real kernel.
fn security_context(parent: &mut Value) {
    if let Some(context) = parent.get_mut("securityContext") {
        remove(context, &["windowsOptions", "procMount", "sysctls"]);
    }
}

fn container(container: &mut Value) {
    let environment = container["env"].clone();
    for field in ["command", "args"] {
        items_mut(container, field).for_each(|word| *word = MASK.into());
    }
    for variable in
        items_mut(container, "env").filter(|it| it["valueFrom"].is_null() || it["valueFrom"]["fileKeyRef"].is_object())
    {
        *variable = json!({"name": variable["name"], "value": MASK});
    }
    // No image is on a node before it is pulled.
    if container["imagePullPolicy"] == "Never" {
        container["imagePullPolicy"] = "IfNotPresent".into();
    }
    keep(container, "/resources", "limits requests");
    security_context(container);
    items_mut(container, "volumeMounts").for_each(|mount| keep(mount, "", "mountPath name readOnly"));
    for pointer in ["/livenessProbe", "/readinessProbe", "/startupProbe", "/lifecycle/postStart", "/lifecycle/preStop"]
    {
        let Some(handler) = container.pointer_mut(pointer) else { continue };
        for action in ["/httpGet", "/tcpSocket", "/grpc"] {
            keep(handler, action, "port");
        }
        if let Some(exec) = handler.get_mut("exec") {
            let seconds = sleep_seconds(&exec["command"], &environment);
            exec["command"] = match seconds.filter(|_| pointer.starts_with("/lifecycle")) {
                Some(seconds) => json!(["sleep", seconds.to_string()]),
                None => json!(["true"]),
            };
        }
    }
}

/// Returns the duration of the first `sleep` in a command or in its script, which may name a variable of `environment`.
pub(super) fn sleep_seconds(command: &Value, environment: &Value) -> Option<u16> {
    let words = items(command).iter().flat_map(|argument| text(argument).split([' ', '\n', ';', '/', '&']));
    let mut duration = words.skip_while(|word| *word != "sleep").skip(1).find(|word| !word.is_empty())?;
    duration = duration.trim_matches(['"', '\'']);
    if let Some(name) = duration.strip_prefix('$') {
        let name = name.trim_matches(['{', '}']);
        duration = items(environment).iter().rfind(|it| it["name"] == name)?["value"].as_str()?;
    }
    let unit = [('m', 60.0), ('h', 3_600.0)].into_iter().find(|(suffix, _)| duration.ends_with(*suffix));
    let seconds = duration.trim_end_matches(['s', 'm', 'h']).parse::<f64>().ok()? * unit.map_or(1.0, |(_, it)| it);
    (0.0..=f64::from(u16::MAX)).contains(&seconds).then_some(seconds as u16)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sleeps_have_units_and_variables() {
        let environment = json!([{"name": "DRAIN", "value": "10"}]);
        let scripts = ["sleep 5s&&quit", "/bin/sleep 1.5m", "sleep $DRAIN", "sleep \"${DRAIN}\"", "sleep $OTHER"];
        let seconds = scripts.map(|script| sleep_seconds(&json!(["sh", "-c", script]), &environment));
        assert_eq!(seconds, [Some(5), Some(90), Some(10), Some(10), None]);
    }
}
