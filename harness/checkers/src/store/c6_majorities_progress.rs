//! C6: while a majority of members is connected, with working disks and bounded clock drift, writes commit in time.
//! After the faults, every member catches up and votes.
//!
//! This needs a constant load. The harness has a client that writes several times per second. Nothing is checked before
//! the first operation or after the last, nor while the members from before a restore take the clients' writes.

use super::timeline::{WorkingMajority, shown};
use crate::History;
use crate::findings::Findings;
use crate::slowness::Slowness;
use faults::Ns;
use faults::aim::Host;
use record::{ELECTION_NS, Guarantee, Observation, PROGRESS_NS, Record, Verdict};
use std::collections::{BTreeMap, BTreeSet};

/// Interval between the starts of windows that count as tests.
const STEP_NS: Ns = 1_000_000_000;

pub(crate) fn check(h: &History<'_>) -> Verdict {
    let mut findings = Findings::of(Guarantee::C6);
    catching_up(h.record, &mut findings);
    super::identities::all_become_voters(h.record, &mut findings);
    let Some((begin_ns, end_ns)) = load_interval(h.record) else {
        return findings.verdict();
    };
    let mut commits = commits(h.record);
    commits.extend(&h.diverted_writes);
    commits.sort_unstable();
    let mut windows: BTreeSet<Ns> = BTreeSet::new();
    // Keyed by the end of the gap. Several majorities see the same gap, and the one that was able to work for longest
    // sees most of it.
    let mut gaps: BTreeMap<Ns, WorkingMajority> = BTreeMap::new();
    let slowness = Slowness::new(h.record);
    for stretch in h.timeline.stretches() {
        let members = Vec::from_iter((0..u32::BITS).filter(|it| stretch.majority & (1 << it) != 0).map(Host::Member));
        let stretch = WorkingMajority {
            from_ns: stretch.from_ns.max(begin_ns),
            until_ns: stretch.until_ns.min(end_ns),
            ..stretch
        };
        if stretch.from_ns >= stretch.until_ns {
            continue;
        }
        let last_window = (stretch.until_ns / STEP_NS).checked_sub(PROGRESS_NS / STEP_NS);
        windows.extend(stretch.from_ns.div_ceil(STEP_NS)..last_window.map_or(0, |last| last + 1));
        for gap in gaps_of(stretch, &commits) {
            let counted_ns = slowness.counted_ns(&members, (gap.from_ns, gap.until_ns));
            findings.took(counted_ns);
            if counted_ns > PROGRESS_NS {
                let longest = gaps.entry(gap.until_ns).or_insert(gap);
                if gap.from_ns < longest.from_ns {
                    *longest = gap;
                }
            }
        }
    }
    let diverted: BTreeSet<Ns> = h.diverted_writes.iter().map(|at_ns| at_ns / STEP_NS).collect();
    windows.retain(|window| diverted.range(window..&(window + PROGRESS_NS / STEP_NS)).next().is_none());
    findings.tested(windows.len() as u64);
    for WorkingMajority { from_ns, until_ns, majority } in gaps.into_values() {
        findings.violated(
            from_ns + PROGRESS_NS,
            format!(
                "members {} were up and connected, but committed nothing from {from_ns} ns to {until_ns} ns",
                shown(majority)
            ),
        );
    }
    findings.verdict()
}

/// Checks that [`PROGRESS_NS`] after the faults, no member is more than [`ELECTION_NS`] behind the newest entry that
/// any member has applied. Writes commit without a lagging member, but the next fault would stop them.
fn catching_up(record: &Record, findings: &mut Findings) {
    let due_ns = record.last_healed_ns().saturating_add(PROGRESS_NS);
    let current_ns = due_ns.saturating_sub(ELECTION_NS + record.slack_ns);
    if record.ended_ns < due_ns {
        return;
    }
    let (mut wanted, mut reached) = (0, BTreeMap::new());
    for observation in &record.observations {
        if let Observation::State { at_ns, member, applied, .. } = *observation
            && at_ns <= due_ns
        {
            wanted = wanted.max(if at_ns <= current_ns { applied } else { 0 });
            reached.insert(member, applied);
        }
    }
    let frozen = record.frozen_members();
    for (member, applied) in reached.into_iter().filter(|(member, _)| !frozen.contains(member)) {
        findings.tested(1);
        if applied < wanted {
            let text =
                format!("s{} has not caught up: it is at index {applied}, and others were at {wanted}", member + 1);
            findings.violated(due_ns, text);
        }
    }
}

/// Returns the times of the first and the last invocation.
fn load_interval(record: &Record) -> Option<(Ns, Ns)> {
    let asked = record.operations.iter().map(|op| op.invoked_ns);
    Some((asked.clone().min()?, asked.max()?))
}

