//! Turns manifests, or the objects of a live cluster, into an [`Application`] and its [`Settings`]. Does no I/O.
//!
//! ```text
//! files ──documents──┐                                           settings file ──┐
//!                    ├─▶ custom, select, validate, redact ─▶ Snapshot ─▶ nodes, stand-ins ─▶ Application, Settings
//! kubectl ──cluster──┘                                          └─▶ saved, and read again like any file
//! ```
//!
//! **Invariant:** a saved snapshot gives the same application as its input, so that findings repeat from it
//! (`a_saved_snapshot_gives_the_same_application`).
//!
//! **Invariant:** unless code runs, a snapshot has no value of a Secret, a ConfigMap or an environment variable
//! (`a_snapshot_leaks_nothing`).

mod baseline;
mod cluster;
mod code;
mod conditions;
mod custom;
mod derive;
mod documents;
mod gateways;
mod guesses;
mod lifetimes;
mod mistakes;
mod nodes;
mod operator_pods;
mod redact;
mod scenario;
mod select;
mod settings_file;
mod stand_ins;
mod validate;
mod ways;

pub use baseline::read_baseline;
pub use code::function_of;
pub use scenario::{ReadFiles, read_scenario};

pub(crate) use conditions::Condition;
pub(crate) use custom::{DEPLOYMENT_HASH_LABEL, ROLLOUT_HASH_LABEL, rename_label_key};
pub(crate) use scenario::{Input, Operation};
pub(crate) use stand_ins::missing_configuration;

use crate::application::{Application, Manifest, Mistake, Placed};
use crate::hooks;
use crate::outcome::Unjudged;
use crate::settings::{Settings, Timing};
use serde_json::{Value, json};
use settings_file::SettingsFile;
use std::collections::{BTreeMap, BTreeSet};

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

/// The kinds that are created after the workloads.
const FOLLOWING: [&str; 3] = ["Job", "CronJob", "HorizontalPodAutoscaler"];

/// The kinds that only scenarios create, since only their requests travel through the network. Drills check [`ways`].
const OF_REQUESTS: [&str; 2] = ["NetworkPolicy", "Ingress"];

/// The kinds whose values only code reads.
const CONFIGURATION: [&str; 2] = ["ConfigMap", "Secret"];

/// The kinds that only scenarios create, since only their steps and their code can depend on them.
const RIGHTS: [&str; 4] = ["ClusterRole", "ClusterRoleBinding", "Role", "RoleBinding"];

/// Webhooks are created last, since they could refuse the pods that serve them.
pub(crate) const WEBHOOKS: [&str; 2] = ["MutatingWebhookConfiguration", "ValidatingWebhookConfiguration"];

/// The port that the API server calls unless a webhook names another.
pub(crate) const WEBHOOK_PORT: u64 = 443;

const DEFINITION: &str = "CustomResourceDefinition";

/// The annotation of a pod template that differs from the old rendering's. Redaction may remove the difference itself.
const TEMPLATE_CHANGED: &str = "drill.seaworthy.io/changed";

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
    /// True if warnings fail the run, whatever the settings file says.
    pub strict: bool,
    /// True for a scenario. It has no flags, and names nodes and zones as the reports of trials do: `n1` and `z1`.
    pub is_scenario: bool,
    /// The images for which a test has functions. `None` if no code runs.
    pub functions: Option<Vec<String>>,
    /// Set for the objects after a step: the kind, namespace and name of all that the installation assumed to exist.
    /// No other configuration, Service of a webhook or target of an autoscaler is assumed then.
    pub assumed: Option<BTreeSet<[String; 3]>>,
}

impl Options {
    /// Returns the name of a node that the settings do not name. Numbers count from 1.
    fn node_name(&self, number: usize) -> String {
        if self.is_scenario { format!("n{number}") } else { format!("node-{number}") }
    }

    /// Returns names for zones that nothing else names. They begin with `stem`, unless that is empty.
    fn zone_names<'a>(&'a self, stem: &'a str) -> impl Iterator<Item = String> + 'a {
        let is_short = self.is_scenario && stem.is_empty();
        (1..)
            .zip('a'..='z')
            .map(move |(number, letter)| if is_short { format!("z{number}") } else { format!("{stem}{letter}") })
    }

    fn default_namespace(&self) -> &str {
        self.namespace.as_deref().unwrap_or("default")
    }

