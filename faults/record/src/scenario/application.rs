//! The part of a scenario file that describes an application. Another crate reads it, since that takes the API's types.

use super::steps::ChangeStep;
use super::{InvalidSetting, Places};
use crate::{Application, Config, TrialKind};
use serde::de::DeserializeOwned;
use std::collections::BTreeMap;
use std::path::Path;
use toml::de::{DeTable, Deserializer};

/// The keys of a scenario file that are not settings of drills.
pub const SCENARIO_KEYS: [&str; 11] =
    ["accept", "base", "topology", "workload", "size", "time", "faults", "strikes", "steps", "manifests", "namespace"];

/// The reader of a scenario's manifests.
#[derive(Clone, Copy)]
pub struct ReadApplication {
    /// Its error names the file and the line.
    pub read: fn(&ApplicationFile<'_>) -> Result<LoadedApplication, String>,
    /// True if it has manifests of its own for a scenario that names none.
    pub has_default: bool,
    /// True if the trials bring their own faults, so that the file needs none.
    pub brings_faults: bool,
}

/// A scenario file that has an application.
#[derive(Debug)]
pub struct ApplicationFile<'a> {
    pub path: &'a Path,
    pub text: &'a str,
    /// Files and directories, relative to the scenario.
    pub manifests: &'a [String],
    pub namespace: Option<&'a str>,
    pub nodes: Option<u32>,
    pub zones: Option<u32>,
    pub changes: &'a [ChangeStep],
}

/// The result of [`ReadApplication`].
#[derive(Debug)]
pub struct LoadedApplication {
    pub application: Application,
    /// The labels of each kind of pod.
    pub pods: Vec<BTreeMap<String, String>>,
    /// The names of its workloads, Services and Ingresses, as verdicts show them.
    pub subjects: Vec<String>,
}

impl LoadedApplication {
    /// Gives a trial the application and its nodes. Returns the places that steps can name.
    pub(super) fn add_to(self, config: &mut Config) -> Places {
        config.application = Some(self.application);
        let places = Places { pods: (!config.has_users()).then_some(self.pods), ..Places::of(config) };
        if let Some(cluster) = &mut config.cluster {
            cluster.nodes = places.nodes.len() as u32;
            cluster.zones = places.zones().len() as u32;
        }
        places
    }
}

/// Checks that an application can run beside the work of a base scenario.
pub(super) fn check_base(config: &Config, at: usize) -> Result<(), InvalidSetting> {
    if config.kind() == TrialKind::Cluster {
        return Ok(());
    }
    let text = "`manifests` cannot run on this base; remove `base`, or use squall, deployments or harbour";
    Err(InvalidSetting { at, text: text.to_owned() })
}

/// Parses a TOML document without some of its top-level keys. The others keep their places for errors.
///
/// # Errors
/// Those of the parser.
pub fn parse_toml_without<T: DeserializeOwned>(text: &str, keys: &[&str]) -> Result<T, toml::de::Error> {
    let mut table = DeTable::parse(text)?;
    let kept = std::mem::take(table.get_mut()).into_iter().filter(|(key, _)| !keys.contains(&&**key.get_ref()));
    *table.get_mut() = kept.collect();
    T::deserialize(Deserializer::from(table))
}
