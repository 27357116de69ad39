//! Authentication and authorization: a module for each of upstream's files.

use crate::behaviour::Test;

mod certificates;
mod service_accounts;
mod subjectreviews;

/// The tables of the modules.
pub(crate) const TESTS: &[&[(&str, Test)]] = &[certificates::TESTS, service_accounts::TESTS, subjectreviews::TESTS];
