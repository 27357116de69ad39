//! The results of an operator's trials, and their report.
//!
//! **Invariant:** the operator's output and the names of objects stay text in every form of the report
//! (`output_of_the_operator_stays_text`).

use crate::findings::{self, Finding};
use crate::verdict::Verdict;
use campaign::{Campaign, Exit, Report, Runner};
use reports::{Block, counted, junit};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use std::cmp::Reverse;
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

/// The trials that neither failed nor simply held, each by name with a remark.
#[derive(Default)]
struct Others<'a> {
    recovered: Vec<(&'a str, u64)>,
    restarted: Vec<(&'a str, u32)>,
    unconfirmed: Vec<(&'a str, &'a str)>,
    not_reached: Vec<(&'a str, &'a str)>,
    starved: Vec<(&'a str, &'a str)>,
    left_out: Vec<&'a Trial>,
}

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
        let findings = findings::group(&self.trials);
        let others = self.others();
        let (exit, headline) = self.conclusion(findings.len(), &others, campaign);
        let mut blocks = vec![Block::Text(format!("Operator: {}", self.operator))];
        blocks.extend(self.notes.iter().cloned().map(Block::Text));
        let hits = self.hits();
        let header = ["fault", "injected", "in failed trials"].map(str::to_owned).to_vec();
        let rows =
            hits.iter().map(|(kind, [all, failed])| vec![(*kind).to_owned(), all.to_string(), failed.to_string()]);
        blocks.extend((!hits.is_empty()).then(|| Block::Table([header].into_iter().chain(rows).collect())));
        for (number, finding) in (1..).zip(&findings) {
            blocks.extend(finding_blocks(number, finding));
        }
        blocks.extend(others.blocks());

        let failed = || self.trials.iter().filter(|trial| trial.verdict.failure().is_some());
        let tests = self.trials.iter().map(test_case).collect();
        let json = json!({
            "operator": self.operator,
            "notes": self.notes,
            "trials": self.trials.len() - others.left_out.len(),
            "hits": hits,
            "findings": failed().filter_map(|trial| failure_json(trial, &findings)).collect::<Vec<_>>(),
            "recovered_after_s": BTreeMap::from_iter(others.recovered),
            "exits": BTreeMap::from_iter(others.restarted),
            "not_reached": BTreeMap::from_iter(others.not_reached),
            "unconfirmed": BTreeMap::from_iter(others.unconfirmed),
            "starved": BTreeMap::from_iter(others.starved),
            "left_out": others.left_out.iter().map(|trial| &trial.name).collect::<Vec<_>>(),
        });
        Report {
            json: format!("{json:#}"),
            failing: failed().map(|trial| trial.case.clone()).filter(|case| !case.is_null()).collect(),
            ..Report::new(<Self as campaign::Results>::SUITE, campaign, exit, headline, &blocks, tests)
        }
    }

    /// Returns the exit code and the headline.
    fn conclusion(&self, findings: usize, others: &Others<'_>, campaign: &Campaign) -> (Exit, String) {
        let held = self.trials.iter().filter(|trial| trial.verdict.has_held()).count();
        let failed = self.trials.iter().filter(|trial| trial.verdict.failure().is_some()).count();
        let (exit, verdict) = if findings > 0 {
            (Exit::LIVENESS, counted(findings as u64, "finding"))
        } else if !others.starved.is_empty() {
            (Exit::FAILED, "No verdict, because the machine is too busy".to_owned())
        } else if held > 0 || campaign.shard.is_some() || campaign.interrupted {
            (Exit::HELD, "No findings".to_owned())
        } else if others.unconfirmed.is_empty() {
            (Exit::USAGE, "Nothing was tested, because no fault was injected".to_owned())
        } else {
            (Exit::USAGE, "No trial held, and no alarm repeated; try a longer --rest".to_owned())
        };
        let mut counts = vec![format!("{held} held"), format!("{failed} failed")];
        for (count, what) in [
            (others.not_reached.len(), "not reached"),
            (others.unconfirmed.len(), "unconfirmed"),
            (others.starved.len(), "not judged"),
        ] {
            counts.extend((count > 0).then(|| format!("{count} {what}")));
        }
        let left_out = others.left_out.len();
        let trials = counted((self.trials.len() - left_out) as u64, "trial");
        let mut headline = format!("{verdict}: {trials} ({})", counts.join(", "));
        if !others.restarted.is_empty() {
            headline += &format!("; {} held only after the operator had exited", others.restarted.len());
        }
        if left_out > 0 {
            headline += &format!("; {left_out} more left out for lack of time");
        }
        if campaign.interrupted {
            headline += "; interrupted before the other trials";
        }
        (exit, headline)
    }

    /// Counts the injected faults of each kind, and those of them in failed trials.
    fn hits(&self) -> BTreeMap<&str, [usize; 2]> {
        let is_judged =
            |trial: &&Trial| !matches!(trial.verdict, Verdict::NotReached(_) | Verdict::LeftOut | Verdict::Starved(_));
        let mut hits: BTreeMap<&str, [usize; 2]> = BTreeMap::new();
        for trial in self.trials.iter().filter(is_judged) {
            for kind in &trial.kinds {
                let counts = hits.entry(kind).or_default();
                counts[0] += 1;
                counts[1] += usize::from(trial.verdict.failure().is_some());
            }
        }
        hits
    }

    fn others(&self) -> Others<'_> {
        let mut others = Others::default();
        for trial in &self.trials {
            let name = trial.name.as_str();
            match &trial.verdict {
                Verdict::Passed | Verdict::Failed(_) => {}
                Verdict::Recovered(seconds) => others.recovered.push((name, *seconds)),
                Verdict::Restarted(exits) => others.restarted.push((name, *exits)),
                Verdict::Unconfirmed(failure) => others.unconfirmed.push((name, failure.summary())),
                Verdict::NotReached(why) => others.not_reached.push((name, why)),
                Verdict::Starved(why) => others.starved.push((name, why)),
                Verdict::LeftOut => others.left_out.push(trial),
            }
        }
        others.recovered.sort_by_key(|(_, seconds)| Reverse(*seconds));
        others
    }
}

