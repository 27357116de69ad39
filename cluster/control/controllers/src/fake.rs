//! A minimal API server over [`Caches`], for tests. It performs plans as the real one would, so that a test can apply
//! them until they are empty.

use api::core::v1::{Pod, PodCondition, PodStatus};
use api::patch::merge;
use api::resource::{Resource, Subresource};
use api::{Object, ObjectExt, Time, Timestamp};
use api::{kinds, schema};
use client::{Caches, Controller, Key, Now, Plan, Verb, Write};
use serde_json::{Value, json};
use std::sync::Arc;
use std::time::Duration;

/// The fake server: all stored objects, and the revision of the last change.
pub(crate) struct Fake {
    pub caches: Caches,
    pub revision: i64,
    pub now: Timestamp,
    /// Reason and message of the events of all plans that were performed.
    pub events: Vec<String>,
}

macro_rules! perform_any {
    ([$($kind:ty),*], $fake:ident, $write:ident) => {
        $(if $write.resource.is::<$kind>() {
            return $fake.perform_on::<$kind>($write);
        })*
    };
}

macro_rules! advance_every {
    ([$($kind:ty),*], $fake:ident) => { $( $fake.caches.store_mut::<$kind>().seen($fake.revision); )* };
}

/// Limit on plans that [`Fake::settle`] applies. Plans that are not empty by then never will be.
const MAX_STEPS: usize = 100;

impl Fake {
    pub(crate) fn new() -> Self {
        let mut fake = Self { caches: Caches::new(), revision: 1, now: at(0), events: Vec::new() };
        fake.advance();
        fake
    }

    /// Stores an object as it is, with a new version, and with a UID made from its name if it has none.
    pub(crate) fn put<T: Object>(&mut self, mut object: T) -> Arc<T> {
        self.revision += 1;
        let uid = format!("{}-{}", object.name(), self.revision);
        let metadata = object.metadata_mut();
        metadata.resource_version = Some(self.revision.to_string());
        metadata.uid.get_or_insert(uid);
        let object = Arc::new(object);
        self.caches.store_mut::<T>().put(object.clone());
        self.advance();
        object
    }

    /// Stores a new object with its creation time and first generation, but without defaults or validation.
    pub(crate) fn add<T: Object>(&mut self, mut object: T) {
        object.metadata_mut().creation_timestamp = Some(Time(self.now));
        object.metadata_mut().generation = Some(1);
        self.put(object);
    }

    /// Creates an object as a user would, with defaults and validation, in the namespace `d` if it has one.
    pub(crate) fn create<T: Object>(&mut self, name: &str, mut fields: Value) {
        let metadata = json!({
            "name": name,
            "namespace": key::<T>(name).namespace,
            "uid": name,
            "creationTimestamp": Time(self.now),
        });
        merge(&mut fields, json!({"metadata": metadata}));
        let decoded = schema::decode(schema::find_or_custom(&T::resource().type_name), fields).unwrap().value;
        self.put(decode::<T>(&kinds::prepare_create(T::resource(), decoded).unwrap().to_string()).unwrap());
    }

    /// Returns an object that [`Fake::create`] or a controller has created, or null.
    pub(crate) fn read<T: Object>(&self, name: &str) -> Value {
        self.caches.get::<T>(&key::<T>(name).namespace, name).map_or(Value::Null, |object| json!(**object))
    }

    /// Merges a patch into such an object.
    pub(crate) fn patch<T: Object>(&mut self, name: &str, patch: &Value) {
        let mut object = self.read::<T>(name);
        merge(&mut object, patch.clone());
        self.put(decode::<T>(&object.to_string()).unwrap());
    }

    /// Returns the names of all objects of a kind.
    pub(crate) fn names<T: Object>(&self) -> Vec<String> {
        self.caches.all::<T>().map(|object| object.name().to_owned()).collect()
    }

    /// Returns the time, as controllers get it.
    pub(crate) fn clocks(&self) -> Now {
        both_clocks(self.now)
    }

