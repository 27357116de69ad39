//! C40: in the quiet phase, the rate of API requests settles to at most twice that of the twin without faults.

use crate::cluster::World;
use crate::cluster::objects::REGISTRY;
use crate::findings::Findings;
use record::{CONVERGE_NS, Guarantee, Twin, Verdict};

/// Length of the windows in which rates are compared, in seconds. Most periodic work happens about once in this time.
const WINDOW_S: usize = 20;

/// Time from one window to the next, in seconds.
const STEP_S: usize = 5;

/// Requests per second that are allowed in addition to twice the twin's. Covers a few nodes and leaders whose periodic
/// work happens in the same window.
const ALLOWANCE: u64 = 5;

/// Most writes of one object in a window. A whole rollout of a large Deployment, delayed by a back-off, needs fewer.
const MOST_REWRITES: usize = 100;

const SECOND_NS: u64 = 1_000_000_000;

/// Checks in each window, from [`CONVERGE_NS`] after the start of the quiet phase, that the API servers answer at most
/// twice as many requests as the twin's in the same window. Only trials with a twin have their rates judged.
///
/// The reported time is that from the start of the quiet phase to the end of the last window above the limit.
pub(crate) fn check(world: &World<'_>) -> Verdict {
    let mut findings = Findings::of(Guarantee::C40);
    judge_rewrites(world, &mut findings);
    let history = &world.record.cluster;
    let Some(Twin { requests: twin, .. }) = &history.twin else { return findings.verdict() };
    let windows = history.requests.windows(WINDOW_S).zip(twin.windows(WINDOW_S)).enumerate().step_by(STEP_S);
    for (from_s, (requests, twin)) in windows {
        let from_ns = from_s as u64 * SECOND_NS;
        let until_ns = from_ns + WINDOW_S as u64 * SECOND_NS;
        if from_ns < world.quiet_ns {
            continue;
        }
        let (made, allowed) = (rate(requests), 2 * rate(twin) + ALLOWANCE);
        let too_many = made > allowed;
        findings.took(if too_many { until_ns - world.quiet_ns } else { 0 });
        if from_ns < world.quiet_ns + CONVERGE_NS {
            continue;
        }
        findings.tested(1);
        if too_many {
            let text = format!(
                "{made} API requests per second from {} s on, although its twin without faults makes {}",
                from_ns / SECOND_NS,
                rate(twin)
            );
            findings.violated(until_ns, text);
        }
    }
    findings.verdict()
}

/// Checks that no object is rewritten again and again at the end. The twin would do the same, so rates do not show that.
fn judge_rewrites(world: &World<'_>, findings: &mut Findings) {
    let ended_ns = world.record.ended_ns;
    let from_ns = ended_ns.saturating_sub(WINDOW_S as u64 * SECOND_NS).max(world.quiet_ns + CONVERGE_NS);
    for (key, history) in world.timeline.below(REGISTRY) {
        let writes = history.iter().rev().take_while(|commit| commit.at_ns > from_ns).count();
        if writes > MOST_REWRITES && world.record.config.tests.is_none() {
            findings.violated(ended_ns, format!("{key} was written {writes} times in the last {WINDOW_S} s"));
        }
    }
}

fn rate(requests: &[u64]) -> u64 {
    requests.iter().sum::<u64>() / requests.len().max(1) as u64
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cluster::history_builder::ClusterHistoryBuilder;

    fn builder(rates: impl Fn(usize) -> u64) -> ClusterHistoryBuilder {
        let mut builder = ClusterHistoryBuilder::new();
        builder.record.cluster.requests = (0..300).map(rates).collect();
        builder.record.cluster.twin = Some(Twin { requests: vec![50; 300], ..Twin::default() });
        builder
    }

    #[test]
    fn a_rush_that_settles_in_time_passes() {
        // The faults end at 100 s, and requests are judged from 160 s on.
        builder(|second| if second < 150 { 400 } else { 90 }).passes(check, Guarantee::C40, 25);
    }

    #[test]
    fn a_rush_that_lasts_is_flagged() {
        builder(|_| 130).flags(check, "130 API requests per second from 160 s on");
    }

    #[test]
    fn without_a_twin_there_is_nothing_to_compare() {
        let mut builder = builder(|_| 400);
        builder.record.cluster.twin = None;
        builder.passes(check, Guarantee::C40, 0);
    }

    #[test]
    fn an_object_that_is_rewritten_without_end_is_flagged() {
        let mut builder = builder(|_| 50);
        for _ in 0..=MOST_REWRITES {
            builder.at(590).put("core/secrets/default/a", "{}");
        }
        builder.flags(check, "was written 101 times");
    }
}
