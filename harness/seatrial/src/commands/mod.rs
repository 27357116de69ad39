//! One module per command, with its flags. The flags of `mutants` are in the `mutants` crate.

pub mod bench;
pub mod build_hash;
pub mod determinism;
pub mod diff;
pub mod drill;
pub mod kinds;
pub mod log;
pub mod marks;
pub mod merge;
pub mod nightly;
pub mod operator;
pub mod real;
pub mod recovery;
pub mod replay;
pub mod scripts;
pub mod shrink;
pub mod survey;
pub mod why;
