//! Prepares an application for faults that its scenario does not have.

use crate::input::Input;
use crate::settings::{Expectation, Limits};
use crate::workload::Model;
use faults::aimed::Uses;
use serde_json::json;

/// An outage that outlasts any trial.
const ANY_OUTAGE_SECONDS: u32 = 366 * 86_400;

/// Removes the limits and the conditions of an application, which were written for the steps of its scenario. It must
/// still heal, finish its rollouts and keep its data. Returns what it uses.
pub fn expect_only_recovery(application: &mut record::Application) -> Uses {
    let mut input: Input = serde_json::from_str(&application.input).expect("the trial's `input` is as it was written");
    let limits = Limits { max_outage_seconds: Some(ANY_OUTAGE_SECONDS), min_ready: Some(0), ..Limits::default() };
    let expectations = &mut input.settings.expectations;
    expectations.iter_mut().for_each(|it| it.limits = Limits { ignore: it.limits.ignore, ..Limits::default() });
    expectations.insert(0, Expectation { target: None, drills: Vec::new(), limits });
    input.conditions.clear();
    application.input = json!(input).to_string();

    let model = Model::of_scenario(input.application, input.settings);
    let written = model.application.all().map(|it| it.resource().plural.to_string());
    let resources = written.flat_map(|it| created_for(&it).iter().map(ToString::to_string).chain([it])).collect();
    let judged = model.workloads.iter().enumerate().filter(|(at, it)| model.is_judged(*at) && it.replicas > 0);
    Uses { resources, pods: judged.map(|(_, it)| it.labels.clone()).collect() }
}

/// Returns the resources that controllers create for the objects of a resource.
fn created_for(resource: &str) -> &'static [&'static str] {
    match resource {
        "deployments" => &["replicasets", "pods"],
        "cronjobs" => &["jobs", "pods"],
        "replicasets" | "replicationcontrollers" | "statefulsets" | "daemonsets" | "jobs" => &["pods"],
        "services" => &["endpointslices"],
        _ => &[],
    }
}
