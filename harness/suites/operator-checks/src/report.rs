//! The results of an operator's trials, and their report. Failures with the same first difference are one finding.
//!
//! **Invariant:** the operator's output and the names of objects stay text in every form of the report
//! (`output_of_the_operator_stays_text`).

use crate::model::Aspect;
use crate::verdict::{Failure, Verdict};
use campaign::{Campaign, Exit, Report, Runner};
use reports::{Block, junit};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;

/// Maximum number of differences of a finding, and of names in a list, before the rest is folded.
const MAX_SHOWN: usize = 6;

/// The results of a campaign.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Results {
    /// The operator's name.
    pub operator: String,
    /// Sentences about the calm runs and the limits of the trials.
    pub notes: Vec<String>,
    pub trials: Vec<Trial>,
}

/// The result of one trial.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Trial {
    /// The case, for `--retry`; null for a calm run.
    pub case: Value,
    pub name: String,
    /// The seed or the step, by which trials are sorted.
    pub order: u64,
    /// The kind of each of its faults.
    pub kinds: Vec<String>,
    pub verdict: Verdict,
}

/// The failed trials with one cause.
type Finding<'a> = Vec<(&'a Trial, &'a Failure)>;

impl campaign::Results for Results {
    const SUITE: &'static str = "operator";

    fn merge(&mut self, other: Self) {
        // Each shard has its own calm runs, which can fail in the same way.
        let has_calm_run = self.trials.iter().any(|trial| trial.case.is_null());
        self.trials.extend(other.trials.into_iter().filter(|trial| !(has_calm_run && trial.case.is_null())));
    }

    fn files(&self) -> BTreeSet<PathBuf> {
        self.trials.iter().filter_map(|trial| trial.verdict.failure()?.plan.clone()).collect()
    }

    fn report(&self, runner: &Runner) -> anyhow::Result<Report> {
        let mut sorted = self.clone();
        sorted.trials.sort_by(|one, other| (one.order, &one.name).cmp(&(other.order, &other.name)));
        // The directory is added only here, because a merge copies the plans to another one.
        for trial in &mut sorted.trials {
            if let Verdict::Failed(failure) = &mut trial.verdict
                && let Some(plan) = &failure.plan
            {
                failure.repeat += &format!(" --plan {}", reports::quoted(&runner.out.join(plan).to_string_lossy()));
            }
        }
        Ok(sorted.render(&runner.campaign))
    }
}

impl Results {
    fn render(&self, campaign: &Campaign) -> Report {
        let findings = self.findings();
        let failed: Vec<&Trial> = self.trials.iter().filter(|trial| trial.verdict.failure().is_some()).collect();
        let passed = self.trials.iter().filter(|trial| trial.verdict == Verdict::Passed).count();
        let not_reached = self.not_reached();
        let unconfirmed = self.unconfirmed();
        let mut counts = vec![format!("{passed} held"), format!("{} failed", failed.len())];
        counts.extend((!not_reached.is_empty()).then(|| format!("{} not reached", not_reached.len())));
        counts.extend((!unconfirmed.is_empty()).then(|| format!("{} unconfirmed", unconfirmed.len())));
        let trials = reports::counted(self.trials.len() as u64, "trial");
        let mut headline = format!("{}: {trials} ({})", self.operator, counts.join(", "));
        if campaign.interrupted {
            headline += "; interrupted before the other trials";
        }
        let exit = if !failed.is_empty() {
            Exit::LIVENESS
        } else if passed == 0 && campaign.shard.is_none() && !campaign.interrupted {
            headline += if unconfirmed.is_empty() {
                "; no fault was injected, so nothing was tested"
            } else {
                "; no trial held, and no alarm repeated: run it again with a longer --rest"
            };
            Exit::USAGE
        } else {
            Exit::HELD
        };

        let mut blocks: Vec<Block> = self.notes.iter().cloned().map(Block::Text).collect();
        let hits = self.hits();
        let header = ["fault", "injected", "in failed trials"].map(str::to_owned).to_vec();
        let rows =
            hits.iter().map(|(kind, [all, failed])| vec![(*kind).to_owned(), all.to_string(), failed.to_string()]);
        blocks.extend((!hits.is_empty()).then(|| Block::Table([header].into_iter().chain(rows).collect())));
        for (number, finding) in (1..).zip(&findings) {
            blocks.extend(finding_blocks(number, finding));
        }
        for (heading, trials) in
            [("Alarms that did not repeat", &unconfirmed), ("Faults that were not reached", &not_reached)]
        {
            if !trials.is_empty() {
                blocks.push(Block::Heading(heading.to_owned()));
                blocks.extend(listing(trials.iter().map(|(name, why)| format!("{name}: {why}")).collect()));
            }
        }

        let tests = self.trials.iter().map(test_case).collect();
        let json = json!({
            "operator": self.operator,
            "notes": self.notes,
            "trials": self.trials.len(),
            "hits": hits,
            "findings": failed.iter().filter_map(|trial| failure_json(trial, &findings)).collect::<Vec<_>>(),
            "not_reached": not_reached.into_iter().collect::<BTreeMap<_, _>>(),
            "unconfirmed": unconfirmed.into_iter().collect::<BTreeMap<_, _>>(),
        });
        Report {
            json: format!("{json:#}"),
            failing: failed.iter().map(|trial| trial.case.clone()).filter(|case| !case.is_null()).collect(),
            ..Report::new(<Self as campaign::Results>::SUITE, campaign, exit, headline, &blocks, tests)
        }
    }

