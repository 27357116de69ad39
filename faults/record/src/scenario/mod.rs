//! Scenarios written by users: a TOML file that describes a trial, or how it differs from a built-in scenario.
//!
//! ```text
//! FILE.toml + the built-in scenarios + its manifests -> Config, with every setting of the file applied
//! ```
//!
//! A trial's record contains that [`Config`], so that the trial can be replayed without the file.
//! `docs/testbed/scenarios.md` lists every field.
//!
//! **Invariant:** a file with a setting that is unknown or could have no effect is rejected with a one-sentence error
//! that has the line number (`errors_name_the_line_field_and_allowed_values`).

mod action;
mod application;
mod injection;
mod marks;
mod size;
pub(crate) mod steps;

pub use application::{ApplicationFile, LoadedApplication, ReadApplication, SCENARIO_KEYS, parse_toml_without};
pub use marks::check_marks;
pub use steps::{ChangeStep, Places, example_step, step_of, written_step};

use crate::{CONVERGE_NS, Cluster, Config, FAILOVER_NS, FaultRules, Size, TrialKind, UserWorkload, with_nearest};
use crate::{Case, CaseError, Inspected, Probe};
use faults::{Fault, Kind, Ns, Swarm};
use injection::Injection;
use serde::Deserialize;
use serde::de::IgnoredAny;
use std::collections::{BTreeMap, BTreeSet};
use std::io::Read;
use std::ops::RangeInclusive;
use std::path::{Path, PathBuf};
use std::{fs, io};
use steps::WrittenStep;
use toml::Spanned;

/// A built-in scenario and the distribution of its faults.
pub type Base = (Config, Swarm);

/// An error reading a scenario file. The message is one sentence that suggests a fix.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ScenarioError {
    /// The file does not exist or is not readable.
    #[error("cannot read {path}: {error}; give the path of a scenario file, or the name of a scenario")]
    Unreadable {
        path: PathBuf,
        /// Error from the file system.
        error: String,
    },
    /// The file is invalid, or asks for something that does not exist.
    #[error("{path}, line {line}: {text}")]
    Invalid {
        path: PathBuf,
        /// Line number, from 1.
        line: usize,
        /// The error and the allowed values.
        text: String,
    },
    /// The file is an invalid shrunk trial.
    #[error(transparent)]
    Shrunk(#[from] CaseError),
    /// The manifests or the expectations are invalid.
    #[error("{0}")]
    Application(String),
    /// The caller gave no [`ReadApplication`].
    #[error("this program cannot read the manifests of a scenario; use seatrial")]
    HasManifests,
}

/// Reads the scenario at `path`. Its name is the path.
///
/// # Errors
/// Fails if the file is unreadable or invalid.
pub fn read_scenario(path: &Path, bases: &[Base], read: Option<ReadApplication>) -> Result<Config, ScenarioError> {
    let text = read_text(successor(path).as_deref().unwrap_or(path))
        .map_err(|error| ScenarioError::Unreadable { path: path.to_owned(), error: error.to_string() })?;
    parse_scenario(path, &text, bases, read)
}

/// Reads a file as editors save it: in UTF-8 or UTF-16, with or without a byte order mark, with any line ends.
pub(crate) fn read_text(path: &Path) -> io::Result<String> {
    let mut bytes = Vec::new();
    fs::File::open(path)?.take(MAX_READ_BYTES + 1).read_to_end(&mut bytes)?;
    if bytes.len() as u64 > MAX_READ_BYTES {
        return Err(io::Error::other(format!("it has over {} MB", MAX_READ_BYTES >> 20)));
    }
    let utf16 = |unit: fn([u8; 2]) -> u16| {
        String::from_utf16(&Vec::from_iter(bytes.as_chunks().0.iter().map(|it| unit(*it)))).ok()
    };
    let text = match bytes[..] {
        [0xff, 0xfe, ..] => utf16(u16::from_le_bytes),
        [0xfe, 0xff, ..] => utf16(u16::from_be_bytes),
        _ => String::from_utf8(bytes).ok(),
    };
    let text = text.ok_or_else(|| io::Error::other("it is not a text in UTF-8"))?;
    Ok(text.trim_start_matches('\u{feff}').replace("\r\n", "\n").replace('\r', "\n"))
}

