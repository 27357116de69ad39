//! Reads the application of a scenario file: its manifests, the objects of its steps, and its expectations.
//!
//! Each `apply` and `patch` edits the objects as the user wrote them. They are then read again as a whole, so that a
//! later rendering is checked, redacted and completed like the first.
//!
//! **Invariant:** unless code runs, the result has no value of a Secret, a ConfigMap or an environment variable
//! (`a_record_has_no_secret_and_repeats_without_the_files`).

use super::conditions::Condition;
use super::redact::mask_data;
use super::settings_file::{SettingsFile, find, is_called};
use super::{
    CONFIGURATION, InputError, Key, Options, Snapshot, Source, WEBHOOKS, WORKLOADS, items, key, stand_ins, text,
};
use crate::application::{Application, BROKEN, Manifest, VERSION};
use crate::settings::Settings;
use crate::three_way;
use crate::workload::{Labels, Model, POD_NAME};
use api::core::v1::Node;
use api::patch::PatchKind;
use api::resource::Kinds;
use api::{ObjectExt, schema};
use faults::{Ns, Target};
use record::{ApplicationFile, ChangeStep, LoadedApplication, Place, Places, SCENARIO_KEYS, TimedChange};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};

/// A function that reads files and directories, by paths that are relative to the scenario.
pub type ReadFiles<'a> = &'a dyn Fn(&[String]) -> Result<Vec<Source>, InputError>;

/// The kinds of workloads that have replicas.
const SCALABLE: [&str; 4] = ["StatefulSet", "Deployment", "ReplicaSet", "ReplicationController"];

/// The content of [`record::Application::input`].
#[derive(Serialize, Deserialize)]
pub(crate) struct Input {
    pub application: Application,
    pub settings: Settings,
    pub conditions: Vec<Condition>,
    /// By the number of their step.
    pub operations: BTreeMap<u32, Operation>,
    /// The replicas or the fields that a step sets, to follow its object in reports. They have no values.
    #[serde(default)]
    pub details: BTreeMap<u32, String>,
}

/// The meaning of a step. Renderings are indexes into [`Application::later`], and paths are those of the API.
#[derive(Serialize, Deserialize)]
pub(crate) enum Operation {
    Apply {
        rendering: usize,
    },
    /// Sends only the difference from `before`, so that other fields keep their live values.
    Amend {
        rendering: usize,
        before: Manifest,
    },
    Patch {
        path: String,
        patch: Value,
    },
    Delete {
        path: String,
    },
    /// Deletes an object that is not in the manifests, and fails if it does not exist.
    DeleteOther {
        path: String,
    },
    DeletePods {
        target: Target,
    },
    /// Drains one node after another. With `for_ns`, each is uncordoned that long after its drain. A shrunk trial can
    /// give its step another time.
    Drain {
        target: Target,
        for_ns: Option<Ns>,
    },
}