    fn findings(&self) -> Vec<Finding<'_>> {
        let mut findings: Vec<Finding<'_>> = Vec::new();
        for trial in &self.trials {
            let Some(failure) = trial.verdict.failure() else { continue };
            match findings.iter_mut().find(|finding| cause(finding[0].1) == cause(failure)) {
                Some(finding) => finding.push((trial, failure)),
                None => findings.push(vec![(trial, failure)]),
            }
        }
        findings
    }

    /// Counts the injected faults of each kind, and those of them in failed trials.
    fn hits(&self) -> BTreeMap<&str, [usize; 2]> {
        let mut hits: BTreeMap<&str, [usize; 2]> = BTreeMap::new();
        for trial in self.trials.iter().filter(|trial| !matches!(trial.verdict, Verdict::NotReached(_))) {
            for kind in &trial.kinds {
                let counts = hits.entry(kind).or_default();
                counts[0] += 1;
                counts[1] += usize::from(trial.verdict.failure().is_some());
            }
        }
        hits
    }

    fn not_reached(&self) -> Vec<(&str, &str)> {
        let reasons = self.trials.iter().filter_map(|trial| match &trial.verdict {
            Verdict::NotReached(why) => Some((trial.name.as_str(), why.as_str())),
            Verdict::Passed | Verdict::Unconfirmed(_) | Verdict::Failed(_) => None,
        });
        reasons.collect()
    }

    fn unconfirmed(&self) -> Vec<(&str, &str)> {
        let alarms = self.trials.iter().filter_map(|trial| match &trial.verdict {
            Verdict::Unconfirmed(failure) => Some((trial.name.as_str(), failure.summary())),
            Verdict::Passed | Verdict::NotReached(_) | Verdict::Failed(_) => None,
        });
        alarms.collect()
    }
}

/// Returns the first difference without its values, and without the numbers in names, which count pods or revisions.
fn cause(failure: &Failure) -> Option<(String, Aspect, &str)> {
    let (object, aspect, field) = failure.differences.first()?.cause();
    Some((object.replace(|c: char| c.is_ascii_digit(), ""), aspect, field))
}

fn finding_blocks(number: usize, finding: &Finding<'_>) -> Vec<Block> {
    let (_, failure) = finding[0];
    let mut blocks = vec![
        Block::Heading(format!("Finding {number}: {}", failure.summary())),
        Block::Text(failure.fault.clone()),
        Block::Text(format!("Differences {}:", failure.moment)),
    ];
    blocks.extend(listing(failure.differences.iter().map(ToString::to_string).collect()));
    for (label, lines) in [("Its requests:", &failure.requests), ("Its log:", &failure.log)] {
        if !lines.is_empty() {
            blocks.extend([Block::Text(label.to_owned()), Block::Code(lines.join("\n"))]);
        }
    }
    if !failure.timeline.is_empty() {
        blocks.push(Block::Folded("The whole run".to_owned(), vec![Block::Code(failure.timeline.join("\n"))]));
    }
    blocks.push(Block::Text("Found by:".to_owned()));
    blocks.extend(listing(finding.iter().map(|(trial, _)| trial.name.clone()).collect()));
    blocks.extend([Block::Text("To repeat:".to_owned()), Block::Code(failure.repeat.clone())]);
    blocks
}

