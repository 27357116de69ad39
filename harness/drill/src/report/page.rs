//! The report as a self-contained HTML page, in the style of the trials' page.

use super::{FIGURES, Report, counted, figures, seconds};
use crate::{Finding, Timeline};
use reports::{document, esc};
use std::fmt::Write;

// The vertical positions, in pixels, of the most ready replicas and of none. Horizontal ones are percentages, so that
// the chart fits any screen without scaling its text.
const TOP: f64 = 20.0;
const BOTTOM: f64 = 100.0;

impl Report<'_> {
    /// Returns the content of `index.html`.
    pub fn page(&self) -> String {
        let tone = |failed: bool| if failed { "bad" } else { "good" };
        let findings = &self.outcome.findings;
        let (overall, headline, extent) = (tone(!findings.is_empty()), esc(self.headline()), esc(self.extent()));
        let mut out = format!("<header class=\"{overall}\">\n<h1>{headline}</h1>\n<p>{extent}</p>\n");
        for drill in &self.outcome.drills {
            let failed = self.failed_in(*drill).next().is_some();
            let verdict = if failed { "failed" } else { "passed" };
            let _ = writeln!(out, "<span class=\"pill {}\">{drill} {verdict}</span>", tone(failed));
        }
        out.push_str("</header>\n");
        if !findings.is_empty() {
            out.push_str("<section id=\"failures\">\n<h2>Findings</h2>\n");
            findings.iter().zip(1..).for_each(|(finding, number)| self.finding_html(&mut out, finding, number));
            out.push_str("</section>\n");
        }
        out.push_str("<section>\n<h2>Assumed or left out</h2>\n<ul>\n");
        out.extend(self.assumptions().map(|it| format!("<li>{}</li>\n", esc(it))));
        out.push_str("</ul>\n</section>\n");
        if !self.outcome.answers.is_empty() {
            self.answers_html(&mut out);
        }
        document(&format!("Drills: {}", self.headline()), &out)
    }

    fn finding_html(&self, out: &mut String, finding: &Finding, number: usize) {
        let (open, summary) = (if number == 1 { " open" } else { "" }, esc(&finding.summary));
        let _ =
            writeln!(out, "<details class=\"trial\" id=\"finding-{number}\"{open}><summary><b>{summary}</b></summary>");
        out.extend(finding.details.iter().map(|it| format!("<p>{}</p>\n", esc(it))));
        let place = self.origin(&finding.subject).map(|origin| format!(" ({origin})")).unwrap_or_default();
        let caption = format!("Ready pods of {}{place} with seed {}:", finding.subject, finding.case.seed);
        let _ = writeln!(out, "<p class=\"note\">{}</p>", esc(caption));
        chart(out, finding);
        out.push_str("<div class=\"eve\"><ol>\n");
        for event in &finding.timeline.events {
            let class = if event.is_fault { " class=\"bad\"" } else { "" };
            let _ = writeln!(out, "<li{class}><time>{}</time>{}</li>", seconds(event.at_ms), esc(&event.text));
        }
        out.push_str("</ol></div>\n");
        if let Some(remedy) = &finding.remedy {
            let (runs, summary) = (counted(remedy.runs, "run"), esc(&remedy.summary));
            let _ = writeln!(out, "<div class=\"shrunk\"><p><b>Remedy</b>, tried in {runs}: {summary}</p>");
            out.extend(remedy.changes.iter().map(|it| format!("<pre>{}</pre>\n", esc(self.change_yaml(it)))));
            out.push_str("</div>\n");
        }
        let _ =
            writeln!(out, "<p class=\"note\">To repeat it:</p><pre>{}</pre>\n</details>", esc(self.repeat(finding)));
    }

    fn answers_html(&self, out: &mut String) {
        out.push_str("<section>\n<h2>Workloads and Services</h2>\n<p class=\"note\">The worst of all runs. The time with none adds up the outages of a run.</p>\n");
        out.push_str("<div class=\"wide\"><table>\n<thead><tr><th>name</th><th>drill</th>");
        out.extend(FIGURES.map(|heading| format!("<th class=\"n\">{heading}</th>")));
        out.push_str("<th>why</th></tr></thead>\n");
        for answers in self.outcome.answers.chunk_by(|a, b| a.subject == b.subject) {
            let mut subject = Some(format!("<th rowspan=\"{}\">{}</th>", answers.len(), esc(&answers[0].subject)));
            for answer in answers {
                let (tone, verdict) = if self.has_failed(answer) { ("bad", " failed") } else { ("mute", "") };
                let (subject, drill) = (subject.take().unwrap_or_default(), answer.drill);
                let _ = write!(out, "<tr>{subject}<th><span class=\"pill {tone}\">{drill}{verdict}</span></th>");
                out.extend(figures(answer).map(|figure| format!("<td class=\"n\">{figure}</td>")));
                let _ = writeln!(out, "<td class=\"seen why\">{}</td></tr>", esc(answer.causes.join("\n")));
            }
        }
        out.push_str("</table></div>\n</section>\n");
    }
}

