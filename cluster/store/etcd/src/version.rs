//! The versions of etcd that can feed a tree and confirm its reads.
//!
//! Before 3.4.42, 3.5.28 and 3.6.9, a member can serve a linearizable read from an old state (etcd#20418). Still older
//! versions also let progress notifications overtake events (etcd#15220), or lose a deletion (etcd#18089).

use semver::Version;

/// Returns whether a version has all of these fixes.
pub(crate) fn is_safe(version: &str) -> bool {
    Version::parse(version).is_ok_and(|version| match (version.major, version.minor) {
        (3, 4) => version.patch >= 42,
        (3, 5) => version.patch >= 28,
        (3, 6) => version.patch >= 9,
        line => line > (3, 6),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The releases are those of etcd's changelogs.
    #[test]
    fn each_release_line_has_its_first_safe_version() {
        assert!(["3.4.42", "3.5.28", "3.6.9-k3s1", "3.7.0", "3.10.1"].into_iter().all(is_safe));
        assert!(!["3.3.99", "3.4.41", "3.5.27", "3.6.0", "3.6.8-k3s1", ""].into_iter().any(is_safe));
    }
}
