//! Cluster-wide requirements: a module for each of upstream's files.

use crate::behaviour::Test;

mod conformance;

/// The tables of the modules.
pub(crate) const TESTS: &[&[(&str, Test)]] = &[conformance::TESTS];
