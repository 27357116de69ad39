//! Finds the workloads that neither affect a remedy nor feel it, so that its trials need not run their pods.

use crate::judge::Failure;
use crate::outcome::Weakness;
use crate::workload::{Kind, Model, Workload};
use api::matching::Selector;
use serde::Deserialize;
use serde_json::Value;
use std::collections::BTreeSet;

/// Returns the workloads that have nothing to do with any of these failures.
pub(super) fn find(model: &Model, failures: &[Failure<'_>]) -> Vec<usize> {
    let application = &model.application;
    // Any pod can take another's room, except on derived nodes, which grow with the application.
    let compete = application.derived_nodes.is_none()
        || application.all().any(|it| it.kind() == "ResourceQuota" || it.object["webhooks"].is_array())
        || failures.iter().any(|it| matches!(it.cause.weakness, Weakness::Capacity | Weakness::Exclusion));
    if compete {
        return Vec::new();
    }
    let failing: BTreeSet<_> = failures.iter().flat_map(|it| [it.cause.workload, it.subject]).collect();
    let can_be_emptied = |index: &usize| {
        let has_replicas =
            matches!(model.workloads[*index].kind, Kind::Deployment | Kind::StatefulSet | Kind::ReplicaSet);
        has_replicas && !failing.contains(index)
    };
    let (mut bystanders, mut involved): (Vec<_>, Vec<_>) = (0..model.workloads.len()).partition(can_be_emptied);
    while let Some(one) = involved.pop() {
        involved.extend(bystanders.extract_if(.., |other| are_related(model, one, *other)));
    }
    bystanders
}

fn are_related(model: &Model, one: usize, other: usize) -> bool {
    let share_service = model.services.iter().any(|it| it.workloads.contains(&one) && it.workloads.contains(&other));
    let [one, other] = [one, other].map(|it| &model.workloads[it]);
    share_service
        || one.budgets.iter().any(|it| other.budgets.contains(it))
        || claims(one).any(|name| claims(other).any(|it| it == name))
        || (has_host_port(one) && has_host_port(other))
        || selects(&one.manifest.object["spec"], other)
        || selects(&other.manifest.object["spec"], one)
}

fn claims(workload: &Workload) -> impl Iterator<Item = &String> {
    workload.pod.volumes.iter().flatten().filter_map(|it| Some(&it.persistent_volume_claim.as_ref()?.claim_name))
}

fn has_host_port(workload: &Workload) -> bool {
    let mut ports = api::pod::long_running_containers(&workload.pod).flat_map(|it| it.ports.iter().flatten());
    workload.pod.host_network == Some(true) || ports.any(|it| it.host_port.is_some())
}

/// Returns whether a part of a spec has a selector that matches a workload's pods: an affinity, a spread constraint, or
/// its own selector, which remedies copy into budgets and constraints.
fn selects(part: &Value, workload: &Workload) -> bool {
    let matches = |selector| {
        Option::deserialize(selector).is_ok_and(|it: Option<_>| Selector::new(it.as_ref()).matches(&workload.labels))
    };
    match part {
        Value::Object(fields) => fields.iter().any(|(name, value)| match name.as_str() {
            "selector" | "labelSelector" => matches(value),
            _ => selects(value, workload),
        }),
        Value::Array(items) => items.iter().any(|it| selects(it, workload)),
        _ => false,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::input::{self, Options, Source};

    const SOUND: &str = include_str!("../../tests/integration/sound.yaml");

    /// Returns the bystanders among `shop` and `web`, beside a DaemonSet, which always runs.
    fn bystanders(shop: &str, settings: &str) -> Vec<usize> {
        let agent = SOUND.replace("web", "agent").replace("Deployment", "DaemonSet").replace("replicas: 3", "");
        let source = |text: String| Source { name: "test".to_owned(), bytes: text.into() };
        let options = Options { settings: Some(source(settings.to_owned())), ..Options::default() };
        let (application, settings) =
            input::load(&[agent, shop.to_owned(), SOUND.to_owned()].map(source), &options).unwrap();
        find(&Model::new(application, settings), &[])
    }

    #[test]
    fn a_workload_runs_if_it_can_meet_one_that_does() {
        let shop = SOUND.replace("web", "shop");
        assert_eq!(bystanders(&shop, ""), [1, 2]);
        assert!(bystanders(&shop, "[[nodes]]").is_empty());
        assert_eq!(
            bystanders(
                &shop.replace("labelSelector: {matchLabels: {app: shop", "labelSelector: {matchLabels: {app: agent"),
                ""
            ),
            [2]
        );
    }
}