impl Others<'_> {
    fn blocks(&self) -> Vec<Block> {
        let lines = |trials: &[(&str, &str)]| trials.iter().map(|(name, why)| format!("{name}: {why}")).collect();
        let recovered = self.recovered.iter().map(|(name, seconds)| format!("{name}: recovered after {seconds} s"));
        let restarted =
            self.restarted.iter().map(|(name, exits)| format!("{name}: {}", counted((*exits).into(), "exit")));
        let mut blocks = Vec::new();
        for (heading, lines) in [
            ("Trials that the machine was too busy to judge", lines(&self.starved)),
            ("Alarms that did not repeat", lines(&self.unconfirmed)),
            ("Trials that held after a long wait", recovered.collect::<Vec<_>>()),
            ("Trials in which the operator exited, and was restarted", restarted.collect()),
            ("Faults that were not reached", lines(&self.not_reached)),
        ] {
            if !lines.is_empty() {
                blocks.push(Block::Heading(heading.to_owned()));
                blocks.extend(listing(lines));
            }
        }
        if !self.left_out.is_empty() {
            let mut counts: BTreeMap<&String, usize> = BTreeMap::new();
            for kind in self.left_out.iter().flat_map(|trial| &trial.kinds) {
                *counts.entry(kind).or_default() += 1;
            }
            let counts: Vec<String> = counts.iter().map(|(kind, count)| format!("{count} {kind}")).collect();
            blocks.push(Block::Heading("Faults that were left out".to_owned()));
            blocks.push(Block::Text(format!("{}. Raise --minutes, or select them with --fault.", counts.join(", "))));
            blocks.extend(listing(self.left_out.iter().map(|trial| trial.name.clone()).collect()));
        }
        blocks
    }
}

