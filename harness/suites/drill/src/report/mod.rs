//! The outcome of drills as text, JSON, JUnit XML and an HTML page. Does no I/O.
//!
//! **Invariant:** no text of the input becomes markup, script or a terminal's control sequence (`names_stay_text`).

mod page;
mod text;

use crate::application::{Application, Origin};
use crate::{Answer, Change, Drill, Finding, Outcome, Subject};
use reports::junit::{Case, Suite, Verdict};
use reports::quoted;
use serde_json::json;

pub use text::printable;

/// The version of `report.json`. Adding a field does not change it.
const FORMAT: u32 = 1;

/// The data of all reports.
#[derive(Clone, Copy, Debug)]
pub struct Report<'a> {
    pub application: &'a Application,
    pub outcome: &'a Outcome,
    /// The shell command that drills the same input, without a choice of drills and seeds.
    pub command: &'a str,
    pub started_unix_s: u64,
    /// Wall time.
    pub took_s: f64,
}

impl Report<'_> {
    /// Returns the content of `report.json`.
    pub fn json(&self) -> String {
        let mut report = json!(self.outcome);
        report["format"] = FORMAT.into();
        report["passed"] = self.outcome.findings.is_empty().into();
        report["summary"] = self.headline().into();
        report["assumptions"] = self.assumptions().cloned().collect();
        for (index, finding) in self.outcome.findings.iter().enumerate() {
            report["findings"][index]["repeat"] = self.repeat(finding).into();
            report["findings"][index]["origin"] = json!(self.origin(&finding.subject));
        }
        format!("{report:#}\n")
    }

    /// Returns the content of `junit.xml`, with a test case for each subject in each drill.
    pub fn junit(&self) -> String {
        let mut tested: std::collections::BTreeMap<(Option<Drill>, &Subject), Vec<&Finding>> =
            self.outcome.answers.iter().map(|it| ((Some(it.drill), &it.subject), Vec::new())).collect();
        for finding in &self.outcome.findings {
            let others = finding.drills.iter().copied().map(Some).filter(|drill| *drill != finding.case.drill);
            for drill in others.chain([finding.case.drill]) {
                tested.entry((drill, &finding.subject)).or_default().push(finding);
            }
        }
        let cases = tested.into_iter().map(|((drill, subject), findings)| {
            let verdict = findings.first().map_or(Verdict::Passed, |first| {
                let whole: Vec<String> = findings.iter().map(|finding| self.finding_text(finding, true)).collect();
                Verdict::Failure(format!("{:?}", first.violation), first.summary.clone(), whole.join("\n"))
            });
            Case { class: drill.map_or("start", Drill::name), name: subject.to_string(), verdict }
        });
        let suite = Suite {
            name: "drill",
            started_unix_s: self.started_unix_s,
            took_s: self.took_s,
            properties: vec![("runs", self.outcome.runs.to_string())],
            cases: cases.collect(),
            output: self.text(true),
        };
        suite.to_xml()
    }

    /// Returns the worst weakness, or says that there is none.
    fn headline(&self) -> String {
        self.outcome.findings.first().map_or("All expectations hold.".to_owned(), |it| it.summary.clone())
    }

    /// Returns a sentence about the extent of the drills.
    fn extent(&self) -> String {
        let Outcome { nodes, zones, pods, runs, drills, findings, .. } = self.outcome;
        let cluster = format!("{} in {}", counted(*nodes, "node"), counted(*zones, "zone"));
        if drills.is_empty() {
            return format!("No drill ran on the {cluster}.");
        }
        let (findings, runs, pods) = (counted(findings.len(), "finding"), counted(*runs, "run"), counted(*pods, "pod"));
        format!("{findings} in {runs}, with {pods} on {cluster}.")
    }

    fn assumptions(&self) -> impl Iterator<Item = &String> {
        self.application.assumptions.iter().chain(&self.outcome.assumptions)
    }

    fn failed_in(&self, drill: Drill) -> impl Iterator<Item = &Finding> {
        self.outcome.findings.iter().filter(move |finding| finding.drills.contains(&drill))
    }

    fn has_failed(&self, answer: &Answer) -> bool {
        self.failed_in(answer.drill).any(|finding| finding.subject == answer.subject)
    }

    fn origin(&self, subject: &Subject) -> Option<&Origin> {
        self.application.manifest(subject)?.origin.as_ref()
    }

    /// Returns the shell command that repeats a finding.
    fn repeat(&self, Finding { case, .. }: &Finding) -> String {
        let drill = case.drill.map(|drill| format!(" --only {drill}")).unwrap_or_default();
        let target = case.target.as_ref().map(|target| format!(" --target {}", quoted(target))).unwrap_or_default();
        format!("{}{drill}{target} --seed {}", self.command, case.seed)
    }

    /// Returns a change as YAML, under a comment that says where it belongs.
    fn change_yaml(&self, change: &Change) -> String {
        match change {
            Change::Patch { subject, patch } => {
                let place = self.origin(subject).map(|origin| format!(" ({origin})")).unwrap_or_default();
                format!("# Merge into {subject}{place}:\n{}", api::yaml::write(patch))
            }
            Change::Create { object } => {
                // Manifests that name no namespace are drilled in `default`, but may be installed in any.
                let mut object = object.clone();
                if let Some(metadata) = object["metadata"].as_object_mut() {
                    metadata.retain(|field, value| field != "namespace" || value != "default");
                }
                format!("# Add:\n{}", api::yaml::write(&object))
            }
            Change::AddNodes { like } => format!("# Add a node like each of: {}\n", like.join(", ")),
        }
    }
}

/// The headings of [`figures`].
const FIGURES: [&str; 3] = ["fewest ready", "time with none", "time to heal"];

fn figures(answer: &Answer) -> [String; 3] {
    let span = |ms: u64| if ms == 0 { "-".to_owned() } else { seconds(ms) };
    [
        format!("{} of {}", answer.fewest_ready, answer.replicas),
        if answer.outage_lasts { "indefinite".to_owned() } else { span(answer.outage_ms) },
        answer.heal_ms.map_or("never".to_owned(), span),
    ]
}

/// Rounds up, so that a short outage does not read as none.
fn seconds(ms: u64) -> String {
    format!("{} s", ms.div_ceil(1000))
}

fn counted(count: usize, noun: &str) -> String {
    format!("{count} {noun}{}", if count == 1 { "" } else { "s" })
}
