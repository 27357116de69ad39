//! Finds the objects that Helm's hooks leave absent while pods need them, or destroy in each upgrade.

use super::mistakes::{is_drilled, needs};
use super::{Key, items};
use crate::application::{Manifest, Mistake};
use crate::hooks::{self, Hook, INSTALL, ROLLBACK, Step, UPGRADE};
use crate::outcome::{Subject, Violation, Weakness};
use std::collections::{BTreeMap, BTreeSet};

/// The objects of a release at one time.
#[derive(Default)]
struct Cluster {
    present: BTreeSet<Key>,
    /// Each with the event at which it was deleted last.
    deleted: BTreeMap<Key, &'static str>,
    /// The Jobs and Pods that have started without something that they need.
    unmet: Vec<(Subject, Key, &'static str)>,
}

impl Cluster {
    fn run_hooks(&mut self, objects: &[&Manifest], event: &'static str) {
        for step in hooks::steps(objects.iter().copied(), event) {
            match step {
                Step::Delete(manifest) => {
                    self.deleted.extend(self.present.take(&manifest.key()).map(|key| (key, event)));
                }
                Step::Create(manifest) => {
                    let is_awaited = Hook::of(manifest).is_some_and(|hook| hook.is_awaited);
                    let absent = needs(manifest).into_iter().filter(|it| is_awaited && !self.present.contains(it));
                    self.unmet.extend(absent.map(|key| (manifest.subject(), key, event)));
                    self.present.insert(manifest.key());
                }
            }
        }
    }
}

/// Returns the mistakes in an installation, an upgrade and a rollback of one rendering.
pub(super) fn find(objects: &[&Manifest]) -> Vec<Mistake> {
    let mut cluster = Cluster::default();
    // One text for each workload and object, from the earliest event.
    let mut texts = BTreeMap::new();
    for [before, after] in [INSTALL, UPGRADE, ROLLBACK] {
        cluster.run_hooks(objects, before);
        cluster.present.extend(ordinary(objects));
        cluster.run_hooks(objects, after);
        for (subject, key, event) in std::mem::take(&mut cluster.unmet) {
            // Anything that Helm has not created by now is expected from elsewhere.
            if cluster.present.contains(&key) || cluster.deleted.contains_key(&key) {
                let [kind, _, name] = &key;
                let text = format!("they need {kind} {name}, which does not exist when Helm runs this {event} hook");
                texts.entry((subject, key)).or_insert(text);
            }
        }
        for workload in objects.iter().filter(|it| is_drilled(it)) {
            for key in needs(workload).into_iter().filter(|it| !cluster.present.contains(it)) {
                let Some(event) = cluster.deleted.get(&key) else { continue };
                let [kind, _, name] = &key;
                let text =
                    format!("they need {kind} {name}, a {event} hook that Helm deletes at once (hook-succeeded)");
                texts.entry((workload.subject(), key)).or_insert(text);
            }
        }
    }
    let absent = texts.into_iter().map(|((subject, _), text)| mistake(subject, Violation::CannotStart, text));
    absent.chain(objects.iter().filter_map(|it| of_repetition(it, objects))).collect()
}

/// Returns the ordinary objects that pre-upgrade hooks need, and that the old release therefore must have had.
pub(super) fn needed_before_upgrade(objects: &[&Manifest]) -> BTreeSet<(Subject, Key)> {
    let mut cluster = Cluster::default();
    cluster.run_hooks(objects, UPGRADE[0]);
    let ordinary: BTreeSet<Key> = ordinary(objects).collect();
    cluster
        .unmet
        .into_iter()
        .map(|(subject, key, _)| (subject, key))
        .filter(|(_, key)| ordinary.contains(key))
        .collect()
}

fn ordinary(objects: &[&Manifest]) -> impl Iterator<Item = Key> {
    objects.iter().filter(|it| !hooks::is_hook(it)).map(|it| it.key())
}

/// Returns the harm that an upgrade does by running a hook again.
fn of_repetition(manifest: &Manifest, objects: &[&Manifest]) -> Option<Mistake> {
    let hook = Hook::of(manifest).filter(|hook| hook.runs_in(UPGRADE) && !hook.is_deleted_after)?;
    let title = manifest.title();
    let spec = &manifest.object["spec"];
    let workloads = || objects.iter().filter(|it| is_drilled(it));
    let recreated = |effect| format!("{title} is a hook, so Helm deletes it in each upgrade, {effect}");
    match manifest.kind() {
        // A name that ends in a digit probably has the revision in it.
        _ if !hook.is_deleted_before => {
            let stays = spec["ttlSecondsAfterFinished"].is_null() && !title.ends_with(|it: char| it.is_ascii_digit());
            let text = format!("hook {title} lacks before-hook-creation, so Helm 3 fails when it creates it again");
            stays.then(|| mistake(manifest.subject(), Violation::Suspect, text))
        }
        _ if !hook.is_lasting() => None,
        "Namespace" => {
            let inhabitant = workloads().find(|it| it.namespace() == manifest.name())?;
            Some(mistake(inhabitant.subject(), Violation::UpgradeRefused, recreated("with everything in it")))
        }
        "PersistentVolumeClaim" => {
            let user = workloads().find(|it| needs(it).contains(&manifest.key()))?;
            Some(mistake(user.subject(), Violation::UpgradeRefused, recreated("with its data, once no pod uses it")))
        }
        // Only an account with a role is taken to call the API.
        "ServiceAccount" => {
            let mut bound = objects.iter().flat_map(|it| items(&it.object["subjects"]));
            bound.find(|it| it["kind"] == "ServiceAccount" && it["name"] == manifest.name())?;
            let user = workloads().find(|it| needs(it).contains(&manifest.key()))?;
            Some(mistake(user.subject(), Violation::Suspect, recreated("and running pods lose access to the API")))
        }
        "Service" if spec["clusterIP"].is_null() && spec["type"] != "ExternalName" => {
            Some(mistake(manifest.subject(), Violation::Suspect, recreated("and its address changes")))
        }
        _ => None,
    }
}

fn mistake(subject: Subject, violation: Violation, text: String) -> Mistake {
    Mistake { subject, violation, weakness: Weakness::Hook, text, is_of_upgrade: false }
}
