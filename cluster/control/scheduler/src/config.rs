//! Reads profiles from a KubeSchedulerConfiguration, the file format of kube-scheduler.
//!
//! Nothing is ignored silently: a setting takes effect, or is rejected with its location in the file.

mod args;
mod plugins;

use crate::profile::{Backoff, DEFAULT_SCHEDULER, Profile, Profiles};
use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::Value;
use std::ops::RangeInclusive;
use std::str::FromStr;
use std::sync::Arc;
use std::time::Duration;

const API_VERSION: &str = "kubescheduler.config.k8s.io/v1";
const KIND: &str = "KubeSchedulerConfiguration";
/// Maximum size of a file. One with dozens of profiles has a hundredth of it.
const MAX_BYTES: usize = 1 << 20;
/// Maximum configurable backoff, in seconds. A day is more than needed in practice, and far from any overflow.
const MAX_BACKOFF_SECONDS: u32 = 86_400;

/// Upstream's settings that have no meaning here, with the reasons.
const UNSUPPORTED: [(&str, &str); 7] = [
    ("clientConnection", "the scheduler runs in the server and has its own credentials"),
    ("leaderElection", "the servers always elect one scheduler"),
    ("delayCacheUntilActive", "only the elected scheduler has caches"),
    ("parallelism", "a pod is scheduled by one thread"),
    ("enableProfiling", "there is no endpoint for profiling"),
    ("enableContentionProfiling", "there is no endpoint for profiling"),
    ("extenders", "the scheduler calls no other programs"),
];

#[derive(Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
struct File {
    percentage_of_nodes_to_score: Option<usize>,
    pod_initial_backoff_seconds: Option<u32>,
    pod_max_backoff_seconds: Option<u32>,
    profiles: Option<Vec<Value>>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
struct ProfileFile {
    scheduler_name: Option<String>,
    percentage_of_nodes_to_score: Option<usize>,
    plugins: Option<plugins::Points>,
    plugin_config: Option<Vec<PluginConfig>>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct PluginConfig {
    name: String,
    args: Option<serde_json::Map<String, Value>>,
}

impl FromStr for Profiles {
    /// The error and its location, in one sentence.
    type Err = String;

    /// Parses a KubeSchedulerConfiguration in YAML or JSON.
    fn from_str(text: &str) -> Result<Self, String> {
        let file = document(text)?;
        let percent = percentage(file.percentage_of_nodes_to_score)?.unwrap_or(0);
        let backoff = backoff(&file)?;
        let listed = file.profiles.filter(|all| !all.is_empty()).unwrap_or_else(|| vec![serde_json::Map::new().into()]);
        let is_only = listed.len() == 1;
        let mut all: Vec<Arc<Profile>> = Vec::new();
        for (index, value) in listed.into_iter().enumerate() {
            let new = profile(value, is_only, percent).map_err(|why| format!("profiles[{index}]: {why}"))?;
            if all.iter().any(|known| known.name == new.name) {
                return Err(format!("profiles[{index}]: another profile has the schedulerName {}", new.name));
            }
            all.push(Arc::new(new));
        }
        Ok(Self { all, backoff })
    }
}

fn document(text: &str) -> Result<File, String> {
    let (value, duplicates) = api::yaml::parse(text.as_bytes(), MAX_BYTES).map_err(|error| error.to_string())?;
    if let Some(duplicates) = duplicates {
        return Err(duplicates.split_whitespace().collect::<Vec<_>>().join(" "));
    }
    let expected = || format!("the file must have apiVersion: {API_VERSION} and kind: {KIND}");
    let Value::Object(mut fields) = value else { return Err(expected()) };
    if fields.remove("apiVersion") != Some(API_VERSION.into()) || fields.remove("kind") != Some(KIND.into()) {
        return Err(expected());
    }
    if let Some((name, why)) = UNSUPPORTED.iter().find(|(name, _)| fields.contains_key(*name)) {
        return Err(format!("{name} is not supported, because {why}; remove it"));
    }
    typed(fields.into())
}

fn backoff(file: &File) -> Result<Backoff, String> {
    let seconds = |name: &str, value: Option<u32>, default: Duration| match value {
        Some(value) => within(name, value, 1..=MAX_BACKOFF_SECONDS).map(|value| Duration::from_secs(value.into())),
        None => Ok(default),
    };
    let initial = seconds("podInitialBackoffSeconds", file.pod_initial_backoff_seconds, Backoff::default().initial)?;
    let max = seconds("podMaxBackoffSeconds", file.pod_max_backoff_seconds, Backoff::default().max)?;
    if max < initial {
        return Err(format!("podMaxBackoffSeconds is {}, which is less than podInitialBackoffSeconds", max.as_secs()));
    }
    Ok(Backoff { initial, max })
}

fn profile(value: Value, is_only: bool, percent: usize) -> Result<Profile, String> {
    let file: ProfileFile = typed(value)?;
    let name = file.scheduler_name.or_else(|| is_only.then(|| DEFAULT_SCHEDULER.to_owned()));
    let mut profile = Profile {
        name: name.filter(|name| !name.is_empty()).ok_or("schedulerName is missing")?,
        percentage_of_nodes: percentage(file.percentage_of_nodes_to_score)?.unwrap_or(percent),
        ..Profile::default()
    };
    plugins::apply(&file.plugins.unwrap_or_default(), &mut profile)?;
    let mut seen = Vec::new();
    for PluginConfig { name, args } in file.plugin_config.unwrap_or_default() {
        if seen.contains(&name) {
            return Err(format!("pluginConfig has {name} twice"));
        }
        args::apply(&name, args.unwrap_or_default(), &mut profile).map_err(|why| format!("args of {name}: {why}"))?;
        seen.push(name);
    }
    Ok(profile)
}

fn percentage(value: Option<usize>) -> Result<Option<usize>, String> {
    value.map(|value| within("percentageOfNodesToScore", value, 0..=100)).transpose()
}

fn typed<T: DeserializeOwned>(value: Value) -> Result<T, String> {
    serde_json::from_value(value).map_err(|error| error.to_string())
}

fn within<T: PartialOrd + std::fmt::Display>(name: &str, value: T, range: RangeInclusive<T>) -> Result<T, String> {
    if range.contains(&value) {
        return Ok(value);
    }
    Err(format!("{name} is {value}, but must be from {} to {}", range.start(), range.end()))
}

#[cfg(test)]
mod tests;
