//! Cluster-wide requirements, with one module per upstream file.

use crate::behaviour::Test;

mod conformance;

/// The test tables of all submodules.
pub(crate) const TESTS: &[&[(&str, Test)]] = &[conformance::TESTS];
