//! A single trial on a page: its failure, the command to repeat it, its timeline, and the last events before the
//! failure.

use super::{document, verdict};
use crate::escape::{esc, shortened};
use crate::failure::Failure;
use crate::findings::titled;
use crate::run::Run;
use crate::summary::Summary;
use crate::timeline::{Timeline, at};
use faults::{Fault, Trigger};
use record::{Record, Verdict};
use serde::{Deserialize, Serialize};
use std::fmt::Write;

/// Maximum number of characters of a failure's description in the list of trials.
pub(super) const MAX_HEADLINE: usize = 180;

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
    /// The failure, which is still the same.
    pub fails: String,
    /// The remaining faults.
    pub faults: Vec<Fault>,
}

/// The timeline of a trial that held. Its worker draws it, because such a trial leaves no record.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Sample {
    /// Seed of the trial.
    pub seed: u64,
    html: String,
}

impl Sample {
    /// Draws a judged trial.
    pub fn of(record: &Record) -> Self {
        Self { seed: record.seed, html: Timeline::of(record).html() }
    }

    pub(super) fn write(&self, out: &mut String, run: &Run) {
        let (Self { seed, html }, command) = (self, esc(run.replay(self.seed)));
        let _ = writeln!(
            out,
            "<section id=\"sample\">\n<h2>Timeline of seed {seed}</h2>\n<p class=\"note\">Servers are s1, s2, …, clients c1, … \
             and nodes n1, … Repeat it with <code>{command}</code></p>\n{html}</section>"
        );
    }
}

/// Returns a page about one judged trial, failed or not. `repeat` is the command that repeats it.
pub fn trial_page(record: &Record, repeat: &str) -> String {
    trial_page_with(record, &Summary::of(record, 0), repeat)
}

/// Returns the [`trial_page`] with a summary that says more than the record does.
pub fn trial_page_with(record: &Record, summary: &Summary, repeat: &str) -> String {
    let time = if summary.real.is_some() { "of real time" } else { "simulated" };
    let failure = Failure::first_of(record);
    let title = match &failure {
        Some(Failure { what, at_ns, .. }) => {
            format!("{} failed at {} of seed {}", titled(what), at(*at_ns), record.seed)
        }
        None => format!("Seed {} held", record.seed),
    };
    let tone = if failure.is_some() { "bad" } else { "good" };
    let (heading, scenario, build) = (esc(&title), esc(&record.config.scenario), esc(&record.build));
    let mut body = format!(
        "<header class=\"{tone}\">\n<h1>{heading}</h1>\n<p>Scenario <b>{scenario}</b>, seed {}, {} {time}, build \
         <code>{build}</code></p>\n</header>\n<section>\n",
        record.seed,
        at(record.ended_ns)
    );
    if let Some(failure) = &failure {
        let _ = writeln!(body, "<p class=\"seen\">{}</p>", esc(&failure.text));
    }
    let _ = writeln!(body, "<pre>{}</pre>", esc(repeat));
    let trial = Trial { timeline: Timeline::of(record), shrunk: None };
    picture(&mut body, &trial);
    body.push_str("</section>\n");
    verdict(&mut body, summary);
    verdicts(&mut body, &record.verdicts);
    document(&title, &body)
}

/// Writes a failed trial as an entry of a run's page.
pub(super) fn failed(out: &mut String, run: &Run, failure: &Failure, drawn: Option<&Trial>, open: bool) {
    let Failure { seed, what, at_ns, text } = failure;
    let open = if open { " open" } else { "" };
    let (what, name, headline) = (esc(titled(what)), format!("seed {seed}"), esc(shortened(text, MAX_HEADLINE)));
    let _ = writeln!(
        out,
        "<details class=\"trial\" id=\"seed-{seed}\"{open}>\n<summary><span class=\"pill bad\">{what}</span> \
         <b>{name}</b> at {}: {headline}</summary>",
        at(*at_ns)
    );
    if text.chars().count() > MAX_HEADLINE {
        let _ = writeln!(out, "<p class=\"seen\">{}</p>", esc(text));
    }
    let _ = writeln!(out, "<pre>{}\n{}</pre>", esc(run.replay(*seed)), esc(run.shrink(*seed)));
    match drawn {
        Some(trial) => {
            if let Some(left) = &trial.shrunk {
                shrunk(out, left, &run.replay_shrunk(*seed));
            }
            picture(out, trial);
        }
        None => {
            let _ = writeln!(
                out,
                "<p class=\"note\">The timeline is not shown here. To draw it, run <code>{} --html {seed}.html</code>.</p>",
                esc(run.replay(*seed))
            );
        }
    }
    out.push_str("</details>\n");
}