/// Reads the application of a scenario. `functions` are the images whose code runs, if any does.
///
/// # Errors
/// A manifest, a step or an expectation is invalid, or names nothing.
pub fn read_scenario(
    scenario: &ApplicationFile<'_>,
    read: ReadFiles<'_>,
    functions: Option<Vec<String>>,
) -> Result<LoadedApplication, InputError> {
    let source = Source { name: scenario.path.display().to_string(), bytes: scenario.text.into() };
    let mut file = SettingsFile::read(Some(&source), &SCENARIO_KEYS)?;
    let named = file.take_named();
    let options = Options {
        nodes: scenario.nodes,
        zones: scenario.zones,
        namespace: scenario.namespace.map(str::to_owned),
        is_scenario: true,
        functions,
        ..Options::default()
    };
    let sources = read(scenario.manifests)?;
    let snapshot = Snapshot::read(&sources, &options)?;
    let mut application = snapshot.complete_with(&file, &options)?.0;
    application.placement.clear();
    let mut assumed = stand_ins::assumed_configuration(&snapshot.objects);
    assumed.extend(external_services(&super::objects(&sources)?, &snapshot.objects));
    assumed
        .extend(application.unjudged.iter().map(|it| key(&it.subject.kind, &it.subject.namespace, &it.subject.name)));
    let options = Options { assumed: Some(assumed), ..options };
    let mut reader = Reader {
        written: BTreeMap::new(),
        patched: BTreeMap::new(),
        versions: snapshot.template_hashes.iter().map(|(key, hash)| (key.clone(), vec![(*hash, false)])).collect(),
        current: application.objects.clone(),
        notes: notes_of(&application, &[]),
        application,
        file: &file,
        options: &options,
        read,
    };
    reader.add_written(&sources)?;
    // Steps build on each other in the order of their times.
    let mut steps = Vec::from_iter(scenario.changes);
    steps.sort_by_key(|step| step.change.at_ns);
    let mut operations = BTreeMap::new();
    for step in steps {
        let operation = reader.operation(step).map_err(|error| file.error(step.at..step.at, &error.0))?;
        operations.insert(step.change.step, operation);
    }
    let (nodes, pods) = (reader.places().nodes, reader.pods());
    let Reader { application, current, notes, .. } = reader;
    let (settings, conditions) = file.scenario_settings(named, &application.objects, &current)?;
    let runs_code = application.runs_code;
    if runs_code && !settings.calls.is_empty() {
        return Err(InputError(format!("{}: the code of a test makes its own calls; remove `calls`", source.name)));
    }
    let mut assumptions = if runs_code { Vec::new() } else { super::general_assumptions(&settings) };
    assumptions.extend(notes);
    let is_subject = |it: &&Manifest| {
        !it.pod_spec().is_null()
            || matches!(it.kind(), "Service" | "Ingress" | "HorizontalPodAutoscaler")
            || WEBHOOKS.contains(&it.kind())
    };
    let subjects = current.iter().filter(is_subject).map(|it| it.subject().to_string()).collect();
    let model = crate::workload::Model::of_scenario(application.clone(), settings.clone());
    assumptions.extend(crate::routes::assumption(&model).filter(|_| !runs_code));
    let details = scenario.changes.iter().filter_map(|it| Some((it.change.step, detail(it)?))).collect();
    let input = json!(Input { application, settings, conditions, operations, details }).to_string();
    let changes = scenario.changes.iter().flat_map(|ChangeStep { change, rounds_ns, .. }| {
        rounds_ns.iter().map(|delay_ns| TimedChange { at_ns: change.at_ns + delay_ns, ..change.clone() })
    });
    let application =
        record::Application { focus: None, input, assumptions, nodes, changes: changes.collect(), runs_code };
    Ok(LoadedApplication { application, pods, subjects })
}

/// Returns the entry of a step in [`Input::details`].
fn detail(step: &ChangeStep) -> Option<String> {
    if let Some(replicas) = step.replicas {
        return Some(format!(" to {replicas}"));
    }
    let mut part = step.patch.as_ref()?;
    let mut path = Vec::new();
    while let Some((name, inner)) = part.as_table().filter(|it| it.len() == 1).and_then(|it| it.iter().next()) {
        path.push(name.as_str());
        part = inner;
    }
    (!path.is_empty()).then(|| format!(" ({})", path.join(".")))
}

/// Returns the Services that the `written` webhooks call, and that are not among the `created` objects.
fn external_services(written: &[Manifest], created: &[Manifest]) -> Vec<Key> {
    let webhooks = written.iter().flat_map(|it| items(&it.object["webhooks"]));
    let services = webhooks.map(|it| &it["clientConfig"]["service"]);
    let keys = services.map(|it| key("Service", text(&it["namespace"]), text(&it["name"])));
    keys.filter(|service| created.iter().all(|it| it.key() != *service)).collect()
}

/// Returns the `earlier` sentences about what is assumed or left out, with those of a further rendering. Two lists with
/// the same introduction become one.
fn notes_of(application: &Application, earlier: &[String]) -> Vec<String> {
    let own = application.assumptions.iter().skip(super::general_assumptions(&<_>::default()).len()).cloned();
    let unjudged = application.unjudged.iter().map(|it| format!("{} is not judged: {}.", it.subject, it.reason));
    let mut notes = earlier.to_vec();
    for new in own.chain(unjudged).filter(|it| !earlier.contains(it)) {
        let (introduction, names) = new.split_once(": ").unwrap_or((&new, ""));
        match notes.iter_mut().find(|it| it.strip_prefix(introduction).is_some_and(|rest| rest.starts_with(": "))) {
            Some(known) => {
                let lists = [&known[introduction.len() + 2..], names].map(|it| it.trim_end_matches('.').split(", "));
                *known = super::listed(introduction, lists.into_iter().flatten().map(str::to_owned).collect())
                    .unwrap_or_default();
            }
            None => notes.push(new.clone()),
        }
    }
    notes
}

