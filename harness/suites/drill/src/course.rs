//! The record of one run.

use crate::causes::Cause;
use crate::{Case, Event, Violation};
use std::collections::BTreeSet;

pub(crate) struct Run {
    /// Has no drill if the application did not come up.
    pub case: Case,
    pub duration_ms: u64,
    /// By subject.
    pub courses: Vec<Course>,
    /// Each with the workload that it concerns, unless it concerns all.
    pub events: Vec<(Option<usize>, Event)>,
    /// The starts, drains and rollouts that did not complete.
    pub stuck: Vec<(Violation, Cause)>,
    /// The cause for each workload that was incomplete at the end.
    pub obstacles: Vec<Cause>,
}

/// The ready replicas of one subject over time.
#[derive(Clone, Default)]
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
}

impl Run {
    /// Returns the reason why a subject has not healed.
    pub(crate) fn obstacle(&self, subject: usize) -> Option<&Cause> {
        let course = &self.courses[subject];
        self.obstacles.iter().find(|it| course.workloads.contains(&it.workload) && course.heal_ms().is_none())
    }
}

impl Course {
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
}
