//! The objects of one run, and their summary. An object is summarised again only after it has changed.
//!
//! A summary has every field except those that differ between runs: [`UNREPEATABLE`] fields are left out, and times,
//! addresses, UIDs, hashes and generated names are masked.

use crate::summary::EXISTS;
use crate::{Summary, text};
use serde::{Deserialize, Serialize};
use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};
use std::net::Ipv4Addr;
use std::sync::{Arc, OnceLock};

const UNREPEATABLE: [&str; 4] = ["managedFields", "resourceVersion", "message", "ca.crt"];
const HASH_LABELS: [&str; 3] = ["pod-template-hash", "controller.kubernetes.io/hash", "controller-revision-hash"];
/// Minimum length of a generated hash. Shorter values of the hash labels were set by a script.
const MIN_HASH_LENGTH: usize = 6;
const TOKEN_VOLUME: &str = "kube-api-access-";

/// An input of a [`View`].
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) enum Observation {
    Step(usize),
    Changed(Arc<Value>),
    Deleted(Arc<Value>),
    Response(String, u16),
    Backup(Vec<Value>),
}

#[derive(Default)]
pub(crate) struct View {
    pub step: usize,
    pub backup: Vec<Value>,
    /// Kind, reason and type of all events so far.
    pub events: BTreeSet<(String, String)>,
    /// The present objects by UID.
    objects: BTreeMap<String, Entry>,
    /// The step that created each UID.
    created_in: BTreeMap<String, usize>,
    /// Placeholders for the random parts of names.
    words: BTreeMap<String, String>,
    /// The steps whose actions selected each UID.
    selected: BTreeMap<String, Vec<usize>>,
    responses: Vec<(String, u16)>,
    created_pods: Vec<String>,
    /// The history of the current step as (object, field, value), if it is kept.
    pub course: Option<BTreeSet<(String, String, String)>>,
}

#[derive(Clone, Copy, PartialEq)]
enum Detail {
    Repeatable,
    /// With messages and times.
    Full,
}

struct Entry {
    object: Arc<Value>,
    facts: OnceLock<(String, Arc<str>)>,
}

impl View {
    pub(crate) fn new(id: &str) -> Self {
        Self { words: [(id.to_owned(), "$story".to_owned())].into(), ..Self::default() }
    }

    pub(crate) fn observe(&mut self, observation: Observation) {
        match observation {
            Observation::Step(step) => {
                (self.step, self.responses, self.created_pods) = (step, Vec::new(), Vec::new());
                self.course.iter_mut().for_each(BTreeSet::clear);
            }
            Observation::Changed(event) if event["kind"] == "Event" => {
                let field = format!("{}.{}", text(&event["involvedObject"]["kind"]), text(&event["reason"]));
                self.events.insert((field, text(&event["type"]).to_owned()));
            }
            Observation::Changed(object) => {
                if !self.created_in.contains_key(uid(&object)) {
                    self.register(&object);
                }
                if let Some(mut course) = self.course.take() {
                    course.extend(self.course_of(&object));
                    self.course = Some(course);
                }
                self.objects.insert(uid(&object).to_owned(), Entry { object, facts: OnceLock::new() });
            }
            Observation::Deleted(object) => drop(self.objects.remove(uid(&object))),
            Observation::Response(action, code) => self.responses.push((action, code)),
            Observation::Backup(objects) => {
                // The restored objects may be those of another cluster, with other hashes.
                self.words.retain(|_, mask| !mask.starts_with("HASH"));
                self.backup = objects;
            }
        }
    }

    /// Assigns placeholders to the random parts of a new object's names. A hash's placeholder is named after the step
    /// in which it first appears.
    fn register(&mut self, object: &Value) {
        let (metadata, name, step) = (&object["metadata"], name(object), self.step);
        let last_word = |name: &str| name.rsplit('-').next().unwrap_or_default().to_owned();
        self.created_in.insert(uid(object).to_owned(), step);
        if object["kind"] == "Pod" {
            self.created_pods.push(name.to_owned());
        }
        if let Some(prefix) = metadata["generateName"].as_str().filter(|prefix| name.len() == prefix.len() + 5) {
            self.words.insert(last_word(name), last_word(prefix) + "*");
        }
        if metadata["annotations"]["batch.kubernetes.io/cronjob-scheduled-timestamp"].is_string() {
            self.words.entry(last_word(name)).or_insert_with(|| format!("MINUTE{step}"));
        }
        for hash in HASH_LABELS.map(|label| last_word(text(&metadata["labels"][label]))) {
            if hash.len() >= MIN_HASH_LENGTH {
                self.words.entry(hash).or_insert_with(|| format!("HASH{step}"));
            }
        }
    }

