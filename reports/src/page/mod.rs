//! A run or a single trial as a self-contained HTML page that loads nothing from the network.
//!
//! The page answers a reader's questions in their usual order: did everything hold, how fast did the cluster heal, what
//! happened in a trial, which failures are new, and how much was tested. With an application, the first question is
//! what its users saw, and the results of the cluster itself come last.

#[cfg(test)]
mod browser;
mod tables;
#[cfg(test)]
pub(crate) mod tests;
mod trial;
mod verdict;
#[cfg(test)]
mod webdriver;

pub use trial::{Shrunk, Trial, trial_page, trial_page_with};

use crate::Report;
use crate::findings::{self, Change, Finding, Status};
use crate::html::{Page, Tone, pill};
use crate::summary::{Operations, Summary, exit_code};
use crate::table::percent;
use crate::timeline::Timeline;
use maud::{Markup, html};
use verdict::{application, distributions, happenings, own_results, probes, verdict};

impl Report<'_> {
    /// Returns the content of `index.html`, with the timelines of these failed trials. If there is none, it shows
    /// `sample`, the timeline of a trial that held.
    pub fn page(&self, trials: &[Trial], sample: Option<&Timeline>) -> String {
        let Self { summary, run, .. } = *self;
        let headline = &self.headline();
        let tone = match exit_code(summary) {
            _ if summary.trials == 0 => Tone::Warn,
            0 if run.interrupted => Tone::Warn,
            0 => Tone::Good,
            14 => Tone::Warn,
            _ => Tone::Bad,
        };
        let is_application = summary.has_only_applications();
        let details = html! {
            (tiles(summary))
            (tables::guarantees(summary))
            (tables::coverage(summary))
            @if !summary.marks.is_empty() { (tables::marks(summary)) }
        };
        let body = html! {
            (application(summary))
            @if !is_application {
                (probes(summary))
                @if let Some(grid) = summary.matrix() { (grid.html(run)) }
                (verdict(summary))
            }
            @if !summary.failures.is_empty() || !summary.lost_seeds.is_empty() { (self.failed_trials(trials)) }
            @if let Some(sample) = sample.filter(|_| trials.is_empty()) { (trial::sample(run, sample)) }
            (happenings(summary))
            @if is_application { (distributions(summary)) }
            (self.findings_section())
            (own_results(summary, &details))
        };
        Page { title: &format!("Sea trials: {headline}"), headline, tone, summary: self.header(), body }.to_html()
    }

    fn header(&self) -> Markup {
        let run = self.run;
        html! {
            p {
                "Scenario " b { (run.tried()) } ", seeds " (run.seeds.named(5)) ", "
                "started " (run.begun().replace('T', " ")) " UTC, "
                (format!("{:.0}", run.took_s)) " s of wall-clock time, build " code { (run.build_name()) }
            }
            @for gap in self.summary.gaps.sentences() { p.unexercised { (gap) } }
            @for note in self.summary.notes() { p.note { (note) } }
            @for (seed, text) in self.summary.examples() {
                p.failure { (text) " " code { (run.replay(seed)) } }
            }
        }
    }

    fn failed_trials(&self, trials: &[Trial]) -> Markup {
        let Self { summary, run, .. } = *self;
        let is_recorded = |seed: u64| summary.failures.iter().any(|failure| failure.seed == seed);
        let lost: Vec<u64> = summary.lost_seeds.iter().copied().filter(|seed| !is_recorded(*seed)).collect();
        let more = summary.failed().saturating_sub((summary.failures.len() + lost.len()) as u64);
        html! {
            section #failures {
                h2 { "Failed trials" }
                @for (index, failure) in summary.failures.iter().enumerate() {
                    @let drawn = trials.iter().find(|trial| trial.timeline.seed == failure.seed);
                    (trial::failed(run, failure, drawn, index == 0))
                }
                @for seed in lost {
                    p.lost { "Seed " (seed) " left no record: its worker died, or two runs of it differed." }
                    pre { (run.replay(seed)) }
                }
                @if more > 0 {
                    p.note {
                        (more) " more trials failed; only the lowest seeds are shown. "
                        "All records are in " code { (run.folder) } "."
                    }
                }
            }
        }
    }

    fn findings_section(&self) -> Markup {
        let changes = findings::changes(self.summary, self.run, self.previous);
        html! {
            section #findings {
                h2 { "Findings" }
                p.note { (self.compared()) }
                @if changes.is_empty() {
                    p { "Nothing failed in this run" @if self.previous.is_some() { " or in the previous one" } "." }
                } @else {
                    div.wide { table {
                        thead { tr { th { "Status" } th { "Failure" } th.n { "Trials" } th { "Seeds" } } }
                        @for change in &changes { (self.finding_row(change)) }
                    } }
                }
            }
        }
    }

    fn finding_row(&self, Change { status, finding }: &Change) -> Markup {
        let (status, seeds) = match status {
            Status::New => (pill(Tone::Bad, "new"), self.links(finding)),
            Status::Known => (pill(Tone::Warn, "known"), self.links(finding)),
            Status::Resolved => (pill(Tone::Good, "resolved"), html! { (findings::seeds(finding)) }),
            Status::Untried => (pill(Tone::Mute, "not retested"), html! { (findings::seeds(finding)) }),
        };
        html! {
            tr {
                td { (status) }
                td { b { (findings::titled(&finding.what)) } " " (findings::sentence(&finding.what)) }
                td.n { (finding.trials) }
                td { (seeds) }
            }
        }
    }

    /// Returns the seeds of a finding, with links to those that are on the page.
    fn links(&self, finding: &Finding) -> Markup {
        let is_on_page = |seed: u64| self.summary.failures.iter().any(|failure| failure.seed == seed);
        html! {
            @for (index, seed) in finding.seeds.iter().enumerate() {
                @if index > 0 { ", " }
                @if is_on_page(*seed) { a href={ "#seed-" (seed) } { (seed) } } @else { (seed) }
            }
            @if finding.trials > finding.seeds.len() as u64 { " and more" }
        }
    }
}

