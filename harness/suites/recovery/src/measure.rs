//! The measures of one fault. Its window lasts from its start to the next fault, so it includes the effects of healing.

use crate::family::FAMILIES;
use crate::{Request, Run, SECOND};
use faults::{Injection, Ns};
use serde::Serialize;
use std::ops::Range;

/// A column of the comparison. Less is better.
pub(crate) struct Measure {
    pub(crate) name: &'static str,
    pub(crate) unit: Unit,
    /// Returns `None` if the measure does not apply to this fault.
    pub(crate) take: fn(&Window<'_>) -> Option<Sample>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Unit {
    Count,
    Seconds,
}

pub(crate) const MEASURES: [Measure; 7] = [
    Measure { name: "writes lost", unit: Unit::Count, take: writes_lost },
    Measure { name: "writes failed", unit: Unit::Count, take: writes_failed },
    Measure { name: "without API", unit: Unit::Seconds, take: without_api },
    Measure { name: "new leader", unit: Unit::Seconds, take: new_leader },
    Measure { name: "pod replaced", unit: Unit::Seconds, take: pod_replaced },
    Measure { name: "requests lost", unit: Unit::Count, take: requests_lost },
    Measure { name: "leader changes", unit: Unit::Count, take: leader_changes },
];

#[derive(Clone, Copy, Debug, PartialEq, Serialize)]
pub(crate) struct Sample {
    pub(crate) value: f64,
    /// True if the window ended before the recovery, so that the value is only a lower bound.
    pub(crate) censored: bool,
}

impl Sample {
    fn count(count: usize) -> Self {
        Self { value: count as f64, censored: false }
    }

    fn time(ns: Ns, censored: bool) -> Self {
        Self { value: ns as f64 / SECOND as f64, censored }
    }
}

/// The part of a run that belongs to one fault.
pub(crate) struct Window<'a> {
    run: &'a Run,
    injection: &'a Injection,
    time: Range<Ns>,
}

impl<'a> Window<'a> {
    /// Returns `None` if the fault with this id was not injected.
    pub(crate) fn of(run: &'a Run, fault: u32) -> Option<Self> {
        let mut injections = run.injections.iter().skip_while(|injection| injection.fault != fault);
        let injection = injections.next()?;
        let end_ns = injections.next().map_or(run.probes.ended_ns, |next| next.from_ns);
        Some(Self { run, injection, time: injection.from_ns..end_ns.max(injection.from_ns) })
    }

    /// Returns `None` if no fault was injected in this time.
    pub(crate) fn during(run: &'a Run, time: Range<Ns>) -> Option<Self> {
        let injection = run.injections.iter().find(|injection| time.contains(&injection.from_ns))?;
        Some(Self { run, injection, time })
    }

    fn failures(&self, requests: impl Iterator<Item = Request>) -> Sample {
        Sample::count(requests.filter(|it| self.time.contains(&it.sent_ns) && it.succeeded_ns.is_none()).count())
    }

    /// Returns the last value before the fault.
    fn before<'b, T>(&self, changes: &'b [(Ns, T)]) -> Option<&'b T> {
        changes.iter().rfind(|(at_ns, _)| *at_ns < self.time.start).map(|(_, value)| value)
    }

    /// Returns the time from the fault to the first value that shows a recovery.
    fn until<T>(&self, changes: &[(Ns, T)], has_recovered: impl Fn(&T) -> bool) -> Sample {
        let found = changes.iter().find(|(at_ns, value)| self.time.contains(at_ns) && has_recovered(value));
        Sample::time(found.map_or(self.time.end, |(at_ns, _)| *at_ns) - self.time.start, found.is_none())
    }
}

/// Counts acknowledged writes that are missing at the end. A crash loses writes made before it, so each lost write is
/// attributed to the first fault that ended after it, or else to the last fault.
fn writes_lost(window: &Window<'_>) -> Option<Sample> {
    let Run { injections, probes, .. } = window.run;
    let blamed = |at_ns: Ns| injections.iter().find(|injection| at_ns <= injection.until_ns).or(injections.last());
    let lost = probes.writes.iter().filter(|write| !write.kept).filter_map(|write| write.request.succeeded_ns);
    Some(Sample::count(lost.filter(|at_ns| blamed(*at_ns) == Some(window.injection)).count()))
}

/// Counts errors and timeouts on the servers that the fault did not hit.
fn writes_failed(window: &Window<'_>) -> Option<Sample> {
    let writes = window.run.probes.writes.iter();
    let mut spared = writes.filter(|write| !window.injection.members.contains(&write.server)).peekable();
    spared.peek()?;
    Some(window.failures(spared.map(|write| write.request)))
}

/// Returns the longest time in which no server acknowledged a write.
pub(crate) fn without_api(window: &Window<'_>) -> Option<Sample> {
    let acknowledged = window.run.probes.writes.iter().filter_map(|write| write.request.succeeded_ns);
    let mut times: Vec<Ns> = acknowledged.filter(|at_ns| window.time.contains(at_ns)).collect();
    times.extend([window.time.start, window.time.end]);
    times.sort_unstable();
    let gap = times.windows(2).max_by_key(|gap| gap[1] - gap[0])?;
    Some(Sample::time(gap[1] - gap[0], gap[1] == window.time.end))
}

