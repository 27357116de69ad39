//! A campaign's share for one machine, and the file in which it leaves its results for a merge.
//!
//! **Invariant:** a directory has that file only if its last run was a shard that ran to its end
//! (`an_interrupted_run_ends_its_workers_and_reports_finished_trials`).

use crate::directory::{move_aside, move_to_earlier, write_file};
use crate::report::Campaign;
use crate::suite::Results;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::hash::Hasher;
use std::path::{Path, PathBuf};
use std::str::FromStr;
use std::{fmt, fs};

/// The name of the file with a shard's results.
pub(crate) const FILE: &str = "shard.json";

/// Maximum number of shards. It keeps the search for a shard's next case short.
const MAX_SHARDS: u64 = 10_000;

/// The cases whose keys leave the remainder `index` when divided by `count`. This also divides a campaign that is
/// limited by time, whose last case is unknown.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(into = "String", try_from = "String")]
pub struct Shard {
    pub index: u64,
    pub count: u64,
}

impl Shard {
    /// Returns whether this shard runs the case with this key.
    pub fn has(self, key: u64) -> bool {
        key % self.count == self.index
    }
}

impl Default for Shard {
    /// Returns the shard that has all cases.
    fn default() -> Self {
        Self { index: 0, count: 1 }
    }
}

impl FromStr for Shard {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let numbers = text.split_once('/').and_then(|(index, count)| index.parse().ok().zip(count.parse().ok()));
        match numbers {
            Some((index, count @ 1..=MAX_SHARDS)) if index < count => Ok(Self { index, count }),
            Some((_, count @ 1..=MAX_SHARDS)) => {
                Err(format!("shards count from 0, so the last is {}/{count}", count - 1))
            }
            _ => Err(format!("expected INDEX/COUNT, such as 0/4, with 1 to {MAX_SHARDS} shards")),
        }
    }
}

impl fmt::Display for Shard {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}", self.index, self.count)
    }
}

impl From<Shard> for String {
    fn from(shard: Shard) -> Self {
        shard.to_string()
    }
}

impl TryFrom<String> for Shard {
    type Error = String;

    fn try_from(text: String) -> Result<Self, String> {
        text.parse()
    }
}

/// The settings on which all shards of a campaign must agree.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Settings {
    /// The command and its main arguments, for messages.
    pub(crate) command: String,
    /// A hash of each further option or input, by name.
    pub(crate) options: BTreeMap<String, u64>,
}

impl Settings {
    /// Describes a campaign by its command and main arguments, such as `run --seed 1 --seeds 100`.
    pub fn new(command: impl Into<String>) -> Self {
        Self { command: command.into(), options: BTreeMap::new() }
    }

    /// Adds an option or the content of an input, under the name by which a merge reports a difference. The debug
    /// format is stable enough, because only shards of one build are merged.
    pub fn with(mut self, name: &str, value: impl fmt::Debug) -> Self {
        self.options.insert(name.to_owned(), stable_hash(format!("{value:?}")));
        self
    }
}

/// Returns a hash that is the same on all machines.
pub(crate) fn stable_hash(bytes: impl AsRef<[u8]>) -> u64 {
    let mut hasher = fnv::FnvHasher::default();
    hasher.write(bytes.as_ref());
    // The low bits of FNV alone are poorly mixed, and they select the shard.
    hasher.finish() ^ (hasher.finish() >> 32)
}

/// The content of [`FILE`].
#[derive(Serialize, Deserialize)]
pub(crate) struct Saved<R> {
    pub build: String,
    pub shard: Shard,
    pub suite: String,
    pub settings: Settings,
    pub begun_unix_s: u64,
    pub took_s: f64,
    /// The hash of each of the [`Results::files`] that the shard left.
    pub files: BTreeMap<PathBuf, u64>,
    pub results: R,
}

/// The fields of [`FILE`] that every build writes.
#[derive(Deserialize)]
pub(crate) struct Header {
    pub build: String,
    pub shard: Shard,
}

/// Writes the results of a shard as one line.
pub(crate) fn save<R: Results>(
    out: &Path,
    shard: Shard,
    settings: Settings,
    campaign: &Campaign,
    results: &R,
) -> anyhow::Result<()> {
    let Campaign { build, begun_unix_s, took_s, .. } = campaign.clone();
    let hash = |file: &Path| fs::read(out.join(file)).ok().map(stable_hash);
    let files = results.files().into_iter().filter_map(|file| hash(&file).map(|hash| (file, hash))).collect();
    let saved = Saved { build, shard, suite: R::SUITE.to_owned(), settings, begun_unix_s, took_s, files, results };
    write_file(&out.join(FILE), &(serde_json::to_string(&saved)? + "\n"))
}

/// Moves a directory's [`FILE`] to where a merge does not find it.
pub(crate) fn retire(out: &Path) -> anyhow::Result<()> {
    let path = out.join(FILE);
    let is_shard = fs::read(&path).is_ok_and(|bytes| serde_json::from_slice::<Header>(&bytes).is_ok());
    if is_shard { move_to_earlier(out, FILE) } else { move_aside(&path) }
}
