//! The lanes of what users saw: the success of each probe, and the ready replicas of its Service.

use super::{Lane, Mark, Sort, words};
use crate::triage::counted;
use record::{Availability, Ns, Probe, ProbeAttempt, Record};
use std::collections::BTreeMap;

/// Height in pixels that the clients of a probe share.
pub(super) const BARS: u32 = 12;

/// Space in pixels above and below them, in which excluded time shows.
const MARGIN: u32 = 4;

/// Height in pixels of the largest number of ready replicas.
const REPLICAS: u32 = 36;

/// Characters that fit beside a lane.
pub(super) const NAME_CHARACTERS: usize = 9;

pub(super) fn lanes(record: &Record) -> Vec<Lane> {
    let probes = record.cluster.availability.iter().map(|it| lane(record, it));
    if record.cluster.application.is_some() {
        return probes.map(|lane| Lane { name: format!("probe {}", lane.name), ..lane }).collect();
    }
    probes.chain(counts_lane(record, "replicas", "", &record.cluster.ready_replicas)).collect()
}

fn lane(record: &Record, Availability { probe, excluded, .. }: &Availability) -> Lane {
    let height = BARS + 2 * MARGIN;
    let mut marks = Vec::new();
    for &(from_ns, until_ns) in excluded {
        let text = "excluded, because faults left nobody to do the work";
        marks.push(Mark { height, ..mark(Sort::Excluded, "shaded", from_ns, until_ns.min(record.ended_ns), text) });
    }
    let mut clients: BTreeMap<u32, Vec<&ProbeAttempt>> = BTreeMap::new();
    for attempt in record.cluster.probes.iter().filter(|it| it.probe == *probe) {
        clients.entry(attempt.client).or_default().push(attempt);
    }
    for (row, (client, attempts)) in (0..).zip(&clients) {
        let height = (BARS / clients.len() as u32).max(1);
        let mut runs = attempts.chunk_by(|a, b| a.result.is_ok() == b.result.is_ok()).peekable();
        while let Some(run) = runs.next() {
            let until_ns = run[run.len() - 1].until_ns.max(runs.peek().map_or(0, |next| next[0].from_ns));
            let shade = if run[0].result.is_ok() { "succeeded" } else { "failed" };
            let why = run[0].result.as_ref().err().map(|why| format!(": {why}")).unwrap_or_default();
            let count = counted(run.len() as u64, "attempt");
            let text = format!("{}, {count} of client {client} {shade}{why}", probe.name());
            let y = MARGIN + row * height;
            marks.push(Mark { y, height, ..mark(Sort::Probe, shade, run[0].from_ns, until_ns, &text) });
        }
    }
    let name = match probe {
        Probe::Write => "writes",
        Probe::Watch => "watches",
        Probe::Pod => "new pod",
        Probe::Call => "Service",
        Probe::Bystander => "bystander",
    };
    Lane { name: name.to_owned(), height, marks }
}

pub(super) fn counts_lane(record: &Record, name: &str, prefix: &str, changes: &[(Ns, u32)]) -> Option<Lane> {
    let most = changes.iter().map(|(_, ready)| *ready).max()?.max(1);
    let ends = changes.iter().skip(1).map(|(at_ns, _)| *at_ns).chain([record.ended_ns]);
    let marks = changes.iter().zip(ends).map(|(&(from_ns, ready), until_ns)| {
        let height = (REPLICAS * ready / most).max(1);
        let text = format!("{prefix}{}", counted(ready.into(), "ready replica"));
        let step = mark(Sort::Replicas, "counted", from_ns, until_ns, &text);
        Mark { y: REPLICAS - height, height, label: ready.to_string(), ..step }
    });
    Some(Lane { name: name.to_owned(), height: REPLICAS, marks: marks.collect() })
}

/// Returns a mark that has no place in its lane yet.
pub(super) fn mark(sort: Sort, shade: &str, from_ns: Ns, until_ns: Ns, text: &str) -> Mark {
    let until_ns = until_ns.max(from_ns);
    let title = words::limited(&format!("{} to {}: {text}", words::at(from_ns), words::at(until_ns)));
    Mark { sort, shade: shade.to_owned(), from_ns, until_ns, y: 0, height: 0, label: String::new(), title }
}
