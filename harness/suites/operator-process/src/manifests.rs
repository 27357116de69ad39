//! Adapts an operator's manifests to the cluster of a trial. Does no I/O.
//!
//! Webhooks keep their Service, so that an operator that issues its own certificates works too. The Service loses its
//! selector, and gets one endpoint that leads to the operator's process.

use crate::setup::Account;
use api::volume::local_path;
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use operator_checks::DEFINITION;
use operator_checks::names::metadata;
use operator_checks::steps::{Step, kinds_of};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;

/// The objects that exist before the operator starts.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Manifests {
    objects: Vec<Value>,
    /// The types of the objects that are left out.
    pub left_out: BTreeSet<String>,
}

/// The Services that webhooks name, by namespace and name, with their ports.
type Services = BTreeMap<(String, String), BTreeSet<u64>>;

impl Manifests {
    /// Keeps the objects that a trial can create, and adds the namespaces that they, the steps or the account need.
    pub fn new(objects: Vec<Value>, steps: &[Step], namespace: &str, account: Option<&Account>) -> Self {
        let creations: Vec<Step> = objects.into_iter().map(Step::create).collect();
        let kinds = kinds_of(&creations);
        let mut manifests = Self::default();
        for creation in creations {
            // No pod would serve an aggregated API, and its failure would break discovery.
            if creation.request(&kinds, namespace).is_none() || creation.object["kind"] == "APIService" {
                manifests.left_out.insert(creation.type_name());
            } else {
                manifests.objects.push(adapt(creation.object, account.map_or(namespace, |it| &it.namespace)));
            }
        }
        let all = manifests.objects.iter().chain(steps.iter().map(|step| &step.object));
        let services = manifests.webhook_services();
        let mut missing: BTreeSet<&str> = all.clone().map(|object| metadata(object, "namespace")).collect();
        missing.extend(services.keys().map(|(namespace, _)| namespace.as_str()));
        missing.extend([namespace].into_iter().chain(account.map(|it| it.namespace.as_str())));
        for given in all.filter(|object| object["kind"] == "Namespace") {
            missing.remove(metadata(given, "name"));
        }
        missing.retain(|name| !["", "default"].contains(name));
        let namespace = |name| json!({"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": name}});
        let namespaces: Vec<Value> = missing.into_iter().map(namespace).collect();
        manifests.objects.extend(namespaces);
        manifests
    }

    /// Returns the host names by which the API server calls the operator's webhooks.
    pub(crate) fn webhook_hosts(&self) -> Vec<String> {
        let services = self.webhook_services().into_keys().map(|(namespace, name)| format!("{name}.{namespace}.svc"));
        services.chain(["localhost", "127.0.0.1"].map(str::to_owned)).collect()
    }

    fn webhook_services(&self) -> Services {
        let mut services = Services::new();
        for object in &self.objects {
            for service in client_configs(object).iter().filter_map(|pointer| object.pointer(pointer)?.get("service")) {
                let text = |field: &str| service[field].as_str().unwrap_or_default().to_owned();
                let port = service["port"].as_u64().unwrap_or(443);
                services.entry((text("namespace"), text("name"))).or_default().insert(port);
            }
        }
        services
    }

    /// Returns the objects in the order of creation. Their webhooks trust `authority`, and lead to `endpoint` if they
    /// name a Service, or else to `port` on loopback.
    pub(crate) fn installation(&self, authority: &str, endpoint: SocketAddr, port: u16) -> Vec<Step> {
        let services = self.webhook_services();
        let is_replaced = |object: &Value| {
            object["kind"] == "Service"
                && services
                    .contains_key(&(metadata(object, "namespace").to_owned(), metadata(object, "name").to_owned()))
        };
        let mut objects: Vec<Value> = self.objects.iter().filter(|object| !is_replaced(object)).cloned().collect();
        for object in &mut objects {
            for pointer in client_configs(object) {
                let Some(config) = object.pointer_mut(&pointer) else { continue };
                config["caBundle"] = json!(STANDARD.encode(authority));
                if let Some(url) = config["url"].as_str() {
                    let path = url.splitn(4, '/').nth(3).unwrap_or_default();
                    config["url"] = json!(format!("https://127.0.0.1:{port}/{path}"));
                }
            }
        }
        for ((namespace, name), ports) in &services {
            objects.extend(service_to(endpoint, namespace, name, ports));
        }
        // Webhooks come last, because the operator that serves them does not run yet.
        objects.sort_by_key(|object| match object["kind"].as_str().unwrap_or_default() {
            "Namespace" => 0,
            DEFINITION | "ServiceAccount" | "PriorityClass" => 1,
            "MutatingWebhookConfiguration" | "ValidatingWebhookConfiguration" => 3,
            _ => 2,
        });
        objects.into_iter().map(Step::create).collect()
    }
}

