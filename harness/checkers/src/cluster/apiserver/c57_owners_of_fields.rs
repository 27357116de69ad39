//! C57: `managedFields` lists the true owners of each field. An apply without force changes no field of another
//! manager, and a field is removed when its last applier omits it.

use crate::cluster::World;
use crate::cluster::documents::{data, map_name};
use crate::findings::Findings;
use record::{CONTESTED_MAP, Exchanged, Guarantee, ManagedWrite, MapData, MapOwners, SCALERS, Verdict, WriteMode};
use std::collections::BTreeMap;

pub(crate) fn check(world: &World<'_>) -> Verdict {
    let mut findings = Findings::of(Guarantee::C57);
    contested_map(world, &mut findings);
    contested_replicas(world, &mut findings);
    findings.verdict()
}

/// Checks that `spec.replicas` is owned only by the manager that wrote its current value.
fn contested_replicas(world: &World<'_>, findings: &mut Findings) {
    for exchange in &world.record.cluster.exchanges {
        let Exchanged::Scaled { replicas, owners } = &exchange.content else { continue };
        let writer = (0..).zip(SCALERS).find(|(value, _)| value == replicas).map(|(_, manager)| manager);
        findings.tested(1);
        if writer.is_none() || !owners.iter().eq(writer) {
            let text = format!(
                "managedFields names the owners {owners:?} of {replicas} replicas that {} wrote",
                writer.unwrap_or("nobody")
            );
            findings.violated(exchange.at_ns, text);
        }
    }
}

/// Replays the writes of the contested ConfigMap in store order, and compares each result with the stored data and with
/// the owners in the response. Stops at the first difference, because all later ones follow from it.
fn contested_map(world: &World<'_>, findings: &mut Findings) {
    let mut sent: BTreeMap<(&str, &str), &ManagedWrite> = BTreeMap::new();
    for exchange in &world.record.cluster.exchanges {
        if let Exchanged::Managed(write) = &exchange.content
            && let Some(serial) = write.data.get(&write.manager)
        {
            sent.insert((&write.manager, serial), write);
        }
    }
    let mut model = Model::default();
    for commit in world.commits.iter().filter(|commit| map_name(&commit.key) == Some(CONTESTED_MAP)) {
        let stored = commit.documents().1.map(data).unwrap_or_default();
        let mut changed = stored.iter().filter(|(key, value)| model.data.get(*key) != Some(value));
        let write = changed.find_map(|(key, value)| sent.get(&(key.as_str(), value.as_str())));
        findings.tested(1);
        let judged = write.ok_or_else(|| format!("no manager sent {stored:?}")).and_then(|it| model.judge(it, &stored));
        if let Err(why) = judged {
            findings.violated(commit.at_ns, format!("{} at revision {}: {why}", commit.key, commit.revision));
            break;
        }
    }
}

/// The expected state of the ConfigMap under the rules of server-side apply.
#[derive(Default)]
struct Model {
    data: MapData,
    owners: MapOwners,
}

impl Model {
    fn judge(&mut self, write: &ManagedWrite, stored: &MapData) -> Result<(), String> {
        self.perform(write)?;
        let ManagedWrite { manager, mode, data, owners } = write;
        if self.data != *stored {
            return Err(format!("{mode:?} of {data:?} by {manager} stored {stored:?} instead of {:?}", self.data));
        }
        match owners.as_ref().filter(|owners| **owners != self.owners) {
            Some(named) => Err(format!("managedFields names the owners {named:?} instead of {:?}", self.owners)),
            None => Ok(()),
        }
    }

