//! C64: a container sees a complete version of each ConfigMap and Secret that is not older than its pod, and its files
//! never revert to an older version.

use crate::cluster::World;
use crate::cluster::documents::{data, source_key};
use crate::findings::Findings;
use api::ByteString;
use faults::Ns;
use record::{Guarantee, MapData, Reading, Source, Verdict};
use serde::Deserialize;
use serde_json::Value;
use std::collections::BTreeMap;

/// A state of a ConfigMap or Secret.
pub(crate) struct SourceVersion {
    /// The content, as a [`Reading`] has it.
    pub(crate) data: MapData,
    /// Earliest time at which it can have been stored.
    since_ns: Ns,
    /// Revision at which it was changed or deleted.
    ended: Option<i64>,
    /// Time at which it was seen to be stored, and at which it was seen to end.
    pub(crate) from_ns: Ns,
    pub(crate) until_ns: Ns,
}

/// Compares each reading with the versions in the store. Each version has unique content, which identifies it.
pub(crate) fn check(world: &World<'_>) -> Verdict {
    let mut findings = Findings::of(Guarantee::C64);
    if world.record.cluster.readings.is_empty() {
        return findings.verdict();
    }
    let born: BTreeMap<&str, i64> = world.lives.iter().map(|life| (life.uid, life.born().revision)).collect();
    let versions = BTreeMap::from(Source::ALL.map(|source| (source, versions(world, source))));
    let mut last = BTreeMap::new();
    for Reading { at_ns, pod_uid, source, is_environment, data } in &world.record.cluster.readings {
        findings.tested(1);
        let mut violated = |why: &str| {
            let place = if *is_environment { "environment" } else { "volume" };
            findings.violated(*at_ns, format!("the {place} of pod {pod_uid} has {data:?} of {}, {why}", source.name()));
        };
        let mut stored = versions[source].iter().enumerate().filter(|(_, version)| version.since_ns <= *at_ns);
        let Some((index, version)) = stored.rfind(|(_, version)| version.data == *data) else {
            violated("which is no version of it");
            continue;
        };
        if version.ended.zip(born.get(pod_uid.as_str())).is_some_and(|(ended, born)| ended < *born) {
            violated("which was replaced before the pod was created");
        } else if !is_environment && last.insert((pod_uid, source), index).is_some_and(|before| before > index) {
            violated("which is older than what it had before");
        }
    }
    findings.verdict()
}

/// Returns the versions of a source, in order.
pub(crate) fn versions(world: &World<'_>, source: Source) -> Vec<SourceVersion> {
    let history = world.timeline.history(&source_key(source));
    let version = |index: usize| {
        let (commit, next) = (history[index], history.get(index + 1));
        let object = commit.documents().1?;
        Some(SourceVersion {
            data: if source == Source::Password { secret_data(object) } else { data(object) },
            since_ns: commit.since_ns,
            ended: next.map(|next| next.revision),
            from_ns: commit.at_ns,
            until_ns: next.map_or(world.record.ended_ns, |next| next.at_ns),
        })
    };
    (0..history.len()).filter_map(version).collect()
}

fn secret_data(secret: &Value) -> MapData {
    let data = BTreeMap::<String, ByteString>::deserialize(&secret["data"]).unwrap_or_default();
    data.into_iter().map(|(key, bytes)| (key, bytes.0.escape_ascii().to_string())).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cluster::history_builder::{ClusterHistoryBuilder, pod};

    /// Returns a history in which a pod is created between the versions 2 and 3 of the settings, and then reads these.
    fn reading(values: &[&str]) -> ClusterHistoryBuilder {
        let mut history = ClusterHistoryBuilder::new();
        history.settings("1").settings("2").put("core/pods/default/a", &pod("a", "a", "", "")).settings("3");
        for value in values {
            history.reads("a", Source::Settings, value);
        }
        history
    }

    #[test]
    fn versions_from_the_creation_of_the_pod_on_are_legal() {
        reading(&["2", "3"]).passes(check, Guarantee::C64, 2);
    }

    #[test]
    fn old_and_unknown_content_is_flagged() {
        reading(&["1"]).flags(check, "replaced before the pod was created");
        reading(&["3", "2"]).flags(check, "older than what it had before");
        reading(&["4"]).at(9).settings("4").flags(check, "no version of it");
    }

    #[test]
    fn a_secret_is_compared_decoded() {
        let mut history = ClusterHistoryBuilder::new();
        history.put("core/secrets/fleet/password", r#"{"metadata":{},"data":{"key":"Yf8="}}"#);
        history.reads("a", Source::Password, r"a\xff").passes(check, Guarantee::C64, 1);
    }
}
