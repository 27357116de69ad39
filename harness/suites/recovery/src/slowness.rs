//! The conditions under which servers are slow or pause briefly, and the table of what they cost each system.

use crate::measure::{Window, leader_changes, without_api};
use crate::{Faults, Run, SECOND};
use faults::FaultAction::{Delay, Disk, Pause, SlowCpu};
use faults::{DiskFault, Fault, FaultAction, Kind, Ns, Schedule, Target, Trigger};
use std::ops::Range;
use std::time::Duration;

const START_NS: Ns = 5 * SECOND;
/// Time for which a condition holds, and from its start to that of the next.
const CONDITION_NS: Ns = 32 * SECOND;
const SLOT_NS: Ns = 50 * SECOND;
/// A condition that comes and goes lasts 1 s, then 2 s, and so on, this many times.
const PULSES: u64 = 4;
/// Timeout of a write: longer than either system takes to give up on it, so that their own errors count.
const API_TIMEOUT: Duration = Duration::from_secs(15);

struct Condition {
    name: &'static str,
    kind: Kind,
    is_pulsed: bool,
    action: fn() -> FaultAction,
}

const fn pulsed(name: &'static str, kind: Kind, action: fn() -> FaultAction) -> Condition {
    Condition { name, kind, is_pulsed: true, action }
}

const fn steady(name: &'static str, kind: Kind, action: fn() -> FaultAction) -> Condition {
    Condition { name, kind, is_pulsed: false, action }
}

fn all() -> Target {
    Target::Members(vec![0, 1, 2])
}

fn syncs(millis: u32) -> FaultAction {
    Disk { target: all(), fault: DiskFault::Slow(millis) }
}

fn round_trips(millis: Ns) -> FaultAction {
    Delay { target: all(), delay_ns: millis * SECOND / 2000, jitter_ns: 0 }
}

const CONDITIONS: [Condition; 12] = [
    pulsed("the store's leader pauses for 1 to 4 s", Kind::Pause, || Pause { target: Target::Leader }),
    pulsed("all servers pause for 1 to 4 s", Kind::Pause, || Pause { target: all() }),
    pulsed("the leader's disk stalls for 1 to 4 s", Kind::DiskStall, || Disk {
        target: Target::Leader,
        fault: DiskFault::Stall,
    }),
    pulsed("all disks stall for 1 to 4 s", Kind::DiskStall, || Disk { target: all(), fault: DiskFault::Stall }),
    steady("all syncs take 0.3 s", Kind::DiskStall, || syncs(300)),
    steady("all syncs take 0.45 s", Kind::DiskStall, || syncs(450)),
    steady("all syncs take 0.7 s", Kind::DiskStall, || syncs(700)),
    steady("servers run 10 % of the time", Kind::CpuSlow, || SlowCpu { target: all(), times: 10 }),
    steady("servers run 4 % of the time", Kind::CpuSlow, || SlowCpu { target: all(), times: 25 }),
    steady("round trips take 0.3 s", Kind::LinkDelay, || round_trips(300)),
    // The last two may leave a system without leaders for longer than a slot.
    steady("all syncs take 2 s", Kind::DiskStall, || syncs(2000)),
    steady("round trips take 1.5 s", Kind::LinkDelay, || round_trips(1500)),
];

fn slots() -> impl Iterator<Item = (&'static Condition, Range<Ns>)> {
    CONDITIONS.iter().zip(0..).map(|(it, index)| (it, START_NS + index * SLOT_NS..START_NS + (index + 1) * SLOT_NS))
}

/// Returns the faults of a round, for three servers.
pub fn faults() -> Faults {
    let mut faults = Vec::new();
    for (condition, slot) in slots() {
        let pulses = (0..PULSES).map(|index| (index * CONDITION_NS / PULSES, (index + 1) * SECOND));
        for (after_ns, for_ns) in if condition.is_pulsed { pulses.collect() } else { vec![(0, CONDITION_NS)] } {
            let (id, when) = (faults.len() as u32, Trigger::At(slot.start + after_ns));
            faults.push(Fault { id, kind: condition.kind, when, for_ns, what: (condition.action)() });
        }
    }
    Faults {
        schedule: Schedule { faults },
        duration_ns: START_NS + CONDITIONS.len() as Ns * SLOT_NS,
        deletions: slots().map(|(_, slot)| slot.start + SECOND).collect(),
        timeout: API_TIMEOUT,
    }
}

/// What one condition has cost one system, in all its runs.
#[derive(Clone, Copy, Default)]
struct Cost {
    failed: usize,
    sent: usize,
    pause_s: f64,
    leader_changes: f64,
}

/// Returns `None` if no run had the condition.
fn cost(runs: &[Run], system: &str, slot: &Range<Ns>) -> Option<Cost> {
    let mut cost = None;
    for run in runs.iter().filter(|run| run.system == system) {
        let Some(window) = Window::during(run, slot.clone()) else { continue };
        let cost = cost.get_or_insert(Cost::default());
        for write in run.probes.writes.iter().filter(|write| slot.contains(&write.request.sent_ns)) {
            cost.sent += 1;
            cost.failed += usize::from(write.request.succeeded_ns.is_none());
        }
        cost.pause_s = without_api(&window).map_or(0.0, |it| it.value).max(cost.pause_s);
        cost.leader_changes += leader_changes(&window).map_or(0.0, |it| it.value);
    }
    cost
}

/// Returns a Markdown table, and the conditions in which the first system fails a larger share of writes than the
/// second.
pub fn compare(runs: &[Run], systems: [&str; 2]) -> (String, Vec<&'static str>) {
    let mut table = format!("| condition | {} |\n|---|---|---|\n", systems.join(" | "));
    let mut worse = Vec::new();
    for (condition, slot) in slots() {
        let costs = systems.map(|system| cost(runs, system, &slot));
        let shown = |it: Cost| format!("{} of {}; {:.1} s; {}", it.failed, it.sent, it.pause_s, it.leader_changes);
        let cells = costs.map(|cost| cost.map_or("left out".to_owned(), shown));
        table += &format!("| {} | {} |\n", condition.name, cells.join(" | "));
        if let [Some(own), Some(other)] = costs
            && own.failed * other.sent > other.failed * own.sent
        {
            worse.push(condition.name);
        }
    }
    table += "\nEach cell has the failed writes, the longest time without a write, and the controllers' new leaders.\n";
    (table, worse)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{ProbeLog, Request, Write};

    /// Returns a run with the first condition alone, in which writes fail in these seconds.
    fn run(system: &str, failing: &Range<u64>) -> Run {
        let write = |second| {
            let request = Request {
                sent_ns: second * SECOND,
                succeeded_ns: (!failing.contains(&second)).then_some(second * SECOND),
            };
            Write { name: String::new(), server: 0, request, kept: true }
        };
        let injections = crate::measure::tests::run("").injections;
        Run {
            system: system.to_owned(),
            injections,
            probes: ProbeLog { writes: (0..99).map(write).collect(), ..<_>::default() },
        }
    }

    #[test]
    fn a_system_that_fails_more_writes_is_named() {
        let runs = [run("a", &(10..13)), run("b", &(0..0))];
        let (table, worse) = compare(&runs, ["a", "b"]);
        assert!(table.contains("4 s | 3 of 50; 4.0 s; 0 | 0 of 50; 1.0 s; 0 |\n"), "{table}");
        assert_eq!(table.matches("| left out | left out |").count(), CONDITIONS.len() - 1);
        assert_eq!([worse, compare(&runs, ["b", "a"]).1], [vec![CONDITIONS[0].name], Vec::new()]);
    }
}
