//! The record of one run.

use crate::causes::Cause;
use crate::trials::Trial;
use crate::{Case, Event, Violation};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// Gaps in a Service below this duration are races between controllers, and are ignored. No pod starts that fast.
const MIN_GAP_MS: u64 = 100;

/// The measurements of one case.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Run {
    /// The trial that produced it.
    pub(crate) trial: Trial,
    /// Has no drill if the application did not come up.
    pub(crate) case: Case,
    pub(crate) duration_ms: u64,
    /// By subject.
    pub(crate) courses: Vec<Course>,
    /// Each with the workload that it concerns, unless it concerns all.
    pub(crate) events: Vec<(Option<usize>, Event)>,
    /// The violations that need no measurement: broken Services, and starts, drains and rollouts that did not complete.
    pub(crate) defects: Vec<Defect>,
    /// The cause for each workload that was incomplete at the end.
    pub(crate) obstacles: BTreeMap<usize, Cause>,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Defect {
    pub subject: usize,
    pub violation: Violation,
    pub cause: Cause,
}

/// The ready replicas of a workload, or the working endpoints of a Service, over time.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct Course {
    /// The workloads that its pods belong to.
    pub workloads: BTreeSet<usize>,
    /// Ready replicas before the fault.
    pub replicas: u32,
    /// Ready replicas once it has healed. A DaemonSet has fewer after the loss of a node.
    pub wanted: u32,
    /// Pairs of a time and the count from then on.
    pub ready: Vec<(u64, u32)>,
    /// The cause of the lowest count.
    pub loss: Option<Cause>,
    /// For each cause, the total time in which some requests to a Service failed although others succeeded.
    pub lost_requests: Vec<(Cause, u64)>,
    /// The size of an autoscaled workload before an upgrade reset its `spec.replicas`.
    pub reset_from: Option<u32>,
    /// For a workload without a budget, the time from its first eviction until the last of its old pods stopped.
    pub drained_within_ms: Option<u64>,
}

impl Run {
    /// Returns false if the application did not come up, so that no drill ran.
    pub fn is_up(&self) -> bool {
        self.case.drill.is_some()
    }

    /// Returns the reason why a subject has not healed.
    pub(crate) fn obstacle(&self, subject: usize) -> Option<&Cause> {
        let course = Some(&self.courses[subject]).filter(|it| it.heal_ms().is_none())?;
        course.workloads.iter().find_map(|workload| self.obstacles.get(workload))
    }
}

impl Course {
    /// Removes the last count if it was a dip that ends now, before [`MIN_GAP_MS`] have passed.
    pub(crate) fn forget_short_dip(&mut self, now_ms: u64, ready: u32) {
        if matches!(self.ready[..], [_, .., (since_ms, last)] if last < ready && now_ms - since_ms < MIN_GAP_MS) {
            self.ready.pop();
        }
    }

    /// Adds a period in which requests were lost. Returns false if it is too short to count.
    pub(crate) fn add_lost_requests(&mut self, cause: &Cause, duration_ms: u64) -> bool {
        if duration_ms < MIN_GAP_MS {
            return false;
        }
        match self.lost_requests.iter_mut().find(|(known, _)| known == cause) {
            Some((_, total_ms)) => *total_ms += duration_ms,
            None => self.lost_requests.push((cause.clone(), duration_ms)),
        }
        true
    }

    pub(crate) fn lost_requests_ms(&self) -> u64 {
        self.lost_requests.iter().map(|(_, ms)| ms).sum()
    }

    pub(crate) fn fewest(&self) -> u32 {
        self.ready.iter().map(|(_, ready)| *ready).min().unwrap_or(0)
    }

    pub(crate) fn last(&self) -> u32 {
        self.ready.last().map_or(0, |(_, ready)| *ready)
    }

    /// Returns the total time without a ready replica.
    pub(crate) fn outage_ms(&self, end_ms: u64) -> u64 {
        self.times_below(1, end_ms).iter().sum()
    }

    /// Returns the longest time for which replicas were missing, or `None` if some still are.
    pub(crate) fn heal_ms(&self) -> Option<u64> {
        (self.last() >= self.wanted).then(|| self.times_below(self.wanted, 0).into_iter().max().unwrap_or(0))
    }

    fn times_below(&self, level: u32, end_ms: u64) -> Vec<u64> {
        let (mut times, mut since) = (Vec::new(), None);
        for &(at_ms, ready) in self.ready.iter().chain([&(end_ms, level)]) {
            if ready < level {
                since.get_or_insert(at_ms);
            } else {
                times.extend(since.take().map(|since| at_ms - since));
            }
        }
        times
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn outages_add_up_and_the_slowest_healing_counts() {
        let measure = |ready: &[(u64, u32)]| {
            let course = Course { wanted: 2, ready: ready.to_vec(), ..Course::default() };
            (course.fewest(), course.outage_ms(100), course.heal_ms())
        };
        assert_eq!(measure(&[(0, 2), (5, 3), (9, 2)]), (2, 0, Some(0)));
        assert_eq!(measure(&[(0, 2), (10, 0), (15, 1), (30, 2), (50, 0), (52, 2)]), (0, 7, Some(20)));
        assert_eq!(measure(&[(0, 2), (10, 1), (40, 0)]), (0, 60, None));
    }

    #[test]
    fn only_dips_of_a_moment_are_forgotten() {
        let remaining = |now_ms, ready| {
            let mut course = Course { ready: vec![(0, 1), (500, 0)], ..Course::default() };
            course.forget_short_dip(now_ms, ready);
            course.ready.len()
        };
        assert_eq!([remaining(510, 1), remaining(600, 1), remaining(510, 0)], [1, 2, 2]);
    }
}
