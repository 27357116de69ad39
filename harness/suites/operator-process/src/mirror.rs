//! A copy of the cluster's objects, kept from the changes of its store.
//!
//! Unlike watches, the store shows every kind in one order, and needs no conversion webhook.

use crate::setup::Setup;
use api::resource::Kinds;
use operator_checks::names::{Names, metadata, title};
use operator_checks::state::{changed_fields, has_built_in_controller, is_bookkeeping, is_derived, is_leader_lock};
use operator_checks::steps::kinds_with;
use operator_checks::{DEFINITION, State};
use roles::{CONTROLLERS, SCHEDULER};
use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use store::EventKind;
use store::server::Local;

const REGISTRY: &str = "/registry/";

/// Maximum number of creations and commands that are remembered of one step. Only an endless loop has more.
const MAX_EVENTS: usize = 2_000;

/// Returns the key of an object in the store.
pub fn key(group: &str, plural: &str, namespace: &str, name: &str) -> String {
    let group = if group.is_empty() { "core" } else { group };
    let slash = if namespace.is_empty() { "" } else { "/" };
    format!("{REGISTRY}{group}/{plural}/{namespace}{slash}{name}")
}

/// Parses a stored object: a byte that names the format, JSON, and managed fields after a line feed.
pub fn decode(value: &[u8]) -> Value {
    let json = value.get(1..).and_then(|rest| rest.split(|byte| *byte == b'\n').next());
    json.and_then(|json| serde_json::from_slice(json).ok()).unwrap_or_default()
}

/// The objects of a cluster, and their history since the operator started.
pub struct Mirror {
    store: Local,
    setup: Arc<Setup>,
    revision: i64,
    objects: BTreeMap<String, Value>,
    kinds: Kinds,
    /// Number of the current step; `None` until the operator starts.
    step: Option<usize>,
    /// Keys of the objects that have changed. The others are equal in all runs.
    touched: BTreeSet<String>,
    /// The state at the last comparison, and the events since then.
    previous: State,
    created: Vec<Value>,
    commands: BTreeSet<(String, String)>,
    /// Number of refusals of each write since the last change, by title and description.
    pub refusals: BTreeMap<(String, String), u32>,
    /// The past versions of each object by title: the last revision of each, and the step that ended it.
    past_versions: BTreeMap<String, Vec<(i64, usize)>>,
    /// The changes since [`Mirror::take_change`].
    change: Option<Changes>,
}

/// Changes that the user does not ignore.
#[derive(Default)]
pub struct Changes {
    /// A description of the last one.
    pub last: String,
    /// The values of `--ignore` that exclude them.
    pub rules: BTreeSet<String>,
}

impl Mirror {
    /// Creates an empty mirror of `store`.
    pub fn new(store: Local, setup: Arc<Setup>) -> Self {
        Self {
            store,
            setup,
            revision: 0,
            objects: BTreeMap::new(),
            kinds: Kinds::built_in().clone(),
            step: None,
            touched: BTreeSet::new(),
            previous: State::default(),
            created: Vec::new(),
            commands: BTreeSet::new(),
            refusals: BTreeMap::new(),
            past_versions: BTreeMap::new(),
            change: None,
        }
    }

    /// Applies the store's new changes, and returns its revision.
    pub fn update(&mut self) -> i64 {
        for (revision, events) in self.store.changes(self.revision + 1, usize::MAX) {
            self.revision = revision;
            for event in events {
                let key = String::from_utf8_lossy(&event.kv.key).into_owned();
                if key.starts_with(REGISTRY) && key.split('/').nth(3) != Some("events") {
                    self.apply(key, (event.kind == EventKind::Put).then(|| decode(&event.kv.value)));
                }
            }
        }
        self.revision
    }

    fn apply(&mut self, key: String, new: Option<Value>) {
        let old = self.objects.remove(&key);
        let Some(object) = new.as_ref().or(old.as_ref()) else { return };
        let is_definition = object["kind"] == DEFINITION;
        // The nodes belong to the testbed.
        if let Some(step) = self.step.filter(|_| !is_bookkeeping(object) && object["kind"] != "Node") {
            let kind = object["kind"].as_str().unwrap_or_default();
            let title = title(kind, metadata(object, "namespace"), metadata(object, "name"));
            let (fields, is_new_version) = match (&old, &new) {
                (Some(old), Some(new)) => {
                    let generation = &new["metadata"]["generation"];
                    (changed_fields(old, new), generation.is_null() || *generation != old["metadata"]["generation"])
                }
                _ => (vec![String::new()], true),
            };
            for field in fields.iter().rev().filter(|field| !self.setup.ignores(&title, field)) {
                self.refusals.clear();
                let change = self.change.get_or_insert_default();
                change.last = if field.is_empty() { title.clone() } else { format!("{field} of {title}") };
                change.rules.insert(match (field.as_str(), metadata(object, "generateName")) {
                    ("", "") => format!("{kind}/{}", metadata(object, "name")),
                    ("", prefix) => format!("{kind}/{prefix}*"),
                    _ => format!("{kind}:{field}"),
                });
            }
            if is_new_version {
                self.past_versions.entry(title).or_default().push((self.revision - 1, step));
            }
            if old.is_none() && self.created.len() < MAX_EVENTS {
                self.created.push(object.clone());
            }
            self.touched.insert(key.clone());
        }
        self.objects.extend(new.map(|object| (key, object)));
        if is_definition {
            self.kinds = kinds_with(self.of_kind(DEFINITION));
        }
    }

