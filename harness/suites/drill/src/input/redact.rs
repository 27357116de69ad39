//! Reduces a decoded object to the fields that drills depend on.
//!
//! Credentials can appear in annotations, arguments, probes and the options of volumes. So the parts of an object that can
//! hold free text have a list of fields to keep, and all others are dropped.

use super::{items, items_mut, remove, text};
use crate::application::{Manifest, VOLUME_DRIVER};
use serde_json::{Value, json};

const ANNOTATIONS: &str = "storageclass.kubernetes.io/is-default-class volume.beta.kubernetes.io/storage-class";
const POD: &str = "activeDeadlineSeconds affinity containers hostNetwork initContainers nodeName nodeSelector os \
    priorityClassName resources restartPolicy runtimeClassName securityContext serviceAccount serviceAccountName \
    terminationGracePeriodSeconds tolerations topologySpreadConstraints volumes";
const CONTAINER: &str = "image lifecycle livenessProbe name ports readinessProbe resources restartPolicy \
    securityContext startupProbe volumeDevices volumeMounts";
const CLAIM: &str = "accessModes resources selector storageClassName volumeMode volumeName";
const VOLUME: &str = "accessModes capacity claimRef nodeAffinity storageClassName volumeMode";
const SERVICE: &str = "clusterIP ports publishNotReadyAddresses selector type";

/// Redacts an object. Idempotent.
pub(super) fn redact(manifest: &mut Manifest) {
    let (kind, is_live) = (manifest.kind().to_owned(), manifest.is_live());
    let object = &mut manifest.object;
    metadata(object);
    match kind.as_str() {
        "Node" => {
            keep(object, "/spec", "taints unschedulable");
            keep(object, "/status", "allocatable capacity");
            return;
        }
        "Namespace" | "ServiceAccount" => keep(object, "", "apiVersion kind metadata"),
        "StorageClass" => keep(object, "", "apiVersion kind metadata allowedTopologies provisioner volumeBindingMode"),
        "PriorityClass" => remove(object, &["description"]),
        "PersistentVolume" => {
            keep(object, "/spec", VOLUME);
            keep(object, "/spec/claimRef", "name namespace");
            object["spec"]["csi"] = json!({"driver": VOLUME_DRIVER, "volumeHandle": object["metadata"]["name"]});
        }
        "PersistentVolumeClaim" => claim(object),
        "Service" => service(&mut object["spec"]),
        "Pod" => {
            pod(object);
            if is_live {
                // The placement has the scheduler's choice.
                remove(&mut object["spec"], &["nodeName"]);
            }
        }
        "StatefulSet" => items_mut(&mut object["spec"], "volumeClaimTemplates").for_each(claim),
        _ => {}
    }
    object.pointer_mut("/spec/template").into_iter().for_each(pod);
    remove(object, &["status"]);
}

/// Keeps only the fields, separated by spaces, of the map at a JSON pointer.
fn keep(value: &mut Value, pointer: &str, fields: &str) {
    if let Some(Value::Object(map)) = value.pointer_mut(pointer) {
        map.retain(|field, _| fields.split(' ').any(|kept| kept == field));
    }
}

fn metadata(object: &mut Value) {
    keep(object, "/metadata", "annotations labels name namespace");
    keep(object, "/metadata/annotations", ANNOTATIONS);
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
    keep(spec, "", SERVICE);
    if spec["clusterIP"] != "None" {
        remove(spec, &["clusterIP"]);
    }
    items_mut(spec, "ports").for_each(|port| remove(port, &["nodePort"]));
}

fn pod(pod: &mut Value) {
    metadata(pod);
    let spec = &mut pod["spec"];
    keep(spec, "", POD);
    security_context(spec);
    items_mut(spec, "initContainers").for_each(container);
    items_mut(spec, "containers").for_each(container);
    for volume in items_mut(spec, "volumes") {
        keep(volume, "", "ephemeral name persistentVolumeClaim");
        if let Some(template) = volume.pointer_mut("/ephemeral/volumeClaimTemplate") {
            claim(template);
        } else if volume["persistentVolumeClaim"].is_null() {
            volume["emptyDir"] = json!({});
        }
    }
}

/// Drops the credentials of Windows, and a field that is valid only in user namespaces.
fn security_context(parent: &mut Value) {
    if let Some(context) = parent.get_mut("securityContext") {
        remove(context, &["windowsOptions", "procMount"]);
    }
}

fn container(container: &mut Value) {
    keep(container, "", CONTAINER);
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
            exec["command"] = match sleep_seconds(&exec["command"]).filter(|_| pointer.starts_with("/lifecycle")) {
                Some(seconds) => json!(["sleep", seconds.to_string()]),
                None => json!(["true"]),
            };
        }
    }
}

/// Returns the argument of the first `sleep` in a command or in its script.
fn sleep_seconds(command: &Value) -> Option<u16> {
    let words = items(command).iter().flat_map(|argument| text(argument).split([' ', '\n', ';', '/']));
    words.skip_while(|word| *word != "sleep").nth(1)?.trim_end_matches('s').parse().ok()
}
