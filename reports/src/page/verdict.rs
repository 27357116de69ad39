//! The verdict at the top of a page.

use super::tables::shares;
use crate::application::DIFFERENCES;
use crate::distribution::MEDIAN_SEEDS;
use crate::summary::{Summary, Tally};
use crate::verdict::Results;
use maud::{Markup, html};
use record::Guarantee;

/// Returns the requests and workloads of an application, and what was still wrong at rest.
pub(super) fn application(summary: &Summary) -> Markup {
    let (table, differences) = (summary.application_table(), summary.difference_lines());
    html! {
        @if table.is_some() || !differences.is_empty() {
            section #application {
                @if let Some(table) = &table {
                    (figures(table))
                    p.note {
                        "An outage is the total time in which all requests of one client failed, or nothing was ready. "
                        "Requests count until the last change, or their last failure. "
                        (summary.application_notes().join(" "))
                    }
                }
                @if !differences.is_empty() {
                    h2 { (DIFFERENCES) }
                    ul { @for difference in differences { li { (difference) } } }
                }
            }
        }
    }
}

/// Returns the faults and steps of a single trial.
pub(super) fn happenings(summary: &Summary) -> Markup {
    html! {
        @if !summary.happenings.is_empty() {
            section #happenings { div.wide.plain { table {
                thead { tr { th { h2 { "What happened" } } th.n { "at" } th.n { "for" } th { "on" } } }
                @for it in &summary.happenings {
                    tr { th { (it.what) } @for time in it.times() { td.n { (time) } } td { (it.on) } }
                }
            } } }
        }
    }
}

/// Returns the results of the cluster itself, which beside an application are folded unless they matter.
pub(super) fn own_results(summary: &Summary, results: &Markup) -> Markup {
    html! {
        @if summary.has_only_applications() {
            details.own open[!summary.are_own_results_folded()] {
                summary { "Seaworthy's own probes and guarantees" }
                (probes(summary))
                (verdict(summary))
                (results)
            }
        } @else {
            (results)
        }
    }
}

/// Returns a table whose first cell is its heading.
fn figures(table: &[Vec<String>]) -> Markup {
    html! {
        div.wide { table {
            thead { tr { th { h2 { (table[0][0]) } } @for name in &table[0][1..] { th.n { (name) } } } }
            @for row in &table[1..] { tr { th { (row[0]) } @for text in &row[1..] { td.n { (text) } } } }
        } }
    }
}

/// Returns the longest outage of each probe, if any ran.
pub(super) fn probes(summary: &Summary) -> Markup {
    let Some(table) = summary.probe_table() else { return html! {} };
    html! {
        section #probes {
            div.wide { table {
                thead { tr { th { h2 { (table[0][0]) } } @for name in &table[0][1..] { th.n { (name) } } } }
                @for (probe, row) in summary.probes.keys().zip(&table[1..]) {
                    tr.bad[summary.has_failed(*probe)] { th { (row[0]) } @for text in &row[1..] { td.n.f { (text) } } }
                }
            } }
            p.note {
                "Time is excluded while faults leave nobody to do the work; its share is of the fault phase. "
                (summary.open_excluded().unwrap_or_default())
            }
        }
    }
}

/// Returns the guarantees by subject and the times to heal, side by side.
pub(super) fn verdict(summary: &Summary) -> Markup {
    html! {
        @if summary.trials > 0 {
            div.verdict {
                section { (subjects(summary)) }
                @if !summary.healing.is_empty() { section { (healing(summary)) } }
            }
            @if !summary.has_only_applications() { (distributions(summary)) }
            @for line in summary.left_out_lines().into_iter().chain(summary.exemption_lines()) { p.note { (line) } }
        }
    }
}

/// Returns the distributions, unless the application's table says as much, and the assumptions.
pub(super) fn distributions(summary: &Summary) -> Markup {
    let table = summary.distribution_table().filter(|_| summary.trials >= MEDIAN_SEEDS || summary.runs_code);
    html! {
        @if table.is_some() || !summary.assumptions.is_empty() {
            section #distributions {
                @if let Some(table) = &table {
                    (figures(table))
                    @if let Some(note) = summary.missing_percentiles() { p.note { (note) } }
                }
                @if !summary.assumptions.is_empty() { h2 { "Assumed or left out" } }
                @for note in &summary.assumptions { p.note { (note) } }
            }
        }
    }
}

fn subjects(summary: &Summary) -> Markup {
    html! {
        table {
            thead { tr { th { h2 { "Guarantees" } } th.n { "Held" } th {} th {} } }
            @for (subject, results) in summary.subjects() {
                tr.bad[!results.failed.is_empty()] {
                    th { (subject.name()) }
                    td.n { (results.share()) }
                    td { (shares(tally(&results))) }
                    td.note {
                        div.f { (listed("FAILED:", &results.failed)) }
                        div.skipped { (unexercised(&results.not_exercised)) }
                    }
                }
            }
        }
    }
}

fn tally(results: &Results) -> Tally {
    let [held, failed, unexercised] =
        [&results.held, &results.failed, &results.not_exercised].map(|ids| ids.len() as u64);
    Tally { held, failed, unexercised, ..Tally::default() }
}

/// Names the guarantees that were not exercised. A long list is folded, because it would hide the rest of the verdict.
fn unexercised(ids: &[Guarantee]) -> Markup {
    const MAX_UNFOLDED: usize = 1;
    if ids.len() <= MAX_UNFOLDED {
        return listed("not exercised:", ids);
    }
    html! { details { summary { (ids.len()) " not exercised" } (listed("", ids)) } }
}

/// Lists guarantees after a label, and keeps each name on one line with its number.
fn listed(label: &str, ids: &[Guarantee]) -> Markup {
    html! { @if !ids.is_empty() { (label) @for id in ids { " " span.whole { (id.titled()) } } } }
}

fn healing(summary: &Summary) -> Markup {
    html! {
        table {
            thead { tr { th { h2 { "Time to heal" } } th.n { "Faults" } th { "Median (longest)" } } }
            @for (family, healing) in summary.families() {
                tr { th { (family) } td.n { (healing.faults) } td { (healing.describe()) } }
            }
        }
        @if let Some(unfinished) = summary.unfinished() { p.note { (unfinished) } }
    }
}