/// Shows the first lines, and folds the others.
fn listing(mut lines: Vec<String>) -> Vec<Block> {
    let rest = lines.split_off(lines.len().min(MAX_SHOWN));
    let folded =
        (!rest.is_empty()).then(|| Block::Folded(format!("{} more", rest.len()), vec![Block::Code(rest.join("\n"))]));
    [Block::Code(lines.join("\n"))].into_iter().chain(folded).collect()
}

fn failure_json(trial: &Trial, findings: &[Finding<'_>]) -> Option<Value> {
    let failure = trial.verdict.failure()?;
    let index = findings.iter().position(|finding| finding.iter().any(|(it, _)| it.name == trial.name))?;
    let mut json = json!({
        "trial": trial.name,
        "finding": index + 1,
        "fault": failure.fault,
        "moment": failure.moment,
        "wrong": failure.differences.iter().map(|it| &it.text).collect::<Vec<_>>(),
        "requests": failure.requests,
        "log": failure.log,
        "repeat": failure.repeat,
    });
    json.as_object_mut()?.extend(failure.details.clone());
    Some(json)
}

fn test_case(trial: &Trial) -> junit::Case {
    let verdict = match &trial.verdict {
        Verdict::Passed => junit::Verdict::Passed,
        Verdict::NotReached(why) => junit::Verdict::Skipped(format!("not reached: {why}")),
        Verdict::Unconfirmed(failure) => junit::Verdict::Skipped(format!("did not repeat: {}", failure.summary())),
        Verdict::Failed(failure) => {
            let differences: String = failure.differences.iter().map(|it| format!("{it}\n")).collect();
            let text = format!("{}\nDifferences {}:\n{differences}{}", failure.fault, failure.moment, failure.repeat);
            junit::Verdict::Failure("difference".to_owned(), failure.summary().to_owned(), text)
        }
    };
    junit::Case { class: "faults", name: trial.name.clone(), verdict }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Difference;

    fn failed(cause: &str, line: &str) -> Verdict {
        let differences = vec![Difference::behavior(cause, format!("{cause} differs"))];
        Verdict::Failed(Box::new(Failure { differences, log: vec![line.to_owned()], ..Failure::default() }))
    }

    fn report(verdicts: Vec<Verdict>) -> Report {
        let trial = |(order, verdict)| Trial {
            case: json!(order),
            name: format!("t{order}"),
            order,
            kinds: vec!["kill".to_owned()],
            verdict,
        };
        let trials = (1..).zip(verdicts).map(trial).collect();
        Results { operator: "boats".to_owned(), notes: Vec::new(), trials }.render(&Campaign::default())
    }

    #[test]
    fn failures_with_one_cause_are_one_finding() {
        let report = report(vec![failed("a", ""), Verdict::Passed, failed("b", ""), failed("a", "")]);
        assert_eq!((report.exit, report.headline.as_str()), (Exit::LIVENESS, "boats: 4 trials (1 held, 3 failed)"));
        assert_eq!(report.text.matches("Finding ").count(), 2);
        assert!(report.text.contains("Found by:\n    t1\n    t4\n"), "{}", report.text);
        assert_eq!(report.failing, [1, 3, 4]);
    }

    #[test]
    fn a_campaign_that_injects_nothing_does_not_pass() {
        let skipped = || Verdict::NotReached("no such write".to_owned());
        assert_eq!(report(vec![skipped()]).exit, Exit::USAGE);
        assert_eq!(report(vec![skipped(), Verdict::Passed]).exit, Exit::HELD);
        assert_eq!(report(vec![skipped(), Verdict::Unconfirmed(Box::default())]).exit, Exit::USAGE);
    }

    #[test]
    fn output_of_the_operator_stays_text() {
        let report = report(vec![failed("<img src=x>", "\u{1b}]0;title\u{7} ``` <img src=x>")]);
        assert!(!report.text.contains("\u{1b}]") && !report.text.contains('\u{7}'));
        assert!(!report.page.contains("<img") && !report.junit.contains("<img"));
        assert!(report.markdown.contains("Finding 1&#58; &lt;img src=x&gt;") && report.markdown.contains("````text\n"));
    }
}
