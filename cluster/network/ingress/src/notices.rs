//! Reports the problems of Ingresses as Events.
//!
//! Every node serves all Ingresses and finds the same problems, so they share one Event for each. A node waits briefly,
//! so that it does not report a missing Service that the same manifest creates next.

use crate::table::Problem;
use client::cache::Id;
use rt::time::Instant;
use std::collections::BTreeSet;
use std::time::Duration;

/// Name of this controller in Events.
pub(crate) const COMPONENT: &str = "ingress-controller";
/// Interval at which a persistent problem is reported again. The API server deletes Events after an hour.
const REPEAT_INTERVAL: Duration = Duration::from_secs(3700);

/// The problems that were found and reported.
#[derive(Debug, Default)]
pub(crate) struct Notices {
    /// The problems of the last check.
    known: BTreeSet<(Id, Problem)>,
    told: BTreeSet<(Id, Problem)>,
    told_since: Option<Instant>,
}

impl Notices {
    /// Returns the problems to report: those that the last check found too, and that are not reported yet.
    pub(crate) fn check(&mut self, problems: BTreeSet<(Id, Problem)>, now: Instant) -> Vec<(Id, Problem)> {
        if now - *self.told_since.get_or_insert(now) >= rt::knobs::timer("Ingress notices", REPEAT_INTERVAL) {
            (self.told, self.told_since) = (BTreeSet::new(), Some(now));
        }
        self.told.retain(|problem| problems.contains(problem));
        let due: Vec<_> =
            problems.intersection(&self.known).filter(|problem| !self.told.contains(*problem)).cloned().collect();
        self.told.extend(due.iter().cloned());
        self.known = problems;
        due
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_persistent_problem_is_reported_once() {
        let mut notices = Notices::default();
        let now = Instant::now();
        let mut check = |problems: &str, after: Duration| {
            let problem =
                |name: &str| (("default".into(), name.into()), Problem { reason: "R", message: String::new() });
            let due = notices.check(problems.split_whitespace().map(problem).collect(), now + after);
            due.iter().map(|((_, name), _)| name.to_string()).collect::<Vec<_>>().join(" ")
        };
        assert_eq!(check("a b", Duration::ZERO), "");
        assert_eq!(check("b c", Duration::ZERO), "b");
        assert_eq!(check("b c", Duration::ZERO), "c");
        assert_eq!(check("b", Duration::ZERO), "");
        assert_eq!(check("b c", Duration::ZERO), "", "it is new again");
        assert_eq!(check("b c", REPEAT_INTERVAL), "b c");
    }
}
