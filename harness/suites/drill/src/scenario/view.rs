//! The objects of the store, as the observer and the conditions need them.

use crate::input::Condition;
use crate::observer::Observer;
use crate::workload::Kind;
use crate::workload::containers::without_command;
use api::Object;
use api::apps::v1::DaemonSet;
use api::batch::v1::Job;
use api::codec::Decode;
use api::core::v1::{Event, Node, PersistentVolume, PersistentVolumeClaim, Pod, ResourceQuota, Service};
use api::discovery::v1::EndpointSlice;
use api::resource::Kinds;
use api::storage::v1::{StorageClass, VolumeAttachment};
use cel::Program;
use client::{Caches, Change};
use record::Broken;
use serde_json::Value;
use std::collections::BTreeMap;
use std::sync::Arc;

const MS_NS: u64 = 1_000_000;

pub(super) struct View {
    pub caches: Caches,
    /// The workloads and Services of the application, by path.
    objects: BTreeMap<String, Value>,
    conditions: Vec<Watched>,
    has_begun: bool,
}

struct Watched {
    condition: Condition,
    program: Program,
    /// True once the object has existed since the beginning.
    is_judged: bool,
    /// Why it does not hold, with the time in milliseconds: the first time for `always`, the last for `eventually`.
    objection: Option<(u64, String)>,
}

impl View {
    pub(super) fn new(conditions: Vec<Condition>) -> Self {
        let watch = |condition: Condition| {
            let program = condition.compile().expect("it compiled when the file was read");
            Watched { condition, program, is_judged: false, objection: None }
        };
        let conditions = conditions.into_iter().map(watch).collect();
        Self { caches: Caches::new(), objects: BTreeMap::new(), conditions, has_begun: false }
    }

    /// Follows changes of the store. Returns those that the observer has to see.
    pub(super) fn apply(&mut self, stored: &[(&str, Option<&str>)], observer: &mut Observer) -> Vec<Change> {
        let mut changes = Vec::new();
        for &(key, json) in stored {
            let (group, plural, namespace, name) = match key.split('/').collect::<Vec<_>>()[..] {
                [_, _, group, plural, name] => (group, plural, "", name),
                [_, _, group, plural, namespace, name] => (group, plural, namespace, name),
                _ => continue,
            };
            let Some(resource) = Kinds::built_in().find_plural(if group == "core" { "" } else { group }, plural) else {
                continue;
            };
            macro_rules! follow {
                ($($kind:ty),*) => {
                    $(if resource.is::<$kind>() {
                        changes.extend(self.follow::<$kind>(namespace, name, json));
                    })*
                };
            }
            follow!(Pod, Node, Service, EndpointSlice, DaemonSet);
            follow!(StorageClass, PersistentVolume, PersistentVolumeClaim, VolumeAttachment);
            if resource.is::<ResourceQuota>() {
                self.follow::<ResourceQuota>(namespace, name, json);
            }
            // The result of a step's Job outlasts its TTL. A CronJob never stops making progress.
            if resource.is::<Job>()
                && json.is_some()
                && let Some(job) = self.follow::<Job>(namespace, name, json).and_then(|it| it.new::<Job>())
                && job.metadata.owner_references.is_none()
            {
                observer.note_progress();
            }
            if resource.is::<Event>()
                && let Some(change) =
                    self.follow::<Event>(namespace, name, json.filter(|it| it.contains(r#""type":"Warning""#)))
                && let (None, Some(event)) = (change.old::<Event>(), change.new::<Event>())
                && observer.model.workloads.iter().any(|it| it.subject.namespace == namespace)
            {
                let [kind, name, message] = [&event.involved_object.kind, &event.involved_object.name, &event.message]
                    .map(|it| it.as_deref().unwrap_or_default());
                observer.note(None, format!("warning about {kind} {name}: {}", without_command(message)));
            }
            let model = observer.model.clone();
            let is_it = |it: &crate::application::Manifest| {
                it.name() == name && it.namespace() == namespace && *it.kind() == *resource.kind
            };
            let workload = model.workloads.iter().position(|it| it.kind != Kind::Job && is_it(&it.manifest));
            if workload.is_some() || resource.is::<Service>() {
                let object = json.and_then(|json| serde_json::from_str(json).ok());
                let service = model.services.iter().position(|it| is_it(&it.manifest));
                if let Some(subject) = workload.or(service.map(|it| model.workloads.len() + it)) {
                    observer.gone.remove(&subject);
                    observer.gone.extend(json.is_none().then_some(subject));
                }
                self.changed(resource.path(namespace, name), object, workload, observer);
            }
        }
        changes
    }

    fn follow<T: Object + Decode>(&mut self, namespace: &str, name: &str, json: Option<&str>) -> Option<Change> {
        let new = json.and_then(|json| T::from_json(json.as_bytes()).ok()).map(Arc::new);
        let store = self.caches.store_mut::<T>();
        let old = match &new {
            Some(object) => store.put(object.clone()),
            None => store.remove(namespace, name),
        };
        Change::between(old, new)
    }

    fn changed(&mut self, path: String, object: Option<Value>, workload: Option<usize>, observer: &mut Observer) {
        if let Some(index) = workload.filter(|_| self.has_begun) {
            let replicas = match (&object, observer.model.workloads[index].kind) {
                (None, _) => None,
                (Some(_), Kind::Pod) => Some(1),
                (Some(object), _) => object["spec"]["replicas"].as_u64().and_then(|it| it.try_into().ok()),
            };
            replicas.into_iter().for_each(|replicas| observer.resize(index, replicas));
        }
        match object {
            Some(object) => self.objects.insert(path.clone(), object),
            None => self.objects.remove(&path),
        };
        if self.has_begun {
            self.evaluate(observer.now_ms(), |it| it.path == path);
        }
    }

    /// Judges the conditions from now on.
    pub(super) fn begin(&mut self, observer: &Observer) {
        self.has_begun = true;
        self.evaluate(observer.now_ms(), |_| true);
    }

    fn evaluate(&mut self, now_ms: u64, is_affected: impl Fn(&Condition) -> bool) {
        for Watched { condition, program, is_judged, objection } in &mut self.conditions {
            if !is_affected(condition) || (condition.is_always && objection.is_some()) {
                continue;
            }
            let object = self.objects.get(&condition.path);
            *is_judged |= object.is_some();
            let why = match object {
                Some(object) => condition.objection(program, object.clone()),
                None => (*is_judged).then(|| "has no result, since the object is deleted".to_owned()),
            };
            *objection = why.map(|why| (now_ms, why));
        }
    }

    pub(super) fn are_eventual_conditions_true(&self) -> bool {
        self.conditions.iter().all(|it| it.condition.is_always || (it.is_judged && it.objection.is_none()))
    }

    pub(super) fn condition_count(&self) -> usize {
        self.conditions.len()
    }

    /// Returns the conditions that are broken at the end of a trial.
    pub(super) fn broken(&self, end_ms: u64) -> impl Iterator<Item = Broken> {
        self.conditions.iter().filter_map(move |Watched { condition, is_judged, objection, .. }| {
            let never = (!is_judged).then(|| (end_ms, "has no result, since the object never exists".to_owned()));
            let (at_ms, why) = objection.clone().or(never)?;
            let (at_ms, ending) = if condition.is_always { (at_ms, "") } else { (end_ms, " at the end") };
            Some(Broken {
                expectation: format!("{} of {}", condition.title(), condition.subject),
                at_ns: at_ms * MS_NS,
                text: format!("{}: {} {why}{ending}", condition.subject, condition.title()),
            })
        })
    }
}
