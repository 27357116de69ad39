//! The output of `--version`.

use apiserver::Build;

/// Parses the result of `commit::describe!()`, which only binaries may call.
pub fn build(description: Option<&str>) -> Build {
    let (commit, date) = description.and_then(|text| text.split_once(' ')).unwrap_or_default();
    Build { commit: commit.to_owned(), date: date.to_owned() }
}

/// Returns the version of this release, with the commit and its date if they are known.
pub fn text(Build { commit, date }: &Build) -> String {
    let version = env!("CARGO_PKG_VERSION");
    // Use the customary short form of the hash.
    let short = commit.get(..12).unwrap_or(commit);
    match date.split_once('T') {
        Some((day, _)) if !commit.is_empty() => format!("{version} ({short} {day})"),
        Some(_) | None => version.to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_version_names_the_commit_if_it_is_known() {
        let build = Build { commit: "0123456789abcdef".to_owned(), date: "2026-01-02T03:04:05Z".to_owned() };
        let version = env!("CARGO_PKG_VERSION");
        assert_eq!(text(&build), format!("{version} (0123456789ab 2026-01-02)"));
        assert_eq!(text(&Build::default()), version);
    }
}
