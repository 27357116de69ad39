//! The spec of a Deployment, parsed once: numbers instead of options and percentages.

use crate::percent::scaled;
use api::IntOrString;
use api::apps::v1::{Deployment, DeploymentSpec};
use api::core::v1::PodTemplateSpec;

/// Strategy to replace old pods by new ones.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Strategy {
    /// Deletes all old pods before it creates the first new one.
    Recreate,
    /// Replaces them step by step.
    RollingUpdate {
        /// Number of pods allowed above the wanted number.
        surge: i32,
        /// Number of the wanted pods that may be unavailable.
        unavailable: i32,
    },
}

/// The parsed spec.
#[derive(Clone, Debug)]
pub struct Wanted {
    pub replicas: i32,
    pub strategy: Strategy,
    /// Time that a pod must be ready to count as available.
    pub min_ready_seconds: Option<i32>,
    /// Time without progress after which a rollout has failed, in seconds; `None` for never.
    pub deadline_s: Option<i32>,
    /// Number of old ReplicaSets to keep; `None` for all.
    pub history_limit: Option<usize>,
    /// True if the Deployment is only scaled and not rolled out.
    pub paused: bool,
    pub template: PodTemplateSpec,
}

impl Wanted {
    /// Parses the spec of a Deployment.
    pub fn of(deployment: &Deployment) -> Self {
        let spec = deployment.spec.clone().unwrap_or_default();
        let replicas = spec.replicas.unwrap_or(1);
        Self {
            replicas,
            strategy: strategy(&spec, replicas),
            min_ready_seconds: spec.min_ready_seconds,
            // The greatest number means that there is no deadline.
            deadline_s: spec.progress_deadline_seconds.filter(|seconds| *seconds != i32::MAX),
            history_limit: spec
                .revision_history_limit
                .filter(|limit| *limit != i32::MAX)
                .map(|limit| limit.max(0) as usize),
            paused: spec.paused.unwrap_or(false),
            template: spec.template,
        }
    }

    /// Returns the number of pods allowed above the wanted number.
    pub fn max_surge(&self) -> i32 {
        match self.strategy {
            Strategy::RollingUpdate { surge, .. } => surge,
            Strategy::Recreate => 0,
        }
    }

    /// Returns the number of the wanted pods that may be unavailable.
    pub fn max_unavailable(&self) -> i32 {
        match self.strategy {
            Strategy::RollingUpdate { unavailable, .. } => unavailable.min(self.replicas),
            Strategy::Recreate => 0,
        }
    }

    /// Returns the number of pods that have to be available at any time.
    pub fn min_available(&self) -> i32 {
        self.replicas - self.max_unavailable()
    }
}

/// Parses the strategy as upstream's `ResolveFenceposts` does: surge is rounded up, unavailability down. If both are
/// zero, no pod could ever be replaced, so one may be unavailable. An invalid percentage, which the API server refuses,
/// counts as zero.
fn strategy(spec: &DeploymentSpec, replicas: i32) -> Strategy {
    let strategy = spec.strategy.as_ref();
    if strategy.is_some_and(|strategy| strategy.type_.as_deref() == Some("Recreate")) {
        return Strategy::Recreate;
    }
    let rolling = strategy.and_then(|strategy| strategy.rolling_update.as_ref());
    let number = |value: Option<&IntOrString>, round_up| {
        value.and_then(|value| scaled(value, replicas, round_up).ok()).unwrap_or(0).max(0)
    };
    let surge = number(rolling.and_then(|rolling| rolling.max_surge.as_ref()), true);
    let unavailable = number(rolling.and_then(|rolling| rolling.max_unavailable.as_ref()), false);
    Strategy::RollingUpdate { surge, unavailable: if surge == 0 && unavailable == 0 { 1 } else { unavailable } }
}

#[cfg(test)]
mod tests {
    use super::*;
    use api::apps::v1::{DeploymentStrategy, RollingUpdateDeployment};

    fn rolling(surge: &str, unavailable: &str, replicas: i32) -> (i32, i32) {
        let number = |text: &str| match text.parse() {
            Ok(number) => IntOrString::Int(number),
            Err(_) => IntOrString::String(text.to_owned()),
        };
        let rolling =
            RollingUpdateDeployment { max_surge: Some(number(surge)), max_unavailable: Some(number(unavailable)) };
        let strategy = DeploymentStrategy { type_: None, rolling_update: Some(rolling) };
        let spec = DeploymentSpec { strategy: Some(strategy), replicas: Some(replicas), ..DeploymentSpec::default() };
        let wanted = Wanted::of(&Deployment { spec: Some(spec), ..Deployment::default() });
        (wanted.max_surge(), wanted.max_unavailable())
    }

    #[test]
    fn surge_is_rounded_up_and_unavailability_down() {
        assert_eq!(rolling("25%", "25%", 10), (3, 2));
        assert_eq!(rolling("25%", "25%", 1), (1, 0));
        assert_eq!(rolling("2", "3", 10), (2, 3));
    }

    #[test]
    fn one_pod_may_be_unavailable_if_both_limits_are_zero() {
        assert_eq!(rolling("0", "25%", 3), (0, 1));
        assert_eq!(rolling("0", "0", 10), (0, 1));
        assert_eq!(rolling("0", "25%", 0), (0, 0));
    }

    #[test]
    fn max_unavailable_is_capped_at_replicas() {
        assert_eq!(rolling("0", "9", 4), (0, 4));
    }
}
