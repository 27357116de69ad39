//! The settings of the scheduler. The defaults are those of kube-scheduler; [`crate::config`] reads others from a file.

use crate::amounts::Resource;
use crate::plugin::{Plugins, Score};
use api::core::v1::Pod;
use api::matching::{NodeRequirement, NodeTerm, Selector};
use std::sync::Arc;
use std::time::Duration;

/// Name of the profile for pods that do not name one.
pub const DEFAULT_SCHEDULER: &str = "default-scheduler";

/// The profiles of a scheduler, and the settings that they share.
#[derive(Clone, Debug, PartialEq)]
pub struct Profiles {
    /// **Invariant:** there is at least one, and their names differ (`errors_include_their_location`).
    pub(crate) all: Vec<Arc<Profile>>,
    pub(crate) backoff: Backoff,
}

impl Default for Profiles {
    fn default() -> Self {
        Self { all: vec![Arc::default()], backoff: Backoff::default() }
    }
}

impl Profiles {
    /// Returns the profile that a pod names; `None` if the pod is for another scheduler.
    pub fn of(&self, pod: &Pod) -> Option<&Arc<Profile>> {
        let named = pod.spec.as_ref().and_then(|spec| spec.scheduler_name.as_deref());
        let name = named.filter(|name| !name.is_empty()).unwrap_or(DEFAULT_SCHEDULER);
        self.all.iter().find(|profile| profile.name == name)
    }
}

/// The rules for the pods that name one scheduler.
#[derive(Clone, Debug, PartialEq)]
pub struct Profile {
    /// The `schedulerName` of its pods.
    pub(crate) name: String,
    pub(crate) disabled_filters: Plugins,
    /// Weight of each of [`Score::ALL`]; 0 if it is disabled.
    pub(crate) weights: [i64; Score::ALL.len()],
    /// Percentage of the nodes that have to be feasible before the search ends; 0 adapts it to the cluster's size.
    pub(crate) percentage_of_nodes: usize,
    pub(crate) strategy: Strategy,
    /// The resources that the strategy scores, with their weights.
    pub(crate) scored: Vec<(Resource, i64)>,
    /// The resources whose used shares should be equal.
    pub(crate) balanced: Vec<Resource>,
    /// Extended resources that need not fit, by name and by the part before the slash.
    pub(crate) ignored_resources: Vec<String>,
    pub(crate) ignored_groups: Vec<String>,
    /// Node affinity that all its pods have besides their own.
    pub(crate) node_requirement: NodeRequirement,
    pub(crate) node_preferences: Vec<(i64, NodeTerm)>,
    /// Weight of another pod's required affinity to the scheduled one.
    pub(crate) hard_affinity_weight: i64,
    /// The terms of other pods score only for pods that have preferred terms themselves.
    pub(crate) ignores_terms_of_others: bool,
    /// Spread constraints for pods without any, with selectors yet to be set; `None` for the built-in ones.
    pub(crate) default_constraints: Option<Vec<Constraint>>,
    pub(crate) preempts: bool,
    /// Number of candidates for preemption that is enough to choose from, unless the percentage gives more.
    pub(crate) min_candidates: usize,
    pub(crate) min_candidates_percent: usize,
}

impl Default for Profile {
    fn default() -> Self {
        Self {
            name: DEFAULT_SCHEDULER.to_owned(),
            disabled_filters: Plugins::NONE,
            weights: Score::ALL.map(Score::weight),
            percentage_of_nodes: 0,
            strategy: Strategy::LeastAllocated,
            scored: vec![(Resource::Cpu, 1), (Resource::Memory, 1)],
            balanced: vec![Resource::Cpu, Resource::Memory],
            ignored_resources: Vec::new(),
            ignored_groups: Vec::new(),
            node_requirement: NodeRequirement::default(),
            node_preferences: Vec::new(),
            hard_affinity_weight: 1,
            ignores_terms_of_others: false,
            default_constraints: None,
            preempts: true,
            min_candidates: 100,
            min_candidates_percent: 10,
        }
    }
}

impl Profile {
    /// Returns whether pods may request more of a resource than a node has. Only extended resources can be ignored.
    pub(crate) fn ignores(&self, resource: &str) -> bool {
        let Some((group, _)) = resource.split_once('/') else { return false };
        self.ignored_resources.iter().any(|it| it == resource) || self.ignored_groups.iter().any(|it| it == group)
    }
}

/// The function that maps the utilization of a resource to a score.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Strategy {
    /// The emptier the better: spreads pods.
    LeastAllocated,
    /// The fuller the better: packs pods.
    MostAllocated,
    /// The line through these points of used percentage and score, which are ordered by percentage.
    RequestedToCapacityRatio(Vec<(i64, i64)>),
}

/// A topology spread constraint.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Constraint {
    /// Node label whose value is the name of a domain.
    pub topology_key: String,
    /// Largest difference allowed between a domain's count and the smallest one.
    pub max_skew: i64,
    /// If there are fewer domains than this, the smallest count is 0.
    pub min_domains: usize,
    /// `true` for `DoNotSchedule`, `false` for `ScheduleAnyway`.
    pub hard: bool,
    /// Selects the pods that are counted.
    pub selector: Selector,
    /// Ignore nodes that the pod's node affinity excludes.
    pub honor_affinity: bool,
    /// Ignore nodes with taints that the pod does not tolerate.
    pub honor_taints: bool,
}

/// The time for which a pod waits after a failure. It doubles with each further one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Backoff {
    /// Upstream's `podInitialBackoffSeconds`.
    pub initial: Duration,
    /// Upstream's `podMaxBackoffSeconds`.
    pub max: Duration,
}

impl Default for Backoff {
    fn default() -> Self {
        Self { initial: Duration::from_secs(1), max: Duration::from_secs(10) }
    }
}
