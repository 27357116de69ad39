//! C60: no custom object outlives its definition or its namespace, and no two definitions serve one name.

use crate::cluster::documents::{DEFINITIONS, items, text};
use crate::cluster::objects::REGISTRY;
use crate::cluster::workload_facts::{NAMESPACES, namespace_of};
use crate::cluster::{Commit, World};
use crate::findings::Findings;
use record::{Guarantee, Verdict};
use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};

/// Tests each creation of a custom object, each change of a definition, and each removal of a namespace that has had
/// custom objects.
pub(crate) fn check(world: &World<'_>) -> Verdict {
    let mut findings = Findings::of(Guarantee::C60);
    let mut state = State::default();
    for commit in world.commits {
        let Some(judged) = state.apply(commit) else { continue };
        findings.tested(1);
        if let Err(why) = judged {
            findings.violated(commit.at_ns, format!("{} {why}, at revision {}", commit.key, commit.revision));
        }
    }
    findings.verdict()
}

#[derive(Default)]
struct State<'a> {
    /// All definitions that ever existed, by the registry prefix of their objects; `None` for those that are gone.
    definitions: BTreeMap<String, Option<&'a Value>>,
    /// Keys of the existing custom objects, by namespace.
    objects: BTreeMap<&'a str, BTreeSet<&'a str>>,
}

impl<'a> State<'a> {
    /// Applies a commit. Returns `None` if it does not test the guarantee.
    fn apply(&mut self, commit: &'a Commit) -> Option<Result<(), String>> {
        let key = &*commit.key;
        let outlived = |left: Option<&&str>| left.map_or(Ok(()), |left| Err(format!("was removed before {left}")));
        if let Some((plural, group)) = key.strip_prefix(DEFINITIONS).and_then(|name| name.split_once('.')) {
            let (prefix, new) = (format!("{REGISTRY}{group}/{plural}/"), commit.documents().1);
            let judged = match new {
                Some(definition) => self.has_own_names(&prefix, definition),
                None => outlived(self.objects.values().flatten().find(|object| object.starts_with(&prefix))),
            };
            self.definitions.insert(prefix, new);
            return Some(judged);
        }
        if let Some(namespace) = key.strip_prefix(NAMESPACES).filter(|_| commit.removes()) {
            return Some(outlived(self.objects.remove(namespace)?.first()));
        }
        let (_, definition) = self.definitions.iter().find(|(prefix, _)| key.starts_with(*prefix))?;
        let neighbours = self.objects.entry(namespace_of(key).unwrap_or_default()).or_default();
        if commit.new.is_none() {
            neighbours.remove(key);
            return None;
        }
        let is_open = definition.is_some_and(|it| it["metadata"]["deletionTimestamp"].is_null());
        let judged = if is_open { Ok(()) } else { Err("was created after the deletion of its definition".to_owned()) };
        neighbours.insert(key).then_some(judged)
    }

    fn has_own_names(&self, prefix: &str, definition: &Value) -> Result<(), String> {
        let own = accepted_names(definition);
        let others = self.definitions.iter().filter(|(other, _)| *other != prefix).filter_map(|(_, other)| *other);
        for other in others.filter(|other| other["spec"]["group"] == definition["spec"]["group"]) {
            if let Some((_, name)) = accepted_names(other).intersection(&own).next() {
                return Err(format!("got the name {name}, which {} has", text(&other["metadata"]["name"])));
            }
        }
        Ok(())
    }
}

/// Returns the names that a definition serves, each with its category. Names of different categories do not collide.
fn accepted_names(definition: &Value) -> BTreeSet<(&'static str, &str)> {
    let names = &definition["status"]["acceptedNames"];
    let resources = items(&names["shortNames"]).iter().chain([&names["plural"], &names["singular"]]);
    let kinds = [&names["kind"], &names["listKind"]].map(|name| ("kind", text(name)));
    resources.map(|name| ("resource", text(name))).chain(kinds).filter(|(_, name)| !name.is_empty()).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cluster::history_builder::ClusterHistoryBuilder;
    use serde_json::json;

    const BOATS: &str = "apiextensions.k8s.io/customresourcedefinitions/boats.sea.example.com";
    const RAFTS: &str = "apiextensions.k8s.io/customresourcedefinitions/rafts.sea.example.com";
    const BOAT: &str = "sea.example.com/boats/marina/a";
    const MARINA: &str = "core/namespaces/marina";
    const EMPTY: &str = r#"{"metadata":{}}"#;

    fn definition(kind: &str) -> String {
        json!({"metadata": {"name": "first"}, "status": {"acceptedNames": {"kind": kind}}}).to_string()
    }

    fn with_a_boat() -> ClusterHistoryBuilder {
        let mut history = ClusterHistoryBuilder::new();
        history.put(MARINA, EMPTY).put(BOATS, &definition("Boat")).put(BOAT, EMPTY);
        history
    }

    #[test]
    fn objects_are_removed_before_their_definition_and_namespace() {
        with_a_boat().delete(BOAT).delete(BOATS).delete(MARINA).passes(check, Guarantee::C60, 4);
        with_a_boat().delete(BOATS).flags(check, "example.com was removed before /registry/sea.example.com/boats/");
        with_a_boat().delete(MARINA).flags(check, "marina was removed before /registry/sea.example.com/boats/");
    }

    #[test]
    fn a_definition_that_is_being_deleted_gets_no_new_objects() {
        let mut history = with_a_boat();
        history.put(BOATS, r#"{"metadata":{"deletionTimestamp":"2026-01-01T00:00:00Z"}}"#).put(BOAT, EMPTY);
        history.passes(check, Guarantee::C60, 3);
        history.delete(BOAT).put(BOAT, EMPTY).flags(check, "was created after the deletion of its definition");
    }

    #[test]
    fn a_name_is_free_only_after_its_definition_is_gone() {
        with_a_boat().delete(BOAT).delete(BOATS).put(RAFTS, &definition("Boat")).passes(check, Guarantee::C60, 4);
        with_a_boat().put(RAFTS, &definition("Boat")).flags(check, "got the name Boat, which first has");
    }
}
