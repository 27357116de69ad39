//! Explains the defects that show in the manifests alone.

use crate::application::{Manifest, Mistake};
use crate::course::{Cause, Defect};
use crate::hooks;
use crate::input::WEBHOOK_PORT;
use crate::outcome::{Drill, Violation, Weakness};
use crate::workload::ports::service_ports;
use crate::workload::{Kind, Model, Service, Workload};
use serde_json::Value;

/// Returns the defects of the application that matter in a drill.
pub(crate) fn of_manifests(model: &Model, drill: Drill) -> Vec<Defect> {
    let is_upgrade = drill == Drill::Upgrade;
    let mut defects = Vec::new();
    let matters = |it: &&Mistake| {
        is_upgrade || (!it.is_of_upgrade && (it.violation != Violation::UpgradeRefused || drill == Drill::Rollout))
    };
    for mistake in model.application.mistakes.iter().filter(matters) {
        let own = model.workloads.iter().position(|it| it.subject == mistake.subject);
        let served = || model.services.iter().find(|it| it.subject == mistake.subject)?.workloads.first().copied();
        let workload = own.or_else(served).unwrap_or_else(|| model.first_workload());
        let Mistake { subject, violation, weakness, text, detail, site, .. } = mistake.clone();
        defects.push(of_workload(workload, violation, weakness, text).of(subject, &detail, site));
    }
    let mut add = |workload, violation, weakness, text| defects.push(of_workload(workload, violation, weakness, text));
    for (index, workload) in model.workloads.iter().enumerate().filter(|(_, it)| !it.is_removed) {
        let assumed = model.settings.timing_of(&workload.subject).start_seconds;
        if let Some(seconds) =
            workload.patience_seconds().filter(|_| workload.timing.start_seconds < assumed && model.is_judged(index))
        {
            let text = format!("a liveness or startup probe kills its container unless that starts within {seconds} s");
            add(index, Violation::Suspect, Weakness::ImpatientProbe, text);
        }
        if lacks_minimum(model, workload) {
            let text =
                "any number of its pods may be lost; add its PodDisruptionBudget, or set min_ready in [[expect]]";
            add(index, Violation::Suspect, Weakness::NoMinimum, text.to_owned());
        }
        if let Some(text) = invalid_image(workload) {
            add(index, Violation::CannotStart, Weakness::InvalidImage, text);
        }
    }
    defects.extend((0..model.workloads.len()).filter_map(|it| of_autoscaled_data(model, it)));
    for old in model.application.previous.iter().filter(|_| is_upgrade).filter_map(Service::new) {
        let selected = model.workloads.iter().position(|it| it.previous.as_ref().is_some_and(|it| old.selects(it)));
        if let Some((workload, text)) = selected.zip(removed_address(model, &old)) {
            let site = model.application.manifest(&old.subject).and_then(|it| it.site("spec ports"));
            defects.push(of_workload(workload, Violation::Suspect, Weakness::RemovedAddress, text).of(
                old.subject,
                "",
                site,
            ));
        }
    }
    for (index, service) in model.services.iter().enumerate() {
        let subject = model.workloads.len() + index;
        if let Some(&workload) = service.workloads.first().filter(|_| !hooks::is_lasting(&service.manifest)) {
            let text = "it is a hook that does not exist after the installation".to_owned();
            let cause = Cause { workload, weakness: Weakness::Hook, text };
            let site = service.manifest.site("metadata annotations");
            defects.push(Defect::new(subject, Violation::Suspect, cause).of(service.subject.clone(), "", site));
        }
        let cause = missing_webhook_port(model, service);
        defects.extend(cause.map(|cause| {
            let site = service.manifest.site("spec ports");
            Defect::new(subject, Violation::Unreachable, cause).of(service.subject.clone(), "", site)
        }));
    }
    defects
}

fn of_workload(workload: usize, violation: Violation, weakness: Weakness, text: String) -> Defect {
    Defect::new(workload, violation, Cause { workload, weakness, text })
}

/// Returns whether nothing says how many of an operator's pods must stay. The operator often creates their budget.
fn lacks_minimum(model: &Model, workload: &Workload) -> bool {
    let mut own = model.settings.expectations.iter().filter(|it| it.target.iter().all(|it| *it == workload.subject));
    workload.manifest.origin.is_none()
        && workload.kind == Kind::StatefulSet
        && workload.subject.kind != workload.manifest.kind()
        && workload.replicas > 1
        && workload.budgets.is_empty()
        && own.all(|it| it.limits.min_ready.is_none())
}

/// Finds a StatefulSet whose autoscaler deletes volumes. A drill has no load that would make it scale.
fn of_autoscaled_data(model: &Model, index: usize) -> Option<Defect> {
    let Workload { manifest, subject, is_removed, .. } = &model.workloads[index];
    let spec = &manifest.object["spec"];
    let range = &manifest.autoscaler_among(&model.application.objects)?.object["spec"];
    let deletes = !is_removed
        && spec["persistentVolumeClaimRetentionPolicy"]["whenScaled"] == "Delete"
        && spec["volumeClaimTemplates"][0].is_object()
        && range["maxReplicas"].as_u64() > range["minReplicas"].as_u64().or(Some(1));
    let text = "whenScaled is Delete, so its autoscaler deletes a volume each time that it scales down".to_owned();
    let site = manifest.site("spec persistentVolumeClaimRetentionPolicy whenScaled");
    deletes.then(|| of_workload(index, Violation::DataLost, Weakness::Claim, text).of(subject.clone(), "", site))
}

/// Describes an image with characters that no name has, such as those of a template that was not rendered.
pub(super) fn invalid_image(workload: &Workload) -> Option<String> {
    let containers = workload.pod.init_containers.iter().flatten().chain(&workload.pod.containers);
    let is_invalid =
        |image: &&str| image.ends_with(':') || image.chars().any(|it| !it.is_alphanumeric() && !"._-:/@".contains(it));
    let image = containers.filter_map(|it| it.image.as_deref()).find(is_invalid)?;
    Some(format!("{image:?} is not the name of an image"))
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