struct Reader<'a> {
    application: Application,
    /// Sentences about what is assumed or left out, in any rendering so far.
    notes: Vec<String>,
    /// The objects as the user wrote them, after the steps so far.
    written: BTreeMap<Key, Value>,
    /// For those that a step has patched, their schema and their last applied form.
    patched: BTreeMap<Key, (&'static schema::Type, Value)>,
    /// The same objects as they are created.
    current: Vec<Manifest>,
    /// For each workload, the hash of each of its templates, and whether that is broken. Likewise for configuration.
    versions: BTreeMap<Key, Vec<(u64, bool)>>,
    file: &'a SettingsFile,
    options: &'a Options,
    read: ReadFiles<'a>,
}

impl Reader<'_> {
    fn operation(&mut self, step: &ChangeStep) -> Result<Operation, InputError> {
        let object = step.change.object.as_str();
        let (kind, name) = object.split_once('/').unwrap_or_default();
        let node = || match self.places().target(name).map_err(InputError)? {
            Target::Node(node) => Ok(Node::resource().path("", &self.application.nodes[node as usize].name)),
            _ => Err(InputError(format!("{name:?} is not one node"))),
        };
        let patch = || step.patch.as_ref().map(|it| json!(it)).filter(Value::is_object);
        let patch = || patch().ok_or_else(|| InputError("`patch` needs a table, as in with.spec.paused = true".into()));
        let is_node = is_called(Node::resource(), kind);
        match (step.change.verb.as_str(), is_node) {
            ("apply", _) => self.apply(step),
            ("patch", true) => Ok(Operation::Patch { path: node()?, patch: patch()? }),
            ("patch", false) => match self.other(step)? {
                Some((resource, path)) => {
                    let mut patch = patch()?;
                    if CONFIGURATION.contains(&&*resource.kind) {
                        mask_data(&mut patch, resource.kind == "Secret", step.change.step as usize);
                    }
                    Ok(Operation::Patch { path, patch })
                }
                None => self.patch(step, patch()?),
            },
            ("scale", _) => {
                let replicas = step.replicas.filter(|it| u64::from(*it) <= super::MAX_PODS);
                let replicas = replicas
                    .ok_or_else(|| InputError(format!("`scale` needs `replicas`, up to {}", super::MAX_PODS)))?;
                Ok(Operation::Patch {
                    path: self.find(step, &SCALABLE)?.path(),
                    patch: json!({"spec": {"replicas": replicas}}),
                })
            }
            ("drain", _) => self.drain(step),
            (_, true) => Ok(Operation::Delete { path: node()? }),
            _ if object.starts_with("pod:") || object.starts_with("pods:") => {
                Ok(Operation::DeletePods { target: self.places().target(object).map_err(InputError)? })
            }
            _ => Ok(match self.other(step)? {
                Some((_, path)) => Operation::DeleteOther { path },
                None => {
                    let manifest = self.find(step, &self.kinds())?.clone();
                    self.patched.remove(&self.written_key(&manifest));
                    Operation::Delete { path: manifest.path() }
                }
            }),
        }
    }

    /// Returns the resource and the path of a step's object, if the cluster may have it although the manifests do not.
    /// Beside objects of the same kind, an unknown name is taken for a typo.
    fn other(&self, step: &ChangeStep) -> Result<Option<(&'static api::Resource, String)>, InputError> {
        let Some((kind, name)) = step.change.object.split_once('/').filter(|_| self.find(step, &self.kinds()).is_err())
        else {
            return Ok(None);
        };
        let used =
            BTreeSet::from_iter(self.current.iter().filter(|it| !it.pod_spec().is_null()).map(Manifest::namespace));
        let only = used.first().copied().filter(|_| used.len() == 1);
        let namespace = step.namespace.as_deref().or(only).unwrap_or(self.options.default_namespace());
        let resource = Kinds::built_in().stored().find(|it| is_called(it, kind));
        let is_kind = |other: &str| resource.map_or(other.eq_ignore_ascii_case(kind), |it| it.kind == other);
        if self.written.keys().any(|[kind, _, other]| is_kind(kind) && other == name)
            && self.current.iter().all(|it| !is_kind(it.kind()) || it.name() != name)
        {
            let why = "is not created, because nothing in a simulated cluster acts on it; remove this step";
            return Err(InputError(format!("{} {why}", step.change.object)));
        }
        let Some(resource) = resource.filter(|_| !name.is_empty() && !name.contains(['/', '?', '%', '#', ' '])) else {
            return Ok(None);
        };
        let namespace = if resource.namespaced { namespace } else { "" };
        let is_member = self.pods().iter().any(|labels| labels.get(POD_NAME).is_some_and(|it| it == name));
        let has_kind =
            self.current.iter().any(|it| it.origin.is_some() && is_kind(it.kind()) && it.namespace() == namespace);
        Ok((!has_kind || (is_member && is_kind("Pod"))).then(|| (&**resource, resource.path(namespace, name))))
    }

    fn kinds(&self) -> Vec<&str> {
        self.current.iter().map(Manifest::kind).collect()
    }

    fn find(&self, step: &ChangeStep, kinds: &[&str]) -> Result<&Manifest, InputError> {
        let subject = find(&self.current, kinds, step.namespace.as_deref(), &step.change.object).map_err(InputError)?;
        Ok(self.current.iter().find(|it| it.is(&subject)).expect("it was found among them"))
    }

    fn drain(&self, step: &ChangeStep) -> Result<Operation, InputError> {
        let target = match self.places().target(&step.change.object).map_err(InputError)? {
            Target::Node(node) => Target::Nodes(vec![node]),
            target @ (Target::Nodes(_) | Target::Pods(_)) => target,
            _ => {
                return Err(InputError(
                    "`drain` takes a node, a zone, \"nodes\", or pods whose nodes it drains".into(),
                ));
            }
        };
        Ok(Operation::Drain { target, for_ns: step.change.for_ns })
    }

    fn apply(&mut self, step: &ChangeStep) -> Result<Operation, InputError> {
        let sources = (self.read)(std::slice::from_ref(&step.change.object))?;
        // This gives errors their lines in the file.
        Snapshot::read(&sources, self.options)?;
        let keys = self.add_written(&sources)?;
        self.render(step, &keys).map(|rendering| Operation::Apply { rendering })
    }

    fn patch(&mut self, step: &ChangeStep, patch: Value) -> Result<Operation, InputError> {
        let before = self.find(step, &self.kinds())?.clone();
        let key = self.written_key(&before);
        let error = |why: &str| InputError(format!("{}: {why}", before.subject()));
        let object =
            self.written.remove(&key).ok_or_else(|| error("the manifests do not have it, so it cannot be patched"))?;
        let schema = schema::find_or_custom(&before.resource().type_name);
        let patched = api::patch::apply(PatchKind::Strategic, schema, object.clone(), patch, super::MAX_BYTES);
        let patched = patched.map_err(|why| error(&format!("the patch is invalid: {why}")))?;
        if patched == object {
            return Err(error("the patch changes nothing, because the object has these values at that time"));
        }
        self.patched.entry(key.clone()).or_insert((schema, object));
        self.written.insert(key.clone(), patched);
        Ok(Operation::Amend { rendering: self.render(step, &[key].into())?, before })
    }

    /// Adds the objects of some files to the written ones, and returns their keys. As with `kubectl apply`, the fields
    /// that only a patch has set stay.
    fn add_written(&mut self, sources: &[Source]) -> Result<BTreeSet<Key>, InputError> {
        let mut keys = BTreeSet::new();
        for manifest in super::objects(sources)? {
            let key = self.written_key(&manifest);
            let mut object = manifest.object;
            if let Some(((schema, applied), live)) = self.patched.get_mut(&key).zip(self.written.remove(&key)) {
                let patch = three_way::patch_fields(Some(schema), applied, &object, &live).into();
                let merged = api::patch::apply(PatchKind::Strategic, schema, live, patch, super::MAX_BYTES);
                *applied = std::mem::replace(&mut object, merged.map_err(|why| InputError(why.to_string()))?);
            }
            self.written.insert(key.clone(), object);
            keys.insert(key);
        }
        Ok(keys)
    }

    /// Returns a key that an object has both as it is written and as it is created.
    fn written_key(&self, manifest: &Manifest) -> Key {
        let name = if manifest.name().is_empty() {
            text(&manifest.object["metadata"]["generateName"])
        } else {
            manifest.name()
        };
        key(manifest.declared_kind(), self.options.namespace_of(manifest), name)
    }

    /// Reads the written objects again. Adds those with these keys, and new stand-ins, as a rendering, and returns its
    /// index.
    fn render(&mut self, step: &ChangeStep, keys: &BTreeSet<Key>) -> Result<usize, InputError> {
        let list = json!({"apiVersion": "v1", "kind": "List", "items": Vec::from_iter(self.written.values())});
        let source = Source { name: "the result".to_owned(), bytes: list.to_string().into() };
        let snapshot =
            Snapshot::read(&[source], self.options).map_err(|error| InputError(error.0.replace(":1: ", ": ")))?;
        let application = snapshot.complete_with(self.file, self.options)?.0;
        self.notes = notes_of(&application, &self.notes);
        let mut objects = application.objects;
        let mut has_new_version = false;
        for manifest in &mut objects {
            let Some(&hash) = snapshot.template_hashes.get(&manifest.key()) else { continue };
            let versions = self.versions.entry(manifest.key()).or_default();
            let number = versions.iter().position(|(known, _)| *known == hash).unwrap_or_else(|| {
                has_new_version |= WORKLOADS.contains(&manifest.kind());
                versions.push((hash, step.is_broken));
                versions.len() - 1
            });
            if CONFIGURATION.contains(&manifest.kind()) && !self.application.runs_code {
                let is_secret = manifest.kind() == "Secret";
                mask_data(&mut manifest.object, is_secret, number);
            }
            let pointer = manifest.template_pointer();
            let Some(template) = manifest.object.pointer_mut(pointer) else { continue };
            for (annotation, value) in
                [(VERSION, number), (BROKEN, versions[number].1.into())].into_iter().filter(|it| it.1 > 0)
            {
                template["metadata"]["annotations"][annotation] = value.to_string().into();
            }
        }
        if step.is_broken && !has_new_version {
            return Err(InputError("`broken` needs a new pod template, but this step has none".into()));
        }
        let known: BTreeMap<Key, &Manifest> = self.current.iter().map(|it| (it.key(), it)).collect();
        let is_applied = |it: &&Manifest| {
            keys.contains(&self.written_key(it))
                || known.get(&it.key()).is_none_or(|old| it.origin.is_none() && old.object["data"] != it.object["data"])
        };
        let is_awaited = |it: &Manifest| it.kind() == "Job" && crate::hooks::is_hook(it);
        let applied: Vec<_> = objects.iter().filter(is_applied).filter(|it| !is_awaited(it)).cloned().collect();
        if applied.is_empty() {
            return Err(InputError(
                "this step has no object that is simulated, such as a workload or a Service".into(),
            ));
        }
        self.current = objects;
        self.application.later.push(applied);
        Ok(self.application.later.len() - 1)
    }

    fn places(&self) -> Places {
        let place = |it: &crate::application::Machine| Place {
            name: it.name.clone(),
            zone: it.zone().unwrap_or("z1").to_owned(),
        };
        Places {
            nodes: self.application.nodes.iter().map(place).collect(),
            pods: Some(self.pods()),
            ..Places::default()
        }
    }

    /// Returns the labels of each kind of pod.
    fn pods(&self) -> Vec<Labels> {
        let model = Model::of_scenario(self.application.clone(), <_>::default());
        let mut pods = Vec::new();
        for workload in model.workloads.iter().flat_map(|it| it.later.iter().chain([it])) {
            pods.push(workload.labels.clone());
            for ordinal in (0..workload.replicas).filter(|_| workload.kind == crate::workload::Kind::StatefulSet) {
                let name = (POD_NAME.to_owned(), format!("{}-{ordinal}", workload.subject.name));
                pods.push(workload.labels.clone().into_iter().chain([name]).collect());
            }
        }
        pods
    }
}