fn picture(out: &mut String, trial: &Trial) {
    let timeline = &trial.timeline;
    out.push_str(&timeline.html());
    if !timeline.eve.is_empty() {
        out.push_str("<details class=\"eve\" open><summary>Events before the failure</summary>\n<ol>\n");
        for (at_ns, told) in &timeline.eve {
            let _ = writeln!(out, "<li><time>{}</time> {}</li>", at(*at_ns), esc(told));
        }
        if let Some(Failure { what, at_ns, .. }) = &timeline.first {
            let _ = writeln!(out, "<li class=\"bad\"><time>{}</time> {} fails</li>", at(*at_ns), esc(what));
        }
        out.push_str("</ol></details>\n");
    }
    if timeline.flags.len() > 1 {
        let _ = writeln!(out, "<details class=\"eve\"><summary>All {} failures</summary>\n<ol>", timeline.flags.len());
        for flag in &timeline.flags {
            let (what, text) = (esc(&flag.what), esc(&flag.text));
            let _ = writeln!(out, "<li><time>{}</time> <b>{what}</b> {text}</li>", at(flag.at_ns));
        }
        out.push_str("</ol></details>\n");
    }
}

fn shrunk(out: &mut String, shrunk: &Shrunk, replay: &str) {
    let count = match shrunk.faults.len() {
        0 => "no faults".to_owned(),
        1 => "one fault".to_owned(),
        many => format!("{many} faults"),
    };
    let _ = writeln!(out, "<div class=\"shrunk\"><p>Shrunk: {} still fails with {count}.</p>", esc(&shrunk.fails));
    if !shrunk.faults.is_empty() {
        out.push_str("<ul>\n");
        for fault in &shrunk.faults {
            let when = match &fault.when {
                Trigger::At(at_ns) => format!("at {}", at(*at_ns)),
                Trigger::Marked { mark, delay_ns, .. } => format!("{} after “{mark}”", at(*delay_ns)),
                Trigger::Effect { nth, before, .. } => {
                    format!("{} effect {nth}", if *before { "before" } else { "after" })
                }
            };
            let (kind, when, what) = (fault.kind.name(), esc(when), esc(format!("{:?}", fault.what)));
            let _ = writeln!(out, "<li><b>{kind}</b> {when} for {}: <code>{what}</code></li>", at(fault.for_ns));
        }
        out.push_str("</ul>\n");
    }
    let _ = writeln!(out, "<pre>{}</pre></div>", esc(replay));
}

fn verdicts(out: &mut String, verdicts: &[Verdict]) {
    out.push_str(
        "<section>\n<h2>All guarantees</h2>\n<div class=\"wide\"><table>\n<thead><tr><th></th><th>Guarantee</th><th></th>\
         <th class=\"n\">Tested</th></tr></thead>\n<tbody>\n",
    );
    for verdict in verdicts {
        let (tone, came) = match (verdict.violations.len(), verdict.tested) {
            (0, 0) => ("warn", "never tested"),
            (0, _) => ("good", "held"),
            _ => ("bad", "failed"),
        };
        let (id, text) = (verdict.guarantee, esc(verdict.guarantee.guaranteed().text));
        let _ = writeln!(
            out,
            "<tr><th>{id}</th><td>{text}</td><td><span class=\"pill {tone}\">{came}</span></td><td class=\"n\">{}</td></tr>",
            verdict.tested
        );
    }
    out.push_str("</tbody></table></div>\n</section>\n");
}