/// Looks up the replacement of a missing file in `aliases.txt` in the same directory.
fn successor(path: &Path) -> Option<PathBuf> {
    let name = path.file_stem().filter(|_| !path.exists())?;
    let aliases = fs::read_to_string(path.with_file_name("aliases.txt")).ok()?;
    let mut rows = aliases.lines().filter_map(|line| line.split_once(':'));
    let (successor, _) = rows.find(|(_, names)| names.split_whitespace().any(|it| it == name))?;
    Some(path.with_file_name(format!("{successor}.toml")))
}

/// Parses the text of a scenario. `path` is its name in records and errors.
///
/// # Errors
/// Returns the line and the reason.
pub fn parse_scenario(
    path: &Path,
    text: &str,
    bases: &[Base],
    read: Option<ReadApplication>,
) -> Result<Config, ScenarioError> {
    let located = |error: InvalidSetting| ScenarioError::Invalid {
        path: path.to_owned(),
        line: error.line(text),
        text: error.text,
    };
    if text.len() > MAX_FILE_BYTES {
        let text = format!("the file has over {} MB; let steps `repeat` instead of listing them", MAX_FILE_BYTES >> 20);
        return Err(located(InvalidSetting { at: 0, text }));
    }
    if Case::is_meant(text) {
        return Ok(Case::parse(path, text)?.into_scenario(path.display().to_string()));
    }
    let file: File = toml::from_str(text).map_err(|error| {
        let at = error.span().map_or(0, |span| span.start);
        located(InvalidSetting { at, text: parser_message(error.message(), text, at) })
    })?;
    steps::check_count(&file.steps).map_err(located)?;
    let (mut config, swarm) = file.config(path, bases).map_err(located)?;
    let mut subjects = Vec::new();
    let changes = steps::changes(&file.steps).map_err(located)?;
    let default = read.filter(|it| it.has_default).map(|_| Spanned::new(0..0, Vec::new()));
    let places = match file.manifests.as_ref().or(default.as_ref()) {
        Some(manifests) => {
            application::check_base(&config, manifests.span().start).map_err(located)?;
            let given = |number: &Number| number.as_ref().and_then(|it| u32::try_from(*it.get_ref()).ok());
            let application = ApplicationFile {
                path,
                text,
                manifests: manifests.get_ref(),
                namespace: file.namespace.as_ref().map(|it| it.get_ref().as_str()),
                nodes: given(&file.topology.nodes),
                zones: given(&file.topology.zones),
                changes: &changes,
            };
            let read = read.ok_or(ScenarioError::HasManifests)?.read;
            let loaded = read(&application).map_err(ScenarioError::Application)?;
            subjects.clone_from(&loaded.subjects);
            loaded.add_to(&mut config)
        }
        None => file.check_no_application(&changes).map(|()| Places::of(&config)).map_err(located)?,
    };
    if file.is_idle() && !read.is_some_and(|it| it.brings_faults) {
        let text = "nothing happens in this scenario; add `steps`, `[faults]` or a `base`";
        return Err(located(InvalidSetting { at: 0, text: text.to_owned() }));
    }
    file.add_faults(&mut config, &swarm, &places).map_err(located)?;
    config.accepted = file.accepted(&subjects).map_err(located)?;
    Ok(config)
}

/// Returns the parser's message on one line. Adds the name of the field if the message lacks it.
fn parser_message(message: &str, text: &str, at: usize) -> String {
    let message = with_nearest(&message.replace('\n', " ").replace("expected i64", "expected a whole number"));
    let names_it = ["unknown field", "missing field", "unexpected keys"].iter().any(|it| message.starts_with(it));
    let part = |c: char| !(c.is_alphanumeric() || "_-.\"".contains(c));
    // The error is either in a key, which ends at the next `=`, or in the value after the previous one.
    let rest = text.get(at..).unwrap_or_default().trim_start_matches(|c| !part(c)).trim_start();
    let end = if rest.starts_with('=') { text.len() - rest.len() + 1 } else { at };
    let before = text.get(..end).unwrap_or_default().rsplit_once('=').map(|(before, _)| before.trim_end());
    match before.and_then(|before| before.rsplit(part).next()).filter(|field| !field.is_empty() && !names_it) {
        Some(field) => format!("`{field}`: {message}"),
        None => message,
    }
}

/// An invalid setting in a file that parsed.
pub(crate) struct InvalidSetting {
    /// Offset in bytes from the start of the file.
    pub(crate) at: usize,
    pub(crate) text: String,
}

