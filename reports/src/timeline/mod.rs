//! The timeline of a trial: a lane for each host, with its faults, leaders, containers and operations.
//!
//! ```text
//! Record -> lanes of marks (probes, members, clients, nodes) -> those far from the failure combined -> svg
//! ```
//!
//! **Invariant:** however much happened, the size of the picture is bounded, and it says which marks were combined
//! (`a_picture_is_bounded_and_says_what_is_drawn_together`).

mod application;
mod clients;
mod members;
mod nodes;
mod outages;
mod probes;
mod svg;
#[cfg(test)]
mod tests;
mod words;
mod workloads;

pub(crate) use words::{at, hosts};

use crate::failure::Failure;
use record::{Injection, Ns, Record};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::collections::btree_map::Entry;

/// Maximum number of marks of each sort that are rendered individually. Together they are about 200 kB of SVG, which a
/// phone scrolls smoothly.
const MAX_MARKS: usize = 400;

/// Number of time intervals within which marks beyond [`MAX_MARKS`] are combined.
const INTERVALS: u64 = 120;

/// Maximum number of failures with their own flags. More of them would be too close to tell apart.
const MAX_FLAGS: usize = 40;

/// Maximum number of events before the first failure that are described in words: as many as people read before they
/// look at the picture.
const MAX_PRECEDING_EVENTS: usize = 14;

/// Height in pixels of a row of faults, which are labelled.
const STRIP: u32 = 14;

/// Height in pixels of all other rows.
const ROW: u32 = 6;

/// Maximum number of rows per lane. If they do not suffice, marks overlap.
const MAX_ROWS: usize = 6;

/// A trial, prepared for rendering. A trial that held leaves no record, so its worker sends this instead.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Timeline {
    pub seed: u64,
    pub(crate) ended_ns: Ns,
    pub(crate) healed_ns: Ns,
    pub(crate) lanes: Vec<Lane>,
    /// Sorted by time, then by severity.
    pub(crate) flags: Vec<Flag>,
    /// The most serious failure, as in the trial's line.
    pub(crate) first: Option<Failure>,
    /// The last events before the first failure.
    pub(crate) eve: Vec<(Ns, String)>,
    /// Descriptions of the marks that were combined.
    pub(crate) left_out: Vec<String>,
}

/// The lane of a host.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Lane {
    pub name: String,
    pub height: u32,
    pub marks: Vec<Mark>,
}

/// An event or a period on a lane.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Mark {
    pub sort: Sort,
    /// The second part of its CSS class: an outcome, or a family of faults.
    pub shade: String,
    pub from_ns: Ns,
    pub until_ns: Ns,
    /// Distance from the top of the lane, in pixels.
    pub y: u32,
    pub height: u32,
    /// Text that is shown inside the mark if there is enough space.
    pub label: String,
    /// Full description.
    pub title: String,
}

/// Sorts of marks, which a reader can show and hide.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) enum Sort {
    Step,
    Request,
    Probe,
    #[serde(rename = "Excused")]
    Excluded,
    Replicas,
    Fault,
    Outage,
    Leader,
    Process,
    Container,
    Operation,
    Write,
    Call,
}

impl Sort {
    pub const ALL: [Self; 13] = [
        Self::Step,
        Self::Request,
        Self::Probe,
        Self::Excluded,
        Self::Replicas,
        Self::Fault,
        Self::Outage,
        Self::Leader,
        Self::Process,
        Self::Container,
        Self::Operation,
        Self::Write,
        Self::Call,
    ];

    /// Returns the CSS class.
    pub fn class(self) -> &'static str {
        match self {
            Self::Step => "step",
            Self::Request => "request",
            Self::Probe => "probe",
            Self::Excluded => "excluded",
            Self::Replicas => "replicas",
            Self::Fault => "fault",
            Self::Outage => "heal",
            Self::Leader => "lead",
            Self::Process => "proc",
            Self::Container => "cont",
            Self::Operation => "oper",
            Self::Write => "writ",
            Self::Call => "call",
        }
    }

    /// Returns the name that reports show.
    pub fn name(self) -> &'static str {
        match self {
            Self::Step => "steps",
            Self::Request => "requests",
            Self::Probe => "probe results",
            Self::Excluded => "excluded times",
            Self::Replicas => "ready replicas",
            Self::Fault => "faults",
            Self::Outage => "healing",
            Self::Leader => "leaders",
            Self::Process => "down",
            Self::Container => "containers",
            Self::Operation => "store operations",
            Self::Write => "users' writes",
            Self::Call => "Service calls",
        }
    }
}

/// The flag of a failure at its time.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Flag {
    pub at_ns: Ns,
    pub what: String,
    pub text: String,
}

