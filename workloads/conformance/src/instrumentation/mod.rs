//! Events, with one module per upstream file.

use crate::behaviour::Test;

mod core_events;
mod events;

/// The test tables of all submodules.
pub(crate) const TESTS: &[&[(&str, Test)]] = &[core_events::TESTS, events::TESTS];
