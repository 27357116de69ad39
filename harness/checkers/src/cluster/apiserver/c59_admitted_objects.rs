//! C59: no object is stored unless the webhooks and the schema in force at its revision have admitted it as it is.

use crate::cluster::World;
use crate::cluster::documents::{ADMISSION, boats_definition_key, data, is_boat, items, length, map_name, text};
use crate::findings::Findings;
use record::{Exchanged, Guarantee, MapData, REVIEWED_LABEL, Verdict, length_path};
use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};

/// Checks each stored state of a reviewed ConfigMap against each mandatory webhook, and each new length of a `Boat` (a
/// custom object) against its schema. An unchanged length may exceed a new maximum, because of validation ratcheting.
pub(crate) fn check(world: &World<'_>) -> Verdict {
    let mut findings = Findings::of(Guarantee::C59);
    let mut admitted: BTreeSet<(&str, &str, &MapData)> = BTreeSet::new();
    for exchange in &world.record.cluster.exchanges {
        if let Exchanged::Admitted { path, name, data } = &exchange.content {
            admitted.insert((path, name, data));
        }
    }
    let boats = boats_definition_key();
    let (mut webhooks, mut maximum) = (BTreeMap::new(), None);
    for commit in world.commits {
        let (key, revision, (old, new)) = (&*commit.key, commit.revision, commit.documents());
        if key.starts_with(ADMISSION) {
            webhooks.insert(key, new.map(mandatory_webhook_paths).unwrap_or_default());
        } else if key == boats {
            maximum = new.and_then(maximum_length);
        } else if is_boat(key) {
            let changed = new.and_then(length).filter(|new| old.and_then(length) != Some(*new));
            let Some((length, maximum)) = changed.zip(maximum) else { continue };
            findings.tested(1);
            if length as f64 > maximum {
                let text =
                    format!("{key} got the length {length} at revision {revision}; its schema allowed {maximum}");
                findings.violated(commit.at_ns, text);
            }
        } else if let Some((name, map)) = map_name(key).zip(new)
            && map["metadata"]["labels"][REVIEWED_LABEL].is_string()
        {
            let data = data(map);
            for path in webhooks.values().flatten() {
                findings.tested(1);
                if !admitted.contains(&(*path, name, &data)) {
                    let text =
                        format!("{key} has {data:?} at revision {revision}, which the webhook {path} never admitted");
                    findings.violated(commit.at_ns, text);
                }
            }
        }
    }
    findings.verdict()
}

/// Returns the paths in the URLs of a configuration's webhooks, without those whose failure is ignored.
fn mandatory_webhook_paths(configuration: &Value) -> Vec<&str> {
    let binding = items(&configuration["webhooks"]).iter().filter(|webhook| webhook["failurePolicy"] != "Ignore");
    let addresses = binding.filter_map(|webhook| text(&webhook["clientConfig"]["url"]).strip_prefix("https://"));
    addresses.filter_map(|address| address.get(address.find('/')?..)).collect()
}

/// Returns the maximum length of a `Boat`, which is the same in all versions.
fn maximum_length(definition: &Value) -> Option<f64> {
    let version = &definition["spec"]["versions"][0];
    let (root, path) = (&version["schema"]["openAPIV3Schema"], length_path(text(&version["name"])));
    path.iter().fold(root, |schema, field| &schema["properties"][field])["maximum"].as_f64()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cluster::history_builder::ClusterHistoryBuilder;
    use serde_json::json;

    /// Returns a history in which the webhook `/1` admits the value 5 for `load`, and then this `load` is stored while
    /// the webhook at `path` is configured.
    fn stores(load: &str, path: &str, policy: &str) -> ClusterHistoryBuilder {
        let mut history = ClusterHistoryBuilder::new();
        let data = MapData::from([("port".into(), "5".into())]);
        history.exchanged(Exchanged::Admitted { path: "/1".into(), name: "m".into(), data });
        let webhook = json!({"clientConfig": {"url": format!("https://host:1{path}")}, "failurePolicy": policy});
        let configuration = json!({"metadata": {}, "webhooks": [webhook]});
        history.put("admissionregistration.k8s.io/validatingwebhookconfigurations/c", &configuration.to_string());
        let map = json!({"metadata": {"labels": {REVIEWED_LABEL: "true"}}, "data": {"port": load}});
        history.put("core/configmaps/extensions/m", &map.to_string());
        history
    }

    #[test]
    fn current_webhook_must_have_admitted_the_stored_data() {
        stores("5", "/1", "Fail").passes(check, Guarantee::C59, 1);
        stores("6", "/1", "Ignore").passes(check, Guarantee::C59, 0);
        stores("6", "/1", "Fail").flags(check, "which the webhook /1 never admitted");
        stores("5", "/2", "Fail").flags(check, "which the webhook /2 never admitted");
    }

    #[test]
    fn a_length_may_stay_above_a_new_maximum_but_not_change_there() {
        let ends_with = |last: u64| {
            let mut history = ClusterHistoryBuilder::new();
            for (maximum, length) in [(100, 70), (40, last)] {
                let schema = json!({"properties": {"spec": {"properties": {"length": {"maximum": maximum}}}}});
                let versions = json!([{"name": "v1", "schema": {"openAPIV3Schema": schema}}]);
                let definition = json!({"metadata": {}, "spec": {"versions": versions}}).to_string();
                let boat = json!({"apiVersion": "v1", "metadata": {}, "spec": {"length": length}}).to_string();
                history.put("apiextensions.k8s.io/customresourcedefinitions/boats.sea.example.com", &definition);
                history.put("sea.example.com/boats/marina/a", &boat);
            }
            history
        };
        ends_with(70).passes(check, Guarantee::C59, 1);
        ends_with(40).passes(check, Guarantee::C59, 2);
        ends_with(41).flags(check, "got the length 41 at revision 5; its schema allowed 40");
    }
}
