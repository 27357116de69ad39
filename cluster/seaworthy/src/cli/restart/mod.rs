//! Compares a start of `up`, `server` or `agent` with the last one on the same data directory.
//!
//! ```text
//! flags, configuration file ──┬─▶ rules ─▶ further flags ─▶ the start ─▶ settings.json
//! settings.json, other files ─┘
//! ```
//!
//! The file is written only after a start has succeeded, so a refused value is never remembered.

mod mounts;
mod rules;

use crate::cli::args::config_file::settable;
use crate::cli::args::{AgentArgs, ServerArgs, UpArgs};
use crate::cli::commands::processes::given;
use crate::cli::commands::up::data_dir;
use crate::cli::console::{FAILED, USAGE};
use crate::data_dir::{Purpose, VERSION};
use crate::server::membership::{KnownCluster, Ranges};
use clap::{ArgMatches, Args};
use roles::{PodRange, RuntimeKind, files};
use rt::disk::Dir;
use rules::Values;
use std::io;

const FILE: &str = "settings.json";
/// An empty file that tells a lost [`FILE`] from one that was never written, as by an earlier release.
const WITNESS: &str = "has-settings";
/// The remedy for a [`FILE`] that cannot be used.
const START_AFRESH: &str = "start once with all settings and --forget '*'";

/// The values of a FILE or DIR that are words of their own.
const NO_PATHS: [&str; 3] = ["", "-", "none"];

/// The settings that a data directory remembers for its next start.
#[derive(Debug)]
pub struct Remembered {
    dir: String,
    values: Values,
}