impl Timeline {
    /// Returns the timeline of a checked record.
    pub fn of(record: &Record) -> Self {
        let first = Failure::first_of(record);
        let mut lanes = workloads::lanes(record);
        lanes.extend(application::lanes(record));
        let has_application = record.cluster.application.is_some();
        lanes.extend(probes::lanes(record).into_iter().filter(|_| !has_application));
        lanes.extend(outages::lane(record));
        lanes.extend(hostless_faults(record));
        lanes.extend(members::lanes(record));
        lanes.extend(clients::lanes(record).into_iter().filter(|_| !has_application || record.config.has_users()));
        lanes.extend(nodes::lanes(record));
        lanes.extend(probes::lanes(record).into_iter().filter(|_| has_application));
        let centre = match &first {
            Some(failure) => (failure.at_ns, "the failure"),
            None => (record.healed_ns, "the end of the faults"),
        };
        let mut left_out = bound(&mut lanes, centre, record.ended_ns);
        let mut flags = flags(record);
        if flags.len() > MAX_FLAGS {
            left_out.push(format!("the last {} of {} failures have no flag", flags.len() - MAX_FLAGS, flags.len()));
            flags.truncate(MAX_FLAGS);
        }
        let is_unproven = record.config.has_open_end() && !record.unproven.is_empty();
        let until_ns = first.as_ref().map(|it| it.at_ns).or(is_unproven.then_some(record.ended_ns));
        let eve = until_ns.map_or(vec![], |at_ns| eve(record, &lanes, at_ns));
        // Nothing may be beyond the right edge.
        let last = flags.iter().map(|flag| flag.at_ns).max().unwrap_or(0);
        let ended_ns = record.ended_ns.max(last).max(1);
        Self { seed: record.given_seed(), ended_ns, healed_ns: record.healed_ns, lanes, flags, first, eve, left_out }
    }

    /// Returns the sorts of marks that the timeline has, in order.
    pub(crate) fn sorts(&self) -> Vec<Sort> {
        let has = |sort: &Sort| self.lanes.iter().any(|lane| lane.marks.iter().any(|mark| mark.sort == *sort));
        Sort::ALL.into_iter().filter(has).collect()
    }
}

fn flags(record: &Record) -> Vec<Flag> {
    let violations = record.verdicts.iter().flat_map(|verdict| {
        let what = verdict.guarantee.to_string();
        verdict.violations.iter().map(move |it| Flag { at_ns: it.at_ns, what: what.clone(), text: it.text.clone() })
    });
    let panics = record.panics.iter().map(|it| {
        let text = format!("on {}: {}", it.host, it.message);
        Flag { at_ns: it.at_ns, what: "panic".to_owned(), text }
    });
    let mut flags: Vec<Flag> = violations.chain(panics).collect();
    // A stable sort, so that guarantees stay in their order.
    flags.sort_by_key(|flag| flag.at_ns);
    flags
}

/// Keeps the marks of each sort that are nearest to `centre_ns`, and combines the others. Returns descriptions of the
/// combined marks, in which `near` names that instant.
fn bound(lanes: &mut [Lane], (centre_ns, near): (Ns, &str), ended_ns: Ns) -> Vec<String> {
    let mut said = Vec::new();
    for sort in Sort::ALL {
        let marks = lanes.iter().flat_map(|lane| &lane.marks).filter(|mark| mark.sort == sort);
        let mut distances: Vec<Ns> = marks.map(|mark| distance(mark, centre_ns)).collect();
        if distances.len() <= MAX_MARKS {
            continue;
        }
        distances.sort_unstable();
        let (all, nearest) = (distances.len(), distances[MAX_MARKS]);
        let far = |mark: &Mark| mark.sort == sort && distance(mark, centre_ns) >= nearest;
        for lane in &mut *lanes {
            let (far, others): (Vec<Mark>, Vec<Mark>) = lane.marks.drain(..).partition(far);
            lane.marks = others;
            lane.marks.extend(combine(far, (ended_ns / INTERVALS).max(1)));
        }
        let alone = distances.partition_point(|it| *it < nearest);
        said.push(format!("{} of {all} {} far from {near} are drawn together", all - alone, sort.name()));
    }
    said
}

/// Returns the time between a mark and an instant, in nanoseconds.
fn distance(mark: &Mark, at_ns: Ns) -> Ns {
    at_ns.saturating_sub(mark.until_ns).max(mark.from_ns.saturating_sub(at_ns))
}

