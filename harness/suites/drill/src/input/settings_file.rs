//! The settings file, which docs/testbed/drills.md describes.

use super::operator_pods::OperatorPods;
use super::{InputError, Source, WORKLOADS, documents};
use crate::application::Manifest;
use crate::settings::{Expectation, Limits, Settings, Timing};
use crate::{Drill, Subject};
use serde::Deserialize;
use serde_json::Value;
use std::collections::BTreeMap;
use std::num::NonZeroU32;
use std::ops::Range;
use toml::Spanned;

/// Limit on the times of the settings, since every drill waits for them many times.
const MAX_TIMING_SECONDS: u32 = 3_600;

/// A parsed file, with its text for the lines of errors.
#[derive(Default)]
pub(super) struct SettingsFile {
    name: String,
    text: String,
    content: Content,
}

#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
struct Content {
    start_seconds: Option<Seconds>,
    shutdown_seconds: Option<Seconds>,
    routing_lag_seconds: Option<Seconds>,
    strict: bool,
    nodes: Vec<Spanned<Pool>>,
    pods: Vec<Spanned<OperatorPods>>,
    timing: Vec<Spanned<WorkloadTiming>>,
    expect: Vec<Spanned<Expect>>,
}

/// A pool of identical nodes. Quantities are numbers or strings.
#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(super) struct Pool {
    pub count: Option<NonZeroU32>,
    /// The names of the first nodes.
    pub names: Vec<String>,
    pub zones: Vec<String>,
    pub cpu: Option<Value>,
    pub memory: Option<Value>,
    pub pods: Option<Value>,
    pub resources: BTreeMap<String, Value>,
    pub labels: BTreeMap<String, LabelValues>,
    pub taints: Vec<String>,
}

/// The value of a label on all nodes of a pool, or the values that they take in turn.
#[derive(Clone, Deserialize)]
#[serde(untagged, expecting = "a label needs a string or a list of strings")]
pub(super) enum LabelValues {
    One(String),
    InTurn(Vec<String>),
}

impl LabelValues {
    /// Returns the value on the node with this index in its pool.
    pub fn at(&self, index: usize) -> Option<&String> {
        match self {
            Self::One(value) => Some(value),
            Self::InTurn(values) => values.get(index.checked_rem(values.len())?),
        }
    }
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct WorkloadTiming {
    workload: String,
    namespace: Option<String>,
    start_seconds: Option<Seconds>,
    shutdown_seconds: Option<Seconds>,
}

#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
struct Expect {
    service: Option<String>,
    workload: Option<String>,
    namespace: Option<String>,
    drills: Vec<String>,
    ignore: bool,
    max_outage_seconds: Option<u32>,
    min_ready: Option<u32>,
    max_heal_seconds: Option<u32>,
}

#[derive(Clone, Copy, Deserialize)]
#[serde(try_from = "u32")]
struct Seconds(u32);

impl TryFrom<u32> for Seconds {
    type Error = String;

    fn try_from(seconds: u32) -> Result<Self, String> {
        let too_long = || format!("must be at most {MAX_TIMING_SECONDS} seconds");
        (seconds <= MAX_TIMING_SECONDS).then_some(Self(seconds)).ok_or_else(too_long)
    }
}

impl SettingsFile {
    /// Parses the file. Without one, all settings have their defaults.
    pub fn read(source: Option<&Source>) -> Result<Self, InputError> {
        let Some(Source { name, bytes }) = source else { return Ok(Self::default()) };
        let mut file = Self { name: name.clone(), text: documents::decode(name, bytes)?, content: Content::default() };
        file.content = toml::from_str(&file.text).map_err(|error| {
            file.error(error.span().unwrap_or_default(), &format!("invalid TOML settings: {}", error.message()))
        })?;
        Ok(file)
    }

    /// Returns an error at the line where these bytes begin.
    pub fn error(&self, span: Range<usize>, why: &str) -> InputError {
        let line = self.text.bytes().take(span.start).filter(|byte| *byte == b'\n').count() + 1;
        InputError(format!("{}:{line}: {why}", self.name))
    }

    /// Returns the entries of `[[nodes]]`.
    pub fn pools(&self) -> &[Spanned<Pool>] {
        &self.content.nodes
    }