    /// Advances the clock.
    pub(crate) fn wait(&mut self, seconds: u64) {
        self.now += Duration::from_secs(seconds);
    }

    /// Returns the plan of a controller for an object.
    pub(crate) fn plan<T: Object>(&self, controller: &mut dyn Controller, name: &str) -> Plan {
        controller.reconcile(&self.caches, &key::<T>(name), self.clocks())
    }

    /// Applies a controller's plans for an object until one is empty. Returns the pod creates and deletes, as `+a -b`.
    pub(crate) fn run<T: Object>(&mut self, controller: &mut dyn Controller, name: &str) -> String {
        let log = self.settle(|caches, now| controller.reconcile(caches, &key::<T>(name), both_clocks(now)));
        let log = log.replace("create pods d/", "+").replace("delete pods d/", "-");
        log.lines().filter(|line| line.starts_with(['+', '-']) && *line != "--").collect::<Vec<_>>().join(" ")
    }

    /// Simulates the nodes: removes deleted pods, and makes others ready unless their image is `broken`.
    pub(crate) fn run_pods(&mut self) {
        for pod in self.caches.all::<Pod>().cloned().collect::<Vec<_>>() {
            let ready = json!({"type": "Ready", "status": "True", "lastTransitionTime": Time(self.now)});
            if pod.is_terminating() {
                self.remove::<Pod>(pod.namespace(), pod.name());
            } else if pod.spec.as_ref().unwrap().containers[0].image.as_deref() == Some("broken") {
                self.patch::<Pod>(pod.name(), &json!({"status": {"phase": "Pending"}}));
            } else if pod.status.as_ref().is_none_or(|status| status.conditions.is_none()) {
                self.patch::<Pod>(
                    pod.name(),
                    &json!({"status": {"phase": "Running", "startTime": Time(self.now), "conditions": [ready]}}),
                );
            }
        }
    }

    /// Takes a pod in the namespace `default` one step further: binds and starts it, makes it ready, or removes it.
    pub(crate) fn advance_pod(&mut self, name: &str) {
        let mut pod = Pod::clone(self.caches.get::<Pod>("default", name).unwrap());
        if pod.is_terminating() {
            self.remove::<Pod>("default", name);
        } else if crate::pod::node(&pod).is_empty() {
            pod.spec.get_or_insert_default().node_name = Some(format!("node-{}", self.revision % 3));
            pod.status = Some(PodStatus { phase: Some("Running".to_owned()), ..PodStatus::default() });
            self.put(pod);
        } else if !crate::pod::is_ready(&pod) {
            pod.status.get_or_insert_default().conditions = Some(vec![PodCondition {
                type_: "Ready".to_owned(),
                status: "True".to_owned(),
                last_transition_time: Some(Time(self.now)),
                ..PodCondition::default()
            }]);
            self.put(pod);
        }
    }

    /// Changes an existing object.
    pub(crate) fn change<T: Object>(&mut self, namespace: &str, name: &str, change: impl FnOnce(&mut T)) {
        let mut object = T::clone(self.caches.get::<T>(namespace, name).expect("there is such an object"));
        change(&mut object);
        self.put(object);
    }

    /// Changes an object in the namespace `default` as a user would: a change of its spec increases its generation.
    pub(crate) fn edit<T: Object>(&mut self, name: &str, edit: impl FnOnce(&mut T)) {
        let stored = self.caches.get::<T>("default", name).expect("there is such an object");
        let mut object = T::clone(stored);
        edit(&mut object);
        let object = with_generation(&**stored, object);
        self.put(object);
    }

    /// Removes an object, ignoring its finalizers.
    pub(crate) fn remove<T: Object>(&mut self, namespace: &str, name: &str) {
        self.revision += 1;
        self.caches.store_mut::<T>().remove(namespace, name);
        self.advance();
    }