    fn namespace_of<'a>(&'a self, manifest: &'a Manifest) -> &'a str {
        if manifest.namespace().is_empty() { self.default_namespace() } else { manifest.namespace() }
    }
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

/// Returns the objects of files as they are written, without checks and redaction.
///
/// # Errors
/// A file is not valid YAML or JSON, or the input is too large.
pub fn objects(sources: &[Source]) -> Result<Vec<Manifest>, InputError> {
    Ok(documents::read(sources, &mut Snapshot::default())?.into_iter().map(|it| it.manifest).collect())
}

/// The part of the input that drills depend on, without confidential values.
#[derive(Clone, Debug, Default)]
pub struct Snapshot {
    /// Nodes, workloads and their supporting objects.
    objects: Vec<Manifest>,
    placement: Vec<Placed>,
    assumptions: Vec<String>,
    unjudged: Vec<Unjudged>,
    mistakes: Vec<Mistake>,
    release: mistakes::Release,
    /// True if it was read from a saved snapshot, which is redacted and does not say which objects a chart owns.
    is_saved: bool,
    /// The rendering before an upgrade.
    previous: Option<Box<Self>>,
    /// The hashes of pod templates and of configuration before redaction. They are never saved, since they could reveal
    /// a short password.
    template_hashes: BTreeMap<Key, u64>,
}

impl Snapshot {
    /// Reads manifests and saved snapshots.
    ///
    /// # Errors
    /// The input is invalid or too large.
    pub fn read(sources: &[Source], options: &Options) -> Result<Self, InputError> {
        let mut snapshot = Self::default();
        let documents = documents::read(sources, &mut snapshot)?;
        snapshot.select(documents, Vec::new(), options)
    }

    /// Sets the rendering that an upgrade starts from.
    ///
    /// # Errors
    /// That rendering has no workload.
    pub fn upgrade_from(&mut self, mut previous: Self) -> Result<(), InputError> {
        if !has_workload(&previous.objects) {
            return Err(InputError("--upgrade-from: found no workload; pass the rendering of the old version".into()));
        }
        for manifest in self.objects.iter_mut().filter(|it| it.kind() != "Pod" && !CONFIGURATION.contains(&it.kind())) {
            let key = manifest.key();
            if previous.template_hashes.get(&key).is_some_and(|old| Some(old) != self.template_hashes.get(&key)) {
                manifest.object["spec"]["template"]["metadata"]["annotations"][TEMPLATE_CHANGED] = "true".into();
            }
        }
        if !self.is_saved && !previous.is_saved {
            self.mistakes.extend(self.release.upgrade_from(&previous.release));
        }
        previous.objects.retain(|it| it.kind() != "Node");
        // `helm get manifest` prints no hooks.
        if !previous.objects.iter().any(hooks::is_hook) {
            let known: BTreeSet<Key> = previous.objects.iter().map(Manifest::key).collect();
            let lacking = self.objects.iter().filter(|it| hooks::is_hook(it) && hooks::is_lasting(it));
            let lacking = lacking.filter(|it| !known.contains(&it.key()));
            let names = lacking.clone().map(Manifest::title).collect();
            previous.objects.extend(lacking.cloned());
            self.assumptions.extend(listed("The old rendering has no hooks, and is assumed to have had these", names));
        }
        if previous.is_saved {
            for volume in previous.objects.iter_mut().filter(|it| it.kind().starts_with("PersistentVolume")) {
                volume.object["metadata"]["annotations"]["helm.sh/resource-policy"] = "keep".into();
            }
        }
        self.previous = Some(Box::new(Self { objects: previous.objects, ..Self::default() }));
        Ok(())
    }

    /// Returns the content of a file for [`Snapshot::read`].
    pub fn to_json(&self) -> String {
        format!("{:#}\n", self.to_value())
    }

    fn to_value(&self) -> Value {
        let objects: Vec<&Value> = self.objects.iter().map(|manifest| &manifest.object).collect();
        json!({
            "apiVersion": SNAPSHOT_VERSION,
            "kind": SNAPSHOT_KIND,
            "assumptions": self.assumptions,
            "mistakes": self.mistakes,
            "objects": objects,
            "placement": self.placement,
            "previous": self.previous.as_deref().map(Self::to_value),
            "unjudged": self.unjudged,
        })
    }

    /// Adds nodes and stand-ins, and reads the settings file.
    ///
    /// # Errors
    /// The settings are invalid, there is no workload, or there are too many nodes or pods.
    pub fn complete(&self, options: &Options) -> Result<(Application, Settings), InputError> {
        self.complete_with(&SettingsFile::read(options.settings.as_ref(), &[])?, options)
    }