    /// Returns the entries of `[[pods]]`.
    pub fn operator_pods(&self) -> &[Spanned<OperatorPods>] {
        &self.content.pods
    }

    /// Resolves the file's names. One that matches nothing is an error, or a misspelt expectation would always hold.
    pub fn settings(&self, objects: &[Manifest]) -> Result<Settings, InputError> {
        let timing = |start: Option<Seconds>, shutdown: Option<Seconds>, usual: Timing| Timing {
            start_seconds: start.map_or(usual.start_seconds, |it| it.0),
            shutdown_seconds: shutdown.map_or(usual.shutdown_seconds, |it| it.0),
        };
        let usual = timing(self.content.start_seconds, self.content.shutdown_seconds, Timing::default());
        let mut settings = Settings { timing: usual, strict: self.content.strict, ..Settings::default() };
        if let Some(Seconds(lag)) = self.content.routing_lag_seconds {
            settings.routing_lag_seconds = lag;
        }
        for entry in &self.content.timing {
            let WorkloadTiming { workload, namespace, start_seconds, shutdown_seconds } = entry.get_ref();
            let target = find(objects, &WORKLOADS, namespace.as_deref(), workload);
            let target = target.map_err(|why| self.error(entry.span(), &why))?;
            if settings.timings.iter().any(|(other, _)| *other == target) {
                return Err(self.error(entry.span(), &format!("{workload:?} has two timings; merge them")));
            }
            settings.timings.push((target, timing(*start_seconds, *shutdown_seconds, usual)));
        }
        for entry in &self.content.expect {
            settings.expectations.push(entry.get_ref().resolve(objects).map_err(|why| self.error(entry.span(), &why))?);
        }
        Ok(settings)
    }
}

impl Expect {
    fn resolve(&self, objects: &[Manifest]) -> Result<Expectation, String> {
        let Self { ignore, max_outage_seconds, min_ready, max_heal_seconds, .. } = *self;
        let limits = Limits { ignore, max_outage_seconds, min_ready, max_heal_seconds };
        if limits == Limits::default() {
            return Err("nothing is expected; set max_outage_seconds, min_ready, max_heal_seconds or ignore".into());
        }
        for name in &self.drills {
            name.parse::<Drill>()?;
        }
        let namespace = self.namespace.as_deref();
        let target = match (&self.service, &self.workload) {
            (Some(_), Some(_)) => return Err("set either service or workload".into()),
            (Some(_), None) if min_ready.or(max_heal_seconds).is_some() => {
                return Err("min_ready and max_heal_seconds apply to a workload, not to a service".into());
            }
            (None, None) if namespace.is_some() => return Err("namespace needs a service or a workload".into()),
            (Some(name), None) => Some(find(objects, &["Service"], namespace, name)?),
            (None, Some(name)) => Some(find(objects, &WORKLOADS, namespace, name)?),
            (None, None) => None,
        };
        Ok(Expectation { target, drills: self.drills.clone(), limits })
    }
}

/// Finds the one object that `NAME` or `KIND/NAME` stands for.
fn find(objects: &[Manifest], kinds: &[&str], namespace: Option<&str>, name: &str) -> Result<Subject, String> {
    let qualified = |it: &Manifest| format!("{}/{}", it.declared_kind(), it.name());
    let candidates = || objects.iter().filter(|it| kinds.contains(&it.kind()));
    let mut found = candidates()
        .filter(|it| namespace.is_none_or(|namespace| namespace == it.namespace()))
        .filter(|it| it.name() == name || qualified(it).eq_ignore_ascii_case(name));
    match (found.next().map(Manifest::subject), found.next()) {
        (Some(subject), None) => Ok(subject),
        (Some(_), Some(_)) => Err(format!("{name:?} is ambiguous; write KIND/NAME, or set namespace")),
        (None, _) => {
            let all: Vec<String> = candidates().map(|it| format!("{} in {}", qualified(it), it.namespace())).collect();
            let all = if all.is_empty() { "none".to_owned() } else { all.join(", ") };
            Err(format!("nothing matches {name:?}; the input has {all}"))
        }
    }
}