    /// Returns the objects whose names match, oldest first. `web-*:2` means the first two that have not terminated.
    /// Generated names decide the order only among objects with the same history.
    pub fn find(&self, kind: &str, pattern: &str) -> Vec<Arc<Value>> {
        let (pattern, limit) = pattern.split_once(':').map_or((pattern, None), |(it, limit)| (it, limit.parse().ok()));
        let of_kind = self.objects.values().map(|entry| &entry.object).filter(|it| it["kind"] == kind);
        let mut found: Vec<_> = of_kind.filter(|it| matches(pattern.as_bytes(), name(it).as_bytes())).collect();
        found.retain(|it| limit.is_none() || !has_ended(it));
        found.sort_by_cached_key(|&it| {
            let history = (it["metadata"]["deletionTimestamp"].is_string(), self.selected.get(uid(it)));
            (self.created_in.get(uid(it)), self.mask(name(it)), text(&it["spec"]["nodeName"]), history, name(it))
        });
        found.into_iter().take(limit.unwrap_or(usize::MAX)).cloned().collect()
    }

    /// Finds the targets of an action, and records the selection, which breaks ties in later searches.
    pub fn select(&mut self, kind: &str, pattern: &str) -> Vec<Arc<Value>> {
        let found = self.find(kind, pattern);
        found.iter().for_each(|it| self.selected.entry(uid(it).to_owned()).or_default().push(self.step));
        found
    }

    pub(crate) fn summary(&self) -> Summary {
        let mut summary = Summary { step: self.step, ..Summary::default() };
        for entry in self.objects.values() {
            let (title, facts) = entry.facts.get_or_init(|| self.facts(&entry.object));
            summary.insert(title, Arc::clone(facts));
        }
        self.responses.iter().for_each(|(action, code)| summary.add("Response", action, &code.to_string()));
        self.created_pods.iter().for_each(|name| summary.add("Created", &format!("Pod/{}", self.mask(name)), "1"));
        self.course.iter().flatten().for_each(|(title, field, value)| summary.add(title, field, value));
        summary
    }

    /// Returns the changes in a new version of an object: status values, including messages, and times.
    fn course_of(&self, object: &Value) -> Vec<(String, String, String)> {
        let leaves = |object: &Value| BTreeSet::from_iter(self.leaves(object, Detail::Full));
        let before = self.objects.get(uid(object)).map(|it| leaves(&it.object)).unwrap_or_default();
        let title = format!("{} during the step", self.title(object));
        let change = |line: &String| {
            let (field, value) = line.split_once('\t')?;
            let had_value = || before.iter().any(|it| it.split('\t').next() == Some(field));
            let value = if is_time(value) && had_value() {
                "ANOTHER TIME".to_owned()
            } else {
                field.starts_with("status.").then(|| self.mask(value))?
            };
            Some((title.clone(), field.to_owned(), value))
        };
        leaves(object).difference(&before).filter_map(change).collect()
    }

    pub(crate) fn has_seen(&self, object: &Value) -> bool {
        self.created_in.contains_key(uid(object))
    }

    pub(crate) fn has_same_facts(&self, object: &Value) -> bool {
        self.objects.get(uid(object)).is_some_and(|known| self.facts(&known.object) == self.facts(object))
    }

    fn facts(&self, object: &Value) -> (String, Arc<str>) {
        let mut lines = self.leaves(object, Detail::Repeatable);
        lines.push(format!("{EXISTS}\tsince step {}", self.created_in.get(uid(object)).unwrap_or(&0)));
        lines.sort_unstable();
        (self.title(object), lines.join("\n").into())
    }

    fn title(&self, object: &Value) -> String {
        format!("{}/{}", text(&object["kind"]), self.mask(name(object)))
    }

    /// Returns lines of `FIELD\tVALUE`.
    fn leaves(&self, object: &Value, detail: Detail) -> Vec<String> {
        let mut lines = Vec::new();
        for (key, value) in object.as_object().into_iter().flatten() {
            if key != "kind" && key != "apiVersion" {
                self.flatten(value, &mut key.clone(), &object["metadata"]["generation"], detail, &mut lines);
            }
        }
        lines
    }