    fn complete_with(&self, file: &SettingsFile, options: &Options) -> Result<(Application, Settings), InputError> {
        let (given, objects): (Vec<_>, Vec<_>) = self.objects.iter().cloned().partition(|it| it.kind() == "Node");
        let mut application = Application {
            objects,
            previous: self.previous.as_ref().map(|it| it.objects.clone()).unwrap_or_default(),
            placement: self.placement.clone(),
            unjudged: self.unjudged.clone(),
            mistakes: self.mistakes.clone(),
            runs_code: options.functions.is_some(),
            ..Application::default()
        };
        let described = operator_pods::add(&mut application, file, options)?;
        if !has_workload(&application.objects) {
            return Err(self.nothing_to_drill());
        }
        let mut settings = file.settings(&application.objects)?;
        settings.strict |= options.strict;
        application.assumptions = general_assumptions(&settings);
        // Nodes are derived only for an input within the limits. DaemonSets count once the nodes are known.
        check_size(&application)?;
        nodes::add(&mut application, &given, file, options)?;
        check_size(&application)?;
        let Application { objects, previous, nodes, assumptions, .. } = &mut application;
        let shared = &stand_ins::shared_claims(objects) | &stand_ins::shared_claims(previous);
        if options.functions.is_none() {
            assumptions.extend(stand_ins::add_configuration(objects, options.assumed.as_ref()));
            stand_ins::add_configuration(previous, None);
        }
        assumptions.extend(stand_ins::add(objects, nodes, &shared));
        assumptions.extend(described);
        assumptions.extend(self.assumptions.iter().cloned());
        stand_ins::add(previous, nodes, &shared);
        for rendering in [objects, previous] {
            rendering.sort_by_cached_key(|it| (creation_rank(it.kind()), it.key()));
        }
        Ok((application, settings))
    }

    fn nothing_to_drill(&self) -> InputError {
        let why = "nothing to drill: found no Deployment, StatefulSet, DaemonSet, ReplicaSet, Rollout or Pod";
        let mut lines = vec![why.to_owned()];
        lines.extend(self.unjudged.iter().map(|it| format!("{}: {}.", it.subject, it.reason)));
        lines.extend(self.assumptions.iter().cloned());
        InputError(lines.join("\n"))
    }
}

fn has_workload(objects: &[Manifest]) -> bool {
    objects.iter().any(|it| WORKLOADS.contains(&it.kind()))
}

/// Returns the position of a kind in the order of creation, or `None` if it is never created.
fn creation_rank(kind: &str) -> Option<usize> {
    SUPPORTING
        .iter()
        .chain(&OF_REQUESTS)
        .chain(&CONFIGURATION)
        .chain(&RIGHTS)
        .chain(&WORKLOADS)
        .chain(&FOLLOWING)
        .chain(&WEBHOOKS)
        .position(|it| *it == kind)
}

fn general_assumptions(settings: &Settings) -> Vec<String> {
    let Timing { start_seconds, shutdown_seconds, .. } = settings.timing;
    let exceptions = if settings.timings.is_empty() { "" } else { ", unless the settings name their workload" };
    vec![
        "The application's code does not run, and neither do operators.".to_owned(),
        format!("The cluster runs Kubernetes {}, whose API the input is validated against.", api::release::name()),
        format!(
            "Containers start in {start_seconds} s and shut down in {shutdown_seconds} s{exceptions}. Routing lags by \
             {} s.",
            settings.routing_lag_seconds
        ),
    ]
}

fn check_size(application: &Application) -> Result<(), InputError> {
    for objects in [&application.objects, &application.previous] {
        if let Some(object) = objects.get(MAX_OBJECTS) {
            let why = format!("there are more than {MAX_OBJECTS} objects; drill one application at a time");
            return Err(object.error(&why));
        }
        let mut pods = 0;
        for manifest in objects.iter().filter(|it| !it.pod_spec().is_null()) {
            pods += match manifest.kind() {
                "DaemonSet" => application.nodes.len() as u64,
                _ => manifest.pods_among(objects),
            };
            if pods > MAX_PODS {
                let why = format!("with it there are {pods} pods, and the limit is {MAX_PODS}; drill fewer replicas");
                return Err(manifest.error(&why));
            }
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
        format!("{} {}", self.declared_kind(), self.name())
    }

    fn key(&self) -> Key {
        key(self.kind(), self.namespace(), self.name())
    }

    /// Returns the spec of a pod or of a workload's template, or null.
    fn pod_spec(&self) -> &Value {
        &self.template()["spec"]
    }

    /// Returns the number of pods that a workload or Job runs at a time. It has no meaning for a DaemonSet.
    fn pods_among(&self, objects: &[Self]) -> u64 {
        match self.kind() {
            "Job" => self.object["spec"]["parallelism"].as_u64().unwrap_or(1),
            "CronJob" => self.object["spec"]["jobTemplate"]["spec"]["parallelism"].as_u64().unwrap_or(1),
            _ => self.replicas_among(objects).into(),
        }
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
