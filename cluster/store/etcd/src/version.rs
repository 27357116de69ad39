//! The versions of etcd whose watches can feed a tree.
//!
//! Requested progress notifications could overtake events (etcd#15220) or never come (etcd#17557) before 3.4.31 and
//! 3.5.13. A watch at the compacted revision could lose a deletion before 3.4.36 and 3.5.18 (etcd#18089, etcd#19179).
//!
//! Later versions could still serve a linearizable read from an old state (etcd#20418). That is rare, so they only
//! cause a warning.

use semver::Version;

/// Returns whether a version has all of these fixes.
pub(crate) fn is_safe(version: &str) -> bool {
    Version::parse(version).is_ok_and(|version| match (version.major, version.minor) {
        (3, 4) => version.patch >= 36,
        (3, 5) => version.patch >= 18,
        _ => version >= Version::new(3, 6, 0),
    })
}

/// Returns the first release of the same line without stale reads, if this version has them.
pub(crate) fn fix_of_stale_reads(version: &str) -> Option<Version> {
    let version = Version::parse(version).ok()?;
    let patch = match (version.major, version.minor) {
        (3, 4) => 42,
        (3, 5) => 28,
        (3, 6) => 9,
        _ => return None,
    };
    (version.patch < patch).then(|| Version::new(version.major, version.minor, patch))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_release_line_has_its_first_safe_version() {
        assert!(["3.4.36", "3.5.18", "3.5.21-k3s1", "3.6.0", "3.10.1"].into_iter().all(is_safe));
        assert!(!["3.3.99", "3.4.35", "3.5.0", "3.5.17", "3.6.0-alpha.0", ""].into_iter().any(is_safe));
    }

    /// The releases are those of etcd's changelogs.
    #[test]
    fn stale_reads_have_a_fix_in_each_release_line() {
        let fix = |version| fix_of_stale_reads(version).map(|fixed| fixed.to_string()).unwrap_or_default();
        assert_eq!(["3.4.41", "3.5.27", "3.6.7-k3s1"].map(fix), ["3.4.42", "3.5.28", "3.6.9"]);
        assert_eq!(["3.4.42", "3.5.28", "3.6.9-k3s1", "3.7.0"].map(fix), [""; 4]);
    }
}
