//! The ReplicaSets of a Deployment: finds the one with the current template, creates new ones, and keeps revisions and
//! annotations. Upstream's `deployment_util`.

use super::spec::Wanted;
use crate::name;
use crate::replicaset::Replicated;
use api::apps::v1::{Deployment, ReplicaSet, ReplicaSetSpec};
use api::codec::Encode;
use api::core::v1::PodTemplateSpec;
use api::{ObjectExt, ObjectMeta};
use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::sync::Arc;

/// Label that tells the pods of a Deployment's ReplicaSets apart.
pub const HASH_LABEL: &str = "pod-template-hash";
/// Annotation with the revision of the template, from 1.
pub const REVISION: &str = "deployment.kubernetes.io/revision";
/// Annotation with the revisions that a ReplicaSet had before a rollback gave it a new one.
const REVISION_HISTORY: &str = "deployment.kubernetes.io/revision-history";
/// Annotation with the number of pods that the Deployment wanted when the ReplicaSet was last scaled.
const DESIRED_REPLICAS: &str = "deployment.kubernetes.io/desired-replicas";
/// Annotation with the number of pods that the Deployment could have then, with its surge.
const MAX_REPLICAS: &str = "deployment.kubernetes.io/max-replicas";

/// Annotations that are not copied from a Deployment to its sets.
const OWN_ANNOTATIONS: &[&str] = &[
    "kubectl.kubernetes.io/last-applied-configuration",
    REVISION,
    REVISION_HISTORY,
    DESIRED_REPLICAS,
    MAX_REPLICAS,
    "deprecated.deployment.rollback.to",
];

/// Length limit of the revision history. Upstream's number, far below the size limit of annotations.
const MAX_HISTORY_LENGTH: usize = 2000;

/// Length limit of a name, which is a DNS subdomain.
const MAX_NAME_LENGTH: usize = 253;

/// Length of the hash in a ReplicaSet's name: the longest that upstream's can get.
const HASH_LENGTH: usize = 10;

/// A ReplicaSet with its planned size.
#[derive(Clone, Debug)]
pub struct Set {
    /// The ReplicaSet as it was read.
    pub set: Arc<ReplicaSet>,
    /// Its number of replicas after this plan.
    pub replicas: i32,
    /// True if this plan has decided on its size, so that its annotations need an update, too.
    pub decided: bool,
}

impl Set {
    /// Creates an entry that keeps the ReplicaSet's size.
    pub fn new(set: Arc<ReplicaSet>) -> Self {
        Self { replicas: set.replicas(), set, decided: false }
    }

    /// Sets a new size, or confirms the current one.
    pub fn scale(&mut self, replicas: i32) {
        self.replicas = replicas.max(0);
        self.decided = true;
    }

    /// Returns whether the planned size is above zero.
    pub fn is_active(&self) -> bool {
        self.replicas > 0
    }

    /// Returns whether the status reflects the spec. Until then the ReplicaSet may create pods, or have some that are
    /// not cached yet.
    pub fn is_observed(&self) -> bool {
        self.set.counts().observed_generation >= self.set.generation()
    }

    /// Returns the number of pods that can be counted on, which is at most the planned size: available pods beyond it
    /// are about to be deleted. Upstream counts them, and can scale down twice for the same surplus.
    pub fn available(&self) -> i32 {
        self.set.counts().available.min(self.replicas)
    }

    /// Returns the number of pods that the Deployment wanted when this ReplicaSet was last scaled.
    pub fn desired(&self) -> Option<i32> {
        number(&self.set, DESIRED_REPLICAS)
    }

    /// Returns the number of pods that the Deployment could have, with its surge, when this ReplicaSet was last scaled.
    pub fn max_replicas(&self) -> Option<i32> {
        number(&self.set, MAX_REPLICAS)
    }

    /// Returns the ReplicaSet with its new size and annotations, or `None` if nothing changes.
    pub fn changed(&self, wanted: &Wanted) -> Option<ReplicaSet> {
        if !self.decided {
            return None;
        }
        let mut set = ReplicaSet::clone(&self.set);
        set.spec.replicas = Some(self.replicas);
        let annotated = annotate_size(&mut set, wanted);
        (annotated || self.replicas != self.set.replicas()).then_some(set)
    }
}

fn number(set: &ReplicaSet, annotation: &str) -> Option<i32> {
    set.annotations().get(annotation)?.parse().ok()
}

/// Returns a sort key by age, as in upstream's `ReplicaSetsByCreationTimestamp`.
pub fn age(set: &ReplicaSet) -> (api::Timestamp, String) {
    (set.created(), set.name().to_owned())
}

