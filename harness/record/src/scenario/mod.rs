//! Scenarios written by users: a TOML file that describes how a trial differs from a built-in scenario.
//!
//! ```text
//! FILE.toml + the built-in scenarios -> Config, with every setting of the file applied
//! ```
//!
//! A trial's record contains that [`Config`], so that the trial can be replayed without the file.
//! `docs/testbed/scenarios.md` lists every field.
//!
//! **Invariant:** a file with a setting that is unknown or could have no effect is rejected with a one-sentence error
//! that has the line number (`errors_name_the_line_field_and_allowed_values`).

mod action;
mod marks;
mod size;
mod strike;

pub use marks::check_marks;
pub use strike::example_strike;

use crate::{Cluster, Config, FaultRules, Habit};
use faults::{Fault, Kind, Ns, Swarm};
use serde::Deserialize;
use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::ops::RangeInclusive;
use std::path::{Path, PathBuf};
use strike::Strike;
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
}

/// Reads the scenario at `path`. Its name is the path.
///
/// # Errors
/// Fails if the file is unreadable or invalid.
pub fn read_scenario(path: &Path, bases: &[Base]) -> Result<Config, ScenarioError> {
    let text = fs::read_to_string(successor(path).as_deref().unwrap_or(path))
        .map_err(|error| ScenarioError::Unreadable { path: path.to_owned(), error: error.to_string() })?;
    parse_scenario(path, &text, bases)
}

/// Looks up the replacement of a missing file in `aliases.txt` in the same directory. A row that begins with a
/// directory lists the files that have moved there.
fn successor(path: &Path) -> Option<PathBuf> {
    let name = path.file_stem().filter(|_| !path.exists())?;
    let aliases = fs::read_to_string(path.with_file_name("aliases.txt")).ok()?;
    let mut rows = aliases.lines().filter_map(|line| line.split_once(':'));
    let (successor, _) = rows.find(|(_, names)| names.split_whitespace().any(|it| it == name))?;
    let moved = if successor.ends_with('/') { name.to_str()? } else { "" };
    Some(path.with_file_name(format!("{successor}{moved}.toml")))
}

/// Parses the text of a scenario. `path` is its name in records and errors.
///
/// # Errors
/// Returns the line and the reason.
pub fn parse_scenario(path: &Path, text: &str, bases: &[Base]) -> Result<Config, ScenarioError> {
    let invalid = |at: usize, text_: String| ScenarioError::Invalid {
        path: path.to_owned(),
        line: text[..at.min(text.len())].matches('\n').count() + 1,
        text: text_,
    };
    let file: File = toml::from_str(text).map_err(|error| {
        let at = error.span().map_or(0, |span| span.start);
        invalid(at, parser_message(error.message(), text, at))
    })?;
    file.config(path, bases).map_err(|InvalidSetting { at, text }| invalid(at, text))
}

/// Returns the parser's message on one line. Adds the name of the field if the message lacks it.
fn parser_message(message: &str, text: &str, at: usize) -> String {
    let message = message.replace('\n', " ").replace("expected i64", "expected a whole number");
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
struct InvalidSetting {
    /// Offset in bytes from the start of the file.
    at: usize,
    text: String,
}

fn invalid_setting<T>(at: &Spanned<T>, text: String) -> InvalidSetting {
    InvalidSetting { at: at.span().start, text }
}

type Number = Option<Spanned<i64>>;

/// The content of a scenario file.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct File {
    base: Spanned<String>,
    #[serde(default)]
    topology: Topology,
    #[serde(default)]
    workload: Workload,
    size: Option<Spanned<size::Table>>,
    #[serde(default)]
    time: Time,
    #[serde(default)]
    faults: Rules,
    #[serde(default)]
    strikes: Vec<Strike>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(deny_unknown_fields)]
