//! The settings file, which docs/testbed/drills.md describes.

use super::conditions::Condition;
use super::operator_pods::OperatorPods;
use super::{InputError, Source, WORKLOADS, documents, items};
use crate::application::Manifest;
use crate::outcome::{Drill, Subject};
use crate::settings::{Call, Expectation, Limits, Settings, Timing};
use serde::Deserialize;
use serde_json::Value;
use std::collections::BTreeMap;
use std::num::NonZeroU32;
use std::ops::Range;
use toml::Spanned;

/// Maximum number of objects that an error lists.
const MAX_LISTED: usize = 8;

/// Limit on the times of the settings, since every drill waits for them many times.
const MAX_TIMING_SECONDS: u32 = 3_600;

/// A parsed file, with its text for the lines of errors.
#[derive(Default)]
pub(super) struct SettingsFile {
    name: String,
    text: String,
    content: Content,
    is_scenario: bool,
}

#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
struct Content {
    start_seconds: Option<Seconds>,
    shutdown_delay_seconds: Option<Seconds>,
    shutdown_seconds: Option<Seconds>,
    routing_lag_seconds: Option<Seconds>,
    strict: bool,
    nodes: Vec<Spanned<Pool>>,
    pods: Vec<Spanned<OperatorPods>>,
    timing: Vec<Spanned<WorkloadTiming>>,
    expect: Vec<Spanned<Expect>>,
    accept: Vec<Spanned<Accept>>,
    calls: Vec<Spanned<WrittenCall>>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct WrittenCall {
    from: String,
    to: String,
    #[serde(default)]
    needed: bool,
    namespace: Option<String>,
}

impl WrittenCall {
    fn resolve(&self, objects: &[Manifest]) -> Result<Call, String> {
        let from = find(objects, &WORKLOADS, self.namespace.as_deref(), &self.from)?;
        let to = find(objects, &["Service"], Some(&from.namespace), &self.to);
        let to = to.or_else(|_| find(objects, &["Service"], None, &self.to))?;
        let mut containers =
            objects.iter().filter(|it| it.is(&from)).flat_map(|it| items(&it.pod_spec()["containers"]));
        if self.needed && containers.all(|it| it["readinessProbe"].is_null()) {
            return Err(format!("{from} has no readiness probe that could fail; add one, or remove `needed`"));
        }
        Ok(Call { from, to, is_needed: self.needed })
    }
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Accept {
    id: String,
    reason: String,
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
    shutdown_delay_seconds: Option<Seconds>,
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
    max_lost_requests_seconds: Option<u32>,
    min_ready: Option<u32>,
    max_heal_seconds: Option<u32>,
    max_failed_percent: Option<f64>,
    max_latency_ms: Option<u32>,
    always: Option<String>,
    eventually: Option<String>,
}

/// The entries of a file that name objects. A scenario resolves them once all its steps are read.
pub(super) struct Named {
    timing: Vec<Spanned<WorkloadTiming>>,
    expect: Vec<Spanned<Expect>>,
    calls: Vec<Spanned<WrittenCall>>,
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
    /// Parses the file, except for some keys. Without one, all settings have their defaults.
    pub fn read(source: Option<&Source>, except: &[&str]) -> Result<Self, InputError> {
        let Some(Source { name, bytes }) = source else { return Ok(Self::default()) };
        let mut file = Self { name: name.clone(), text: documents::decode(name, bytes)?, ..Self::default() };
        file.content = record::parse_toml_without(&file.text, except).map_err(|error| {
            let why = format!("invalid TOML settings: {}", record::with_nearest(error.message()));
            file.error(error.span().unwrap_or_default(), &why)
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

    /// Removes the entries that name workloads or Services, and returns them.
    pub fn take_named(&mut self) -> Named {
        let Content { timing, expect, calls, .. } = &mut self.content;
        Named { timing: std::mem::take(timing), expect: std::mem::take(expect), calls: std::mem::take(calls) }
    }

    /// Returns the settings and the conditions of a scenario. Unlike `first`, `objects` includes those of its steps.
    pub fn scenario_settings(
        mut self,
        Named { timing, mut expect, calls }: Named,
        first: &[Manifest],
        objects: &[Manifest],
    ) -> Result<(Settings, Vec<Condition>), InputError> {
        let mut conditions = Vec::new();
        for entry in &mut expect {
            let taken = entry.get_mut().take_conditions(first, objects);
            conditions.extend(taken.map_err(|why| self.error(entry.span(), &why))?);
        }
        expect.retain(|entry| entry.get_ref().limits() != Limits::default());
        (self.content.timing, self.content.expect) = (timing, expect);
        self.is_scenario = true;
        let resolve =
            |it: &Spanned<WrittenCall>| it.get_ref().resolve(first).map_err(|why| self.error(it.span(), &why));
        let calls = calls.iter().map(resolve).collect::<Result<_, _>>()?;
        Ok((Settings { calls, ..self.settings(objects)? }, conditions))
    }

    /// Resolves the file's names. One that matches nothing is an error, or a misspelt expectation would always hold.
    pub fn settings(&self, objects: &[Manifest]) -> Result<Settings, InputError> {
        let timing = |[start, delay, shutdown]: [Option<Seconds>; 3], usual: Timing| Timing {
            start_seconds: start.map_or(usual.start_seconds, |it| it.0),
            shutdown_delay_seconds: delay.map_or(usual.shutdown_delay_seconds, |it| it.0),
            shutdown_seconds: shutdown.map_or(usual.shutdown_seconds, |it| it.0),
            is_start_assumed: start.is_none() && usual.is_start_assumed,
        };
        if let Some(call) = self.content.calls.first() {
            return Err(self.error(call.span(), "calls apply in scenarios, since drills send no requests"));
        }
        let Content { start_seconds, shutdown_delay_seconds, shutdown_seconds, .. } = self.content;
        let usual = timing([start_seconds, shutdown_delay_seconds, shutdown_seconds], Timing::default());
        let mut settings = Settings { timing: usual, strict: self.content.strict, ..Settings::default() };
        if let Some(Seconds(lag)) = self.content.routing_lag_seconds {
            settings.routing_lag_seconds = lag;
        }
        for entry in &self.content.timing {
            let WorkloadTiming { workload, namespace, start_seconds, shutdown_delay_seconds, shutdown_seconds } =
                entry.get_ref();
            let target = find(objects, &WORKLOADS, namespace.as_deref(), workload);
            let target = target.map_err(|why| self.error(entry.span(), &why))?;
            if settings.timings.iter().any(|(other, _)| *other == target) {
                return Err(self.error(entry.span(), &format!("{workload:?} has two timings; merge them")));
            }
            settings
                .timings
                .push((target, timing([*start_seconds, *shutdown_delay_seconds, *shutdown_seconds], usual)));
        }
        for entry in &self.content.expect {
            if entry.get_ref().limits_requests() && !self.is_scenario {
                let why = "max_failed_percent and max_latency_ms apply in scenarios, since drills send no requests";
                return Err(self.error(entry.span(), why));
            }
            settings.expectations.push(entry.get_ref().resolve(objects).map_err(|why| self.error(entry.span(), &why))?);
        }
        for entry in &self.content.accept {
            let Accept { id, reason } = entry.get_ref();
            let why = if id.split(':').count() < 3 {
                "id must be the whole ID of one finding, as --verbose prints it"
            } else if reason.trim().is_empty() {
                "reason must say why the finding is accepted"
            } else if settings.accepted.insert(id.clone(), reason.clone()).is_some() {
                "this finding is accepted twice; remove one entry"
            } else {
                continue;
            };
            return Err(self.error(entry.span(), why));
        }
        Ok(settings)
    }
}

impl Expect {
    fn limits(&self) -> Limits {
        let Self {
            ignore,
            max_outage_seconds,
            max_lost_requests_seconds,
            min_ready,
            max_heal_seconds,
            max_latency_ms,
            ..
        } = *self;
        let max_failed_per_million = self.max_failed_percent.map(|percent| (percent * 1e4).round() as u32);
        Limits {
            ignore,
            max_outage_seconds,
            max_lost_requests_seconds,
            min_ready,
            max_heal_seconds,
            max_failed_per_million,
            max_latency_ms,
        }
    }

    fn limits_requests(&self) -> bool {
        self.max_failed_percent.is_some() || self.max_latency_ms.is_some()
    }

    /// Checks an entry of a scenario, and removes its conditions.
    fn take_conditions(&mut self, first: &[Manifest], objects: &[Manifest]) -> Result<Vec<Condition>, String> {
        let sources = [(true, self.always.take()), (false, self.eventually.take())];
        let has_limits = self.limits() != Limits::default();
        if !has_limits && sources.iter().all(|(_, source)| source.is_none()) {
            return Err("nothing is expected; set max_outage_seconds, max_failed_percent, max_latency_ms, min_ready, \
                 max_heal_seconds, always or eventually"
                .into());
        }
        if self.max_failed_percent.is_some_and(|percent| !(0.0..=100.0).contains(&percent)) {
            return Err("max_failed_percent must be from 0 to 100".into());
        }
        if !self.drills.is_empty() {
            return Err("a scenario has no drills; remove `drills`".into());
        }
        let target = self.target(objects)?;
        let manifest = target.as_ref().and_then(|target| objects.iter().find(|it| it.is(target)));
        if let Some(target) =
            target.filter(|target| has_limits && !self.ignore && !first.iter().any(|it| it.is(target)))
        {
            return Err(format!(
                "only a step creates {target}, so it has no limits from the start; use always or eventually"
            ));
        }
        let condition = |(is_always, source): (bool, Option<String>)| {
            let manifest = manifest.ok_or_else(|| "always and eventually need a workload or a service".to_owned());
            source.map(|source| Condition::new(manifest?, source, is_always))
        };
        sources.into_iter().filter_map(condition).collect()
    }

    fn resolve(&self, objects: &[Manifest]) -> Result<Expectation, String> {
        if self.always.is_some() || self.eventually.is_some() {
            return Err("always and eventually apply in scenarios, not in drills".into());
        }
        let limits = self.limits();
        if limits == Limits::default() {
            let keys = "max_outage_seconds, max_lost_requests_seconds, min_ready, max_heal_seconds or ignore";
            return Err(format!("nothing is expected; set {keys}"));
        }
        for name in &self.drills {
            name.parse::<Drill>()?;
        }
        Ok(Expectation { target: self.target(objects)?, drills: self.drills.clone(), limits })
    }

    fn target(&self, objects: &[Manifest]) -> Result<Option<Subject>, String> {
        let namespace = self.namespace.as_deref();
        match (&self.service, &self.workload) {
            (Some(_), Some(_)) => Err("set either service or workload".into()),
            (Some(_), None) if self.min_ready.or(self.max_heal_seconds).is_some() => {
                Err("min_ready and max_heal_seconds apply to a workload, not to a service".into())
            }
            (None, Some(_)) if self.limits_requests() => {
                Err("max_failed_percent and max_latency_ms apply to a service, not to a workload".into())
            }
            (None, Some(_)) if self.max_lost_requests_seconds.is_some() => {
                Err("max_lost_requests_seconds applies to a service, not to a workload".into())
            }
            (None, None) if namespace.is_some() => Err("namespace needs a service or a workload".into()),
            (Some(name), None) => find(objects, &["Service"], namespace, name).map(Some),
            (None, Some(name)) => find(objects, &WORKLOADS, namespace, name).map(Some),
            (None, None) => Ok(None),
        }
    }
}

/// Returns whether kubectl takes a word for a resource, as it does `hpa` or `deployments.apps`.
pub(super) fn is_called(resource: &api::Resource, word: &str) -> bool {
    let (word, group) = word.split_once('.').unwrap_or((word, &resource.group));
    let mut names = [&resource.kind, &resource.plural].into_iter().chain(&resource.short_names);
    group == resource.group && names.any(|it| it.eq_ignore_ascii_case(word))
}

/// Finds the one object that `NAME` or `KIND/NAME` stands for.
pub(super) fn find(
    objects: &[Manifest],
    kinds: &[&str],
    namespace: Option<&str>,
    name: &str,
) -> Result<Subject, String> {
    let qualified = |it: &Manifest| format!("{}/{}", it.declared_kind(), it.name());
    let candidates = || objects.iter().filter(|it| kinds.contains(&it.kind()));
    let is_named = |it: &Manifest| match name.split_once('/') {
        Some((kind, name)) => {
            it.name() == name && (it.declared_kind().eq_ignore_ascii_case(kind) || is_called(it.resource(), kind))
        }
        None => it.name() == name,
    };
    let mut found = candidates()
        .filter(|it| namespace.is_none_or(|namespace| namespace == it.namespace()))
        .filter(|it| is_named(it));
    match (found.next().map(Manifest::subject), found.next()) {
        (Some(subject), None) => Ok(subject),
        (Some(_), Some(_)) => Err(format!("{name:?} is ambiguous; write KIND/NAME, or set namespace")),
        (None, _) => {
            let place = |it: &Manifest| match it.namespace() {
                "" => qualified(it),
                namespace => format!("{} in {namespace}", qualified(it)),
            };
            let mut all = Vec::from_iter(candidates().filter(|it| it.origin.is_some()).map(place));
            if all.len() > MAX_LISTED {
                all = vec![format!("{} such objects", all.len())];
            }
            let all = if all.is_empty() { "none".to_owned() } else { all.join(", ") };
            let names = candidates().map(|it| if name.contains('/') { qualified(it) } else { it.name().to_owned() });
            let nearest = record::nearest(name, names).filter(|it| it != name);
            let nearest = nearest.map(|it| format!("; the nearest is {it:?}")).unwrap_or_default();
            Err(format!("nothing matches {name:?}{nearest}; the input has {all}"))
        }
    }
}