/// Sorts ReplicaSets by size, largest first. Those of the same size are sorted by age.
pub fn by_size(sets: &mut [&mut Set], newer_first: bool) {
    sets.sort_by(|a, b| {
        let ages = age(&a.set).cmp(&age(&b.set));
        b.replicas.cmp(&a.replicas).then(if newer_first { ages.reverse() } else { ages })
    });
}

/// Returns the revision of a ReplicaSet, or 0 if it has none.
pub fn revision(set: &ReplicaSet) -> i64 {
    set.annotations().get(REVISION).and_then(|text| text.parse().ok()).unwrap_or(0)
}

/// Separates the ReplicaSet with the Deployment's template from the old ones, which are returned oldest first. If
/// several have the template, which happens after upgrades, the oldest is the new one.
pub fn divide(sets: &[Arc<ReplicaSet>], template: &PodTemplateSpec) -> (Option<Set>, Vec<Set>) {
    let mut sets: Vec<&Arc<ReplicaSet>> = sets.iter().collect();
    sets.sort_by_cached_key(|set| age(set));
    let wanted = without_hash(template);
    let find = |same: fn(&PodTemplateSpec, &PodTemplateSpec) -> bool| {
        sets.iter().position(|set| set.template().is_some_and(|template| same(&without_hash(template), &wanted)))
    };
    // An exact match first: sets from before an upgrade can differ in nothing but a field that has a default by now.
    let place = find(PartialEq::eq).or_else(|| find(api::kinds::same_template));
    let new = place.map(|place| Set::new(sets.remove(place).clone()));
    (new, sets.into_iter().cloned().map(Set::new).collect())
}

/// Returns a template without its hash label, in a normal form for comparison. Empty labels become absent, and equal
/// quantities are written alike, so that `1Gi` equals `1073741824`.
fn without_hash(template: &PodTemplateSpec) -> PodTemplateSpec {
    let mut template = template.clone();
    api::kinds::write_amounts_alike(&mut template);
    let metadata = template.metadata.get_or_insert_default();
    if let Some(labels) = &mut metadata.labels {
        labels.remove(HASH_LABEL);
    }
    metadata.labels.take_if(|labels| labels.is_empty());
    metadata.annotations.take_if(|annotations| annotations.is_empty());
    metadata.creation_timestamp = None;
    template
}

/// Returns the hash of a template, which differs for each count of collisions.
pub fn hash(template: &PodTemplateSpec, collisions: Option<i32>) -> String {
    let json = without_hash(template).to_json_string();
    let collisions = collisions.map(|count| count.to_string()).unwrap_or_default();
    name::encode(name::hash(&[&json, &collisions]), HASH_LENGTH)
}

/// Creates the ReplicaSet for the Deployment's template.
pub fn make(deployment: &Deployment, wanted: &Wanted, hash: &str, old: &[Set]) -> ReplicaSet {
    let with_hash = |labels: Option<&BTreeMap<String, String>>| {
        let mut labels = labels.cloned().unwrap_or_default();
        labels.insert(HASH_LABEL.to_owned(), hash.to_owned());
        Some(labels)
    };
    let mut template = wanted.template.clone();
    let metadata = template.metadata.get_or_insert_default();
    metadata.labels = with_hash(metadata.labels.as_ref());
    let mut selector = deployment.spec.as_ref().map(|spec| spec.selector.clone()).unwrap_or_default();
    selector.match_labels = with_hash(selector.match_labels.as_ref());
    let mut set = ReplicaSet {
        metadata: ObjectMeta {
            name: Some(set_name(deployment, hash)),
            namespace: Some(deployment.namespace().to_owned()),
            labels: metadata.labels.clone(),
            owner_references: Some(vec![deployment.controller_ref()]),
            ..ObjectMeta::default()
        },
        spec: ReplicaSetSpec {
            replicas: Some(0),
            min_ready_seconds: wanted.min_ready_seconds,
            selector,
            template: Some(template),
        },
        status: None,
    };
    annotate(&mut set, deployment, next_revision(old));
    annotate_size(&mut set, wanted);
    set
}

/// Returns the name of the ReplicaSet with this hash. A Deployment's name that is too long is cut, as upstream does.
pub fn set_name(deployment: &Deployment, hash: &str) -> String {
    let name = deployment.name();
    let end = name.floor_char_boundary(MAX_NAME_LENGTH - 1 - hash.len());
    format!("{}-{hash}", &name[..end])
}

/// Returns the lowest revision that the new ReplicaSet may have.
pub fn next_revision(old: &[Set]) -> i64 {
    old.iter().map(|old| revision(&old.set)).max().unwrap_or(0).saturating_add(1)
}

