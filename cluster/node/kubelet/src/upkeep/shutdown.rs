//! The order in which pods terminate before the machine shuts down, and their grace periods.

use api::ObjectExt;
use api::core::v1::Pod;
use std::time::Duration;

/// Priority at or above which pods count as critical.
const SYSTEM_CRITICAL: i32 = 2_000_000_000;

/// `status.reason` of a pod that the shutdown terminated.
pub const REASON: &str = "Terminated";
/// `status.message` of a pod that the shutdown terminated.
pub const MESSAGE: &str = "Pod was terminated in response to imminent node shutdown.";

/// The grace period of pods with priorities from this period's up to the next one's.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct ShutdownPeriod {
    /// Lowest priority.
    pub priority: i32,
    pub grace_s: u64,
}

impl ShutdownPeriod {
    /// Divides the time of a whole shutdown: its last part is for critical pods. Returns no periods if the time is
    /// zero.
    pub fn divide(all: Duration, critical: Duration) -> Vec<ShutdownPeriod> {
        let Some(others) = all.checked_sub(critical).filter(|_| !all.is_zero()) else { return Vec::new() };
        vec![
            ShutdownPeriod { priority: 0, grace_s: others.as_secs() },
            ShutdownPeriod { priority: SYSTEM_CRITICAL, grace_s: critical.as_secs() },
        ]
    }

    /// Returns the longest time for which the shutdown has to wait for pods.
    pub fn total(periods: &[ShutdownPeriod]) -> Duration {
        Duration::from_secs(periods.iter().map(|period| period.grace_s).sum())
    }
}

/// The pods that terminate together.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Group {
    /// Seconds until the next group follows.
    pub grace_s: u64,
    /// UIDs of the pods, with their grace periods in seconds.
    pub pods: Vec<(String, u64)>,
}

/// Sorts pods into groups that terminate one after the other, the least important first.
pub fn groups<'a>(periods: &[ShutdownPeriod], pods: impl Iterator<Item = &'a Pod>) -> Vec<Group> {
    let mut periods = periods.to_vec();
    periods.sort_unstable();
    let mut groups: Vec<Group> =
        periods.iter().map(|period| Group { grace_s: period.grace_s, pods: Vec::new() }).collect();
    for pod in pods {
        let priority = pod.spec.as_ref().and_then(|spec| spec.priority).unwrap_or(0);
        // Pods below the lowest priority belong to the first group.
        let at = periods.partition_point(|period| period.priority <= priority).saturating_sub(1);
        if let Some(group) = groups.get_mut(at) {
            let own = crate::pod::grace(pod).as_secs();
            group.pods.push((pod.uid().to_owned(), own.min(group.grace_s)));
        }
    }
    groups.retain(|group| !group.pods.is_empty());
    groups
}

#[cfg(test)]
mod tests {
    use super::*;
    use api::core::v1::PodSpec;

    /// Checks the groups of pods, given as `PRIORITY/GRACE_S`. Their UIDs are their indices, from 0.
    fn check(periods: &[ShutdownPeriod], pods: &str, expected: &str) {
        let pods = pods.split_whitespace().enumerate().map(|(at, text)| {
            let (priority, grace) = text.split_once('/').unwrap();
            let mut pod = Pod::default();
            pod.metadata.uid = Some(at.to_string());
            let (priority, grace) = (priority.parse().ok(), grace.parse().ok());
            pod.spec = Some(PodSpec { priority, termination_grace_period_seconds: grace, ..PodSpec::default() });
            pod
        });
        let pods: Vec<Pod> = pods.collect();
        let groups = groups(periods, pods.iter()).into_iter().map(|group| {
            let pods = group.pods.iter().map(|(uid, grace_s)| format!("{uid}:{grace_s}s"));
            format!("{} within {}s", pods.collect::<Vec<_>>().join(" "), group.grace_s)
        });
        assert_eq!(groups.collect::<Vec<_>>().join(", "), expected);
    }

    #[test]
    fn critical_pods_terminate_last() {
        let periods = ShutdownPeriod::divide(Duration::from_secs(30), Duration::from_secs(10));
        assert_eq!(ShutdownPeriod::total(&periods), Duration::from_secs(30));
        check(&periods, "0/30 2000000000/30 5/3 -7/1", "0:20s 2:3s 3:1s within 20s, 1:10s within 10s");
        check(&periods, "2000001000/5", "0:5s within 10s");
    }

    #[test]
    fn without_a_grace_period_no_pod_is_waited_for() {
        assert_eq!(ShutdownPeriod::divide(Duration::ZERO, Duration::ZERO), []);
        check(&[], "0/30", "");
    }
}
