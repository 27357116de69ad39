//! Finds what cannot work at the end of a trial, although no client or probe notices it. Pure.

use super::State;
use crate::application::{BROKEN, Manifest};
use crate::cluster::webhooks;
use crate::input::missing_configuration;
use crate::observer::Observer;
use crate::routes;
use crate::traffic::{ANY_PORT, Reply};
use crate::workload::containers::Version;
use crate::workload::{Model, ports};
use api::ObjectExt;
use api::apps::v1::DaemonSet;
use api::batch::v1::Job;
use api::codec::Decode;
use api::core::v1::{Node, Pod, Service, Taint};
use api::discovery::v1::EndpointSlice;
use api::matching::{NodeRequirement, tolerates};
use client::Caches;
use record::{Probe, Unproven, UnprovenCause};
use serde_json::json;
use std::collections::BTreeMap;
use std::sync::Arc;

pub(super) fn find(observer: &Observer, state: &State, caches: &Caches) -> Vec<Unproven> {
    let applied = &state.applied;
    let (model, courses) = (&*observer.model, &observer.courses);
    let had_pods =
        |manifest: &Manifest| model.subjects().zip(courses).any(|(it, course)| manifest.is(it) && course.replicas > 0);
    let of_objects = applied.values().filter_map(|manifest| {
        let problem = match manifest.kind() {
            "Ingress" => missing_backend(manifest, caches),
            "Service" if !routes::is_installed(model, manifest) => {
                missing_endpoints(manifest, caches).or_else(|| wrong_port(manifest, observer))
            }
            "DaemonSet" if had_pods(manifest) => missing_nodes(manifest, caches),
            "HorizontalPodAutoscaler" => missing_target(manifest, model),
            "Job" if !model.application.runs_code && model.subjects().all(|it| !manifest.is(it)) => {
                unfinished_job(manifest, applied, caches)
            }
            _ => webhooks::blocking(&manifest.object, observer)
                .map(|name| format!("has the webhook {name}, which no pod serves and whose failurePolicy is Fail")),
        };
        let problem = problem.or_else(|| moved_probe(manifest, model));
        let problem = problem.or_else(|| blocked_pod(manifest, observer, state, caches))?;
        Some((manifest.subject().to_string(), format!("{} {problem}", manifest.subject())))
    });
    let of_nodes = are_all_nodes_closed(model, caches)
        .then(|| (Probe::Pod.name().to_owned(), "the steps leave every node cordoned or tainted".to_owned()));
    let unproven = |(subject, obstacle)| Unproven { subject, obstacle, cause: UnprovenCause::Application };
    of_objects.chain(of_nodes).map(unproven).collect()
}

/// Running pods do not notice that their successors could not start.
fn blocked_pod(workload: &Manifest, observer: &Observer, state: &State, caches: &Caches) -> Option<String> {
    if !needs_pods(observer, workload) {
        return None;
    }
    let is_broken = !workload.template()["metadata"]["annotations"][BROKEN].is_null();
    let why = is_broken
        .then(|| "its template is broken".to_owned())
        .or_else(|| lost_configuration(workload, &state.applied))
        .or_else(|| state.refused.get(&workload.path()).map(|reason| format!("it would be refused ({reason})")))
        .or_else(|| missing_room(workload, caches))?;
    Some(format!("cannot start another pod, because {why}"))
}

/// Returns whether an object will have to create pods, at the latest when it loses one.
pub(super) fn needs_pods(observer: &Observer, manifest: &Manifest) -> bool {
    let model = &observer.model;
    match manifest.kind() {
        "CronJob" => manifest.object["spec"]["suspend"] != true,
        "Pod" => false,
        _ => (0..model.workloads.len())
            .any(|it| manifest.is(model.subject(it)) && model.is_judged(it) && observer.courses[it].wanted > 0),
    }
}

fn lost_configuration(workload: &Manifest, applied: &BTreeMap<String, Manifest>) -> Option<String> {
    let find = |kind: &str, name: &str| applied.get(&api::resource::find("", kind)?.path(workload.namespace(), name));
    let missing = missing_configuration(&workload.template()["spec"], &find).into_iter().next()?;
    Some(format!("{missing} is missing"))
}

/// Says so if a pod would fit on no node, even if that were empty and well.
fn missing_room(workload: &Manifest, caches: &Caches) -> Option<String> {
    let spec = Pod::from_value(&json!({"spec": workload.template()["spec"]})).ok()?.spec?;
    let wanted = NodeRequirement::of_pod(&spec);
    let mut nodes = Vec::from_iter(caches.all::<Node>().filter(|it| wanted.matches(it.name(), it.labels())));
    if nodes.is_empty() {
        return Some("no node has the labels that it selects".to_owned());
    }
    nodes.retain(|node| {
        let mut taints = node.spec.iter().flat_map(|it| it.taints.iter().flatten()).filter(|it| is_barrier(it));
        taints.all(|taint| spec.tolerations.iter().flatten().any(|it| tolerates(it, taint)))
    });
    if nodes.is_empty() {
        return Some("it does not tolerate the taints of its nodes".to_owned());
    }
    let requests = api::pod::requests(&spec, None);
    let is_large = |node: &&Arc<Node>| {
        let room = api::amounts::parse(node.status.as_ref().and_then(|it| it.allocatable.as_ref()));
        requests.iter().all(|(name, amount)| *amount <= room.get(name).copied().unwrap_or_default())
    };
    (!nodes.iter().any(is_large)).then(|| "it requests more than any of its nodes has".to_owned())
}

