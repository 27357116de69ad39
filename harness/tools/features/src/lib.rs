//! An empty crate that depends on the external crates of the workspace, with all features that are used.
//!
//! Cargo resolves the features of dependencies separately for each selection of packages, and recompiles everything
//! that depends on a crate whose features differ. With this crate as a dev-dependency, `cargo test -p NAME` reuses the
//! build of `cargo trial`. No program depends on it, so a release has only the features that the product needs.
//!
//! **Invariant:** tests and programs need the same features (`tests_reuse_the_build_of_the_programs` in harness/xtask).