impl InvalidSetting {
    /// Returns the number of its line in the text of the file.
    pub(crate) fn line(&self, file: &str) -> usize {
        file.bytes().take(self.at).filter(|byte| *byte == b'\n').count() + 1
    }
}

fn invalid_setting<T>(at: &Spanned<T>, text: String) -> InvalidSetting {
    InvalidSetting { at: at.span().start, text }
}

type Number = Option<Spanned<i64>>;
/// A setting that the reader of manifests parses.
type OfDrills = Option<Spanned<IgnoredAny>>;

/// The content of a scenario file.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct File {
    base: Option<Spanned<String>>,
    #[serde(default)]
    topology: Topology,
    workload: Option<Spanned<Workload>>,
    size: Option<Spanned<size::Table>>,
    #[serde(default)]
    time: Time,
    faults: Option<Rules>,
    #[serde(rename = "strikes", default)]
    injections: Vec<Injection>,
    #[serde(default)]
    steps: Vec<WrittenStep>,
    #[serde(default)]
    accept: Vec<Spanned<String>>,
    manifests: Option<Spanned<Vec<String>>>,
    namespace: Option<Spanned<String>>,
    expect: OfDrills,
    calls: OfDrills,
    nodes: OfDrills,
    pods: OfDrills,
    timing: OfDrills,
    start_seconds: OfDrills,
    shutdown_seconds: OfDrills,
    routing_lag_seconds: OfDrills,
    strict: OfDrills,
}

#[derive(Debug, Default, Deserialize)]
#[serde(deny_unknown_fields)]
struct Topology {
    #[serde(alias = "servers")]
    members: Number,
    one_more_permille: Number,
    client_hosts: Number,
    nodes: Number,
    zones: Number,
    failover: Option<Spanned<Failover>>,
}

/// The value of the servers' flag `--failover`.
#[derive(Debug, Deserialize, PartialEq)]
#[serde(rename_all = "kebab-case")]
enum Failover {
    Default,
    Fast,
}

#[derive(Debug, Default, Deserialize)]
#[serde(deny_unknown_fields)]
struct Workload {
    rate: Number,
    keys: Number,
    apps: Number,
    pods: Number,
    writes_per_ks: Number,
    calls_per_s: Number,
    extensions_permille: Number,
    #[serde(rename = "habits")]
    workloads: Option<Spanned<BTreeSet<UserWorkload>>>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(deny_unknown_fields)]
struct Time {
    faults_seconds: Number,
    calm_seconds: Number,
}

#[derive(Debug, Default, Deserialize)]
#[serde(deny_unknown_fields)]
struct Rules {
    kinds: Option<Vec<Spanned<Kind>>>,
    without: Option<Vec<Spanned<Kind>>>,
    quiet_permille: Number,
    on_permille: Number,
    quiet_on_permille: Number,
    most: Number,
    freeze_minority_permille: Number,
    own_permille: Option<BTreeMap<Kind, Spanned<i64>>>,
}

/// Larger Raft clusters are impractical: quorums and the time to message every member grow too large.
const MEMBERS: RangeInclusive<u32> = 1..=15;
/// The last byte of a host's address is its number.
const CLIENT_HOSTS: RangeInclusive<u32> = 1..=200;
/// The largest cluster that Kubernetes supports.
const NODES: RangeInclusive<u32> = 1..=5_000;
const PODS: RangeInclusive<u32> = 1..=100_000;
const RATE: RangeInclusive<u32> = 1..=100_000;
/// Keys are written with four digits.
const KEYS: RangeInclusive<u32> = 1..=10_000;
const PERMILLE: RangeInclusive<u32> = 0..=1_000;
/// Each kind has a limited range of fault ids, and one injection may use several of them.
const ATTACKS_PER_KIND: RangeInclusive<u32> = 1..=100;
/// The upper limit is a month, whose record takes gigabytes even in an idle cluster.
const SECONDS: RangeInclusive<u32> = 1..=31 * 86_400;

/// Room for the most steps that a file may have.
const MAX_FILE_BYTES: usize = 2 << 20;

/// Room for a shrunk trial, which contains the manifests of its application.
const MAX_READ_BYTES: u64 = 64 << 20;

const SECOND_NS: Ns = 1_000_000_000;