    /// Lists the leaves of a value. Lists are unordered, and their items are keyed by name or type.
    fn flatten(&self, value: &Value, path: &mut String, generation: &Value, detail: Detail, lines: &mut Vec<String>) {
        let length = path.len();
        match value {
            Value::Object(map) => {
                let is_kept = |key: &str| !UNREPEATABLE.contains(&key) || (key == "message" && detail == Detail::Full);
                for (key, inner) in map.iter().filter(|(key, _)| is_kept(key)) {
                    path.push('.');
                    path.push_str(&self.mask(key));
                    self.flatten(inner, path, generation, detail, lines);
                    path.truncate(length);
                }
            }
            Value::Array(items) => {
                for item in items {
                    let label =
                        [&item["targetRef"]["name"], &item["name"], &item["type"]].into_iter().find_map(Value::as_str);
                    path.extend(["[", self.mask(label.unwrap_or_default()).as_str(), "]"]);
                    self.flatten(item, path, generation, detail, lines);
                    path.truncate(length);
                }
            }
            Value::Null => {}
            Value::String(string) if string.is_empty() => {}
            Value::String(time) if detail == Detail::Full && is_time(time) => lines.push(format!("{path}\t{time}")),
            Value::String(string) => lines.push(format!("{path}\t{}", self.mask(string))),
            Value::Number(_) if path.ends_with("observedGeneration") => {
                lines.push(format!("{path}\t{}", if value == generation { "current" } else { "old" }));
            }
            Value::Number(_) | Value::Bool(_) => lines.push(format!("{path}\t{value}")),
        }
    }

    /// Replaces the parts of a string that differ between runs.
    pub fn mask(&self, string: &str) -> String {
        let has = |at: usize, byte: u8| string.as_bytes().get(at) == Some(&byte);
        if string.len() == 36 && [8, 13, 18, 23].iter().all(|at| has(*at, b'-')) {
            return self.created_in.get(string).map_or("UID".to_owned(), |step| format!("UID{step}"));
        } else if is_time(string) {
            return "TIME".to_owned();
        } else if string.starts_with("10.") && string.parse::<Ipv4Addr>().is_ok() {
            return "ADDRESS".to_owned();
        } else if string.starts_with("hollow://") {
            return "CONTAINER".to_owned();
        } else if string.starts_with(TOKEN_VOLUME) {
            return format!("{TOKEN_VOLUME}*");
        }
        let is_separator = |it: char| !it.is_ascii_alphanumeric();
        let mut masked = String::with_capacity(string.len());
        for piece in string.split_inclusive(is_separator) {
            let (word, separator) = piece.split_at(piece.trim_end_matches(is_separator).len());
            masked.push_str(self.words.get(word).map_or(word, String::as_str));
            masked.push_str(if separator == "\n" { "\\n" } else { separator });
        }
        masked
    }
}

fn is_time(string: &str) -> bool {
    matches!(string.as_bytes(), [_, _, _, _, b'-', _, _, _, _, _, b'T', _, _, b':', ..])
}

pub(crate) fn uid(object: &Value) -> &str {
    text(&object["metadata"]["uid"])
}

pub(crate) fn name(object: &Value) -> &str {
    text(&object["metadata"]["name"])
}

pub(crate) fn has_ended(object: &Value) -> bool {
    matches!(text(&object["status"]["phase"]), "Succeeded" | "Failed")
}

/// Matches a name against a pattern with `*` and `[abc]`.
fn matches(mut pattern: &[u8], name: &[u8]) -> bool {
    // The lengths of the prefixes of the name that the pattern so far matches, in ascending order.
    let mut ends = vec![0];
    while let (Some(first), Some(&shortest)) = (pattern.first(), ends.first()) {
        let last = pattern.iter().position(|it| *first == b'[' && *it == b']').unwrap_or(0);
        let (set, rest) = pattern.split_at(last + 1);
        ends = match set {
            b"*" => (shortest..=name.len()).collect(),
            _ => ends.iter().filter(|at| name.get(**at).is_some_and(|it| set.contains(it))).map(|at| at + 1).collect(),
        };
        pattern = rest;
    }
    ends.contains(&name.len())
}