    fn perform(&mut self, ManagedWrite { manager, mode, data, .. }: &ManagedWrite) -> Result<(), String> {
        let applies = *mode != WriteMode::MergePatch;
        if applies {
            self.owners.values_mut().for_each(|owners| drop(owners.take(manager)));
        }
        for (key, value) in data {
            let changes = self.data.insert(key.clone(), value.clone()).as_ref() != Some(value);
            let owners = self.owners.entry(key.clone()).or_default();
            if changes {
                if *mode == WriteMode::Apply && !owners.is_empty() {
                    return Err(format!("{manager} changed {key} without force, although {owners:?} owned it"));
                }
                owners.clear();
            }
            if !value.is_empty() && (applies || changes) {
                owners.insert(manager.clone());
            }
        }
        self.owners.retain(|_, owners| !owners.is_empty());
        self.data.retain(|key, _| self.owners.contains_key(key));
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cluster::history_builder::ClusterHistoryBuilder;
    use WriteMode::{Apply, ForcedApply, MergePatch};
    use serde_json::json;

    /// Parses `a=1 b=2`.
    fn pairs(text: &str) -> MapData {
        text.split(' ').filter_map(|pair| pair.split_once('=')).map(|(key, value)| (key.into(), value.into())).collect()
    }

    /// Returns a history of writes, each with the data that was sent and stored, and the owners in the response, if
    /// any. The first key that is sent names the manager.
    fn history(writes: &[(WriteMode, &str, &str, &str)]) -> ClusterHistoryBuilder {
        let mut history = ClusterHistoryBuilder::new();
        for (mode, sent, stored, owners) in writes {
            let owners = pairs(owners).into_iter().map(|(key, all)| (key, all.chars().map(String::from).collect()));
            let owners = Some(owners.collect::<MapOwners>()).filter(|owners| !owners.is_empty());
            let write = ManagedWrite { manager: sent[..1].to_owned(), mode: *mode, data: pairs(sent), owners };
            let map = json!({"metadata": {}, "data": pairs(stored)}).to_string();
            history.put("core/configmaps/extensions/contested", &map).exchanged(Exchanged::Managed(write));
        }
        history
    }

    const FIRST: (WriteMode, &str, &str, &str) = (Apply, "x=1 a=0", "x=1 a=0", "x=x a=x");

    #[test]
    fn fields_are_shared_taken_and_given_up() {
        history(&[
            FIRST,
            (Apply, "y=1 a=0 b=0", "x=1 y=1 a=0 b=0", "x=x y=y a=xy b=y"),
            (Apply, "x=2", "x=2 y=1 a=0 b=0", ""),
            (ForcedApply, "x=3 b=1", "x=3 y=1 a=0 b=1", "x=x y=y a=y b=x"),
            (Apply, "y=2", "x=3 y=2 b=1", "x=x y=y b=x"),
            (MergePatch, "z=1 a=1 b=1", "x=3 y=2 z=1 a=1 b=1", "x=x y=y z=z a=z b=x"),
            (MergePatch, "z=2 b=", "x=3 y=2 z=2 a=1", "x=x y=y z=z a=z"),
        ])
        .passes(check, Guarantee::C57, 7);
    }

    #[test]
    fn replicas_belong_to_the_manager_that_wrote_them() {
        let answered = |replicas, owners: &[&str]| {
            let mut history = ClusterHistoryBuilder::new();
            history.exchanged(Exchanged::Scaled { replicas, owners: owners.iter().map(|it| (*it).into()).collect() });
            history
        };
        answered(0, &["helm"]).passes(check, Guarantee::C57, 1);
        answered(1, &["autoscaler"]).passes(check, Guarantee::C57, 1);
        answered(1, &["helm"]).flags(check, "of 1 replicas that autoscaler wrote");
        answered(1, &["autoscaler", "helm"]).flags(check, "of 1 replicas that autoscaler wrote");
        answered(2, &[]).flags(check, "that nobody wrote");
    }

    #[test]
    fn a_field_that_is_taken_without_force_is_flagged() {
        history(&[FIRST, (Apply, "y=1 a=1", "x=1 y=1 a=1", "")]).flags(check, "y changed a without force");
    }

    #[test]
    fn a_field_that_stays_after_it_was_given_up_is_flagged() {
        history(&[FIRST, (Apply, "x=2", "x=2 a=0", "")]).flags(check, r#"instead of {"x": "2"}"#);
    }

    #[test]
    fn an_owner_that_stays_after_it_lost_its_field_is_flagged() {
        history(&[FIRST, (ForcedApply, "y=1 a=1", "x=1 y=1 a=1", "x=x y=y a=xy")]).flags(check, "names the owners");
    }
}
