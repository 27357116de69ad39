//! kubectl, with one module per upstream file.

use crate::behaviour::Test;

mod guestbook;
mod kubectl;
mod logs;

/// The test tables of all submodules.
pub(crate) const TESTS: &[&[(&str, Test)]] = &[guestbook::TESTS, kubectl::TESTS, logs::TESTS];
