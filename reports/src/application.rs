//! The results of a user's application: its requests, its workloads, and what differed from its declaration at rest.

use crate::blocks::Block;
use crate::healing::seconds;
use crate::summary::Summary;
use crate::table::percent;
use crate::triage::counted;
use record::{Ns, Record};
use serde::{Deserialize, Serialize};
use std::cmp::Reverse;
use std::collections::BTreeSet;

/// The [requests](record::Requests) to one Service or Ingress in some trials.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct RequestTally {
    sent: u64,
    failed: u64,
    #[serde(rename = "excused")]
    excluded: u64,
    /// That of the worst trial.
    latency_ns: Ns,
}

impl RequestTally {
    fn merge(&mut self, other: &Self) {
        self.sent += other.sent;
        self.failed += other.failed;
        self.excluded += other.excluded;
        self.latency_ns = self.latency_ns.max(other.latency_ns);
    }
}

/// Something that did not work at the end of some trials.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Difference {
    trials: u64,
    /// The lowest seed, with its description.
    first: (u64, String),
    pub(crate) is_accepted: bool,
}

impl Summary {
    pub(crate) fn add_application(&mut self, record: &Record) {
        let mut one = Self::default();
        if let Some(history) = &record.cluster.application {
            for &record::Requests { ref name, sent, failed, excluded, latency_ns, .. } in &history.requests {
                one.requests.entry(name.clone()).or_default().merge(&RequestTally {
                    sent,
                    failed,
                    excluded,
                    latency_ns,
                });
            }
            for (subject, changes) in &history.counts {
                let fewest =
                    changes.iter().map(|(_, ready)| *ready).min().zip(changes.first().map(|(_, ready)| *ready));
                one.fewest_ready.extend(fewest.filter(|(_, first)| *first > 0).map(|it| (subject.clone(), it)));
            }
        }
        for it in record.unproven.iter().rev().filter(|_| record.config.has_open_end()) {
            let (first, is_accepted) =
                ((record.given_seed(), it.obstacle.clone()), record.config.accepted.contains(&it.subject));
            one.differences.insert(it.subject.clone(), Difference { trials: 1, first, is_accepted });
        }
        self.merge_application(&one);
    }

    pub(crate) fn merge_application(&mut self, other: &Self) {
        for (name, more) in &other.requests {
            self.requests.entry(name.clone()).or_default().merge(more);
        }
        for (name, more) in &other.fewest_ready {
            self.fewest_ready.entry(name.clone()).and_modify(|it| *it = (*it).min(*more)).or_insert(*more);
        }
        for (subject, more) in &other.differences {
            let known =
                self.differences.entry(subject.clone()).or_insert_with(|| Difference { trials: 0, ..more.clone() });
            known.trials += more.trials;
            known.first = known.first.clone().min(more.first.clone());
            known.is_accepted &= more.is_accepted;
        }
    }

    /// Returns a header and a row for each Service, Ingress and workload, the most affected first. Each figure is that
    /// of the worst trial, except for the requests, which add up.
    pub(crate) fn application_table(&self) -> Option<Vec<Vec<String>>> {
        let worst = |name: &str, what: &str| self.distributions.get(&format!("{name}: {what}"))?.worst();
        let mut names = Vec::from_iter(BTreeSet::from_iter(self.requests.keys().chain(self.fewest_ready.keys())));
        names.sort_by_key(|name| {
            let [outage, healing] = ["outage", "time to heal"].map(|what| worst(name, what).map_or(0, |it| it.ns));
            Reverse((
                outage,
                self.requests.get(*name).map_or(0, |it| it.failed),
                healing,
                self.requests.contains_key(*name),
            ))
        });
        let row = |name: &String| {
            let time = |what| match worst(name, what) {
                Some(it) if it.ns == 0 && !it.is_open => "none".to_owned(),
                Some(it) => format!("{}{}", if it.is_open { "over " } else { "" }, seconds(it.ns)),
                None => String::new(),
            };
            let requests = self.requests.get(name);
            let failed = requests.map(|it| format!("{} of {} ({})", it.failed, it.sent, percent(it.failed, it.sent)));
            let latency =
                requests.filter(|it| it.sent > it.failed).map(|it| format!("{} ms", it.latency_ns / 1_000_000));
            let ready = self.fewest_ready.get(name).map(|(fewest, first)| format!("{fewest} of {first}"));
            let [failed, latency, ready] = [failed, latency, ready].map(Option::unwrap_or_default);
            vec![name.clone(), failed, latency, time("outage"), ready, time("time to heal")]
        };
        let header = ["Your application", "failed requests", "p99", "outage", "fewest ready", "time to heal"];
        (!names.is_empty())
            .then(|| [header.map(String::from).into()].into_iter().chain(names.into_iter().map(row)).collect())
    }

    /// Returns the sentences that qualify the table.
    pub(crate) fn application_notes(&self) -> Vec<String> {
        let excluded: u64 = self.requests.values().map(|it| it.excluded).sum();
        let excluded = (excluded > 0).then(|| {
            format!("{excluded} more requests are left out, because hollow containers stop with their agent.")
        });
        let worst =
            (self.trials > 1).then(|| "Requests add up over the seeds. The other figures are the worst.".to_owned());
        worst.into_iter().chain(excluded).collect()
    }

    /// Returns a sentence for each Service and Ingress, those with the most failures first.
    pub(crate) fn request_sentences(&self) -> impl Iterator<Item = String> {
        let mut all = Vec::from_iter(&self.requests);
        all.sort_by_key(|(_, tally)| Reverse(tally.failed));
        all.into_iter().map(|(name, &RequestTally { sent, failed, latency_ns, .. })| {
            let (share, latency_ms) = (percent(failed, sent), latency_ns / 1_000_000);
            format!("{name}: {failed} of {sent} requests failed ({share}), with a p99 latency of {latency_ms} ms.")
        })
    }

    /// Describes everything that did not work at the end.
    pub(crate) fn difference_lines(&self) -> Vec<String> {
        let describe = |(subject, Difference { trials, first: (seed, text), is_accepted }): (&String, &Difference)| {
            let subject = if text.contains(subject) { String::new() } else { format!("{subject}: ") };
            let seeds = if self.trials > 1 {
                format!(" ({}, first seed {seed})", counted(*trials, "trial"))
            } else {
                String::new()
            };
            format!("{subject}{text}{seeds}{}", if *is_accepted { ". The file accepts that." } else { "" })
        };
        self.differences.iter().map(describe).collect()
    }

    /// Returns the table and the differences, for a document.
    pub(crate) fn application_blocks(&self) -> Vec<Block> {
        let table = self
            .application_table()
            .map(|it| [Block::Table(it)].into_iter().chain(self.application_notes().into_iter().map(Block::Text)));
        let differences = self.difference_lines();
        let title = (!differences.is_empty()).then(|| Block::Title(DIFFERENCES.to_owned(), false));
        table.into_iter().flatten().chain(title).chain(differences.into_iter().map(Block::Text)).collect()
    }
}

/// The heading of [`Summary::difference_lines`].
pub(crate) const DIFFERENCES: &str = "Still wrong at rest";
