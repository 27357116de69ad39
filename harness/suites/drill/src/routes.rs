//! The ways in which the clients of a scenario call an application. Pure.

use crate::application::Manifest;
use crate::workload::{Model, Service};
use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};

/// A Service, or one path of an Ingress.
#[derive(Clone, Debug)]
pub(crate) struct Route {
    /// The Service or Ingress, as verdicts show it.
    pub name: String,
    /// The number of the Service that responds. Its expectations apply.
    pub service: usize,
    pub url: Option<Url>,
    /// True if a step creates it or its Service. It is called only after the last step.
    pub is_added: bool,
}

/// The address of a request to an Ingress.
#[derive(Clone, Debug)]
pub(crate) struct Url {
    pub host: String,
    pub path: String,
}

/// Returns the routes of an application. Code has none, because only its own workloads know how to call it.
pub(crate) fn all(model: &Model) -> Vec<Route> {
    if model.application.runs_code {
        return Vec::new();
    }
    let called = model.services.iter().enumerate().filter(|(_, service)| is_called(model, service));
    let is_added = |service: usize| !is_installed(model, &model.services[service].manifest);
    let mut routes = Vec::from_iter(called.map(|(service, it)| Route {
        name: it.subject.to_string(),
        service,
        url: None,
        is_added: is_added(service),
    }));
    let is_ingress = |it: &&Manifest| it.kind() == "Ingress";
    let added = model.application.later.iter().flatten().filter(is_ingress).filter(|it| !is_installed(model, it));
    let added = BTreeMap::from_iter(added.map(|it| (it.path(), it)));
    for ingress in model.application.objects.iter().filter(is_ingress).chain(added.into_values()) {
        for (backend, url) in urls(ingress) {
            let is_backend = |it: &Service| {
                backend["service"]["name"] == *it.subject.name
                    && it.subject.namespace == ingress.namespace()
                    && is_called(model, it)
            };
            let service = model.services.iter().position(is_backend);
            routes.extend(service.map(|service| Route {
                name: ingress.subject().to_string(),
                service,
                url: Some(url),
                is_added: is_added(service) || !is_installed(model, ingress),
            }));
        }
    }
    routes
}

/// Returns a sentence about the Services and Ingresses without a route, if there are any.
pub(crate) fn assumption(model: &Model) -> Option<String> {
    let routes = all(model);
    let objects = model.application.all().filter(|it| matches!(it.kind(), "Service" | "Ingress"));
    let names = objects.map(|it| it.subject().to_string()).filter(|name| routes.iter().all(|it| it.name != *name));
    let names = Vec::from_iter(BTreeSet::from_iter(names)).join(", ");
    (!names.is_empty()).then(|| format!("No requests are sent to {names}."))
}

/// Hollow containers speak only TCP, and leave the node's own ports to its Ingress controller. A local Service is
/// meant to fail on nodes without its pods.
fn is_called(model: &Model, service: &Service) -> bool {
    let spec = service.spec();
    items(&spec["ports"]).any(|port| port["protocol"].as_str().is_none_or(|it| it == "TCP"))
        && spec["internalTrafficPolicy"] != "Local"
        && service.workloads.iter().all(|it| model.workloads[*it].pod.host_network != Some(true))
}

/// Returns whether an object exists before the first step, when the clients start.
pub(crate) fn is_installed(model: &Model, manifest: &Manifest) -> bool {
    model.application.objects.iter().any(|it| it.subject() == manifest.subject())
}

/// Returns each backend of an Ingress, with an address that leads to it.
pub(crate) fn urls(ingress: &Manifest) -> impl Iterator<Item = (&Value, Url)> {
    let url = |host: &Value, path: &Value| Url {
        host: host.as_str().unwrap_or("*").replace('*', "any"),
        path: path.as_str().filter(|it| !it.is_empty()).unwrap_or("/").to_owned(),
    };
    let spec = &ingress.object["spec"];
    let of_rules = items(&spec["rules"]).flat_map(move |rule| {
        items(&rule["http"]["paths"]).map(move |path| (&path["backend"], url(&rule["host"], &path["path"])))
    });
    of_rules.chain([(&spec["defaultBackend"], url(&spec["rules"][0]["host"], &Value::Null))])
}

fn items(value: &Value) -> impl Iterator<Item = &Value> {
    value.as_array().into_iter().flatten()
}
