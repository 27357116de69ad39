//! Tells users by Events what is wrong with their Ingresses.
//!
//! Every node serves all Ingresses and finds the same mistakes, so they share one Event for each. A node waits for a moment,
//! which spares users the news that a Service is missing which the next line of their manifest creates.

use crate::table::Problem;
use client::cache::Id;
use rt::time::Instant;
use std::collections::BTreeSet;
use std::time::Duration;

/// Name of this controller in Events.
pub(crate) const COMPONENT: &str = "ingress-controller";
/// Time after which a mistake that is still there is told again. The API server forgets Events after an hour.
const REPEAT_EVERY: Duration = Duration::from_secs(3700);

/// The mistakes that are known, and told.
#[derive(Debug, Default)]
pub(crate) struct Notices {
    /// Those of the last check.
    known: BTreeSet<(Id, Problem)>,
    told: BTreeSet<(Id, Problem)>,
    told_since: Option<Instant>,
}

impl Notices {
    /// Returns the mistakes to tell: those that were there at the last check too, and are not told yet.
    pub(crate) fn check(&mut self, problems: BTreeSet<(Id, Problem)>, now: Instant) -> Vec<(Id, Problem)> {
        if now - *self.told_since.get_or_insert(now) >= REPEAT_EVERY {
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
    fn a_mistake_is_told_once_if_it_stays() {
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
        assert_eq!(check("b c", REPEAT_EVERY), "b c");
    }
}
