//! Finds what cannot work at the end of a trial, although no client or probe notices it. Pure.

use crate::application::Manifest;
use crate::cluster::webhooks;
use crate::input::missing_configuration;
use crate::observer::Observer;
use crate::routes;
use crate::workload::Model;
use api::ObjectExt;
use api::apps::v1::DaemonSet;
use api::batch::v1::Job;
use api::core::v1::{Node, Service};
use api::discovery::v1::EndpointSlice;
use client::Caches;
use record::{Probe, Unproven, UnprovenCause};
use std::collections::BTreeMap;

/// `applied` are the objects of the application that no step has deleted, by path.
pub(super) fn find(observer: &Observer, applied: &BTreeMap<String, Manifest>, caches: &Caches) -> Vec<Unproven> {
    let (model, courses) = (&*observer.model, &observer.courses);
    let had_pods =
        |manifest: &Manifest| model.subjects().zip(courses).any(|(it, course)| manifest.is(it) && course.replicas > 0);
    let of_objects = applied.values().filter_map(|manifest| {
        let problem = match manifest.kind() {
            "Ingress" => missing_backend(manifest, caches),
            "Service" if !routes::is_installed(model, manifest) => missing_endpoints(manifest, caches),
            "DaemonSet" if had_pods(manifest) => missing_nodes(manifest, caches),
            "Job" if !model.application.runs_code && model.subjects().all(|it| !manifest.is(it)) => {
                unfinished_job(manifest, caches)
            }
            _ => webhooks::blocking(&manifest.object, observer)
                .map(|name| format!("has the webhook {name}, which no pod serves and whose failurePolicy is Fail")),
        };
        let problem = problem.or_else(|| lost_configuration(manifest, applied).filter(|_| had_pods(manifest)))?;
        Some((manifest.subject().to_string(), format!("{} {problem}", manifest.subject())))
    });
    let of_nodes = are_all_nodes_closed(model, caches)
        .then(|| (Probe::Pod.name().to_owned(), "the steps leave every node cordoned or tainted".to_owned()));
    let unproven = |(subject, obstacle)| Unproven { subject, obstacle, cause: UnprovenCause::Application };
    of_objects.chain(of_nodes).map(unproven).collect()
}

/// Running pods do not notice that their configuration is gone.
fn lost_configuration(workload: &Manifest, applied: &BTreeMap<String, Manifest>) -> Option<String> {
    let find = |kind: &str, name: &str| applied.get(&api::resource::find("", kind)?.path(workload.namespace(), name));
    let missing = missing_configuration(&workload.template()["spec"], &find).into_iter().next()?;
    Some(format!("cannot start another pod, because {missing} is missing"))
}

fn unfinished_job(manifest: &Manifest, caches: &Caches) -> Option<String> {
    let job = caches.get::<Job>(manifest.namespace(), manifest.name())?;
    let mut conditions = job.status.iter().flat_map(|it| it.conditions.iter().flatten());
    let is_over = conditions.any(|it| matches!(it.type_.as_str(), "Complete" | "Suspended") && it.status == "True");
    (!is_over).then(|| "has not completed".to_owned())
}

fn missing_backend(ingress: &Manifest, caches: &Caches) -> Option<String> {
    let mut names = routes::urls(ingress).filter_map(|(backend, _)| backend["service"]["name"].as_str());
    let name = names.find(|name| caches.get::<Service>(ingress.namespace(), name).is_none())?;
    Some(format!("leads to Service {name}, which does not exist"))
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
            let mut added = spec.taints.iter().flatten().filter(|taint| {
                !taint.key.starts_with("node.kubernetes.io/") && initial.taints.iter().all(|it| it.key != taint.key)
            });
            spec.unschedulable == Some(true) || added.any(|it| it.effect != "PreferNoSchedule")
        })
    })
}
