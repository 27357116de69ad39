//! The large parts that only a few scenarios run. A program links them in, so that other trials need not compile them.

use crate::application::Application;
use crate::suite::Suite;
use client::ClientConfig;
use record::{ApplicationFile, Config, LoadedApplication, TrialKind};
use rt::task::BoxFuture;
use simulator::World;
use std::sync::{Arc, OnceLock};

/// The entry points of those parts.
#[derive(Clone, Copy)]
pub struct Linked {
    /// Runs `seaworthy` with these arguments, and returns its exit code.
    pub program: fn(Vec<String>) -> BoxFuture<'static, u8>,
    /// Runs conformance tests on a cluster that is ready.
    pub conformance: fn(Suite) -> BoxFuture<'static, ()>,
    /// Reads the manifests of a scenario file.
    pub read_application: fn(&ApplicationFile<'_>) -> Result<LoadedApplication, String>,
    /// Returns the text of the default scenario, if this program is a user's test.
    pub test_scenario: fn() -> Option<String>,
    /// Removes all expectations of an application but that it recovers, and returns what it uses.
    pub expect_only_recovery: fn(&mut record::Application) -> faults::aimed::Uses,
    /// Prepares an application, which an administrator with this access installs.
    pub application: fn(World, &record::Application, ClientConfig) -> Arc<dyn Application>,
}

static LINKED: OnceLock<Linked> = OnceLock::new();

/// Makes the parts available to all trials of this process. Later calls have no effect.
pub fn link(parts: Linked) {
    LINKED.get_or_init(|| parts);
}

/// Returns whether trials of this configuration need [`link`].
pub fn needs_linked(config: &Config) -> bool {
    matches!(config.kind(), TrialKind::Operations | TrialKind::Conformance | TrialKind::Application)
}

/// Returns the parts, if this program has linked them in.
pub fn linked() -> Option<Linked> {
    LINKED.get().copied()
}

pub(crate) fn get() -> Linked {
    linked().expect("a program that runs this scenario has called simulated::link")
}
