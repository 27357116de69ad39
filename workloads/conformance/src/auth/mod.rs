//! Authentication and authorization, with one module per upstream file.

use crate::behaviour::Test;

mod certificates;
mod service_accounts;
mod subjectreviews;

/// The test tables of all submodules.
pub(crate) const TESTS: &[&[(&str, Test)]] = &[certificates::TESTS, service_accounts::TESTS, subjectreviews::TESTS];
