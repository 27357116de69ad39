//! The paths by which faults select the calls of files.

use crate::context;
use rt::lock;
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, Weak};

/// The path of an open file, which changes when the file is renamed.
pub(super) type SharedPath = Arc<Mutex<String>>;

/// The paths of a host's open files.
pub(super) type OpenPaths = BTreeMap<String, Weak<Mutex<String>>>;

/// Returns the path for a new handle of the running process.
pub(super) fn open(path: String) -> SharedPath {
    let Some(node) = context::current() else { return Arc::new(path.into()) };
    let mut open = lock(&node.calls.open);
    open.retain(|_, shared| shared.strong_count() > 0);
    open.get(&path).and_then(Weak::upgrade).unwrap_or_else(|| {
        let shared = Arc::new(Mutex::new(path.clone()));
        open.insert(path, Arc::downgrade(&shared));
        shared
    })
}

/// Gives the handles of a file its new path.
pub(super) fn rename(from: &str, to: String) {
    let Some(node) = context::current() else { return };
    let mut open = lock(&node.calls.open);
    if let Some(shared) = open.remove(from).and_then(|shared| shared.upgrade()) {
        lock(&shared).clone_from(&to);
        open.insert(to, Arc::downgrade(&shared));
    }
}

/// Returns whether `text` matches a pattern in which `*` stands for any text.
pub(super) fn matches(pattern: &str, text: &str) -> bool {
    match pattern.split_once('*') {
        None => pattern == text,
        Some((before, after)) => text
            .strip_prefix(before)
            .is_some_and(|rest| (0..=rest.len()).filter_map(|at| rest.get(at..)).any(|rest| matches(after, rest))),
    }
}

/// Returns a pattern for a path and its like in other runs: UIDs and words with digits become `*`.
pub(super) fn pattern_of(path: &str) -> String {
    let of_name = |name: &str| {
        let is_uid = name.len() == 36 && name.matches('-').count() == 4;
        let words = name.split_inclusive(|it: char| !it.is_ascii_alphanumeric()).map(|word| {
            let separator = word.trim_start_matches(|it: char| it.is_ascii_alphanumeric());
            if word.contains(|it: char| it.is_ascii_digit()) { format!("*{separator}") } else { word.to_owned() }
        });
        if is_uid { "*".to_owned() } else { words.collect() }
    };
    path.split('/').map(of_name).collect::<Vec<_>>().join("/")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_listed_pattern_matches_its_path_and_no_other_kind_of_file() {
        let paths = ["/d/wal-000000000000001a.log", "/d/wal-next.tmp", "/p/0f3adcba-abcd-4def-8abc-0123456789ab/hosts"];
        let patterns = paths.map(pattern_of);
        assert_eq!(patterns, ["/d/wal-*.log", "/d/wal-next.tmp", "/p/*/hosts"]);
        for (own, pattern) in patterns.iter().enumerate() {
            assert_eq!(paths.map(|path| matches(pattern, path)), [0, 1, 2].map(|at| at == own));
        }
        assert!(matches("*", "") && !matches("*.log", ""));
    }
}