/// Returns the time until the Lease has a new term. Does not apply if the old leader kept working.
fn new_leader(window: &Window<'_>) -> Option<Sample> {
    let leaders = &window.run.probes.leaders;
    let old = window.before(leaders)?;
    let sample = window.until(leaders, |leader| leader != old);
    (!sample.censored || pod_replaced(window)?.censored).then_some(sample)
}

/// Counts the new terms of the Lease. Under packet loss, each of them is unnecessary.
pub(crate) fn leader_changes(window: &Window<'_>) -> Option<Sample> {
    let leaders = &window.run.probes.leaders;
    window.before(leaders)?;
    Some(Sample::count(leaders.iter().filter(|(at_ns, _)| window.time.contains(at_ns)).count()))
}

/// Returns the time until another pod of the app is ready. Does not apply if it had no ready pod before the fault.
fn pod_replaced(window: &Window<'_>) -> Option<Sample> {
    let (pods, app) = (&window.run.probes.pods, FAMILIES.get(window.injection.fault as usize)?.replaces);
    let old = window.before(pods)?.iter().find(|pod| pod.app == app)?;
    Some(window.until(pods, |pods| pods.iter().any(|pod| pod.app == app && pod != old)))
}

fn requests_lost(window: &Window<'_>) -> Option<Sample> {
    Some(window.failures(window.run.probes.requests.iter().copied()))
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;
    use crate::{App, ProbeLog, ReadyPod, Write};

    /// Returns a run of 20 s with faults of server 0 from 2 to 6 s and from 12 to 16 s. Each second has a write, to
    /// servers 0 and 1 in turn, and a request: `.` succeeds, `x` fails, and `L` is acknowledged and lost.
    pub(crate) fn run(outcomes: &str) -> Run {
        let injection = |fault, from: Ns| Injection {
            fault,
            kind: faults::Kind::Kill,
            from_ns: from * SECOND,
            until_ns: (from + 4) * SECOND,
            members: vec![0],
            clients: Vec::new(),
            nodes: Vec::new(),
            busy: true,
            disabled: Vec::new(),
            severed: Vec::new(),
        };
        let mut probes = ProbeLog { ended_ns: 20 * SECOND, ..ProbeLog::default() };
        for (outcome, second) in outcomes.chars().zip(0_u32..) {
            let sent_ns = Ns::from(second) * SECOND;
            let request = Request { sent_ns, succeeded_ns: (outcome != 'x').then_some(sent_ns) };
            probes.writes.push(Write { name: String::new(), server: second % 2, request, kept: outcome == '.' });
            probes.requests.push(request);
        }
        Run { system: "a".to_owned(), injections: vec![injection(1, 2), injection(2, 12)], probes }
    }

    fn pod(second: Ns, app: App, name: &str) -> (Ns, Vec<ReadyPod>) {
        (second * SECOND, vec![ReadyPod { app, name: name.to_owned() }])
    }

    #[track_caller]
    fn check(run: &Run, take: fn(&Window<'_>) -> Option<Sample>, expected: [&str; 2]) {
        let text = |fault| take(&Window::of(run, fault).unwrap()).map_or("-".to_owned(), |it| it.text(Unit::Count));
        assert_eq!([1, 2].map(text), expected);
    }

    #[test]
    fn every_lost_write_counts_once_and_failed_ones_do_not() {
        check(&run("L..xx......L.L.....L"), writes_lost, ["1", "3"]);
    }

    #[test]
    fn failures_count_in_their_window_and_not_on_the_server_that_was_hit() {
        let mut run = run("xxxxxx.....xx.......");
        check(&run, requests_lost, ["5", "1"]);
        check(&run, writes_failed, ["3", "0"]);
        run.injections[0].members.push(1);
        check(&run, writes_failed, ["-", "0"]);
    }

    #[test]
    fn the_longest_gap_counts_even_after_the_fault_is_healed() {
        check(&run("..x...xxx......xxxxx"), without_api, ["4", ">6"]);
        check(&run(""), without_api, [">10", ">8"]);
    }

    #[test]
    fn only_another_pod_of_the_same_app_is_a_replacement() {
        let mut run = run("");
        run.probes.pods = vec![pod(0, App::Deleted, "a"), pod(3, App::Deleted, "a"), pod(4, App::Steady, "b")];
        check(&run, pod_replaced, [">10", "-"]);
        run.probes.pods.push(pod(9, App::Deleted, "c"));
        check(&run, pod_replaced, ["7", ">8"]);
    }

    #[test]
    fn an_unchanged_lease_is_an_outage_unless_its_holder_works() {
        let mut run = run("");
        run.probes.leaders = vec![(0, "a".to_owned()), (7 * SECOND, "b".to_owned())];
        run.probes.pods = vec![pod(0, App::Deleted, "a")];
        check(&run, new_leader, ["5", ">8"]);
        check(&run, leader_changes, ["1", "0"]);
        run.probes.pods.push(pod(14, App::Deleted, "b"));
        check(&run, new_leader, ["5", "-"]);
    }
}
