//! An empty crate that depends on the external crates of the workspace, with all features that are used.
//!
//! Cargo chooses the features of dependencies anew for each selection of packages, and compiles again whatever is above a
//! difference. With this crate as a dev-dependency, `cargo test -p NAME` reuses the build of `cargo trial`. No program
//! depends on it, so a release has only the features that the product needs.
//!
//! **Invariant:** tests and programs need the same features (`tests_compile_nothing_again_that_programs_have_compiled` in
//! harness/xtask).
