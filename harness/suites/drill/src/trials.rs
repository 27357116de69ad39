//! The choice of trials. Those that start from the same installation form a batch, the unit of work of a campaign.

use crate::outcome::{Drill, Subject};
use crate::workload::Model;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::fmt;
use std::ops::Range;
use std::time::Duration;

/// Number of seeds, and so of placements, unless the user asks for more.
pub const DEFAULT_SEEDS: u64 = 3;
/// Time for which a drained node stays cordoned. With even seeds there is no pause, so that it protects no workload.
pub(crate) const DRAIN_PAUSE: Duration = Duration::from_secs(30);
/// Maximum number of trials. The records of all their runs are kept in memory.
const MAX_TRIALS: usize = 10_000;

/// The choice of runs.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Options {
    pub drills: Vec<Drill>,
    pub seeds: Range<u64>,
    /// The only node or zone that is lost.
    pub target: Option<String>,
    /// True to search for remedies.
    pub remedies: bool,
}

impl Default for Options {
    fn default() -> Self {
        Self { drills: Drill::ALL.to_vec(), seeds: 1..1 + DEFAULT_SEEDS, target: None, remedies: true }
    }
}

/// The reason why drills have no outcome.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, thiserror::Error)]
pub enum RunError {
    /// An object of the input is not admitted.
    #[error("the API server refuses {subject}: {message}")]
    Refused { subject: Subject, message: String },
    /// The options or settings do not fit the application.
    #[error("{0}")]
    Input(String),
    /// A bug in Seaworthy.
    #[error("the simulation failed: {0}")]
    Simulation(String),
}

impl From<client::Error> for RunError {
    fn from(error: client::Error) -> Self {
        Self::Simulation(error.to_string())
    }
}

/// An installation, an optional drill, and then losses of nodes or zones, each from the same state.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Trial {
    pub(crate) drill: Option<Drill>,
    pub(crate) seed: u64,
    /// False if `drill` only moves the pods before the losses.
    pub(crate) judges_drill: bool,
    /// Any of [`Drill::NodeLoss`] and [`Drill::ZoneLoss`].
    pub(crate) losses: Vec<Drill>,
    /// The only node or zone that is lost. Otherwise the placement decides.
    pub(crate) target: Option<String>,
    /// True to lose a pod of every workload. Otherwise only a loss that would break an expectation is run.
    pub(crate) is_thorough: bool,
}

impl Trial {
    /// Returns whether it starts from the old rendering.
    pub(crate) fn is_upgrade(&self) -> bool {
        self.drill == Some(Drill::Upgrade)
    }

    /// Returns the number whose remainder selects its shard.
    pub(crate) fn shard_key(&self) -> u64 {
        // The low bits of this hash depend only on the low bits of the text.
        rt::hash::fnv64(serde_json::json!(self).to_string()) >> 16
    }
}

impl fmt::Display for Trial {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let names: Vec<_> = self.drill.iter().chain(&self.losses).map(|it| it.name()).collect();
        write!(f, "{} with seed {}", names.join(", "), self.seed)
    }
}

/// Trials of one shard that start from the same installation, in their order. The JSON of a trial is a batch too.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Batch {
    #[serde(flatten)]
    pub(crate) first: Trial,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    others: Vec<Trial>,
}

impl Batch {
    /// Groups the trials of a campaign with this many shards.
    pub(crate) fn group<'a>(trials: impl IntoIterator<Item = &'a Trial>, shards: u64) -> Vec<Self> {
        let mut sorted = Vec::from_iter(trials);
        sorted.sort();
        let mut batches = BTreeMap::new();
        for trial in sorted {
            batches
                .entry((trial.is_upgrade(), trial.seed, trial.shard_key() % shards))
                .and_modify(|batch: &mut Self| batch.others.push(trial.clone()))
                .or_insert_with(|| Self { first: trial.clone(), others: Vec::new() });
        }
        batches.into_values().collect()
    }

    pub(crate) fn trials(&self) -> impl Iterator<Item = &Trial> {
        [&self.first].into_iter().chain(&self.others)
    }
}

/// Returns at least one trial.
pub(crate) fn list(model: &Model, options: &Options) -> Result<Vec<Trial>, RunError> {
    let losses = losses(model, options)?;
    let mut trials = Vec::new();
    for seed in options.seeds.clone().take(MAX_TRIALS + 1) {
        let is_first = seed == options.seeds.start;
        let target = options.target.clone();
        let fresh =
            Trial { drill: None, seed, judges_drill: false, losses: losses.clone(), target, is_thorough: false };
        if is_first {
            trials.extend(losses.iter().map(|it| Trial { losses: vec![*it], is_thorough: true, ..fresh.clone() }));
        } else if !losses.is_empty() {
            trials.push(fresh.clone());
        }
        for drill in Drill::ALL {
            let (applies, moves_pods) = match drill {
                Drill::NodeLoss | Drill::ZoneLoss => (false, false),
                // The placement of a snapshot has its own history.
                Drill::Drain | Drill::Rollout => (true, model.application.placement.is_empty()),
                Drill::Storm => (true, false),
                // Their results hardly depend on the placement.
                Drill::BadRollout | Drill::ControlPlaneLoss => (is_first, false),
                Drill::Upgrade => (!model.application.previous.is_empty(), false),
            };
            let judges_drill = applies && options.drills.contains(&drill);
            let losses = if moves_pods { losses.clone() } else { Vec::new() };
            if judges_drill || !losses.is_empty() {
                trials.push(Trial { drill: Some(drill), judges_drill, losses, ..fresh.clone() });
            }
        }
    }
    let refusal = match trials.len() {
        0 => {
            "nothing to run: drills need a seed, zone-loss needs two zones, and upgrade needs --upgrade-from".to_owned()
        }
        1..=MAX_TRIALS => return Ok(trials),
        _ => format!("these drills need more than {MAX_TRIALS} trials; choose fewer seeds or drills"),
    };
    Err(RunError::Input(refusal))
}

/// Returns the nodes or the zones that a drill can lose.
pub(crate) fn places(model: &Model, drill: Drill) -> Vec<&str> {
    match drill {
        Drill::NodeLoss => model.application.nodes.iter().map(|node| node.name.as_str()).collect(),
        Drill::ZoneLoss if model.zones().len() > 1 => model.zones().into_iter().collect(),
        _ => Vec::new(),
    }
}

/// Returns the chosen drills that have a node or zone to lose.
fn losses(model: &Model, options: &Options) -> Result<Vec<Drill>, RunError> {
    let chosen = Drill::ALL.into_iter().filter(|it| options.drills.contains(it));
    let target = options.target.as_deref();
    let has_target = |drill: &Drill| places(model, *drill).iter().any(|it| target.is_none_or(|target| target == *it));
    let losses: Vec<_> = chosen.clone().filter(has_target).collect();
    let Some(target) = target.filter(|_| losses.is_empty()) else { return Ok(losses) };
    let places: Vec<_> = chosen.flat_map(|it| places(model, it)).collect();
    Err(RunError::Input(if places.is_empty() {
        "a target needs node-loss, or zone-loss and two zones".to_owned()
    } else {
        format!("no target is named {target:?}; targets are: {}", places.join(", "))
    }))
}