    /// Sets the cache of a kind back to before its first object, until the next change.
    pub(crate) fn lag<T: Object>(&mut self) {
        *self.caches.store_mut::<T>() = client::cache::Store::default();
    }

    fn advance(&mut self) {
        let fake = &mut *self;
        api::with_every_kind!(advance_every, fake);
    }

    /// Performs the writes in order. On failure, returns the write at which it stopped.
    pub(crate) fn perform(&mut self, plan: &Plan) -> Result<(), String> {
        plan.writes.iter().try_for_each(|write| self.write(write).map_err(|error| format!("{write}: {error}")))?;
        self.events.extend(plan.seen.iter().chain(&plan.notes).map(|note| format!("{} {}", note.reason, note.message)));
        Ok(())
    }

    /// Applies plans until one is empty. Returns the writes, a line each, with `--` between plans.
    pub(crate) fn settle(&mut self, mut plan: impl FnMut(&Caches, Timestamp) -> Plan) -> String {
        let mut log = Vec::new();
        for _ in 0..MAX_STEPS {
            let next = plan(&self.caches, self.now);
            let again = plan(&self.caches, self.now);
            assert_eq!(next.writes, again.writes, "equal views give equal plans");
            if next.is_empty() {
                return log.join("\n");
            }
            if !log.is_empty() {
                log.push("--".to_owned());
            }
            log.extend(next.writes.iter().map(ToString::to_string));
            self.perform(&next).expect("no write of a plan on current knowledge fails");
        }
        panic!("plans do not come to an end:\n{}", log.join("\n"));
    }

    /// Performs a single write.
    pub(crate) fn write(&mut self, write: &Write) -> Result<(), String> {
        let found = |it: &client::Premise| self.caches.metadata_of(&it.resource, &it.namespace, &it.name);
        if !write.premises.iter().all(|premise| premise.holds(found(premise))) {
            return Err("Conflict: premise".to_owned());
        }
        let fake = self;
        api::with_every_kind!(perform_any, fake, write);
        Err(format!("{} is not served", write.resource.kind))
    }

    fn perform_on<T: Object>(&mut self, write: &Write) -> Result<(), String> {
        let stored = self.caches.get::<T>(&write.namespace, &write.name).cloned();
        match &write.verb {
            Verb::Create { body, .. } => {
                if stored.is_some() {
                    return Err("AlreadyExists".to_owned());
                }
                self.add(decode::<T>(body)?);
            }
            Verb::Update { body, subresource } => {
                let stored = stored.ok_or("NotFound")?;
                let sent: Value = serde_json::from_str(body).map_err(|error| error.to_string())?;
                precondition(&*stored, &sent)?;
                let mut object = sent.clone();
                if *subresource == Some(Subresource::Status) {
                    object = serde_json::to_value(&*stored).expect("it was decoded from JSON");
                    object["status"] = sent["status"].clone();
                }
                self.keep(with_generation(&*stored, decode::<T>(&object.to_string())?));
            }
            Verb::Patch { body, .. } => {
                let stored = stored.ok_or("NotFound")?;
                let patch: Value = serde_json::from_str(body).map_err(|error| error.to_string())?;
                precondition(&*stored, &patch)?;
                let mut object = serde_json::to_value(&*stored).expect("it was decoded from JSON");
                merge(&mut object, patch);
                self.keep(decode::<T>(&object.to_string())?);
            }
            Verb::Delete { uid, resource_version, grace_s, propagation } => {
                let Some(stored) = stored else { return Ok(()) };
                if uid.as_deref().is_some_and(|uid| uid != stored.uid()) {
                    return Err("Conflict: UID".to_owned());
                }
                if resource_version.as_deref().is_some_and(|version| version != stored.resource_version()) {
                    return Err("Conflict: resourceVersion".to_owned());
                }
                self.delete(T::clone(&stored), *grace_s, propagation.map(client::Propagation::name));
            }
            Verb::CreateSubresource { .. } => return Err("not served by the fake".to_owned()),
        }
        Ok(())
    }

