//! The report as a self-contained HTML page, in the style of the trials' page.

use super::causes::Cause;
use super::grid::{Cell, LEGEND, Row, heading};
use super::{DERIVED_NODES, FIGURES, Report, details, figures, label_of, remedy_sentence, seconds, tone_of};
use crate::outcome::{Finding, Timeline};
use maud::{Markup, html};
use reports::html::{Page, Tone, pill};

/// The rows of the grid that fit the screen of a laptop below the header. Further ones are folded.
const MAX_ROWS: usize = 16;

// The vertical positions, in pixels, of the most ready replicas and of none. Horizontal ones are percentages, so that
// the chart fits any screen without scaling its text.
const TOP: f64 = 20.0;
const BOTTOM: f64 = 100.0;

impl Report<'_> {
    /// Returns the content of `index.html`.
    pub fn page(&self) -> String {
        let headline = &self.headline();
        let summary = html! {
            @if let Some(worst) = self.outcome.findings.first() { p { b { (worst.summary) } } }
            @for note in self.notes() { p { (note) } }
            p {
                (self.extent())
                @if self.unjudged().next().is_some() { " " a href="#assumed" { "See what was not judged." } }
            }
        };
        let body = html! {
            (self.grid_html())
            @if !self.outcome.findings.is_empty() {
                section #failures {
                    h2 { "Findings" }
                    @for (cause, number) in self.causes().iter().zip(1..) { (self.cause_html(cause, number)) }
                }
            }
            @if !self.outcome.known.is_empty() {
                section #known { h2 { "Known findings" } @for sentence in self.known_sentences() { p { (sentence) } } }
            }
            section #assumed {
                h2 { "Assumed or left out" }
                @for sentence in self.unjudged_sentences() { p { b { (sentence) } } }
                ul { @for assumption in self.assumptions() { li { (assumption) } } }
                @if let Some(settings) = &self.application.derived_nodes { p { (DERIVED_NODES) } pre { (settings) } }
            }
            @if !self.outcome.answers.is_empty() { (self.measurements_html()) }
        };
        Page { title: &format!("Drills: {headline}"), headline, tone: self.tone(), summary, body }.to_html()
    }

    fn grid_html(&self) -> Markup {
        let rows = self.grid();
        let (shown, folded) = rows.split_at(rows.len().min(MAX_ROWS));
        html! {
            @if !shown.is_empty() {
                section #grid {
                    (self.rows_html(shown))
                    @if !folded.is_empty() {
                        details { summary { "More workloads: " (folded.len()) } (self.rows_html(folded)) }
                    }
                    p.note { (LEGEND) }
                }
            }
        }
    }

    fn rows_html(&self, rows: &[Row<'_>]) -> Markup {
        html! {
            div.wide { table.matrix.drills {
                thead { tr { th { "workload" } @for drill in &self.outcome.drills { th.cell { (heading(*drill)) } } } }
                tbody { @for row in rows {
                    tr {
                        th title=(row.workload) { (self.short_name(row.workload)) }
                        @for cell in &row.cells { (cell_html(cell)) }
                    }
                } }
            } }
        }
    }

    fn cause_html(&self, cause: &Cause<'_>, number: usize) -> Markup {
        html! {
            details.trial id={ "finding-" (number) } open[number == 1] {
                summary {
                    (pill(tone_of(cause.severity), label_of(cause.severity))) " " b { (self.cause_title(cause)) }
                }
                @for (finding, index) in cause.findings.iter().zip(&cause.indices) {
                    details.part open[*index == cause.indices[0]] {
                        summary { (finding.summary) }
                        // A browser opens the details around the target of a link.
                        div id={ "run-" (index) } { (self.finding_html(finding)) }
                    }
                }
            }
        }
    }

    fn finding_html(&self, finding: &Finding) -> Markup {
        let Timeline { replicas, ready, events, .. } = &finding.timeline;
        // A stuck drain or rollout may keep all its pods, and a chart would then show nothing.
        let has_chart = ready.iter().any(|(_, count)| count < replicas);
        html! {
            @for detail in details(finding) { p { (detail) } }
            @if has_chart {
                p.note { "Ready pods of " (self.located(&finding.subject)) ":" }
                (chart(finding))
                div.controls {
                    label { i.key.ok {} "all ready" } label { i.key.refused {} "some missing" }
                    label { i.key.none {} "none ready" } label { i.key.action {} "a fault or step of the drill" }
                }
            }
            @if !events.is_empty() {
                details.eve open[!has_chart] {
                    summary { "Events with seed " (finding.case.seed) }
                    ol { @for event in events {
                        li.bad[event.is_fault] { time { (seconds(event.at_ms)) } (event.text) }
                    } }
                }
            }
            @if let Some(remedy) = &finding.remedy {
                div.shrunk {
                    p { b { (remedy_sentence(remedy)) } }
                    @for change in &remedy.changes { pre { (self.change_text(change)) } }
                }
            }
            p.note { (self.identity(finding)) }
            p.note { "To repeat it:" }
            pre { (self.repeat(finding)) }
        }
    }

    fn measurements_html(&self) -> Markup {
        html! {
            section { details {
                summary { b { "All measurements" } }
                p.note { "The worst of all runs. The times with none and with errors add up those of one run." }
                div.wide { table {
                    thead { tr {
                        th { "name" } th { "drill" } @for heading in FIGURES { th.n { (heading) } } th { "why" }
                    } }
                    @for answers in self.outcome.answers.chunk_by(|a, b| a.subject == b.subject) {
                        @for (index, answer) in answers.iter().enumerate() {
                            tr {
                                @if index == 0 { th rowspan=(answers.len()) { (answer.subject) } }
                                th { (pill(answer.severity.map_or(Tone::Mute, tone_of), answer.drill.name())) }
                                @for figure in figures(answer) { td.n { (figure) } }
                                td.seen.why { (answer.causes.join("\n")) }
                            }
                        }
                    }
                } }
            } }
        }
    }
}