/// First id of the faults listed in a file, far above the ids of generated faults.
const FIRST_EXPLICIT_FAULT_ID: u32 = 1_000_000;

/// Minimum time for the random faults of a file without a base.
const RANDOM_FAULTS_NS: Ns = 60 * SECOND_NS;
/// Time after a bound in which a checker sees that it has passed.
const MARGIN_NS: Ns = 10 * SECOND_NS;

/// Returns the trial of a file without a base: a cluster without users and faults.
fn blank() -> Config {
    let cluster = Cluster {
        nodes: 6,
        zones: 3,
        apps: 0,
        pods: 0,
        writes_per_ks: 0,
        calls_per_s: 0,
        extensions_permille: 0,
        fast_failover: false,
        size: Size::USUAL,
    };
    Config {
        scenario: String::new(),
        members: 3,
        one_more_permille: 0,
        freeze_minority_permille: 0,
        client_hosts: 1,
        faults_ns: SECOND_NS,
        calm_ns: CONVERGE_NS + MARGIN_NS,
        rate: 1,
        keys: 20,
        faults: false,
        backend: <_>::default(),
        cluster: Some(cluster),
        rules: None,
        tests: None,
        workloads: Some(BTreeSet::new()),
        has_focus_areas: false,
        steps: None,
        application: None,
        accepted: Vec::new(),
        ends_at_rest: true,
        small: None,
        shrunk: None,
    }
}

impl File {
    /// Returns the trial without the file's application and faults.
    fn config(&self, path: &Path, bases: &[Base]) -> Result<Base, InvalidSetting> {
        let (base, swarm) = self.base(bases)?;
        let mut config = Config { scenario: path.display().to_string(), ..base };
        self.topology.apply(&mut config)?;
        self.workload.iter().try_for_each(|workload| workload.get_ref().apply(&mut config))?;
        self.length(&mut config)?;
        self.cluster(&mut config)?;
        self.size.iter().try_for_each(|table| size::apply(table, &mut config))?;
        Ok((config, swarm))
    }

    fn base(&self, bases: &[Base]) -> Result<Base, InvalidSetting> {
        if let Some(base) = &self.base {
            let name = base.get_ref();
            return bases.iter().find(|(config, _)| config.scenario == *name).cloned().ok_or_else(|| {
                let names: Vec<&str> = bases.iter().map(|(config, _)| config.scenario.as_str()).collect();
                invalid_setting(base, format!("`base` is {name:?}; allowed: {}", names.join(", ")))
            });
        }
        if let Some(workload) = &self.workload {
            let text = "`[workload]` describes the users of a base; add `base = \"squall\"`";
            return Err(invalid_setting(workload, text.to_owned()));
        }
        let swarm = bases.iter().find(|(config, _)| config.kind().has_cluster()).map(|(_, swarm)| swarm.clone());
        let faults_ns = if self.faults.is_some() || !self.injections.is_empty() { RANDOM_FAULTS_NS } else { SECOND_NS };
        Ok((Config { faults: self.faults.is_some(), faults_ns, ..blank() }, swarm.unwrap_or_default()))
    }

    fn is_idle(&self) -> bool {
        self.base.is_none() && self.steps.is_empty() && self.injections.is_empty() && self.faults.is_none()
    }

    /// Sets the lengths of both phases. Unless the file gives it, the fault phase lasts until every step is over.
    fn length(&self, config: &mut Config) -> Result<(), InvalidSetting> {
        let Time { faults_seconds, calm_seconds } = &self.time;
        set("faults_seconds", faults_seconds, SECONDS, |s| config.faults_ns = Ns::from(s) * SECOND_NS)?;
        set("calm_seconds", calm_seconds, SECONDS, |s| config.calm_ns = Ns::from(s) * SECOND_NS)?;
        for step in &self.steps {
            let end_ns = step.end_ns()?;
            if faults_seconds.is_none() {
                config.faults_ns = config.faults_ns.max((end_ns + step.wait_ns()).next_multiple_of(SECOND_NS));
            } else if end_ns > config.faults_ns {
                return Err(InvalidSetting { at: step.at(), text: injection::too_late("end", config) });
            }
        }
        Ok(())
    }