/// Returns the main figures of a run.
fn tiles(summary: &Summary) -> Markup {
    let Operations { total, succeeded, overlapping, .. } = summary.operations;
    let failed = summary.failed();
    let count: u64 = summary.faults.values().map(|it| it.injected).sum();
    let busy: u64 = summary.faults.values().map(|it| it.busy).sum();
    let speed = summary.speed().map_or(String::new(), |it| format!("{it:.0} per CPU second"));
    let tile = |name: &str, figure: String, note: &str| {
        html! { div.tile.bad[name == "failed" && failed > 0] { span { (name) } strong { (figure) } small { (note) } } }
    };
    html! {
        div.tiles {
            (tile("trials", grouped(summary.trials), &format!("{} held", grouped(summary.held))))
            (tile("failed", grouped(failed), &format!("{} crashed, {} diverged", summary.crashed, summary.diverged)))
            (tile("operations", grouped(total), &format!("{} succeeded", percent(succeeded, total))))
            (tile("during a fault", percent(overlapping, total), "of operations"))
            (tile("faults injected", grouped(count), &format!("{} while busy", percent(busy, count))))
            (tile("leader changes", percent(summary.leader_changed, summary.trials), "of trials"))
            @if let Some(clusters) = &summary.clusters {
                @let answered = percent(clusters.calls.succeeded, clusters.calls.total);
                (tile("Service calls", grouped(clusters.calls.total), &format!("{answered} answered")))
                @let done = percent(clusters.writes.succeeded, clusters.writes.total);
                (tile("users' writes", grouped(clusters.writes.total), &format!("{done} done")))
            }
            (tile("simulated", format!("{} s", grouped(summary.simulated_ns / 1_000_000_000)), &speed))
        }
    }
}

/// Formats a number with thin spaces between thousands.
fn grouped(number: u64) -> String {
    let digits = number.to_string();
    let mut grouped = String::new();
    for (index, digit) in digits.chars().enumerate() {
        if index > 0 && (digits.len() - index).is_multiple_of(3) {
            grouped.push('\u{202f}');
        }
        grouped.push(digit);
    }
    grouped
}