/// Returns whether a taint keeps pods away, and is none that comes and goes with the state of its node.
fn is_barrier(taint: &Taint) -> bool {
    taint.effect != "PreferNoSchedule" && !taint.key.starts_with("node.kubernetes.io/")
}

/// A hollow container answers on whichever port is probed, so it cannot show that a probe has moved to a wrong one.
fn moved_probe(manifest: &Manifest, model: &Model) -> Option<String> {
    let first = model.workloads.iter().find(|it| manifest.is(&it.subject) && !model.application.runs_code)?;
    let last = first.at(Version::of(manifest));
    let port = ports::all_probed(last).find(|port| {
        !first.listeners.contains_key(port)
            && ports::all_probed(first).chain(ports::declared(last)).all(|it| it != *port)
    })?;
    Some(format!("now probes port {port}, which no container declares (declare it if one listens there)"))
}

fn missing_target(autoscaler: &Manifest, model: &Model) -> Option<String> {
    let [kind, name] =
        ["kind", "name"].map(|it| autoscaler.object["spec"]["scaleTargetRef"][it].as_str().unwrap_or(""));
    let is_target = |it: &Manifest| (it.kind(), it.namespace(), it.name()) == (kind, autoscaler.namespace(), name);
    (!model.application.all().any(is_target)).then(|| format!("scales {kind} {name}, which does not exist"))
}

fn unfinished_job(manifest: &Manifest, applied: &BTreeMap<String, Manifest>, caches: &Caches) -> Option<String> {
    let job = caches.get::<Job>(manifest.namespace(), manifest.name())?;
    let mut conditions =
        job.status.iter().flat_map(|it| it.conditions.iter().flatten()).filter(|it| it.status == "True");
    let end = conditions.find(|it| matches!(it.type_.as_str(), "Complete" | "Suspended" | "Failed"));
    let problem = match end {
        Some(it) if it.type_ == "Failed" => format!("has failed ({})", it.reason.as_deref().unwrap_or_default()),
        Some(_) => return None,
        None => "has not completed".to_owned(),
    };
    let why = lost_configuration(manifest, applied).or_else(|| missing_room(manifest, caches));
    Some(problem + &why.map(|why| format!(", because {why}")).unwrap_or_default())
}

fn missing_backend(ingress: &Manifest, caches: &Caches) -> Option<String> {
    routes::urls(ingress).find_map(|(backend, _)| {
        let (name, port) = (backend["service"]["name"].as_str()?, &backend["service"]["port"]);
        let Some(service) = caches.get::<Service>(ingress.namespace(), name) else {
            return Some(format!("leads to Service {name}, which does not exist"));
        };
        let mut ports = service.spec.as_ref()?.ports.as_ref()?.iter();
        let is_there =
            ports.any(|it| port["number"] == it.port || it.name.as_ref().is_some_and(|it| port["name"] == **it));
        (!is_there).then(|| format!("leads to a port that Service {name} does not have"))
    })
}

fn wrong_port(service: &Manifest, observer: &Observer) -> Option<String> {
    let index = observer.model.services.iter().position(|it| service.is(&it.subject))?;
    let traffic = &observer.traffic;
    let mut routes = traffic.routings[index].current.iter().filter(|it| it.port != ANY_PORT);
    let backend = routes.find_map(|route| route.backends.iter().find(|it| traffic.reply(it) == Reply::NotListening))?;
    Some(format!("leads to port {}, on which some of its pods do not listen", backend.port))
}

fn missing_nodes(manifest: &Manifest, caches: &Caches) -> Option<String> {
    let status = caches.get::<DaemonSet>(manifest.namespace(), manifest.name())?.status.as_ref()?;
    (status.desired_number_scheduled == 0).then(|| "no longer fits any node".to_owned())
}

fn missing_endpoints(manifest: &Manifest, caches: &Caches) -> Option<String> {
    let service = caches.get::<Service>(manifest.namespace(), manifest.name())?;
    service.spec.as_ref()?.selector.as_ref()?;
    let slices = caches.all::<EndpointSlice>().filter(|slice| {
        slice.namespace() == service.namespace()
            && slice.labels().get("kubernetes.io/service-name").is_some_and(|it| it == service.name())
    });
    let mut conditions = slices.flat_map(|it| it.endpoints.iter().flatten()).filter_map(|it| it.conditions.as_ref());
    conditions.all(|it| it.ready == Some(false)).then(|| "has no ready endpoint".to_owned())
}

/// The probe's pods tolerate what users do to nodes, so they start even if no other pod can.
fn are_all_nodes_closed(model: &Model, caches: &Caches) -> bool {
    model.application.nodes.iter().all(|initial| {
        let spec = caches.get::<Node>("", &initial.name).and_then(|it| it.spec.as_ref());
        spec.is_some_and(|spec| {
            let is_added = |taint: &Taint| is_barrier(taint) && initial.taints.iter().all(|it| it.key != taint.key);
            spec.unschedulable == Some(true) || spec.taints.iter().flatten().any(is_added)
        })
    })
}