/// Draws the number of ready pods over time, with a line at each fault.
fn chart(out: &mut String, Finding { timeline, case, .. }: &Finding) {
    let Timeline { duration_ms, replicas, ready, events } = timeline;
    let most = ready.iter().map(|(_, count)| *count).fold((*replicas).max(1), u32::max);
    // Most faults strike at once, so the state before them needs room of its own.
    let before = if case.drill.is_some() { 5.0 } else { 0.0 };
    let x = |ms: u64| before + (100.0 - before) * ms as f64 / (*duration_ms).max(1) as f64;
    out.push_str("<svg class=\"picture ready\" role=\"img\" aria-label=\"Ready pods over time\">\n");
    let ends = ready.iter().skip(1).map(|(ms, _)| *ms).chain([*duration_ms]);
    let steps = ready
        .iter()
        .zip(ends)
        .map(|(&(from, count), to)| (x(from), x(to), count, format!("from {} to {}", seconds(from), seconds(to))));
    let calm = case.drill.map(|_| (0.0, before, *replicas, "before the drill".to_owned()));
    for (left, right, count, when) in calm.into_iter().chain(steps) {
        let (class, shown) = match count {
            0 => ("none", most),
            _ if count < *replicas => ("refused", count),
            _ => ("ok", count),
        };
        let height = (BOTTOM - TOP) * f64::from(shown) / f64::from(most);
        let (width, top) = ((right - left).max(0.0), BOTTOM - height);
        let _ = writeln!(
            out,
            "<g class=\"m {class}\"><title>{count} of {replicas} ready {when}</title>\
             <rect x=\"{left:.2}%\" y=\"{top:.1}\" width=\"{width:.2}%\" height=\"{height:.1}\"/></g>"
        );
        // Narrower steps have no room for a label on a phone.
        if width > 12.0 {
            let _ =
                writeln!(out, "<text x=\"{left:.2}%\" y=\"{top:.1}\" dx=\"4\" dy=\"-4\">{count} of {replicas}</text>");
        }
    }
    for event in events.iter().filter(|event| event.is_fault) {
        let (at, text) = (x(event.at_ms), esc(&event.text));
        let line = format!("<line x1=\"{at:.2}%\" x2=\"{at:.2}%\" y2=\"{BOTTOM}\"/>");
        let _ = writeln!(out, "<g class=\"m flag\"><title>{text}</title>{line}</g>");
    }
    for (quarter, anchor) in (0..).zip(["start", "middle", "middle", "middle", "end"]) {
        let (at, time) = (x(duration_ms * quarter / 4), seconds(duration_ms * quarter / 4));
        let _ = writeln!(
            out,
            "<text class=\"time\" x=\"{at:.2}%\" y=\"{BOTTOM}\" dy=\"15\" text-anchor=\"{anchor}\">{time}</text>"
        );
    }
    out.push_str("</svg>\n");
}
