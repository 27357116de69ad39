//! Collects the findings of a checker and turns them into a verdict.

use faults::Ns;
use record::{Guarantee, MAX_VIOLATIONS, Verdict, Violation};

/// The violations and counts of one guarantee so far.
pub(crate) struct Findings {
    guarantee: Guarantee,
    tested: u64,
    violations: Vec<Violation>,
    largest_ns: Option<Ns>,
}

impl Findings {
    pub(crate) fn of(guarantee: Guarantee) -> Self {
        Self { guarantee, tested: 0, violations: Vec::new(), largest_ns: None }
    }

    /// Counts `times` more situations in which the guarantee could have failed.
    pub(crate) fn tested(&mut self, times: u64) {
        self.tested += times;
    }

    /// Records a duration that the guarantee limits.
    pub(crate) fn took(&mut self, ns: Ns) {
        self.largest_ns = self.largest_ns.max(Some(ns));
    }

    pub(crate) fn violated(&mut self, at_ns: Ns, text: String) {
        self.violations.push(Violation { at_ns, text });
    }

    /// Returns the verdict, with the first [`MAX_VIOLATIONS`] violations in order of time.
    pub(crate) fn verdict(mut self) -> Verdict {
        self.violations.sort_by(|a, b| (a.at_ns, &a.text).cmp(&(b.at_ns, &b.text)));
        self.violations.truncate(MAX_VIOLATIONS);
        Verdict {
            guarantee: self.guarantee,
            tested: self.tested,
            violations: self.violations,
            largest_ns: self.largest_ns,
        }
    }
}

/// Returns the verdict of `check`, or one without tests if the trial as a whole breaks an assumption of the guarantee.
pub(crate) fn if_assumed(record: &record::Record, guarantee: Guarantee, check: impl FnOnce() -> Verdict) -> Verdict {
    if record.broken_assumption(guarantee).is_some() { Findings::of(guarantee).verdict() } else { check() }
}