    /// Returns the entries of `accept`. A misspelt one would accept nothing.
    fn accepted(&self, of_application: &[String]) -> Result<Vec<String>, InvalidSetting> {
        let built_in = Probe::ALL.map(Probe::name).into_iter().chain(Inspected::ALL.map(Inspected::name));
        let built_in = built_in.chain([crate::UNREADY_NODES, crate::PENDING_WORK]);
        let known: Vec<&str> = built_in.chain(of_application.iter().map(String::as_str)).collect();
        let kind_and_name = |text: &str| {
            let words = Vec::from_iter(text.split([' ', '/']));
            (words[0].to_lowercase(), words[words.len() - 1].to_owned(), words.len())
        };
        let resolve = |entry: &Spanned<String>| {
            let word = entry.get_ref().as_str();
            let (kind, name, words) = kind_and_name(word);
            // Without its namespace, as in "Service web" or "service/web".
            let is_meant =
                |it: &&String| matches!(kind_and_name(it), (k, n, _) if (&k, &n, words) == (&kind, &name, 2));
            match Vec::from_iter(of_application.iter().filter(is_meant))[..] {
                _ if known.contains(&word) => Ok(word.to_owned()),
                [subject] => Ok(subject.clone()),
                _ => {
                    let (nearest, all) = (crate::nearest(word, &known).unwrap_or(&""), known.join(", "));
                    Err(invalid_setting(
                        entry,
                        format!("`accept` has {word:?}; the nearest is {nearest:?}; allowed: {all}"),
                    ))
                }
            }
        };
        self.accept.iter().map(resolve).collect()
    }

    fn check_no_application(&self, changes: &[ChangeStep]) -> Result<(), InvalidSetting> {
        let settings = [
            ("expect", &self.expect),
            ("calls", &self.calls),
            ("nodes", &self.nodes),
            ("pods", &self.pods),
            ("timing", &self.timing),
            ("start_seconds", &self.start_seconds),
            ("shutdown_seconds", &self.shutdown_seconds),
            ("routing_lag_seconds", &self.routing_lag_seconds),
            ("strict", &self.strict),
        ];
        let settings = settings.into_iter().filter_map(|(key, value)| Some((key, value.as_ref()?.span().start)));
        let namespace = self.namespace.iter().map(|it| ("namespace", it.span().start));
        let mut all = settings.chain(namespace).chain(changes.iter().map(|it| (it.change.verb.as_str(), it.at)));
        all.next().map_or(Ok(()), |(key, at)| {
            Err(InvalidSetting { at, text: format!("`{key}` needs an application; add `manifests = [\"FILE.yaml\"]`") })
        })
    }

    fn add_faults(&self, config: &mut Config, base: &Swarm, places: &Places) -> Result<(), InvalidSetting> {
        let injections =
            (FIRST_EXPLICIT_FAULT_ID..).zip(&self.injections).map(|(id, injection)| injection.fault(id, config));
        let mut injections = injections.collect::<Result<Vec<Fault>, InvalidSetting>>()?;
        let steps::Faults { faults, ranges } = steps::faults(&self.steps, config, places)?;
        injections.extend(faults);
        let no_rules = Rules::default();
        let rules = self.faults.as_ref().unwrap_or(&no_rules);
        if rules.kinds.is_some() || injections.iter().any(Fault::outlasts) {
            // A file with its own fault rules must enable frozen minorities explicitly.
            config.freeze_minority_permille = 0;
        }
        let freeze = &rules.freeze_minority_permille;
        set("freeze_minority_permille", freeze, PERMILLE, |n| config.freeze_minority_permille = n)?;
        // Real hosts cannot tell when they are at rest, and run no application.
        let is_length_open =
            self.base.is_none() && self.time.calm_seconds.is_none() && config.kind() != TrialKind::Application;
        if is_length_open && injections.iter().any(action::may_lose_nodes) {
            config.calm_ns = FAILOVER_NS + MARGIN_NS;
        }
        if let Some(swarm) = rules.swarm(config, base, !injections.is_empty())? {
            config.faults = !swarm.kinds.is_empty() || !injections.is_empty() || config.freeze_minority_permille > 0;
            config.rules = Some(FaultRules { swarm, injections, ranges });
        }
        Ok(())
    }