/// Copies annotations, revision and `minReadySeconds` from the Deployment to the ReplicaSet of its template. Returns
/// `None` if they are the same already.
pub fn refreshed(new: &Set, deployment: &Deployment, wanted: &Wanted, old: &[Set]) -> Option<ReplicaSet> {
    let mut set = ReplicaSet::clone(&new.set);
    let mut changed = annotate(&mut set, deployment, next_revision(old));
    let spec = &mut set.spec;
    if spec.min_ready_seconds.unwrap_or(0) != wanted.min_ready_seconds.unwrap_or(0) {
        spec.min_ready_seconds = wanted.min_ready_seconds;
        changed = true;
    }
    changed.then_some(set)
}

/// Copies the Deployment's annotations and raises the revision to `least`. A former revision goes into the history: a
/// rollback has brought the ReplicaSet back. Returns whether anything changed.
fn annotate(set: &mut ReplicaSet, deployment: &Deployment, least: i64) -> bool {
    let annotations = set.metadata.annotations.get_or_insert_default();
    let mut changed = false;
    for (key, value) in deployment.annotations() {
        if !OWN_ANNOTATIONS.contains(&key.as_str()) && annotations.get(key) != Some(value) {
            annotations.insert(key.clone(), value.clone());
            changed = true;
        }
    }
    let before = annotations.get(REVISION).cloned().unwrap_or_default();
    let number = if before.is_empty() { Ok(0) } else { before.parse::<i64>() };
    // An unparsable revision is left unchanged, as upstream.
    let Ok(number) = number else { return changed };
    if number >= least {
        return changed;
    }
    annotations.insert(REVISION.to_owned(), least.to_string());
    if !before.is_empty() {
        mark::sometimes!("an old template of a deployment comes back");
        let history = annotations.entry(REVISION_HISTORY.to_owned()).or_default();
        *history = append_revision(history, &before);
    }
    true
}

/// Appends a revision to `history` and drops the oldest ones if it gets too long.
fn append_revision(history: &str, revision: &str) -> String {
    let mut revisions: Vec<&str> = history.split(',').filter(|text| !text.is_empty()).collect();
    revisions.push(revision);
    let mut length = revisions.iter().map(|text| text.len() + 1).sum::<usize>() - 1;
    let mut start = 0;
    while length > MAX_HISTORY_LENGTH && start + 1 < revisions.len() {
        length -= revisions[start].len() + 1;
        start += 1;
    }
    revisions[start..].join(",")
}

/// Records in annotations the size of the Deployment for which the ReplicaSet is scaled.
fn annotate_size(set: &mut ReplicaSet, wanted: &Wanted) -> bool {
    let annotations = set.metadata.annotations.get_or_insert_default();
    let mut changed = false;
    for (key, number) in
        [(DESIRED_REPLICAS, wanted.replicas), (MAX_REPLICAS, wanted.replicas.saturating_add(wanted.max_surge()))]
    {
        let text = number.to_string();
        if annotations.get(key) != Some(&text) {
            annotations.insert(key.to_owned(), text);
            changed = true;
        }
    }
    changed
}

/// Returns the old ReplicaSets beyond the history limit, lowest revision first. Skips those that may still have pods.
pub fn surplus(old: &[Set], limit: Option<usize>) -> Vec<&Set> {
    let Some(limit) = limit else { return Vec::new() };
    let mut alive: Vec<&Set> = old.iter().filter(|old| !old.set.is_terminating()).collect();
    let count = alive.len().saturating_sub(limit);
    alive.sort_by_cached_key(|old| (revision(&old.set), age(&old.set)));
    alive.truncate(count);
    alive.retain(|old| {
        old.is_observed()
            && old.set.counts().replicas == 0
            && old.set.replicas() == 0
            && old.replicas == 0
            && !old.decided
    });
    alive
}

/// Returns the newest ReplicaSet.
pub fn newest(sets: &mut [Set]) -> Option<&mut Set> {
    sets.iter_mut().min_by_key(|set| Reverse(age(&set.set)))
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    fn template(memory: &str) -> PodTemplateSpec {
        let container = json!({"name": "c", "resources": {"requests": {"memory": memory}}});
        serde_json::from_value(json!({"spec": {"containers": [container]}})).expect("a template")
    }

    #[test]
    fn an_equivalent_quantity_is_not_a_new_template() {
        let set = ReplicaSet {
            spec: ReplicaSetSpec { template: Some(template("1Gi")), ..ReplicaSetSpec::default() },
            ..ReplicaSet::default()
        };
        assert!(divide(&[Arc::new(set.clone())], &template("1073741824")).0.is_some());
        assert!(divide(&[Arc::new(set)], &template("1G")).0.is_none());
    }

    #[test]
    fn a_long_deployment_name_gives_valid_set_names() {
        let metadata = ObjectMeta { name: Some("d".repeat(250)), ..ObjectMeta::default() };
        let name = set_name(&Deployment { metadata, ..Deployment::default() }, "abcdefghij");
        assert!(name.len() == MAX_NAME_LENGTH && name.ends_with("d-abcdefghij"), "{name}");
    }
}