fn finding_blocks(number: usize, finding: &Finding<'_>) -> Vec<Block> {
    let failure = finding.failure;
    let mut evidence = vec![Block::Text(format!("Differences {}:", failure.moment))];
    evidence.extend(listing(failure.differences.iter().map(ToString::to_string).collect()));
    for (label, lines) in [("Its requests:", &failure.requests), ("Its log:", &failure.log)] {
        if !lines.is_empty() {
            evidence.extend([Block::Text(label.to_owned()), Block::Code(lines.join("\n"))]);
        }
    }
    evidence.extend(failure.advice.iter().cloned().map(Block::Text));
    if !failure.timeline.is_empty() {
        evidence.push(Block::Folded("The whole run".to_owned(), vec![Block::Code(failure.timeline.join("\n"))]));
    }
    let mut blocks =
        vec![Block::Heading(format!("Finding {number}: {}", failure.summary())), Block::Text(failure.fault.clone())];
    match finding.resembles {
        Some(index) => {
            let text = format!("The differences are like those of finding {}, so it may be the same bug.", index + 1);
            blocks.extend([Block::Text(text), Block::Folded("Details".to_owned(), evidence)]);
        }
        None => blocks.extend(evidence),
    }
    blocks.push(Block::Text("Found by:".to_owned()));
    blocks.extend(listing(finding.trials.iter().map(|name| (*name).to_owned()).collect()));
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
    let index = findings.iter().position(|finding| finding.trials.contains(&trial.name.as_str()))?;
    let mut json = json!({
        "trial": trial.name,
        "finding": index + 1,
        "fault": failure.fault,
        "moment": failure.moment,
        "wrong": failure.differences.iter().map(|it| &it.text).collect::<Vec<_>>(),
        "advice": failure.advice,
        "requests": failure.requests,
        "log": failure.log,
        "repeat": failure.repeat,
    });
    json.as_object_mut()?.extend(failure.details.clone());
    Some(json)
}

fn test_case(trial: &Trial) -> junit::Case {
    let verdict = match &trial.verdict {
        Verdict::Passed | Verdict::Recovered(_) | Verdict::Restarted(_) => junit::Verdict::Passed,
        Verdict::LeftOut => junit::Verdict::Skipped("left out for lack of time".to_owned()),
        Verdict::Starved(why) => {
            junit::Verdict::Error("starved".to_owned(), "the machine is too busy".to_owned(), why.clone())
        }
        Verdict::NotReached(why) => junit::Verdict::Skipped(format!("not reached: {why}")),
        Verdict::Unconfirmed(failure) => junit::Verdict::Skipped(format!("did not repeat: {}", failure.summary())),
        Verdict::Failed(failure) => {
            let lines = failure.differences.iter().map(|it| &it.text).chain(&failure.advice);
            let differences: String = lines.map(|it| format!("{it}\n")).collect();
            let text = format!("{}\nDifferences {}:\n{differences}{}", failure.fault, failure.moment, failure.repeat);
            junit::Verdict::Failure("difference".to_owned(), failure.summary().to_owned(), text)
        }
    };
    junit::Case { class: "faults", name: trial.name.clone(), verdict }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Difference, Failure};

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
        assert_eq!(
            (report.exit, report.headline.as_str()),
            (Exit::LIVENESS, "2 findings: 4 trials (1 held, 3 failed)")
        );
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
    fn slow_recoveries_hold_and_what_did_not_run_is_named() {
        let report = report(vec![Verdict::Recovered(60), Verdict::LeftOut, Verdict::LeftOut]);
        let headline = "No findings: 1 trial (1 held, 0 failed); 2 more left out for lack of time";
        assert_eq!((report.exit, report.headline.as_str()), (Exit::HELD, headline));
        for text in ["t1: recovered after 60 s", "2 kill. Raise --minutes", "    t2\n    t3"] {
            assert!(report.text.contains(text), "{}", report.text);
        }
    }

    #[test]
    fn a_starved_trial_neither_passes_nor_blames_the_operator() {
        let report = report(vec![Verdict::Passed, Verdict::Starved("no request".to_owned())]);
        assert_eq!((report.exit, report.failing.len()), (Exit::FAILED, 0));
    }

    #[test]
    fn output_of_the_operator_stays_text() {
        let report = report(vec![failed("<img src=x>", "\u{1b}]0;title\u{7} ``` <img src=x>")]);
        assert!(!report.text.contains("\u{1b}]") && !report.text.contains('\u{7}'));
        assert!(!report.page.contains("<img") && !report.junit.contains("<img"));
        assert!(report.markdown.contains("Finding 1&#58; &lt;img src=x&gt;") && report.markdown.contains("````text\n"));
    }

    #[test]
    fn exits_of_the_operator_are_named() {
        let report = report(vec![Verdict::Restarted(2), Verdict::Passed]);
        assert!(report.json.contains("\"exits\": {\n"), "{}", report.json);
        assert!(report.text.contains("; 1 held only after the operator had exited"), "{}", report.text);
    }
}
