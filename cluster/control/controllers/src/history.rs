//! The templates that a StatefulSet or DaemonSet has had, as ControllerRevisions. `kubectl rollout history` lists them,
//! and `kubectl rollout undo` restores one.

use crate::fields::label;
use crate::{lag, name, owner};
use api::apps::v1::ControllerRevision;
use api::core::v1::{Pod, PodTemplateSpec};
use api::meta::v1::LabelSelector;
use api::{Object, ObjectExt, revision, selector};
use client::{Caches, Plan, Write};
use std::sync::Arc;

/// Label that names the revision of a pod.
pub(crate) const REVISION_LABEL: &str = "controller-revision-hash";
/// Length of a hash, the longest of upstream's.
const HASH_LENGTH: usize = 10;
/// Length limit of the owner's part in the name of a revision, as upstream.
const PREFIX_LENGTH: usize = 223;
/// Default of `revisionHistoryLimit`.
const DEFAULT_HISTORY_LIMIT: usize = 10;

/// The fields of an owner that its history depends on.
pub(crate) struct Templated<'a> {
    pub selector: &'a LabelSelector,
    pub template: &'a PodTemplateSpec,
    pub collisions: i32,
    /// Label in which revisions carry their hash.
    pub hash_label: &'static str,
}

/// The revisions of an owner.
pub(crate) struct History {
    /// The revision of the current template.
    pub latest: Arc<ControllerRevision>,
    /// All others, oldest first.
    pub older: Vec<Arc<ControllerRevision>>,
    /// The number of name collisions, for the owner's status.
    pub collisions: i32,
    /// Writes that have to succeed before a pod refers to `latest`.
    pub writes: Vec<Write>,
}

impl History {
    /// Finds the revisions of an owner, and plans to give that of its template the highest number.
    pub(crate) fn of<O: Object>(caches: &Caches, owner: &O, of: &Templated<'_>) -> Self {
        let selects = |revision: &ControllerRevision| selector::matches(of.selector, revision.labels());
        let owner::Claims { own: mut older, mut writes } = owner::claim(caches, owner, |_| true, selects);
        older.sort_by_key(|revision| (revision.revision, revision.created()));
        let next = older.last().and_then(|last| last.revision).unwrap_or(0).saturating_add(1);
        let is_present = |other: &Arc<ControllerRevision>| {
            revision::template(other).is_some_and(|other| api::kinds::same_template(&other, of.template))
        };
        let mut collisions = of.collisions;
        let latest = if let Some(place) = older.iter().rposition(is_present) {
            let latest = older.remove(place);
            if place < older.len() {
                mark::sometimes!("a template is rolled back to an older revision");
                writes.push(Write::update(&ControllerRevision { revision: Some(next), ..(*latest).clone() }));
            }
            latest
        } else {
            loop {
                let new = new_revision(owner, of, next, collisions);
                match caches.get::<ControllerRevision>(owner.namespace(), new.name()) {
                    None => {
                        writes.push(Write::create(&new));
                        break Arc::new(new);
                    }
                    // It belongs to a deleted owner of the same name, and will be orphaned or collected.
                    Some(taken) if is_present(taken) && taken.controller().is_none_or(|it| it.kind == O::KIND) => {
                        break Arc::clone(taken);
                    }
                    Some(_) => collisions = collisions.wrapping_add(1),
                }
            }
        };
        if owner.is_terminating() {
            writes.clear();
        }
        Self { latest, older, collisions, writes }
    }

    /// Returns a plan that waits if the writes are based on a cache that is older than the owner. They could assign a
    /// revision number twice.
    pub(crate) fn await_cache<O: Object>(&self, caches: &Caches, owner: &O) -> Option<Plan> {
        lag::catch_up::<ControllerRevision>(caches, owner.metadata()).filter(|_| !self.writes.is_empty())
    }

    /// Deletes the oldest unused revisions, so that `limit` of them remain. A negative limit keeps all.
    pub(crate) fn truncate(&self, limit: Option<i32>, is_used: impl Fn(&ControllerRevision) -> bool) -> Vec<Write> {
        let unused = self.older.iter().rev().filter(|revision| !revision.is_terminating() && !is_used(revision));
        unused
            .skip(limit.map_or(DEFAULT_HISTORY_LIMIT, |limit| usize::try_from(limit).unwrap_or(usize::MAX)))
            .map(|revision| Write::delete(&**revision))
            .collect()
    }
}

/// Returns the revision in a pod's labels.
pub(crate) fn revision_of(pod: &Pod) -> &str {
    pod.labels().get(REVISION_LABEL).map_or("", String::as_str)
}

fn new_revision<O: Object>(owner: &O, of: &Templated<'_>, number: i64, collisions: i32) -> ControllerRevision {
    let data = revision::data(of.template);
    let hash = name::encode(name::hash(&[&data.0.to_string(), &collisions.to_string()]), HASH_LENGTH);
    let prefix = &owner.name()[..owner.name().floor_char_boundary(PREFIX_LENGTH)];
    let mut metadata = owner::dependent(owner, format!("{prefix}-{hash}"), of.template.metadata.as_ref());
    metadata.annotations.clone_from(&owner.metadata().annotations);
    label(&mut metadata, of.hash_label, hash);
    ControllerRevision { metadata, data, revision: Some(number) }
}
