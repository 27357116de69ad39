//! Scheduling and LimitRanges, with one module per upstream file.

use crate::behaviour::Test;

mod limit_range;
mod predicates;
mod preemption;

/// The test tables of all submodules.
pub(crate) const TESTS: &[&[(&str, Test)]] = &[limit_range::TESTS, predicates::TESTS, preemption::TESTS];
