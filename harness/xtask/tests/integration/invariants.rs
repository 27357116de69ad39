//! Checks that every test named by an invariant exists: in modules, in ARCHITECTURE.md and in the table of advisories.
//!
//! A name in backticks and snake case must be a test, or occur in the code of the same file. `docs` checks the paths in
//! ARCHITECTURE.md.

use crate::layering::sources;
use crate::root;
use std::collections::BTreeSet;

#[test]
fn every_test_that_an_invariant_names_exists() {
    let files = sources::read_workspace(&root());
    let tests: BTreeSet<&str> = files.iter().flat_map(|(_, text)| test_names(text)).collect();
    let mut missing = Vec::new();
    for (file, text) in &files {
        missing.extend(missing_tests(text, &tests).iter().map(|name| format!("{file}: {name}")));
    }
    for (page, heading) in [("ARCHITECTURE.md", "Invariants"), ("docs/cluster/advisories.md", "Entries")] {
        let text = std::fs::read_to_string(root().join(page)).unwrap();
        let table = text.split("\n## ").find(|section| section.starts_with(heading)).unwrap();
        let last_cells = table.lines().filter_map(|row| row.rsplit('|').nth(1));
        let named: Vec<&str> = last_cells.flat_map(snake_case_names).collect();
        assert!(!named.is_empty(), "the table in {page} was not read");
        missing.extend(named.iter().filter(|name| !tests.contains(*name)).map(|name| format!("{page}: {name}")));
    }
    assert!(missing.is_empty(), "these tests do not exist:\n{}", missing.join("\n"));
}

#[test]
fn every_test_file_that_a_comment_names_exists() {
    let (root, mut missing) = (root(), Vec::new());
    for (file, text) in sources::read_workspace(&root) {
        // A path starts at the workspace, the crate or the module.
        let exists = |path: &str| std::path::Path::new(&file).ancestors().any(|it| root.join(it).join(path).exists());
        missing.extend(test_paths(&text).filter(|path| !exists(path)).map(|path| format!("{file}: {path}")));
    }
    assert!(missing.is_empty(), "these files do not exist:\n{}", missing.join("\n"));
}

fn test_names(text: &str) -> impl Iterator<Item = &str> {
    text.split("#[test]\n").skip(1).filter_map(|rest| Some(rest.split_once("fn ")?.1.split_once('(')?.0))
}

/// Returns the names in a file's invariants that are neither tests nor part of its code.
fn missing_tests<'a>(text: &'a str, tests: &BTreeSet<&str>) -> Vec<&'a str> {
    let (mut names, mut in_invariant) = (Vec::new(), false);
    for line in text.lines().map(|line| comment(line).unwrap_or_default()) {
        in_invariant = line.contains("**Invariant") || (in_invariant && !line.is_empty());
        if in_invariant {
            names.extend(snake_case_names(line));
        }
    }
    let code = text.lines().filter(|line| comment(line).is_none());
    let words = code.flat_map(|line| line.split(|it: char| !it.is_alphanumeric() && it != '_'));
    names.retain(|name| !tests.contains(name) && !words.clone().any(|word| word == *name));
    names
}

fn comment(line: &str) -> Option<&str> {
    line.trim_start().strip_prefix("//").map(|rest| rest.trim_start_matches(['/', '!']))
}

fn snake_case_names(line: &str) -> impl Iterator<Item = &str> {
    let is_name = |text: &&str| text.contains('_') && text.chars().all(|it| matches!(it, 'a'..='z' | '0'..='9' | '_'));
    line.split('`').filter(is_name)
}

/// Returns the paths in comments that point into a test directory.
fn test_paths(text: &str) -> impl Iterator<Item = &str> {
    let words = text.lines().filter_map(comment).flat_map(|line| line.split([' ', '`', '(', ')', ',', ';', ':']));
    words.filter(|word| word.contains("tests/") && !word.contains('*')).map(|word| word.trim_end_matches('.'))
}

#[test]
fn names_and_paths_are_found_in_the_whole_paragraph() {
    let text = "//! **Invariant:** `max_len` holds (`is_kept`,\n//! `is_gone` in tests/a.rs).\n//!\n//! \
                `other_text`\nfn max_len() {}";
    let tests = test_names("#[test]\n#[should_panic]\nfn is_kept() {}\nfn is_gone() {}").collect();
    assert_eq!(missing_tests(text, &tests), ["is_gone"]);
    assert_eq!(test_paths(text).collect::<Vec<_>>(), ["tests/a.rs"]);
}
