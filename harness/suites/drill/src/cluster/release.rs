//! The objects that a drill applies. Pure.

use super::webhooks;
use crate::application::Manifest;
use crate::hooks::Hook;
use crate::workload::containers::{Version, hollow_job, hollow_object};
use crate::workload::{Kind, Model};
use serde_json::{Value, json};

/// Labels whose values change with each release of a chart.
const RELEASE_LABELS: [&str; 4] = ["app.kubernetes.io/version", "chart", "helm.sh/chart", "version"];
/// More than the evictions of any drill, each of which counts as a failure of a Job.
const JOB_BACKOFF_LIMIT: u32 = 10_000;

/// Returns the application's objects with hollow containers of a version, in the order of creation.
pub(crate) fn render(model: &Model, version: Version) -> Vec<Manifest> {
    let application = &model.application;
    let objects = if version == Version::Previous { &application.previous } else { &application.objects };
    let render = |manifest: &Manifest| {
        Some(Manifest { object: render_object(model, manifest, version)?, origin: manifest.origin.clone() })
    };
    objects.iter().filter_map(render).collect()
}

/// Returns the objects that a step of a scenario applies, with hollow containers.
pub(crate) fn render_later(model: &Model, objects: &[Manifest]) -> Vec<Manifest> {
    let render = |manifest: &Manifest| {
        let object = match model.workloads.iter().position(|it| manifest.is(&it.subject) && it.kind != Kind::Job) {
            Some(index) => hollow_object(model, manifest, index, Version::of(manifest)),
            None => render_object(model, manifest, Version::First)?,
        };
        Some(Manifest { object, origin: manifest.origin.clone() })
    };
    objects.iter().filter_map(render).collect()
}

fn render_object(model: &Model, manifest: &Manifest, version: Version) -> Option<Value> {
    let mut object = manifest.object.clone();
    let is_awaited = Hook::of(manifest).is_some_and(|hook| hook.is_awaited);
    if is_awaited && version == Version::Previous {
        return None;
    }
    match (model.workloads.iter().enumerate().find(|(_, it)| manifest.is(&it.subject)), manifest.kind()) {
        (Some((index, job)), "Job" | "CronJob") if version != Version::Previous => {
            let mut template = hollow_object(model, &job.manifest, index, Version::First)
                .pointer_mut(manifest.template_pointer())?
                .take();
            // A snapshot has the labels that the API server generated for the original.
            if let Some(labels) = template["metadata"]["labels"].as_object_mut() {
                labels.retain(|key, _| {
                    !matches!(key.trim_start_matches("batch.kubernetes.io/"), "job-name" | "controller-uid")
                });
            }
            // The names of a Job and a CronJob may be equal.
            let mut metadata =
                json!({"name": format!("{:.50}-{index}", manifest.name()), "namespace": manifest.namespace()});
            let mut spec = json!({"backoffLimit": JOB_BACKOFF_LIMIT, "template": template});
            if is_awaited {
                metadata = object["metadata"].take();
                spec["ttlSecondsAfterFinished"] = object["spec"]["ttlSecondsAfterFinished"].take();
            }
            return Some(json!({"apiVersion": "batch/v1", "kind": "Job", "metadata": metadata, "spec": spec}));
        }
        (None, "Job" | "CronJob") if model.application.runs_code => {}
        (None, "Job" | "CronJob") if model.is_scenario => return Some(hollow_job(model, manifest)),
        (_, "Job" | "CronJob") => return None,
        (Some((index, workload)), _) => {
            let is_changed = workload.is_removed || workload.manifest.template() != manifest.template();
            let is_own_version = if version == Version::Previous { is_changed } else { workload.rolls() };
            return Some(hollow_object(model, manifest, index, if is_own_version { version } else { Version::First }));
        }
        (None, kind) if webhooks::is_configuration(kind) => webhooks::redirect(&mut object, model),
        (None, _) => {}
    }
    Some(object)
}

/// Returns the next release of the application: new images, and new values of the release labels that Services select.
pub(crate) fn render_next(model: &Model) -> Vec<Manifest> {
    let mut objects = render(model, Version::Next);
    // Without a dot, `version` names a track, such as `blue` or `v2`.
    let is_of_release = |(key, value): &(&String, &String)| {
        RELEASE_LABELS.contains(&key.as_str()) && (*key != "version" || value.contains('.'))
    };
    let labels = model.services.iter().flat_map(|it| &it.selector).filter(is_of_release);
    for (key, value) in labels {
        // A label in a workload's own selector cannot change, so it is not that of a release.
        let mut labelled =
            model.workloads.iter().filter(|it| it.labels.get(key) == Some(value) && it.kind != Kind::Job);
        if labelled.all(|it| it.rolls() && it.spec()["selector"]["matchLabels"][key].is_null()) {
            objects.iter_mut().for_each(|it| relabel(&mut it.object, key, value));
        }
    }
    objects
}

fn relabel(value: &mut Value, key: &str, old: &str) {
    match value {
        Value::Object(map) => {
            for (name, child) in map.iter_mut().filter(|(name, _)| *name != "volumeClaimTemplates") {
                if name == key && *child == old {
                    *child = format!("{old:.50}-next").into();
                }
                relabel(child, key, old);
            }
        }
        Value::Array(items) => items.iter_mut().for_each(|it| relabel(it, key, old)),
        _ => {}
    }
}
