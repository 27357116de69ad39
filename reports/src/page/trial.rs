//! A single trial on a page: its failure, the command to repeat it, its timeline, and the last events before the
//! failure.

use super::{application, distributions, happenings, own_results, probes, verdict};
use crate::failure::Failure;
use crate::findings::titled;
use crate::html::{Page, Tone, pill};
use crate::run::Run;
use crate::summary::Summary;
use crate::timeline::{Timeline, at};
use faults::Fault;
use maud::{Markup, html};
use record::{Record, Verdict};

/// A trial that is shown with its timeline.
#[derive(Clone, Debug)]
pub struct Trial {
    pub timeline: Timeline,
    /// The result of shrinking it, if it was shrunk.
    pub shrunk: Option<Shrunk>,
}

/// A failing trial that was reduced to the faults that it needs.
#[derive(Clone, Debug)]
pub struct Shrunk {
    /// The failure, which is the same as before shrinking.
    pub fails: String,
    /// The remaining faults.
    pub faults: Vec<Fault>,
}

/// Returns a page about one checked trial, failed or not. `repeat` is the command that repeats it.
pub fn trial_page(record: &Record, repeat: &str) -> String {
    trial_page_with(record, &Summary::of(record, 0), repeat)
}

/// Like [`trial_page`], but takes a summary, which can hold facts that the record lacks.
pub fn trial_page_with(record: &Record, summary: &Summary, repeat: &str) -> String {
    let time = if summary.real.is_some() { "of real time" } else { "simulated" };
    let failure = Failure::first_of(record);
    let title = match &failure {
        Some(Failure { what, at_ns, .. }) => {
            format!("{} failed at {} of seed {}", titled(what), at(*at_ns), record.given_seed())
        }
        None if summary.unproven > 0 => format!("Seed {} is unproven; {}", record.given_seed(), summary.judged()),
        None => format!("Seed {} held; {}", record.given_seed(), summary.judged()),
    };
    let tone = match failure {
        Some(_) => Tone::Bad,
        None if summary.gaps.is_empty() && summary.unproven == 0 => Tone::Good,
        None => Tone::Warn,
    };
    let header = html! {
        p {
            "Scenario " b { (record.given_scenario()) } ", seed " (record.given_seed()) ", "
            (at(record.ended_ns)) " " (time) ", build "
            code { (record::build_name(&record.build, record.commit.as_deref())) }
        }
        @for gap in summary.gaps.sentences() { p.unexercised { (gap) } }
        @for note in summary.notes() { p.note { (note) } }
    };
    let is_application = summary.has_only_applications();
    let body = html! {
        (application(summary))
        @if !is_application { (probes(summary)) }
        section {
            @if let Some(failure) = &failure { p.seen { (failure.text) } }
            pre { (repeat) }
            (picture(&Timeline::of(record)))
        }
        (happenings(summary))
        @if is_application { (distributions(summary)) } @else { (verdict(summary)) }
        (own_results(summary, &verdicts(&record.verdicts)))
    };
    Page { title: &title, headline: &title, tone, summary: header, body }.to_html()
}

/// Returns a trial that held as a section of a run's page.
pub(super) fn sample(run: &Run, timeline: &Timeline) -> Markup {
    html! {
        section #sample {
            h2 { "Timeline of seed " (timeline.seed) }
            p.note {
                "Servers are s1, s2, …, clients c1, … and nodes n1, …, in zones z1, … if there are several. "
                "Repeat it with " code { (run.replay(timeline.seed)) }
            }
            (picture(timeline))
        }
    }
}

/// Returns a failed trial as an entry of a run's page.
pub(super) fn failed(run: &Run, failure: &Failure, drawn: Option<&Trial>, is_open: bool) -> Markup {
    let Failure { seed, what, at_ns, text } = failure;
    html! {
        details.trial id={ "seed-" (seed) } open[is_open] {
            summary {
                (pill(Tone::Bad, &titled(what))) " " b { "seed " (seed) }
                " at " (at(*at_ns)) ": " (text)
            }
            pre { (run.replay(*seed)) "\n" (run.shrink(*seed)) }
            @if let Some(trial) = drawn {
                @if let Some(left) = &trial.shrunk { (shrunk(left, &run.replay_shrunk(*seed))) }
                (picture(&trial.timeline))
            } @else {
                p.note {
                    "The timeline is not shown here. To draw it, run "
                    code { (run.replay(*seed)) " --html " (seed) ".html" } "."
                }
            }
        }
    }
}

fn picture(timeline: &Timeline) -> Markup {
    html! {
        (timeline.html())
        @if !timeline.eve.is_empty() {
            details.eve open {
                summary { "Events before the " (if timeline.first.is_some() { "failure" } else { "end" }) }
                ol {
                    @for (at_ns, text) in &timeline.eve {
                        li { time { (at(*at_ns)) } " " (text.trim_start_matches(&at(*at_ns))) }
                    }
                    @if let Some(first) = &timeline.first {
                        li.bad { time { (at(first.at_ns)) } " " (first.what) " fails" }
                    }
                }
            }
        }
        @if timeline.flags.len() > 1 {
            details.eve {
                summary { "All " (timeline.flags.len()) " failures" }
                ol {
                    @for flag in &timeline.flags {
                        li { time { (at(flag.at_ns)) } " " b { (flag.what) } " " (flag.text) }
                    }
                }
            }
        }
    }
}

fn shrunk(shrunk: &Shrunk, replay: &str) -> Markup {
    let count = match shrunk.faults.len() {
        0 => "no faults".to_owned(),
        1 => "one fault".to_owned(),
        many => format!("{many} faults"),
    };
    html! {
        div.shrunk {
            p { "Shrunk: " (shrunk.fails) " still fails with " (count) "." }
            ul { @for fault in &shrunk.faults { li { code { (record::written_step(fault)) } } } }
            pre { (replay) }
        }
    }
}

fn verdicts(verdicts: &[Verdict]) -> Markup {
    let result = |verdict: &Verdict| match (verdict.violations.len(), verdict.tested) {
        (0, 0) => pill(Tone::Warn, "never tested"),
        (0, _) => pill(Tone::Good, "held"),
        _ => pill(Tone::Bad, "failed"),
    };
    html! {
        section {
            h2 { "All guarantees" }
            div.wide { table {
                thead { tr { th {} th { "Guarantee" } th {} th.n { "Tested" } } }
                @for verdict in verdicts {
                    tr {
                        th { (verdict.guarantee) }
                        td { (verdict.guarantee.guaranteed().text) }
                        td { (result(verdict)) }
                        td.n { (verdict.tested) }
                    }
                }
            } }
        }
    }
}