/// Combines marks of the same row, shade and interval.
fn combine(marks: Vec<Mark>, stretch_ns: Ns) -> Vec<Mark> {
    let mut groups: BTreeMap<(u32, String, Ns), (Mark, u64)> = BTreeMap::new();
    for mark in marks {
        match groups.entry((mark.y, mark.shade.clone(), mark.from_ns / stretch_ns)) {
            Entry::Vacant(none) => {
                none.insert((mark, 1));
            }
            Entry::Occupied(mut group) => {
                let (whole, times) = group.get_mut();
                (whole.from_ns, whole.until_ns) = (whole.from_ns.min(mark.from_ns), whole.until_ns.max(mark.until_ns));
                *times += 1;
            }
        }
    }
    let told = |(mark, times): (Mark, u64)| match times {
        1 => mark,
        _ => {
            let (sort, from, until) = (mark.sort.name(), words::at(mark.from_ns), words::at(mark.until_ns));
            let title = format!("{times} {sort}, {}, from {from} to {until}", words::outcome(&mark.shade));
            Mark { title, label: String::new(), ..mark }
        }
    };
    groups.into_values().map(told).collect()
}

/// Returns the last faults, steps, changes of leaders and ends of processes before `at_ns`, and the last events of an
/// application, in order of time.
fn eve(record: &Record, lanes: &[Lane], at_ns: Ns) -> Vec<(Ns, String)> {
    let mut events = Vec::new();
    for mark in lanes.iter().flat_map(|lane| &lane.marks) {
        let told = match mark.sort {
            Sort::Fault | Sort::Step | Sort::Process => true,
            Sort::Leader => mark.from_ns > 0,
            Sort::Request => mark.shade == "failed",
            Sort::Probe
            | Sort::Excluded
            | Sort::Replicas
            | Sort::Outage
            | Sort::Container
            | Sort::Operation
            | Sort::Write
            | Sort::Call => false,
        };
        if told && mark.from_ns <= at_ns {
            events.push((mark.from_ns, mark.title.clone()));
        }
    }
    events.sort();
    // A fault of several hosts is on the lanes of all of them.
    events.dedup();
    let mut events = events.split_off(events.len().saturating_sub(MAX_PRECEDING_EVENTS));
    let of_application = record.cluster.application.iter().flat_map(|it| it.events.iter().rev());
    let last = Vec::from_iter(of_application.filter(|(ns, _)| *ns <= at_ns).take(MAX_PRECEDING_EVENTS));
    events.extend(last.into_iter().rev().cloned());
    events.sort_by_key(|(ns, _)| *ns);
    events
}

/// Returns the lane of the faults that hit no host, such as those of a webhook or a cloud, if there are any.
fn hostless_faults(record: &Record) -> Option<Lane> {
    let (marks, height) = faults(record, |it| it.members.is_empty() && it.clients.is_empty() && it.nodes.is_empty());
    (!marks.is_empty()).then(|| Lane { name: "outside".to_owned(), height, marks })
}

/// Returns the marks of a host's faults, and the total height of their rows.
fn faults(record: &Record, hits: impl Fn(&Injection) -> bool) -> (Vec<Mark>, u32) {
    let mut injections: Vec<&Injection> = record.injections.iter().filter(|it| hits(it)).collect();
    injections.sort_by_key(|injection| injection.from_ns);
    let mut rows = Rows::new(4);
    let marks = injections.into_iter().map(|injection| {
        let end = if injection.is_frozen(record.ended_ns) { ", never ends" } else { "" };
        let row = rows.place(injection.from_ns, injection.until_ns);
        Mark {
            sort: Sort::Fault,
            shade: words::family(injection.kind).to_owned(),
            from_ns: injection.from_ns,
            until_ns: injection.until_ns.min(record.ended_ns).max(injection.from_ns),
            y: row * STRIP,
            // Leaves a gap to the next row.
            height: STRIP - 2,
            label: format!("{}{end}", injection.kind.name()),
            title: words::injection(injection, record.ended_ns),
        }
    });
    let marks: Vec<Mark> = marks.collect();
    (marks, rows.used() * STRIP)
}

/// Packs intervals into rows, so that none covers another as long as there are enough rows.
struct Rows {
    ends: Vec<Ns>,
    most: usize,
}

impl Rows {
    fn new(most: usize) -> Self {
        Self { ends: Vec::new(), most }
    }

    /// Returns the row of the next interval. Intervals must come in the order of their starts.
    fn place(&mut self, from_ns: Ns, until_ns: Ns) -> u32 {
        let free = self.ends.iter().position(|end| *end <= from_ns);
        let row = match free {
            Some(row) => row,
            None if self.ends.len() < self.most => {
                self.ends.push(0);
                self.ends.len() - 1
            }
            None => (0..self.ends.len()).min_by_key(|row| self.ends[*row]).unwrap_or(0),
        };
        self.ends[row] = self.ends[row].max(until_ns);
        // There are only a few rows.
        row as u32
    }

    fn used(&self) -> u32 {
        self.ends.len() as u32
    }
}