    /// Applies the settings of the orchestrator. Refuses them if the base scenario has none.
    fn cluster(&self, config: &mut Config) -> Result<(), InvalidSetting> {
        let base = self.base.as_ref().map_or("", |it| it.get_ref());
        let no_workload = Workload::default();
        let workload = self.workload.as_ref().map_or(&no_workload, Spanned::get_ref);
        let Topology { nodes, zones, failover, .. } = &self.topology;
        let Workload { apps, pods, writes_per_ks, calls_per_s, extensions_permille, .. } = workload;
        let Some(cluster) = &mut config.cluster else {
            let said = [
                ("nodes", nodes),
                ("zones", zones),
                ("apps", apps),
                ("pods", pods),
                ("writes_per_ks", writes_per_ks),
                ("calls_per_s", calls_per_s),
                ("extensions_permille", extensions_permille),
            ];
            let said = said.iter().map(|(field, number)| (*field, number.as_ref().map(Spanned::span)));
            let mut said = said.chain([("failover", failover.as_ref().map(Spanned::span))]);
            return said.find_map(|(field, span)| Some((field, span?.start))).map_or(Ok(()), |(field, at)| {
                let text =
                    format!("`{field}` needs an orchestrator, but `base` {base:?} has none; use a base that has one");
                Err(InvalidSetting { at, text })
            });
        };
        // A focus area would override these settings, so setting any of them disables focus areas.
        config.has_focus_areas &=
            [apps, pods, writes_per_ks, extensions_permille].iter().all(|number| number.is_none());
        cluster.fast_failover = failover.as_ref().is_some_and(|it| *it.get_ref() == Failover::Fast);
        set("nodes", nodes, NODES, |n| cluster.nodes = n)?;
        cluster.zones = cluster.zones.min(cluster.nodes);
        set("zones", zones, 1..=cluster.nodes, |n| cluster.zones = n)?;
        let Cluster { apps: apps_before, pods: pods_before, .. } = *cluster;
        set("pods", pods, PODS, |n| {
            // Keep the base scenario's number of pods per Deployment.
            let per_app = (pods_before / apps_before.max(1)).max(1);
            (cluster.pods, cluster.apps) = (n, n.div_ceil(per_app));
        })?;
        set("apps", apps, 1..=cluster.pods, |n| cluster.apps = n)?;
        set("writes_per_ks", writes_per_ks, RATE, |n| cluster.writes_per_ks = n)?;
        set("extensions_permille", extensions_permille, PERMILLE, |n| cluster.extensions_permille = n)?;
        set("calls_per_s", calls_per_s, RATE, |n| cluster.calls_per_s = n)
    }
}

impl Topology {
    fn apply(&self, config: &mut Config) -> Result<(), InvalidSetting> {
        set("members", &self.members, MEMBERS, |n| (config.members, config.one_more_permille) = (n, 0))?;
        set("one_more_permille", &self.one_more_permille, PERMILLE, |n| config.one_more_permille = n)?;
        set("client_hosts", &self.client_hosts, CLIENT_HOSTS, |n| config.client_hosts = n)
    }
}

impl Workload {
    fn apply(&self, config: &mut Config) -> Result<(), InvalidSetting> {
        if let Some(workloads) = &self.workloads {
            if self.extensions_permille.is_some() {
                let text = "`habits` and `extensions_permille` are mutually exclusive; set only one of them".to_owned();
                return Err(invalid_setting(workloads, text));
            }
            if !config.kind().has_cluster() && workloads.get_ref().iter().any(|workload| !workload.is_of_store()) {
                let text = "`habits` lists a workload that needs an orchestrator, but `base` has none; allowed: \
                            shared-leases, repeated-writes, shared-connections";
                return Err(invalid_setting(workloads, text.to_owned()));
            }
            config.workloads = Some(workloads.get_ref().clone());
        }
        set("rate", &self.rate, RATE, |n| config.rate = n)?;
        set("keys", &self.keys, KEYS, |n| config.keys = n)
    }
}

/// Passes the number to `set` if the file has it. Refuses a number out of range.
fn set(
    field: &str,
    number: &Number,
    allowed: RangeInclusive<u32>,
    set: impl FnOnce(u32),
) -> Result<(), InvalidSetting> {
    if let Some(number) = number {
        set(within(field, number, allowed)?);
    }
    Ok(())
}

fn within(field: &str, number: &Spanned<i64>, allowed: RangeInclusive<u32>) -> Result<u32, InvalidSetting> {
    let value = *number.get_ref();
    u32::try_from(value).ok().filter(|value| allowed.contains(value)).ok_or_else(|| {
        invalid_setting(number, format!("`{field}` is {value}; allowed: {} to {}", allowed.start(), allowed.end()))
    })
}