/// The reason why a process does not start. Its message is meant for the operator.
#[derive(Debug, thiserror::Error)]
pub enum RestartError {
    #[error("{0}")]
    Config(String),
    #[error("{dir}: {refusal}")]
    Refused { dir: String, refusal: rules::Refusal },
    #[error(transparent)]
    Absent(#[from] mounts::Absent),
    #[error("{0} is damaged: {1}; put a copy back, or remove it and {START_AFRESH}")]
    Damaged(String, serde_json::Error),
    #[error("{0} is missing, so the settings of the last start are unknown; put it back, or {START_AFRESH}")]
    Lost(String),
    #[error("{0}: {1}")]
    Io(String, io::Error),
}

impl RestartError {
    /// Returns the exit code. A service manager repeats a start that a disk may yet allow.
    pub fn code(&self) -> u8 {
        match self {
            Self::Config(_) | Self::Refused { .. } | Self::Damaged(..) | Self::Lost(_) => USAGE,
            Self::Absent(_) | Self::Io(..) => FAILED,
        }
    }
}

/// Returns the flags that a start takes over from the last one, and what to remember of it. Writes nothing.
///
/// # Errors
/// Fails if the settings contradict the directory, or if its disk is missing.
pub async fn recall(purpose: Purpose, flags: &ArgMatches) -> Result<(Vec<String>, Remembered), RestartError> {
    let (dir, given) = settings(purpose, flags).map_err(RestartError::Config)?;
    let version = read(&dir, VERSION).await?;
    if version.is_none() {
        mounts::check(&dir).await?;
    }
    // Opening the directory of another command fails with a better message.
    let is_foreign = [Purpose::Up, Purpose::Server, Purpose::Agent].into_iter().any(|other| {
        version.as_deref() == Some(other.format().as_bytes())
            && other != purpose
            && (other, purpose) != (Purpose::Up, Purpose::Server)
    });
    let mut last = if is_foreign { Values::new() } else { last_settings(purpose, &dir, &given).await? };
    let decided = rules::decide(purpose, &given, &last);
    let mut decision = decided.map_err(|refusal| RestartError::Refused { dir: dir.clone(), refusal })?;
    // A server has its ranges in cluster.json, and must not return to the defaults if that is lost.
    if purpose == Purpose::Server && known_ranges(&dir).await.is_none() {
        last.retain(|name, _| range_settings(Ranges::default()).contains_key(name) && !given.contains_key(name));
        decision.kept.extend(last);
    }
    let mut kept = Vec::new();
    for (name, values) in &decision.kept {
        tracing::warn!(
            "--{name} is not set, and keeps the value {} from the last start; see --forget",
            values.join(",")
        );
        kept.extend(values.iter().map(|value| format!("--{name}={value}")));
    }
    Ok((kept, Remembered { dir, values: decision.remembered }))
}

impl Remembered {
    /// Writes the file. The process must hold the directory's lock. A full disk does not stop it.
    pub async fn save(mut self) {
        self.values.extend(known_ranges(&self.dir).await.map(range_settings).unwrap_or_default());
        let saved = async {
            let text = serde_json::to_string_pretty(&self.values)?;
            let dir = Dir::open(&self.dir).await?;
            files::replace(&dir, FILE, &text).await?;
            files::replace(&dir, WITNESS, "").await
        };
        if let Err(error) = saved.await {
            tracing::warn!(%error, "cannot write {}/{FILE}; give the next start all settings", self.dir);
        }
    }
}

fn definition(purpose: Purpose) -> clap::Command {
    let command = clap::Command::new("");
    match purpose {
        Purpose::Up => UpArgs::augment_args(command),
        Purpose::Server => ServerArgs::augment_args(command),
        Purpose::Agent => AgentArgs::augment_args(command),
    }
}

/// Returns the data directory, and the settings of the flags and the configuration file.
fn settings(purpose: Purpose, flags: &ArgMatches) -> Result<(String, Values), String> {
    let inputs = given(flags.try_get_one::<String>("config").ok().flatten().map(String::as_str))?;
    let definition = definition(purpose);
    let mut values = inputs.source.parse_for(&definition)?.into_values();
    for (name, flag) in settable(&definition) {
        if let Some(raw) = flags.get_raw(flag.get_id().as_str()) {
            values.insert(name.to_owned(), raw.map(|value| value.to_string_lossy().into_owned()).collect());
        }
    }
    let dir = data_dir(values.get("data-dir").and_then(|dirs| dirs.first()).cloned(), inputs.homes, purpose)?;
    // The next start may have another working directory.
    for (name, flag) in settable(&definition) {
        let is_path = flag.get_value_names().unwrap_or_default().iter().any(|it| it == "FILE" || it == "DIR");
        for path in values.get_mut(name).into_iter().flatten().filter(|it| is_path && !NO_PATHS.contains(&it.as_str()))
        {
            *path = rt::process::absolute(path).map_err(|error| format!("{path}: {error}"))?;
        }
    }
    Ok((dir, values))
}

/// Returns the settings of the last start. The directory's other files show the most important ones, also if the
/// process was killed before it wrote [`FILE`], or was of an earlier release.
async fn last_settings(purpose: Purpose, dir: &str, given: &Values) -> Result<Values, RestartError> {
    let saved = read(dir, FILE).await?.map(|json| serde_json::from_slice(&json)).transpose();
    if matches!(saved, Ok(None)) && !rules::forgotten(given).contains(&"*") && read(dir, WITNESS).await?.is_some() {
        return Err(RestartError::Lost(format!("{dir}/{FILE}")));
    }
    let mut last: Values =
        saved.map_err(|error| RestartError::Damaged(format!("{dir}/{FILE}"), error))?.unwrap_or_default();
    let nodes = roles::past_nodes(dir).await.map_err(|error| RestartError::Io(dir.to_owned(), error))?;
    let is_real = |runtime: &String| runtime.parse().is_ok_and(|it: RuntimeKind| it != RuntimeKind::Hollow);
    let has_real = |values: &Values| values.get("runtime").is_some_and(|runtime| runtime.iter().any(is_real));
    // An earlier release may have left several.
    let likeliest = |name: &str, found: Vec<String>| {
        let is_given = |value: &String| given.get(name).is_some_and(|given| given.contains(value));
        found.into_iter().min_by_key(|value| !is_given(value)).map(|value| (name.to_owned(), vec![value]))
    };
    if has_real(given) && nodes.iter().all(|node| !node.has_pods) {
        last.remove("runtime");
    } else if !has_real(&last) {
        let runtimes = nodes.iter().flat_map(|node| &node.runtimes).map(ToString::to_string);
        last.extend(likeliest("runtime", runtimes.collect()));
    }
    // An uninstallation leaves the directory of a node if that has files of others, but leaves no credentials.
    let has_joined = read(dir, "agent.json").await?.is_some() || read(dir, "machine-secret").await?.is_some();
    // In a cloud, an agent without a name has that of its instance.
    if has_joined && given.contains_key("node") && !last.contains_key("node") {
        last.extend(likeliest("node", nodes.into_iter().map(|node| node.name).collect()));
    }
    if purpose == Purpose::Up
        && let Some(ranges @ Ranges { pods, services }) = known_ranges(dir).await
    {
        last.extend(range_settings(ranges));
        // A default needs no flag, and real pods cannot take over the range of hollow ones.
        if [PodRange::real(), PodRange::default()].contains(&pods) || (has_real(given) && pods.is_hollow()) {
            last.remove("pod-cidr");
        }
        if services == Ranges::default().services && !given.contains_key("service-cidr") {
            last.remove("service-cidr");
        }
    }
    Ok(last)
}

/// Returns the ranges in `cluster.json`. The start itself reports a damaged file.
async fn known_ranges(dir: &str) -> Option<Ranges> {
    Some(KnownCluster::read(dir).await.ok()??.ranges)
}

fn range_settings(Ranges { pods, services }: Ranges) -> Values {
    [("pod-cidr".to_owned(), vec![pods.to_string()]), ("service-cidr".to_owned(), vec![services.to_string()])].into()
}

async fn read(dir: &str, name: &str) -> Result<Option<Vec<u8>>, RestartError> {
    let file = format!("{dir}/{name}");
    files::peek(&file).await.map_err(|error| RestartError::Io(file, error))
}
