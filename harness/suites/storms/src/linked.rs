//! The large parts that only a few scenarios run. A program links them in, so that other trials need not compile them.

use crate::suite::Suite;
use record::Config;
use rt::task::BoxFuture;
use std::sync::OnceLock;

/// The entry points of those parts.
#[derive(Clone, Copy)]
pub struct Linked {
    /// Runs `seaworthy` with these arguments, and returns its exit code.
    pub program: fn(Vec<String>) -> BoxFuture<'static, u8>,
    /// Runs conformance tests on a cluster that is ready.
    pub conformance: fn(Suite) -> BoxFuture<'static, ()>,
}

static LINKED: OnceLock<Linked> = OnceLock::new();

/// Makes the parts available to all trials of this process. Later calls have no effect.
pub fn link(parts: Linked) {
    LINKED.get_or_init(|| parts);
}

/// Returns whether trials of this configuration need [`link`].
pub fn needs_linked(config: &Config) -> bool {
    config.steps.is_some() || config.tests.is_some()
}

pub(crate) fn get() -> Linked {
    *LINKED.get().expect("a program that runs this scenario has called storms::link")
}