    /// Deletes an object as the API server does: a pod waits for its kubelet, and finalizers delay the removal.
    fn delete<T: Object>(&mut self, mut object: T, grace_s: Option<i64>, propagation: Option<&str>) {
        let resource: &Resource = T::resource();
        let graceful = resource.kind == "Pod" && grace_s != Some(0);
        let finalizers = object.metadata_mut().finalizers.get_or_insert_default();
        let policy = match propagation {
            Some("Orphan") => Some("orphan"),
            Some("Foreground") => Some("foregroundDeletion"),
            _ => None,
        };
        if propagation == Some("Background") {
            finalizers.retain(|it| it != "orphan" && it != "foregroundDeletion");
        }
        if let Some(policy) = policy
            && !finalizers.iter().any(|finalizer| finalizer == policy)
        {
            finalizers.push(policy.to_owned());
        }
        if !graceful && finalizers.is_empty() {
            let (namespace, name) = (object.namespace().to_owned(), object.name().to_owned());
            self.remove::<T>(&namespace, &name);
            return;
        }
        object.metadata_mut().deletion_timestamp.get_or_insert(Time(self.now));
        self.put(object);
    }

    /// Stores the changed object, or removes it if it is being deleted and has no finalizer left.
    fn keep<T: Object>(&mut self, object: T) {
        let held = object.metadata().finalizers.as_ref().is_some_and(|finalizers| !finalizers.is_empty());
        if object.is_terminating() && !held && T::KIND != "Pod" && T::KIND != "Namespace" {
            let (namespace, name) = (object.namespace().to_owned(), object.name().to_owned());
            self.remove::<T>(&namespace, &name);
        } else {
            self.put(object);
        }
    }
}

fn key<T: Object>(name: &str) -> Key {
    Key::new(if T::resource().namespaced { "d" } else { "" }, name)
}

/// Returns the time of a second, counted from the start of every test.
pub(crate) fn at(second: i64) -> Timestamp {
    Timestamp::from_second(1_000_000 + second).unwrap()
}

pub(crate) fn both_clocks(wall: Timestamp) -> Now {
    Now { wall, monotonic: wall.as_duration().unsigned_abs() }
}

/// Returns a workload whose pods have this image, with further `fields` in its spec.
pub(crate) fn workload(image: &str, fields: &Value) -> Value {
    let template =
        json!({"metadata": {"labels": {"app": "a"}}, "spec": {"containers": [{"name": "c", "image": image}]}});
    let mut spec = json!({"selector": {"matchLabels": {"app": "a"}}, "template": template});
    merge(&mut spec, fields.clone());
    json!({"spec": spec})
}

/// Returns a patch that changes the image of a [`workload`].
pub(crate) fn with_image(image: &str) -> Value {
    workload(image, &json!({}))
}

/// Returns the changed object, with the next generation if its spec has changed.
fn with_generation<T: Object>(stored: &T, mut changed: T) -> T {
    if json!(changed)["spec"] != json!(stored)["spec"] {
        changed.metadata_mut().generation = Some(stored.generation() + 1);
    }
    changed
}

fn decode<T: Object>(body: &str) -> Result<T, String> {
    serde_json::from_str(body).map_err(|error| error.to_string())
}

fn precondition<T: Object>(stored: &T, sent: &Value) -> Result<(), String> {
    for (field, is) in [("uid", stored.uid()), ("resourceVersion", stored.resource_version())] {
        match sent["metadata"][field].as_str() {
            Some(wanted) if wanted != is => return Err(format!("Conflict: {field}")),
            Some(_) | None => {}
        }
    }
    Ok(())
}

/// Pseudorandom numbers that are the same in every run.
pub(crate) struct Draws(pub u64);

impl Draws {
    /// Returns a number below `bound`.
    pub(crate) fn below(&mut self, bound: usize) -> usize {
        self.0 += 1;
        (crate::name::hash(&[&self.0.to_string()]) % bound as u64) as usize
    }
}
