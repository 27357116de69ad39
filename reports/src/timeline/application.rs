//! The lanes of an application: its steps, its requests, and its ready replicas.

use super::probes::{BARS, NAME_CHARACTERS, counts_lane, mark};
use super::{Lane, Mark, Rows, STRIP, Sort, words};
use crate::text::shortened;
use record::{ApplicationHistory, Ns, Record, Requests, TakenStep};
use std::cmp::Reverse;

/// Maximum number of Services and Ingresses with a lane of requests, and of subjects with one of replicas.
const MAX_SUBJECTS: usize = 8;

/// Number of characters that fit across the timeline before zooming.
const LINE_CHARACTERS: u64 = 130;

/// Returns the time that the label of a step covers on a timeline that ends at `ended_ns`.
pub(super) fn label_ns(label: &str, ended_ns: Ns) -> Ns {
    ended_ns / LINE_CHARACTERS * (label.len() as u64 + 1)
}

pub(super) fn lanes(record: &Record) -> Vec<Lane> {
    let Some(history) = &record.cluster.application else { return Vec::new() };
    let mut requests = Vec::from_iter(&history.requests);
    requests.sort_by_key(|it| Reverse(it.failed));
    let requests = requests.into_iter().take(MAX_SUBJECTS).map(requests_lane);
    let mut counts = Vec::from_iter(history.counts.iter().filter(|(_, changes)| changes.iter().any(|it| it.1 > 0)));
    counts.sort_by_key(|(_, changes)| (changes.len() == 1, changes.iter().map(|(_, ready)| *ready).min()));
    let subjects = counts.into_iter().take(MAX_SUBJECTS).filter_map(|(subject, changes)| {
        let suffix = if subject.starts_with("Service ") { "endpoints" } else { "pods" };
        counts_lane(record, &name(subject, suffix), &format!("{subject}: "), changes)
    });
    steps(record, history).into_iter().chain(requests).chain(subjects).collect()
}

fn name(subject: &str, suffix: &str) -> String {
    format!("{} {suffix}", shortened(subject.rsplit([' ', '/']).next().unwrap_or_default(), NAME_CHARACTERS))
}

fn steps(record: &Record, history: &ApplicationHistory) -> Option<Lane> {
    let mut rows = Rows::new(8);
    let marks = history.steps.iter().map(|TakenStep { verb, object, from_ns, until_ns }| {
        let label = format!("{verb} {object}");
        let step = mark(Sort::Step, words::OK, *from_ns, *until_ns, &label);
        let label_ns = label_ns(&label, record.ended_ns);
        let row = match until_ns + label_ns {
            end_ns if end_ns <= record.ended_ns => rows.place(*from_ns, end_ns),
            _ => rows.place(from_ns.saturating_sub(label_ns), *until_ns),
        };
        Mark { y: row * STRIP, height: STRIP - 2, label, ..step }
    });
    let marks = Vec::from_iter(marks);
    (!marks.is_empty()).then(|| Lane { name: "steps".to_owned(), height: rows.used() * STRIP, marks })
}

/// Returns a lane on which an outage has the full height, and other failures the lower half.
fn requests_lane(Requests { name: subject, last_ns, failures, .. }: &Requests) -> Lane {
    let height = BARS + BARS / 2;
    let all = Mark { height, ..mark(Sort::Request, "succeeded", 0, *last_ns, &format!("requests to {subject}")) };
    let failed = failures.iter().map(|it| {
        let own = if it.is_outage { height } else { height / 2 };
        let text = format!("{subject}: {}", it.text);
        Mark { y: height - own, height: own, ..mark(Sort::Request, "failed", it.from_ns, it.until_ns, &text) }
    });
    let suffix = if subject.starts_with("Ingress ") { "ingress" } else { "requests" };
    Lane { name: name(subject, suffix), height, marks: [all].into_iter().chain(failed).collect() }
}