struct Topology {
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
    habits: Option<Spanned<BTreeSet<Habit>>>,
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
/// The upper limit is more than a day, which is longer than any useful trial.
const SECONDS: RangeInclusive<u32> = 1..=100_000;

const SECOND_NS: Ns = 1_000_000_000;

/// First id of the faults listed in a file, far above the ids of generated faults.
const FIRST_EXPLICIT_FAULT_ID: u32 = 1_000_000;

impl File {
    fn config(&self, path: &Path, bases: &[Base]) -> Result<Config, InvalidSetting> {
        let name = self.base.get_ref();
        let (base, swarm) = bases.iter().find(|(config, _)| config.scenario == *name).ok_or_else(|| {
            let names: Vec<&str> = bases.iter().map(|(config, _)| config.scenario.as_str()).collect();
            invalid_setting(&self.base, format!("`base` is {name:?}; allowed: {}", names.join(", ")))
        })?;
        let mut config = Config { scenario: path.display().to_string(), ..base.clone() };
        self.topology.apply(&mut config)?;
        self.workload.apply(&mut config)?;
        let Time { faults_seconds, calm_seconds } = &self.time;
        set("faults_seconds", faults_seconds, SECONDS, |s| config.faults_ns = Ns::from(s) * SECOND_NS)?;
        set("calm_seconds", calm_seconds, SECONDS, |s| config.calm_ns = Ns::from(s) * SECOND_NS)?;
        self.cluster(&mut config, name)?;
        self.size.iter().try_for_each(|table| size::apply(table, &mut config))?;
        let freeze = &self.faults.freeze_minority_permille;
        if self.faults.kinds.is_some() || self.strikes.iter().any(Strike::outlasts) {
            // A file with its own fault rules must enable frozen minorities explicitly.
            config.freeze_minority_permille = 0;
        }
        set("freeze_minority_permille", freeze, PERMILLE, |n| config.freeze_minority_permille = n)?;
        if let Some(swarm) = self.faults.swarm(&config, swarm, !self.strikes.is_empty())? {
            let strikes = (FIRST_EXPLICIT_FAULT_ID..).zip(&self.strikes).map(|(id, strike)| strike.fault(id, &config));
            let strikes = strikes.collect::<Result<Vec<Fault>, InvalidSetting>>()?;
            config.faults = !swarm.kinds.is_empty() || !strikes.is_empty() || config.freeze_minority_permille > 0;
            config.rules = Some(FaultRules { swarm, strikes });
        }
        Ok(config)
    }

    /// Applies the settings of the orchestrator. Refuses them if the base scenario has none.
    fn cluster(&self, config: &mut Config, base: &str) -> Result<(), InvalidSetting> {
        let Topology { nodes, zones, failover, .. } = &self.topology;
        let Workload { apps, pods, writes_per_ks, calls_per_s, extensions_permille, .. } = &self.workload;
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
        // A theme would override these settings, so setting any of them disables themes.
        config.themed &= [apps, pods, writes_per_ks, extensions_permille].iter().all(|number| number.is_none());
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
        if let Some(habits) = &self.habits {
            if self.extensions_permille.is_some() {
                let text = "`habits` and `extensions_permille` are mutually exclusive; set only one of them".to_owned();
                return Err(invalid_setting(habits, text));
            }
            if config.cluster.is_none() && habits.get_ref().iter().any(|habit| !habit.is_of_store()) {
                let text = "`habits` lists a user behaviour that needs an orchestrator, but `base` has none; allowed: \
                            shared-leases, repeated-writes, shared-connections";
                return Err(invalid_setting(habits, text.to_owned()));
            }
            config.habits = Some(habits.get_ref().clone());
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
    fn swarm(&self, config: &Config, base: &Swarm, strikes: bool) -> Result<Option<Swarm>, InvalidSetting> {
        let Self { kinds, without, quiet_permille, on_permille, quiet_on_permille, most, own_permille, .. } = self;
        let numbers = [quiet_permille, on_permille, quiet_on_permille, most, &self.freeze_minority_permille];
        let said = kinds.is_some() || without.is_some() || own_permille.is_some();
        if !said && !strikes && numbers.iter().all(|number| number.is_none()) {
            return Ok(None);
        }
        let mut swarm = base.clone();
        if !config.faults {
            swarm.kinds.clear();
        }
        for kind in kinds.iter().chain(without).flatten() {
            check_kind_applies(kind, config)?;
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
            let text = format!("`kinds` has {}, which is never drawn; add it to `[[strikes]]`", kind.get_ref().name());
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
fn check_kind_applies(kind: &Spanned<Kind>, config: &Config) -> Result<(), InvalidSetting> {
    if !config.has_cloud() && Kind::of_cloud().any(|it| it == *kind.get_ref()) {
        let name = kind.get_ref().name();
        return Err(invalid_setting(
            kind,
            format!("{name} needs a cloud; use `base = \"cloud\"`, and include `cloud` if you set `habits`"),
        ));
    }
    if config.cluster.is_some() || Kind::of_store().any(|it| it == *kind.get_ref()) || kind.get_ref().outlasts() {
        return Ok(());
    }
    let names: Vec<&str> = Kind::of_store().map(Kind::name).collect();
    let text =
        format!("{} needs an orchestrator, but `base` has none; allowed: {}", kind.get_ref().name(), names.join(", "));
    Err(invalid_setting(kind, text))
}

#[cfg(test)]
mod tests;