    /// Attributes all later changes to this step.
    pub fn begin_step(&mut self, step: usize) {
        self.update();
        self.step = Some(step);
    }

    /// Returns the current step; 0 is the operator's start.
    pub fn step(&self) -> usize {
        self.step.unwrap_or(0)
    }

    /// Returns the changes since the previous call, unless the user ignores all of them.
    pub fn take_change(&mut self) -> Option<Changes> {
        self.update();
        self.change.take()
    }

    /// Records a command in a pod. Only its first run in a step is a change, so that polling does not prevent rest.
    pub fn add_command(&mut self, pod: String, command: &str) {
        let command = self.names().mask(command);
        let is_ignored = self.setup.ignores(&pod, &format!("exec[{command}]"));
        if self.commands.len() < MAX_EVENTS && !is_ignored && self.commands.insert((pod.clone(), command)) {
            let change = self.change.get_or_insert_default();
            change.last = format!("the commands in {pod}");
            change.rules.insert("Pod:exec".to_owned());
        }
    }

    /// Records that the API server has refused a write.
    pub fn add_refusal(&mut self, title: String, write: String) {
        if self.refusals.len() < MAX_EVENTS && !self.setup.ignores(&title, "retries") {
            *self.refusals.entry((title, write)).or_default() += 1;
        }
    }

    /// Returns the kinds that the cluster serves.
    pub fn kinds(&self) -> &Kinds {
        &self.kinds
    }

    /// Returns the object with this key in the store.
    pub fn get(&self, key: &str) -> Option<&Value> {
        self.objects.get(key)
    }

    /// Returns the object with this title, in which no part is replaced.
    pub fn find(&self, wanted: &str) -> Option<&Value> {
        let (kind, _) = wanted.split_once(' ')?;
        self.of_kind(kind).find(|it| title(kind, metadata(it, "namespace"), metadata(it, "name")) == wanted)
    }

    /// Returns all objects of a kind.
    pub fn of_kind<'a>(&'a self, kind: &str) -> impl Iterator<Item = &'a Value> {
        self.objects.values().filter(move |object| object["kind"] == kind)
    }

    /// Returns the locks of leader election, except those of the cluster's own components.
    pub fn leader_locks(&self) -> impl Iterator<Item = &Value> {
        let is_own = |lock: &Value| {
            metadata(lock, "namespace") == "kube-node-lease"
                || [CONTROLLERS, SCHEDULER].contains(&metadata(lock, "name"))
        };
        self.objects.values().filter(move |object| is_leader_lock(object) && !is_own(object))
    }

    /// Returns the stable names of the objects that have changed during the run.
    pub fn names(&self) -> Names<'_> {
        Names::new(self.touched_objects())
    }

    fn touched_objects(&self) -> impl Iterator<Item = &Value> {
        self.touched.iter().filter_map(|key| self.objects.get(key))
    }

    /// Returns the last revisions of an object's versions that ended in this step or the previous one, newest first.
    pub fn recent_versions(&self, title: &str) -> Vec<i64> {
        let versions = self.past_versions.get(title).into_iter().flatten().rev();
        versions.filter(|(_, step)| step + 1 >= self.step()).map(|(revision, _)| *revision).collect()
    }

    /// Returns whether a node is about to start or stop a pod.
    pub fn has_pods_in_transition(&self) -> bool {
        let is_scheduled = |pod: &&Value| pod["spec"].get("nodeName").is_some();
        let mut pods = self.of_kind("Pod").filter(is_scheduled);
        pods.any(|pod| pod["status"]["phase"] == "Pending" || pod["metadata"].get("deletionTimestamp").is_some())
    }

    /// Returns the state that is compared with the calm runs.
    pub fn state(&self) -> State {
        let objects: Vec<&Value> = self.touched_objects().collect();
        State::new(&objects, &self.created.iter().collect::<Vec<_>>(), self.commands.clone(), &self.previous)
    }

    /// Returns the state, and counts events from now on.
    pub fn checkpoint(&mut self) -> State {
        self.previous = self.state();
        self.previous.refusals = std::mem::take(&mut self.refusals).into_keys().collect();
        self.created.clear();
        self.commands.clear();
        self.previous.clone()
    }

    /// Returns the built-in objects that the steps and the operator have made, without ties to this cluster. Returns
    /// nothing while there are no pods.
    pub fn application(&self) -> Vec<Value> {
        if !self.touched_objects().any(|object| object["kind"] == "Pod") {
            return Vec::new();
        }
        let is_wanted = |object: &&Value| {
            let is_built_in = Kinds::built_in().stored().any(|it| object["apiVersion"] == it.api_version());
            is_built_in && !is_derived(object) && !has_built_in_controller(object) && object["kind"] != "StorageClass"
        };
        let detach = |object: &Value| {
            let mut object = object.clone();
            for (parent, fields) in [
                ("", &["status"][..]),
                ("/metadata", &["uid", "ownerReferences", "finalizers", "annotations"]),
                ("/spec", &["nodeName", "volumeName", "clusterIPs"]),
            ] {
                if let Some(parent) = object.pointer_mut(parent).and_then(Value::as_object_mut) {
                    parent.retain(|name, value| {
                        !fields.contains(&name.as_str()) && (name != "clusterIP" || *value == "None")
                    });
                }
            }
            object
        };
        self.touched_objects().filter(is_wanted).map(detach).collect()
    }
}
