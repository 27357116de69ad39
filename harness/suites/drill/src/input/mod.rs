//! Turns manifests, or the objects of a live cluster, into an [`Application`] and its [`Settings`]. Does no I/O.
//!
//! ```text
//! files ──documents──┐                                          settings file ──┐
//!                    ├─▶ select, validate, redact ─▶ Snapshot ─▶ nodes, stand-ins ─▶ Application, Settings
//! kubectl ──cluster──┘                                  └─▶ saved, and read again like any file
//! ```
//!
//! **Invariant:** a saved snapshot gives the same application as its input, so that findings repeat from it
//! (`a_saved_snapshot_gives_the_same_application`).
//!
//! **Invariant:** a snapshot has no value of a Secret, a ConfigMap or an environment variable
//! (`a_snapshot_leaks_nothing`).

mod cluster;
mod documents;
mod nodes;
mod redact;
mod select;
mod settings_file;
mod stand_ins;
mod validate;

use crate::application::{Application, Manifest, Placed};
use crate::settings::{Settings, Timing};
use serde_json::{Value, json};
use settings_file::SettingsFile;
use std::collections::BTreeSet;

/// Limit on the size of all input. Charts with large CustomResourceDefinitions have a fifth of it.
pub const MAX_BYTES: usize = 32 << 20;

/// Limit on nodes. Each has an agent in the one simulation.
pub const MAX_NODES: u32 = 500;

/// Limit on pods. Drills of more would take hours.
const MAX_PODS: u64 = 5_000;

/// Limit on the objects that each run creates: two for each pod.
const MAX_OBJECTS: usize = 10_000;

/// The kinds that pods and workloads depend on, in the order of creation.
const SUPPORTING: [&str; 11] = [
    "Namespace",
    "PriorityClass",
    "RuntimeClass",
    "StorageClass",
    "LimitRange",
    "ResourceQuota",
    "ServiceAccount",
    "PersistentVolume",
    "PersistentVolumeClaim",
    "Service",
    "PodDisruptionBudget",
];

/// The kinds of workloads, in the order of creation: DaemonSets first, because they need room on every node.
const WORKLOADS: [&str; 6] = ["DaemonSet", "Pod", "StatefulSet", "Deployment", "ReplicaSet", "ReplicationController"];

/// The type of a saved snapshot. It is no `List`, so that kubectl cannot apply its redacted objects by mistake.
pub const SNAPSHOT_KIND: &str = "DrillSnapshot";
const SNAPSHOT_VERSION: &str = "seaworthy.io/v1";

/// The content of a file.
#[derive(Clone, Debug)]
pub struct Source {
    /// Its name in messages.
    pub name: String,
    pub bytes: Vec<u8>,
}

/// The options for reading and completing manifests.
#[derive(Clone, Debug, Default)]
pub struct Options {
    pub nodes: Option<u32>,
    pub zones: Option<u32>,
    /// The namespace of objects that name none.
    pub namespace: Option<String>,
    pub settings: Option<Source>,
    /// True if unknown fields are listed as left out instead of refused.
    pub ignore_unknown_fields: bool,
}

/// An error in the input. The message names its location and, where there is one, the remedy.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct InputError(pub String);

impl InputError {
    /// Returns the error for a file that makes the input exceed [`MAX_BYTES`].
    pub fn too_large(file: &str) -> Self {
        Self(format!("{file}: the input exceeds the limit of {} MiB; drill one application at a time", MAX_BYTES >> 20))
    }
}

/// Reads manifests and completes them.
///
/// # Errors
/// Those of [`Snapshot::read`] and [`Snapshot::complete`].
pub fn load(sources: &[Source], options: &Options) -> Result<(Application, Settings), InputError> {
    Snapshot::read(sources, options)?.complete(options)
}

/// The part of the input that drills depend on, without confidential values.
#[derive(Clone, Debug, Default)]
pub struct Snapshot {
    /// Nodes, workloads and their supporting objects.
    objects: Vec<Manifest>,
    placement: Vec<Placed>,
    assumptions: Vec<String>,
}

impl Snapshot {
    /// Reads manifests and saved snapshots.
    ///
    /// # Errors
    /// The input is invalid or too large, or has no workload.
    pub fn read(sources: &[Source], options: &Options) -> Result<Self, InputError> {
        let mut snapshot = Self::default();
        let documents = documents::read(sources, &mut snapshot)?;
        snapshot.select(documents, Vec::new(), options)
    }

