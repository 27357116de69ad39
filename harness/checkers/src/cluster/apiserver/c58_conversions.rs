//! C58: conversions are lossless. A `Boat`, the custom kind of trials, keeps the length that its writer set, both in
//! the store and in the version that a client requests.

use crate::cluster::World;
use crate::cluster::documents::{is_boat, length, text};
use crate::findings::Findings;
use record::{CUSTOM_GROUP, Exchanged, Guarantee, SENT_LENGTH, Verdict};
use serde_json::Value;
use std::collections::BTreeMap;

/// Checks each `Boat` that is stored or returned by the API.
pub(crate) fn check(world: &World<'_>) -> Verdict {
    let mut findings = Findings::of(Guarantee::C58);
    let mut stored = BTreeMap::new();
    for commit in world.commits.iter().filter(|commit| is_boat(&commit.key)) {
        let Some(boat) = commit.documents().1 else { continue };
        stored.insert(commit.revision.to_string(), length(boat));
        findings.tested(1);
        if let Some(loss) = describe_loss(boat) {
            findings
                .violated(commit.at_ns, format!("{} was stored at revision {} {loss}", commit.key, commit.revision));
        }
    }
    for exchange in &world.record.cluster.exchanges {
        let Exchanged::Boat { version, object } = &exchange.content else { continue };
        let boat: Value = serde_json::from_str(object).unwrap_or_default();
        let (name, answered) = (text(&boat["metadata"]["name"]), text(&boat["apiVersion"]));
        findings.tested(1);
        let other_version = (answered != format!("{CUSTOM_GROUP}/{version}")).then(|| format!("in {answered}"));
        let other_length = stored.get(text(&boat["metadata"]["resourceVersion"])).filter(|it| **it != length(&boat));
        let other_length =
            other_length.map(|it| format!("with the spec {}; the store has the length {it:?}", boat["spec"]));
        if let Some(wrong) = other_version.or_else(|| describe_loss(&boat)).or(other_length) {
            findings.violated(exchange.at_ns, format!("a request in {version} was answered with {name} {wrong}"));
        }
    }
    findings.verdict()
}

/// Describes a `Boat` that does not have the length that was sent.
fn describe_loss(boat: &Value) -> Option<String> {
    let sent = text(&boat["metadata"]["annotations"][SENT_LENGTH]);
    let is_kept = length(boat).is_some_and(|length| length.to_string() == sent);
    (!is_kept)
        .then(|| format!("with the spec {} in {}, although its length is {sent}", boat["spec"], boat["apiVersion"]))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cluster::history_builder::ClusterHistoryBuilder;
    use serde_json::json;

    fn boat(version: &str, spec: &Value) -> String {
        let metadata = json!({"name": "a", "resourceVersion": "2", "annotations": {SENT_LENGTH: "7"}});
        json!({"apiVersion": format!("{CUSTOM_GROUP}/{version}"), "metadata": metadata, "spec": spec}).to_string()
    }

    /// Returns the history of a `Boat` that is stored, and then read in `v2`.
    fn history(stored: &str, answered: &str) -> ClusterHistoryBuilder {
        let mut history = ClusterHistoryBuilder::new();
        history.put("sea.example.com/boats/marina/a", stored);
        history.exchanged(Exchanged::Boat { version: "v2".into(), object: answered.into() });
        history
    }

    #[test]
    fn a_length_moves_to_its_place_in_each_version() {
        let (old, new) = (boat("v1", &json!({"length": 7})), boat("v2", &json!({"hull": {"length": 7}})));
        history(&old, &new).passes(check, Guarantee::C58, 2);
        history(&old, &old).flags(check, "a request in v2 was answered with a in sea.example.com/v1");
        history(&old, &boat("v2", &json!({"hull": {"length": 8}}))).flags(check, "although its length is 7");
        history(&old, &new.replace('7', "8")).flags(check, "the store has the length Some(7)");
        history(&boat("v1", &json!({})), &new).flags(check, "was stored at revision 2 with the spec {}");
    }
}
