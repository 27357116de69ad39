//! Checks of the repository as a whole: its architecture, documentation, scripts and tests.

mod compare;
mod docs;
mod ignored;
mod invariants;
mod layering;
mod programs;
mod scripts;

use std::path::{Path, PathBuf};

/// Returns the root of the workspace.
fn root() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../..")
}