fn cell_html(cell: &Cell) -> Markup {
    let causes = Vec::from_iter(cell.causes.iter().map(String::as_str)).join("\n");
    html! {
        td.cell title=[(!causes.is_empty()).then_some(&causes)] {
            @if let Some((severity, index)) = cell.severity.zip(cell.finding) {
                a href={ "#run-" (index) } { (pill(tone_of(severity), &cell.marked())) }
            } @else {
                (cell.text)
            }
        }
    }
}

/// Draws the number of ready pods over time, with a line at each fault.
fn chart(Finding { timeline, case, .. }: &Finding) -> Markup {
    let Timeline { duration_ms, replicas, ready, events } = timeline;
    let most = ready.iter().map(|(_, count)| *count).fold((*replicas).max(1), u32::max);
    // Most faults start at time 0, so the state before them gets extra space.
    let before = if case.drill.is_some() { 5.0 } else { 0.0 };
    let x = |ms: u64| before + (100.0 - before) * ms as f64 / (*duration_ms).max(1) as f64;
    let ends = ready.iter().skip(1).map(|(ms, _)| *ms).chain([*duration_ms]);
    let steps = ready
        .iter()
        .zip(ends)
        .map(|(&(from, count), to)| (x(from), x(to), count, format!("from {} to {}", seconds(from), seconds(to))));
    let calm = case.drill.map(|_| (0.0, before, *replicas, "before the drill".to_owned()));
    html! {
        svg.picture.ready role="img" aria-label="Ready pods over time" {
            @for (left, right, count, when) in calm.into_iter().chain(steps) {
                @let (class, shown) = match count {
                    0 => ("none", most),
                    _ if count < *replicas => ("refused", count),
                    _ => ("ok", count),
                };
                @let height = (BOTTOM - TOP) * f64::from(shown) / f64::from(most);
                @let width = (right - left).max(0.0);
                @let top = format!("{:.1}", BOTTOM - height);
                g.m.(class) {
                    title { (count) " of " (replicas) " ready " (when) }
                    rect x=(percent(left)) y=(top) width=(percent(width)) height=(format!("{height:.1}")) {}
                }
                // Narrower steps have no room for a label on a phone.
                @if width > 12.0 { text x=(percent(left)) y=(top) dx="4" dy="-4" { (count) " of " (replicas) } }
            }
            @for event in events.iter().filter(|event| event.is_fault) {
                @let at = percent(x(event.at_ms));
                g.m.flag { title { (event.text) } line x1=(at) x2=(at) y2=(BOTTOM) {} }
            }
            @for (quarter, anchor) in (0_u64..).zip(["start", "middle", "middle", "middle", "end"]) {
                @let at_ms = duration_ms * quarter / 4;
                text.time x=(percent(x(at_ms))) y=(BOTTOM) dy="15" text-anchor=(anchor) { (seconds(at_ms)) }
            }
        }
    }
}

fn percent(position: f64) -> String {
    format!("{position:.2}%")
}