/// Completes what kustomize would complete, and replaces what needs a real cluster.
fn adapt(mut object: Value, account_namespace: &str) -> Value {
    if let Some(fields) = object["metadata"].as_object_mut() {
        fields.retain(|name, _| !["uid", "resourceVersion", "managedFields"].contains(&name.as_str()));
    }
    let kind = object["kind"].as_str().unwrap_or_default().to_owned();
    if ["ServiceAccount", "Role", "RoleBinding"].contains(&kind.as_str()) && metadata(&object, "namespace").is_empty() {
        object["metadata"]["namespace"] = json!(account_namespace);
    }
    if kind.ends_with("RoleBinding") {
        for subject in object.get_mut("subjects").and_then(Value::as_array_mut).into_iter().flatten() {
            if subject["kind"] == "ServiceAccount" && subject["namespace"].is_null() {
                subject["namespace"] = json!(account_namespace);
            }
        }
    }
    if kind == "StorageClass" {
        object["provisioner"] = json!(local_path::DRIVER);
        object["volumeBindingMode"] = json!("WaitForFirstConsumer");
    }
    object
}

/// Returns the JSON pointers to an object's webhook addresses.
fn client_configs(object: &Value) -> Vec<String> {
    let candidates = match object["kind"].as_str().unwrap_or_default() {
        DEFINITION => vec!["/spec/conversion/webhook/clientConfig".to_owned()],
        "MutatingWebhookConfiguration" | "ValidatingWebhookConfiguration" => {
            let count = object["webhooks"].as_array().map_or(0, Vec::len);
            (0..count).map(|index| format!("/webhooks/{index}/clientConfig")).collect()
        }
        _ => Vec::new(),
    };
    candidates.into_iter().filter(|pointer| object.pointer(pointer).is_some_and(Value::is_object)).collect()
}

fn service_to(endpoint: SocketAddr, namespace: &str, name: &str, ports: &BTreeSet<u64>) -> [Value; 2] {
    let named = |number: Option<u16>| -> Vec<Value> {
        let port = |port: &u64| json!({"name": format!("port-{port}"), "port": number.map_or(*port, u64::from)});
        ports.iter().map(port).collect()
    };
    let service = json!({
        "apiVersion": "v1",
        "kind": "Service",
        "metadata": {"namespace": namespace, "name": name},
        "spec": {"ports": named(None)},
    });
    let slice = json!({
        "apiVersion": "discovery.k8s.io/v1",
        "kind": "EndpointSlice",
        "metadata": {"namespace": namespace, "name": name, "labels": {"kubernetes.io/service-name": name}},
        "addressType": "IPv4",
        "ports": named(Some(endpoint.port())),
        "endpoints": [{"addresses": [endpoint.ip()], "conditions": {"ready": true}}],
    });
    [service, slice]
}

#[cfg(test)]
mod tests {
    use super::*;

    fn install(objects: Vec<Value>, account: Option<&Account>) -> (Manifests, Vec<Value>) {
        let manifests = Manifests::new(objects, &[], "default", account);
        let steps = manifests.installation("CA", ([127, 64, 0, 1], 4000).into(), 9443);
        (manifests, steps.into_iter().map(|step| step.object).collect())
    }

    #[test]
    fn webhooks_lead_only_to_the_operator() {
        let webhooks = json!({
            "apiVersion": "admissionregistration.k8s.io/v1",
            "kind": "ValidatingWebhookConfiguration",
            "metadata": {"name": "boats"},
            "webhooks": [
                {"clientConfig": {"service": {"namespace": "system", "name": "hooks"}}},
                {"clientConfig": {"url": "https://hooks.example/check/boats"}},
            ],
        });
        let metadata = json!({"namespace": "system", "name": "hooks"});
        let service =
            json!({"apiVersion": "v1", "kind": "Service", "metadata": metadata, "spec": {"selector": {"a": "b"}}});
        let (manifests, objects) = install(vec![webhooks, service], None);
        let kinds: Vec<&Value> = objects.iter().map(|object| &object["kind"]).collect();
        assert_eq!(kinds, ["Namespace", "Service", "EndpointSlice", "ValidatingWebhookConfiguration"]);
        assert_eq!(objects[1]["spec"], json!({"ports": [{"name": "port-443", "port": 443}]}));
        assert_eq!(objects[2]["ports"], json!([{"name": "port-443", "port": 4000}]));
        let by_url = json!({"url": "https://127.0.0.1:9443/check/boats", "caBundle": "Q0E="});
        assert_eq!(objects[3]["webhooks"][1]["clientConfig"], by_url);
        assert_eq!(manifests.webhook_hosts(), ["hooks.system.svc", "localhost", "127.0.0.1"]);
    }

    #[test]
    fn roles_go_to_the_namespace_of_the_account_and_unknown_kinds_are_left_out() {
        let binding = json!({
            "apiVersion": "rbac.authorization.k8s.io/v1",
            "kind": "RoleBinding",
            "metadata": {"name": "boats"},
            "subjects": [{"kind": "ServiceAccount", "name": "manager"}],
        });
        let monitor = json!({"apiVersion": "monitoring.example/v1", "kind": "Monitor", "metadata": {"name": "boats"}});
        let account = Account { namespace: "system".to_owned(), name: "manager".to_owned() };
        let (manifests, objects) = install(vec![binding, monitor], Some(&account));
        assert_eq!(objects[0]["metadata"]["name"], "system");
        assert_eq!([&objects[1]["metadata"]["namespace"], &objects[1]["subjects"][0]["namespace"]], ["system"; 2]);
        assert_eq!(Vec::from_iter(manifests.left_out), ["monitoring.example/v1 Monitor"]);
    }
}
