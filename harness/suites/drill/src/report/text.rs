//! The report for a terminal.

use super::{FIGURES, Report, counted, figures};
use crate::{Answer, Drill, Finding};
use reports::shortened;
use std::cmp::Reverse;
use tabled::builder::Builder;
use tabled::settings::Style;

// With these limits the short report fits a screen of 50 lines.
const MAX_FINDINGS: usize = 3;
const MAX_DETAILS: usize = 2;
const MAX_ROWS: usize = 6;
const MAX_ASSUMPTIONS: usize = 8;
const MAX_ASSUMPTION_CHARS: usize = 150;

impl Report<'_> {
    /// Returns one screen of text that begins with the worst weakness. With `verbose`, nothing is left out.
    pub fn text(&self, verbose: bool) -> String {
        let most = |limit: usize| if verbose { usize::MAX } else { limit };
        let findings = self.outcome.findings.iter().map(|finding| self.finding_text(finding, verbose));
        let mut paragraphs = first(findings.collect(), most(MAX_FINDINGS), "", "more finding");
        if paragraphs.is_empty() {
            paragraphs.push(self.headline());
        }
        paragraphs.push(self.verdicts());
        if !self.outcome.answers.is_empty() {
            paragraphs.push(first(self.table(verbose), most(MAX_ROWS + 1), " ", "more row").join("\n"));
        }
        let assumptions = self.assumptions().map(|it| format!("  {}", shortened(it, most(MAX_ASSUMPTION_CHARS))));
        let assumptions = first(assumptions.collect(), most(MAX_ASSUMPTIONS), "  ", "more assumption");
        paragraphs.push(format!("Assumed or left out:\n{}", assumptions.join("\n")));
        printable(&paragraphs.join("\n\n"))
    }

    pub(super) fn finding_text(&self, finding: &Finding, verbose: bool) -> String {
        let mut lines = vec![finding.summary.clone()];
        lines.extend(finding.details.iter().take(if verbose { usize::MAX } else { MAX_DETAILS }).cloned());
        if let Some(remedy) = &finding.remedy {
            lines.push(format!("Remedy, tried in {}: {}", counted(remedy.runs, "run"), remedy.summary));
            for change in remedy.changes.iter().filter(|_| verbose) {
                lines.extend(self.change_yaml(change).lines().map(|line| format!("  {line}")));
            }
        }
        lines.push(format!("Repeat: {}", self.repeat(finding)));
        lines.join("\n  ")
    }

    fn verdicts(&self) -> String {
        let (failed, passed): (Vec<Drill>, _) =
            self.outcome.drills.iter().partition(|drill| self.failed_in(**drill).next().is_some());
        let mut lines = vec![self.extent()];
        for (verdict, drills) in [("Failed", failed), ("Passed", passed)] {
            if !drills.is_empty() {
                lines.push(format!("  {verdict}: {}", Vec::from_iter(drills.into_iter().map(Drill::name)).join(", ")));
            }
        }
        // By default this fails no drill, so no finding would explain the "never" in the table.
        let unhealed = self.outcome.answers.iter().filter(|it| it.heal_ms.is_none() && it.subject.kind != "Service");
        if let Some(Answer { subject, drill, causes, .. }) =
            unhealed.filter(|it| it.fewest_ready > 0 && !self.has_failed(it)).min_by_key(|it| it.fewest_ready)
            && let Some(cause) = causes.last()
        {
            lines.push(format!("  Note: {subject} does not heal after {drill}: {cause}."));
        }
        if self.outcome.findings.iter().any(|it| it.remedy.is_none() && it.case.drill.is_some()) {
            lines.push("  To accept a finding, add an [[expect]] entry to the file of --settings.".to_owned());
        }
        lines.join("\n")
    }

    /// Returns the lines of a table of all answers, or of each subject's worst.
    fn table(&self, verbose: bool) -> Vec<String> {
        let mut answers: Vec<&Answer> = self.outcome.answers.iter().collect();
        if !verbose {
            answers.sort_by_cached_key(|it| {
                let lost = it.replicas.saturating_sub(it.fewest_ready);
                Reverse((self.has_failed(it), it.outage_lasts, it.outage_ms, it.heal_ms.is_none(), lost, it.heal_ms))
            });
            let mut seen = std::collections::BTreeSet::new();
            answers.retain(|it| seen.insert(&it.subject));
        }
        let mut table = Builder::default();
        let headings = ["", if verbose { "drill" } else { "worst drill" }].into_iter().chain(FIGURES);
        table.push_record(headings.chain(verbose.then_some("why")));
        for answer in answers {
            let cells = [answer.subject.to_string(), answer.drill.to_string()].into_iter().chain(figures(answer));
            table.push_record(cells.chain(verbose.then(|| answer.causes.join("\n"))));
        }
        table.build().with(Style::blank()).to_string().lines().map(|line| line.trim_end().to_owned()).collect()
    }
}

/// Returns the first entries, and one that counts the rest.
fn first(mut entries: Vec<String>, most: usize, indent: &str, noun: &str) -> Vec<String> {
    if entries.len() > most {
        let rest = entries.split_off(most).len();
        entries.push(format!("{indent}... and {}", counted(rest, noun)));
    }
    entries
}

/// Replaces the control characters of a text, except line ends, so that a terminal does not act on them.
pub fn printable(text: &str) -> String {
    text.replace(|c: char| c.is_control() && c != '\n', "\u{fffd}")
}
