//! The settings of builds that must be quick both to compile and to run: those of `cargo ci`, and `--quickly`.
//!
//! They are environment variables, so that programs which call cargo themselves find the same artifacts.

/// Changes to the profiles `dev` and `trial` of Cargo.toml. Without optimisations, the simulated conformance tests outlast
/// the limit of a trial, and the node of the emulated machine does not become ready on a busy host. A higher level,
/// optimising across a crate's units, and incremental compilation each take longer than they save.
pub const PROFILES: [(&str, &str); 8] = [
    ("CARGO_INCREMENTAL", "0"),
    ("CARGO_PROFILE_DEV_OPT_LEVEL", "1"),
    ("CARGO_PROFILE_DEV_LTO", "off"),
    ("CARGO_PROFILE_DEV_CODEGEN_UNITS", "4"),
    ("CARGO_PROFILE_DEV_DEBUG_ASSERTIONS", "false"),
    ("CARGO_PROFILE_TRIAL_OPT_LEVEL", "1"),
    ("CARGO_PROFILE_TRIAL_CODEGEN_UNITS", "4"),
    ("CARGO_PROFILE_TRIAL_DEBUG", "0"),
];
