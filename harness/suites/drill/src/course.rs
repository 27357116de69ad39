//! The record of one run.

use crate::outcome::{Case, Event, Site, Subject, Violation, Weakness};
use crate::trials::Trial;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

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
    pub culprit: Option<Culprit>,
}

/// The object that has a defect, where the workload of its cause does not identify it.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Culprit {
    pub object: Subject,
    /// The names that tell the defect from others of the same object and weakness.
    pub detail: String,
    pub site: Option<Site>,
}

impl Defect {
    pub(crate) fn new(subject: usize, violation: Violation, cause: Cause) -> Self {
        Self { subject, violation, cause, culprit: None }
    }

    pub(crate) fn of(self, object: Subject, detail: &str, site: Option<Site>) -> Self {
        Self { culprit: Some(Culprit { object, detail: detail.to_owned(), site }), ..self }
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Cause {
    /// The workload that has the weakness.
    pub workload: usize,
    pub weakness: Weakness,
    /// A clause without a full stop.
    pub text: String,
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
    /// Each time at which a step of a scenario has changed [`Self::wanted`], with its value until then.
    #[serde(default)]
    pub resized: Vec<(u64, u32)>,
    /// Pairs of a time and the count from then on.
    pub ready: Vec<(u64, u32)>,
    /// The cause of the lowest count.
    pub loss: Option<Cause>,
    /// For each cause, the total time in which some requests to a Service failed although others succeeded.
    pub lost_requests: Vec<(Cause, u64)>,
    /// The times at which a Service with working endpoints began and ceased to route to others too, for any cause.
    #[serde(skip)]
    pub degraded: Vec<u64>,
    /// The size of an autoscaled workload before an upgrade reset its `spec.replicas`.
    pub reset_from: Option<u32>,
    /// The period from the first eviction of a workload's pods until the last of its old pods stopped.
    pub drained_ms: Option<Range<u64>>,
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

    pub(crate) fn set_degraded(&mut self, now_ms: u64, is_degraded: bool) {
        if is_degraded == self.degraded.len().is_multiple_of(2) {
            self.degraded.push(now_ms);
        }
    }

    /// Returns the total time in which some requests failed although others succeeded.
    pub(crate) fn degraded_ms(&self, end_ms: u64) -> u64 {
        let periods = self.degraded.chunks(2).map(|period| period.get(1).unwrap_or(&end_ms).saturating_sub(period[0]));
        periods.filter(|ms| *ms >= MIN_GAP_MS).sum::<u64>().max(self.lost_requests_ms())
    }

    pub(crate) fn fewest(&self) -> u32 {
        self.ready.iter().map(|(_, ready)| *ready).min().unwrap_or(0)
    }

    pub(crate) fn last(&self) -> u32 {
        self.ready.last().map_or(0, |(_, ready)| *ready)
    }

    /// Returns the total time without a ready replica.
    pub(crate) fn outage_ms(&self, end_ms: u64) -> u64 {
        self.periods_below(|_| 1, end_ms).iter().map(|it| it.end - it.start).sum()
    }

    /// Returns the longest time for which replicas were missing, or `None` if some still are.
    pub(crate) fn heal_ms(&self) -> Option<u64> {
        (self.last() >= self.wanted).then(|| self.longest_shortage_ms(0))
    }

    pub(crate) fn longest_shortage_ms(&self, end_ms: u64) -> u64 {
        self.shortages(end_ms).iter().map(|it| it.end - it.start).max().unwrap_or(0)
    }

    /// Returns the periods in which replicas were missing.
    pub(crate) fn shortages(&self, end_ms: u64) -> Vec<Range<u64>> {
        self.periods_short_of(u32::MAX, end_ms)
    }

    /// Returns the periods in which fewer replicas were ready than were wanted, or than `enough`. A scenario samples
    /// the store, so it may see a container stop a moment before the order to stop it.
    pub(crate) fn periods_short_of(&self, enough: u32, end_ms: u64) -> Vec<Range<u64>> {
        let mut periods = self.periods_below(|at_ms| self.wanted_at(at_ms).min(enough), end_ms);
        periods.retain(|it| it.end == end_ms || it.end - it.start > MIN_GAP_MS || self.resized.is_empty());
        periods
    }

    fn wanted_at(&self, at_ms: u64) -> u32 {
        self.resized.iter().find(|(until_ms, _)| at_ms < *until_ms).map_or(self.wanted, |it| it.1)
    }

    /// Returns the periods in which the count was below the `level` of that time.
    pub(crate) fn periods_below(&self, level: impl Fn(u64) -> u32, end_ms: u64) -> Vec<Range<u64>> {
        let count_at = |at_ms| self.ready.iter().rfind(|(since_ms, _)| *since_ms <= at_ms).map_or(0, |it| it.1);
        let mut counts = self.ready.clone();
        counts.extend(self.resized.iter().map(|&(at_ms, _)| (at_ms, count_at(at_ms))));
        counts.sort_by_key(|(at_ms, _)| *at_ms);
        let (mut periods, mut since) = (Vec::new(), None);
        for (at_ms, ready) in counts {
            if ready < level(at_ms) {
                since.get_or_insert(at_ms);
            } else {
                periods.extend(since.take().map(|since| since..at_ms));
            }
        }
        periods.extend(since.map(|since| since..end_ms));
        periods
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
    fn replicas_are_missing_only_once_they_are_wanted() {
        let ready = vec![(0, 2), (5_700, 4), (7_950, 1)];
        let course = Course { wanted: 1, resized: vec![(5_000, 2), (8_000, 4)], ready, ..Course::default() };
        assert_eq!((course.heal_ms(), course.shortages(9_000).len()), (Some(700), 1));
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
