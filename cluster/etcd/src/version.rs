//! The versions of etcd whose watches can feed a tree.
//!
//! Requested progress notifications could overtake events (etcd#15220) or never come (etcd#17557) before 3.4.31 and
//! 3.5.13. A watch at the compacted revision could lose a deletion before 3.4.36 and 3.5.18 (etcd#18089, etcd#19179).

use semver::Version;

/// Returns whether a version has all of these fixes.
pub(crate) fn is_safe(version: &str) -> bool {
    Version::parse(version).is_ok_and(|version| match (version.major, version.minor) {
        (3, 4) => version.patch >= 36,
        (3, 5) => version.patch >= 18,
        _ => version >= Version::new(3, 6, 0),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_release_line_has_its_first_safe_version() {
        assert!(["3.4.36", "3.5.18", "3.5.21-k3s1", "3.6.0", "3.10.1"].into_iter().all(is_safe));
        assert!(!["3.3.99", "3.4.35", "3.5.0", "3.5.17", "3.6.0-alpha.0", ""].into_iter().any(is_safe));
    }
}