/// Returns the times at which a client's write was seen to be committed. Ignores the first commit of each
/// term, which may only be the new leader's own entry: endless elections are no progress.
fn commits(record: &Record) -> Vec<Ns> {
    let mut terms: BTreeSet<u64> = BTreeSet::new();
    let mut commits: Vec<Ns> = Vec::new();
    for observation in &record.observations {
        match observation {
            Observation::Applied { at_ns, .. } => commits.push(*at_ns),
            Observation::Commits { at_ns, term, .. } if !terms.insert(*term) => commits.push(*at_ns),
            Observation::Commits { .. }
            | Observation::State { .. }
            | Observation::LeaseGranted { .. }
            | Observation::LeaseGone { .. }
            | Observation::Leads { .. }
            | Observation::StepsDown { .. }
            | Observation::Process { .. } => {}
        }
    }
    commits
}

/// Returns the gaps within an interval: from its start to the first commit, between commits, and from the last commit
/// to its end.
fn gaps_of(stretch: WorkingMajority, commits: &[Ns]) -> impl Iterator<Item = WorkingMajority> {
    let first = commits.partition_point(|at_ns| *at_ns <= stretch.from_ns);
    let end = commits.partition_point(|at_ns| *at_ns < stretch.until_ns);
    let within = commits.get(first..end).unwrap_or_default();
    let begins = std::iter::once(stretch.from_ns).chain(within.iter().copied());
    let ends = within.iter().copied().chain(std::iter::once(stretch.until_ns));
    begins.zip(ends).map(move |(from_ns, until_ns)| WorkingMajority { from_ns, until_ns, ..stretch })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::history_builder::{HistoryBuilder, seconds};

    /// A minute of requests, with one leader that commits once per second in the given interval.
    fn committing(from: u64, until: u64) -> HistoryBuilder {
        let mut history = HistoryBuilder::new();
        history.read("a");
        history.end(seconds(61));
        history.read("a");
        for second in from..until {
            history.commits(0, seconds(second), 1, second, 1);
        }
        history
    }

    #[test]
    fn a_cluster_that_commits_all_the_time_passes() {
        committing(1, 62).passes(Guarantee::C6, 41);
        assert_eq!(committing(1, 62).verdict(Guarantee::C6).largest_ns, Some(seconds(1)));
    }

    #[test]
    fn a_member_that_stays_behind_after_the_faults_is_flagged() {
        let mut history = HistoryBuilder::new();
        history.state(0, 9, 5, 0xa);
        history.state(1, 3, 2, 0xb);
        history.record.healed_ns = seconds(10);
        history.end(seconds(29));
        history.passes(Guarantee::C6, 0);
        history.end(seconds(30));
        history.flags(Guarantee::C6, "s2 has not caught up: it is at index 3, and others were at 9");
        history.state(1, 9, 5, 0xa);
        history.passes(Guarantee::C6, 2);
        history.observe(Observation::State { at_ns: seconds(25), member: 0, revision: 6, applied: 12, hash: 0xc });
        history.flags(Guarantee::C6, "it is at index 9, and others were at 12");
    }

    #[test]
    fn stall_of_a_working_majority_is_flagged() {
        committing(1, 30).flags(
            Guarantee::C6,
            "members 0, 1 were up and connected, but committed nothing from 29000000000 ns to 61000000000 ns",
        );
        committing(25, 62).flags(Guarantee::C6, "committed nothing from 1000000000 ns");
        let mut history = committing(1, 20);
        history.commits(0, seconds(41), 1, 100, 1);
        history.flags(Guarantee::C6, "from 19000000000 ns to 41000000000 ns");
    }

    #[test]
    fn stall_without_a_stable_majority_passes() {
        let mut history = committing(1, 20);
        history.disabled(0, seconds(20), seconds(40));
        history.severed(2, 1, seconds(22), seconds(42));
        history.commits(0, seconds(59), 1, 100, 1);
        history.passes(Guarantee::C6, 4);
    }

    #[test]
    fn connected_majority_must_commit_although_the_leader_cannot_receive() {
        let mut history = committing(1, 20);
        history.severed(1, 0, seconds(20), seconds(61));
        history.severed(2, 0, seconds(20), seconds(61));
        history.flags(Guarantee::C6, "members 1, 2 were up and connected");
    }

    #[test]
    fn endless_elections_are_not_progress() {
        let mut history = committing(1, 20);
        for term in 2..40 {
            history.commits(term as u32 % 3, seconds(20 + term), term, 100 + term, term);
        }
        history.flags(Guarantee::C6, "committed nothing from 19000000000 ns");
    }

    #[test]
    fn a_change_seen_applied_is_progress() {
        let mut history = committing(1, 20);
        for second in 20..62 {
            history.observe(Observation::Applied {
                at_ns: seconds(second),
                member: 1,
                revision: second as i64,
                events: vec![],
            });
        }
        history.passes(Guarantee::C6, 41);
    }

    #[test]
    fn nothing_is_judged_without_requests() {
        let mut history = HistoryBuilder::new();
        history.end(seconds(60));
        history.passes(Guarantee::C6, 0);
        history.read("a");
        history.passes(Guarantee::C6, 0);
    }
}