impl Rules {
    /// Returns the distribution of faults, or `None` if the file does not change the base scenario's.
    fn swarm(&self, config: &Config, base: &Swarm, injections: bool) -> Result<Option<Swarm>, InvalidSetting> {
        let Self { kinds, without, quiet_permille, on_permille, quiet_on_permille, most, own_permille, .. } = self;
        let numbers = [quiet_permille, on_permille, quiet_on_permille, most, &self.freeze_minority_permille];
        let said = kinds.is_some() || without.is_some() || own_permille.is_some();
        if !said && !injections && numbers.iter().all(|number| number.is_none()) {
            return Ok(None);
        }
        let mut swarm = base.clone();
        if !config.faults {
            swarm.kinds.clear();
        }
        for kind in kinds.iter().chain(without).flatten() {
            check_kind_applies(*kind.get_ref(), config).map_err(|text| invalid_setting(kind, text))?;
            if kind.get_ref().outlasts() {
                let text =
                    format!("{} cannot be listed as a kind; use `freeze_minority_permille`", kind.get_ref().name());
                return Err(invalid_setting(kind, text));
            }
        }
        let drawn = || Kind::all().chain(Kind::of_cloud());
        // Kinds of real processes may stand beside others, as they do in the shipped files that users copy.
        let draws_any = kinds.iter().flatten().any(|kind| drawn().any(|it| it == *kind.get_ref()));
        if let Some(kind) = kinds.iter().flatten().find(|kind| !draws_any || !kind.get_ref().is_drawn()) {
            let text = format!("`kinds` has {}, which is never drawn; add it to `steps`", kind.get_ref().name());
            return Err(invalid_setting(kind, text));
        }
        match (kinds, without) {
            (Some(_), Some(without)) => {
                let at = without.first().map_or(0, |kind| kind.span().start);
                let text = "`without` and `kinds` are mutually exclusive; set only one of them".to_owned();
                return Err(InvalidSetting { at, text });
            }
            (Some(kinds), None) => {
                // List each kind once, in the order in which schedules generate them.
                let named = |kind: &Kind| kinds.iter().any(|it| it.get_ref() == kind);
                swarm.kinds = drawn().filter(named).collect();
            }
            (None, Some(without)) => swarm.kinds.retain(|kind| without.iter().all(|it| it.get_ref() != kind)),
            (None, None) => {}
        }
        set("quiet_permille", quiet_permille, PERMILLE, |n| swarm.quiet_permille = n)?;
        set("on_permille", on_permille, PERMILLE, |n| swarm.on_permille = n)?;
        set("quiet_on_permille", quiet_on_permille, PERMILLE, |n| swarm.quiet_on_permille = n)?;
        set("most", most, ATTACKS_PER_KIND, |n| swarm.most = n)?;
        for (kind, permille) in own_permille.iter().flatten() {
            let value = within(&format!("own_permille.{}", kind.name()), permille, PERMILLE)?;
            if !swarm.kinds.contains(kind) {
                let names: Vec<&str> = swarm.kinds.iter().map(|kind| kind.name()).collect();
                let text = format!(
                    "`own_permille` has {}, which is not among the kinds of this scenario; allowed: {}",
                    kind.name(),
                    if names.is_empty() { "none".to_owned() } else { names.join(", ") }
                );
                return Err(invalid_setting(permille, text));
            }
            swarm.own_permille.insert(*kind, value);
        }
        Ok(Some(swarm))
    }
}

/// Rejects kinds of faults that need an orchestrator if the scenario has none.
fn check_kind_applies(kind: Kind, config: &Config) -> Result<(), String> {
    let name = kind.name();
    if config.kind() != TrialKind::Cloud && Kind::of_cloud().any(|it| it == kind) {
        return Err(format!("{name} needs a cloud; use `base = \"cloud\"`, and include `cloud` if you set `habits`"));
    }
    if config.kind().has_cluster()
        || Kind::of_store().any(|it| it == kind)
        || matches!(kind, Kind::Frozen | Kind::PartitionBetween)
    {
        return Ok(());
    }
    let names: Vec<&str> = Kind::of_store().map(Kind::name).collect();
    Err(format!("{name} needs an orchestrator, but `base` has none; allowed: {}", names.join(", ")))
}

#[cfg(test)]
mod tests;
