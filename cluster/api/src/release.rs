//! The release of Kubernetes that Seaworthy follows. `docs/contributing/kubernetes-releases.md` says how to change it.

/// The minor version, as in 1.`MINOR`.
pub const MINOR: u8 = 37;

/// Returns the release without a patch version, such as `1.37`.
pub fn name() -> String {
    format!("1.{MINOR}")
}

/// Returns the version that servers and nodes report, such as `v1.37.0`.
pub fn version() -> String {
    format!("v1.{MINOR}.0")
}