    /// Returns the content of a file for [`Snapshot::read`].
    pub fn to_json(&self) -> String {
        let objects: Vec<&Value> = self.objects.iter().map(|manifest| &manifest.object).collect();
        let file = json!({
            "apiVersion": SNAPSHOT_VERSION,
            "kind": SNAPSHOT_KIND,
            "assumptions": self.assumptions,
            "objects": objects,
            "placement": self.placement,
        });
        format!("{file:#}\n")
    }

    /// Adds nodes and stand-ins, and reads the settings file.
    ///
    /// # Errors
    /// The settings are invalid, or there are too many nodes or pods.
    pub fn complete(&self, options: &Options) -> Result<(Application, Settings), InputError> {
        let file = SettingsFile::read(options.settings.as_ref())?;
        let (given, objects): (Vec<_>, Vec<_>) = self.objects.iter().cloned().partition(|it| it.kind() == "Node");
        let settings = file.settings(&objects)?;
        let Timing { start_seconds, shutdown_seconds } = settings.timing;
        let exceptions = if settings.timings.is_empty() { "" } else { ", unless the settings name their workload" };
        let mut assumptions = vec![
            "The application's code does not run, and neither do operators and webhooks.".to_owned(),
            format!("Containers start in {start_seconds} s and shut down in {shutdown_seconds} s{exceptions}."),
        ];
        if settings.expectations.is_empty() && !objects.iter().any(|it| it.kind() == "Service") {
            assumptions.push("Without a Service, no outage fails a drill; set min_ready with --settings.".to_owned());
        }
        let mut application =
            Application { objects, nodes: Vec::new(), placement: self.placement.clone(), assumptions };
        nodes::add(&mut application, &given, &file, options)?;
        check_size(&application)?;
        application.assumptions.extend(self.assumptions.iter().cloned());
        stand_ins::add(&mut application);
        application.objects.sort_by_cached_key(|it| {
            let rank = SUPPORTING.iter().chain(&WORKLOADS).position(|kind| *kind == it.kind());
            (rank, it.namespace().to_owned(), it.name().to_owned())
        });
        Ok((application, settings))
    }
}

fn check_size(application: &Application) -> Result<(), InputError> {
    if let Some(object) = application.objects.get(MAX_OBJECTS) {
        return Err(
            object.error(&format!("there are more than {MAX_OBJECTS} objects; drill one application at a time"))
        );
    }
    let mut pods = 0;
    for workload in application.objects.iter().filter(|it| WORKLOADS.contains(&it.kind())) {
        pods += match workload.kind() {
            "DaemonSet" => application.nodes.len() as u64,
            _ => workload.object["spec"]["replicas"].as_u64().unwrap_or(1),
        };
        if pods > MAX_PODS {
            let why = format!("with it there are {pods} pods, and the limit is {MAX_PODS}; drill fewer replicas");
            return Err(workload.error(&why));
        }
    }
    Ok(())
}

impl Manifest {
    /// Returns an error about this object, with its location in the input.
    pub fn error(&self, why: &str) -> InputError {
        let place = self.origin.as_ref().map(|origin| format!("{origin}: ")).unwrap_or_default();
        InputError(format!("{place}{}: {why}", self.title()))
    }

    fn title(&self) -> String {
        format!("{} {}", self.kind(), self.name())
    }

    fn key(&self) -> Key {
        key(self.kind(), self.namespace(), self.name())
    }

    /// Returns the spec of a pod or of a workload's template, or null.
    fn pod_spec(&self) -> &Value {
        if self.kind() == "Pod" { &self.object["spec"] } else { &self.object["spec"]["template"]["spec"] }
    }

    /// Returns whether the object was read from a cluster.
    fn is_live(&self) -> bool {
        !text(&self.object["metadata"]["uid"]).is_empty()
    }
}

/// Kind, namespace and name.
type Key = [String; 3];

fn key(kind: &str, namespace: &str, name: &str) -> Key {
    [kind, namespace, name].map(str::to_owned)
}

fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}

fn items(value: &Value) -> &[Value] {
    value.as_array().map_or(&[], Vec::as_slice)
}

fn items_mut<'a>(value: &'a mut Value, field: &str) -> impl Iterator<Item = &'a mut Value> + use<'a> {
    value.get_mut(field).and_then(Value::as_array_mut).into_iter().flatten()
}

fn remove(value: &mut Value, fields: &[&str]) {
    if let Some(map) = value.as_object_mut() {
        map.retain(|field, _| !fields.contains(&field.as_str()));
    }
}

/// Returns a sentence that lists names after an introduction, unless there are none.
fn listed(introduction: &str, names: BTreeSet<String>) -> Option<String> {
    (!names.is_empty()).then(|| format!("{introduction}: {}.", Vec::from_iter(names).join(", ")))
}
