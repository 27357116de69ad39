//! Scheduling and LimitRanges: a module for each of upstream's files.

use crate::behaviour::Test;

mod limit_range;
mod predicates;
mod preemption;

/// The tables of the modules.
pub(crate) const TESTS: &[&[(&str, Test)]] = &[limit_range::TESTS, predicates::TESTS, preemption::TESTS];
