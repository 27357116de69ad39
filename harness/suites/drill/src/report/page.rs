//! The report as a self-contained HTML page, in the style of the trials' page.

use super::{FIGURES, Report, counted, figures, seconds};
use crate::{Answer, Finding, Outcome, Timeline};
use maud::{Markup, html};
use reports::html::{Page, Tone, pill};

// The vertical positions, in pixels, of the most ready replicas and of none. Horizontal ones are percentages, so that
// the chart fits any screen without scaling its text.
const TOP: f64 = 20.0;
const BOTTOM: f64 = 100.0;

impl Report<'_> {
    /// Returns the content of `index.html`.
    pub fn page(&self) -> String {
        let Outcome { drills, findings, answers, .. } = self.outcome;
        let headline = &self.headline();
        let tone = if findings.is_empty() { Tone::Good } else { Tone::Bad };
        let summary = html! {
            p { (self.extent()) }
            @for drill in drills {
                @match self.failed_in(*drill).next() {
                    Some(_) => (pill(Tone::Bad, &format!("{drill} failed"))),
                    None => (pill(Tone::Good, &format!("{drill} passed"))),
                }
                " "
            }
        };
        let body = html! {
            @if !findings.is_empty() {
                section #failures {
                    h2 { "Findings" }
                    @for (index, finding) in findings.iter().enumerate() { (self.finding_html(finding, index + 1)) }
                }
            }
            section {
                h2 { "Assumed or left out" }
                ul { @for assumption in self.assumptions() { li { (assumption) } } }
            }
            @if !answers.is_empty() { (self.answers_html()) }
        };
        Page { title: &format!("Drills: {headline}"), headline, tone, summary, body }.to_html()
    }

    fn finding_html(&self, finding: &Finding, number: usize) -> Markup {
        html! {
            details.trial id={ "finding-" (number) } open[number == 1] {
                summary { b { (finding.summary) } }
                @for detail in &finding.details { p { (detail) } }
                p.note {
                    "Ready pods of " (finding.subject)
                    @if let Some(origin) = self.origin(&finding.subject) { " (" (origin) ")" }
                    " with seed " (finding.case.seed) ":"
                }
                (chart(finding))
                div.eve { ol {
                    @for event in &finding.timeline.events {
                        li.bad[event.is_fault] { time { (seconds(event.at_ms)) } (event.text) }
                    }
                } }
                @if let Some(remedy) = &finding.remedy {
                    div.shrunk {
                        p { b { "Remedy" } ", tried in " (counted(remedy.runs, "run")) ": " (remedy.summary) }
                        @for change in &remedy.changes { pre { (self.change_yaml(change)) } }
                    }
                }
                p.note { "To repeat it:" }
                pre { (self.repeat(finding)) }
            }
        }
    }

    fn answers_html(&self) -> Markup {
        let verdict = |answer: &Answer| match self.has_failed(answer) {
            true => pill(Tone::Bad, &format!("{} failed", answer.drill)),
            false => pill(Tone::Mute, answer.drill.name()),
        };
        html! {
            section {
                h2 { "Workloads and Services" }
                p.note { "The worst of all runs. The time with none adds up the outages of a run." }
                div.wide { table {
                    thead { tr {
                        th { "name" } th { "drill" } @for heading in FIGURES { th.n { (heading) } } th { "why" }
                    } }
                    @for answers in self.outcome.answers.chunk_by(|a, b| a.subject == b.subject) {
                        @for (index, answer) in answers.iter().enumerate() {
                            tr {
                                @if index == 0 { th rowspan=(answers.len()) { (answer.subject) } }
                                th { (verdict(answer)) }
                                @for figure in figures(answer) { td.n { (figure) } }
                                td.seen.why { (answer.causes.join("\n")) }
                            }
                        }
                    }
                } }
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
