//! Explains the defects that show in the manifests alone.

use crate::application::Manifest;
use crate::course::{Cause, Defect};
use crate::outcome::{Violation, Weakness};
use crate::workload::ports::service_ports;
use crate::workload::{Model, Service, Workload};
use serde_json::Value;

/// The port that the API server calls unless a webhook names another.
pub(crate) const WEBHOOK_PORT: u64 = 443;

/// Returns the defects of the application, and with `is_upgrade` also those of the change from the old rendering.
pub(crate) fn of_manifests(model: &Model, is_upgrade: bool) -> Vec<Defect> {
    let mut defects = Vec::new();
    let mut add = |workload, violation, weakness, text| {
        defects.push(Defect { subject: workload, violation, cause: Cause { workload, weakness, text } });
    };
    for mistake in model.application.mistakes.iter().filter(|it| is_upgrade || !it.is_of_upgrade) {
        // A refused object stops the whole release, for which the first workload stands.
        let workload = model.workloads.iter().position(|it| it.subject == mistake.subject).unwrap_or(0);
        add(workload, mistake.violation, mistake.weakness, mistake.text.clone());
    }
    for (index, workload) in model.workloads.iter().enumerate().filter(|(_, it)| !it.is_removed) {
        if let Some(image) = invalid_image(workload) {
            add(
                index,
                Violation::CannotStart,
                Weakness::InvalidImage,
                format!("{image:?} is not the name of an image"),
            );
        }
    }
    for old in model.application.previous.iter().filter(|_| is_upgrade).filter_map(Service::new) {
        let selected = model.workloads.iter().position(|it| it.previous.as_ref().is_some_and(|it| old.selects(it)));
        if let Some((workload, text)) = selected.zip(removed_address(model, &old)) {
            add(workload, Violation::Suspect, Weakness::RemovedAddress, text);
        }
    }
    for (index, service) in model.services.iter().enumerate() {
        let subject = model.workloads.len() + index;
        let cause = missing_webhook_port(model, service);
        defects.extend(cause.map(|cause| Defect { subject, violation: Violation::Unreachable, cause }));
    }
    defects
}

/// Returns an image with characters that no name has, such as those of a template that was not rendered.
fn invalid_image(workload: &Workload) -> Option<&str> {
    let containers = workload.pod.init_containers.iter().flatten().chain(&workload.pod.containers);
    let mut images = containers.filter_map(|it| it.image.as_deref());
    images.find(|image| image.ends_with(':') || image.chars().any(|it| !it.is_alphanumeric() && !"._-:/@".contains(it)))
}

fn removed_address(model: &Model, old: &Service) -> Option<String> {
    let name = &old.subject;
    let Some(new) = model.application.objects.iter().find(|it| it.is(name)) else {
        let is_kept = old.manifest.object["metadata"]["annotations"]["helm.sh/resource-policy"] == "keep";
        return (!is_kept).then(|| format!("the upgrade removes {name}, so its clients have to change"));
    };
    let ports = new.object["spec"]["ports"].as_array();
    let is_gone = |port: &&Value| ports.into_iter().flatten().all(|it| it["port"] != port["port"]);
    let port = &service_ports(old).find(is_gone).filter(|_| !old.is_headless())?["port"];
    Some(format!("the upgrade removes port {port} of {name}, so its clients have to change"))
}

/// Explains why a webhook that blocks requests can never be reached through a Service.
pub(super) fn missing_webhook_port(model: &Model, service: &Service) -> Option<Cause> {
    let workload = *service.workloads.first().filter(|_| !service.is_headless())?;
    let webhooks = model.application.objects.iter().filter_map(|it: &Manifest| it.object["webhooks"].as_array());
    webhooks.flatten().filter(|it| it["failurePolicy"] != "Ignore").find_map(|webhook| {
        let called = &webhook["clientConfig"]["service"];
        let port = called["port"].as_u64().unwrap_or(WEBHOOK_PORT);
        let is_called = called["name"] == service.subject.name && called["namespace"] == service.subject.namespace;
        let name = webhook["name"].as_str().filter(|_| is_called)?;
        service_ports(service).all(|it| it["port"] != port).then(|| Cause {
            workload,
            weakness: Weakness::MissingObject,
            text: format!("webhook {name} calls port {port}, which {} lacks", service.subject),
        })
    })
}
