//! Groups failed trials into findings.
//!
//! **Invariant:** failures are one finding only if the same fault at the same site has led to the same differences
//! (`different_bugs_are_different_findings`). One bug may thus be several findings, but none hides another.

use crate::model::Aspect;
use crate::report::Trial;
use crate::verdict::Failure;
use std::collections::BTreeSet;

/// The failed trials with one cause.
pub struct Finding<'a> {
    /// The evidence of the first trial.
    pub failure: &'a Failure,
    pub trials: Vec<&'a str>,
    /// The index of the first earlier finding with the same differences.
    pub resembles: Option<usize>,
    site: String,
    symptoms: BTreeSet<(String, Aspect, &'a str)>,
}

/// Returns the findings in the order of their first trials.
pub fn group(trials: &[Trial]) -> Vec<Finding<'_>> {
    let mut findings: Vec<Finding<'_>> = Vec::new();
    for trial in trials {
        let Some(failure) = trial.verdict.failure() else { continue };
        let site = generalize(&failure.site, &failure.subject);
        let causes = failure.differences.iter().map(crate::Difference::cause);
        let symptoms = causes.map(|(object, aspect, field)| (generalize(object, &failure.subject), aspect, field));
        let symptoms = symptoms.collect();
        let resembles = findings.iter().position(|it| it.symptoms == symptoms);
        match findings.iter_mut().find(|it| it.site == site && it.symptoms == symptoms) {
            Some(finding) => finding.trials.push(&trial.name),
            None => findings.push(Finding { failure, trials: vec![&trial.name], resembles, site, symptoms }),
        }
    }
    findings
}

/// Removes from a text that ends in an object what the same code does for each user's object and for each replica: the
/// name of the subject, and the ordinal of a pod or claim.
fn generalize(text: &str, subject: &str) -> String {
    let is_replica = text.split([' ', '/']).any(|word| ["Pod", "PersistentVolumeClaim"].contains(&word));
    let text = if is_replica { text.trim_end_matches(|c: char| c.is_ascii_digit()) } else { text };
    let generalize_word = |word: &str| format!("-{word}-").replacen(&format!("-{subject}-"), "-*-", 1);
    text.split([' ', '/']).map(generalize_word).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Difference, Verdict};

    /// Takes failures as `site | subject | objects that differ`, and returns the trials of each finding.
    fn check(failures: &[&str]) -> String {
        let trial = |(order, text): (u64, &&str)| {
            let [site, subject, objects] = text.split(" | ").collect::<Vec<_>>()[..] else { panic!("{text}") };
            let differ =
                |object: &str| Difference { object: object.to_owned(), ..Difference::behavior("", String::new()) };
            let failure = Failure {
                site: site.to_owned(),
                subject: subject.to_owned(),
                differences: objects.split(", ").map(differ).collect(),
                ..Failure::default()
            };
            let verdict = Verdict::Failed(Box::new(failure));
            Trial { case: order.into(), name: order.to_string(), order, kinds: Vec::new(), verdict }
        };
        let trials: Vec<Trial> = (0..).zip(failures).map(trial).collect();
        let describe =
            |it: &Finding<'_>| it.trials.concat() + &it.resembles.map(|it| format!("~{it}")).unwrap_or_default();
        group(&trials).iter().map(describe).collect::<Vec<_>>().join(" ")
    }

    #[test]
    fn different_bugs_are_different_findings() {
        assert_eq!(check(&["fail create Secret/s | a | Secret s", "fail delete Secret/s | a | Secret s"]), "0 1~0");
        assert_eq!(check(&["fail create Secret/s | a | Secret s", "kill create Secret/s | a | Secret s"]), "0 1~0");
        assert_eq!(check(&["cut | a | Secret s", "cut | a | Secret s, Service a"]), "0 1");
        assert_eq!(check(&["cut | a | Secret s1", "cut | a | Secret s2"]), "0 1");
    }

    #[test]
    fn the_same_failure_for_another_object_or_replica_is_the_same_finding() {
        assert_eq!(check(&["fail Secret/a-key | a | Secret a-key", "fail Secret/b-key | b | Secret b-key"]), "01");
        assert_eq!(check(&["fail exec Pod/a-0 | a | Pod a-0", "fail exec Pod/a-1 | a | Pod a-1"]), "01");
    }
}
