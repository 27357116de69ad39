//! Checks that the documentation's links resolve and that its commands parse.

#[path = "../../src/commands.rs"]
mod commands;

use std::collections::BTreeSet;
use std::fs;
use std::path::Path;
use std::process::Command;

/// Returns the anchors of a page's headings, as GitHub generates them.
fn anchors(text: &str) -> BTreeSet<String> {
    let headings = text.lines().filter_map(|line| line.strip_prefix('#')?.trim_start_matches('#').strip_prefix(' '));
    let anchor = |heading: &str| {
        let kept = heading.to_lowercase().replace(' ', "-");
        kept.chars().filter(|it| it.is_alphanumeric() || *it == '-' || *it == '_').collect()
    };
    headings.map(anchor).collect()
}

/// Returns the broken links of a page.
fn dead_links(page: &Path) -> Vec<String> {
    let text = fs::read_to_string(page).expect("read the page");
    let folder = page.parent().expect("a page lies in a folder");
    let links = text.split("](").skip(1).filter_map(|rest| rest.split_once(')').map(|(link, _)| link));
    let is_dead = |link: &&str| {
        if link.starts_with("http") {
            return false;
        }
        let (file, anchor) = link.split_once('#').unwrap_or((link, ""));
        let target = if file.is_empty() { page.to_owned() } else { folder.join(file) };
        match fs::read_to_string(&target) {
            Ok(text) => !anchor.is_empty() && !anchors(&text).contains(anchor),
            Err(_) => !target.exists(),
        }
    };
    links.filter(is_dead).map(|link| format!("{}: {link}", page.display())).collect()
}

#[test]
fn every_link_resolves() {
    let dead: Vec<String> = commands::pages().iter().flat_map(|page| dead_links(page)).collect();
    assert!(dead.is_empty(), "{}", dead.join("\n"));
}

/// The source directories.
const SOURCE_DIRECTORIES: [&str; 5] = ["cluster", "faults", "harness", "reports", "workloads"];

#[test]
fn every_file_that_is_named_exists() {
    let root = crate::root();
    let mut missing = Vec::new();
    for page in commands::pages() {
        let text = fs::read_to_string(&page).unwrap();
        let is_path = |text: &&str| {
            let begins = SOURCE_DIRECTORIES
                .iter()
                .any(|folder| text.strip_prefix(folder).is_some_and(|rest| rest.starts_with('/')));
            begins && !text.contains(['*', '<', ' ', '{'])
        };
        for path in text.split('`').skip(1).step_by(2).filter(is_path).filter(|path| !root.join(path).exists()) {
            missing.push(format!("{}: {path}", page.display()));
        }
    }
    assert!(missing.is_empty(), "{}", missing.join("\n"));
}

#[test]
fn the_documented_differences_are_those_of_the_list() {
    let path = crate::root().join("docs/cluster/compatibility.md");
    let page = fs::read_to_string(&path).unwrap();
    let list = fs::read_to_string(crate::root().join("workloads/differences.txt")).unwrap();
    let is_section = |line: &&str| line.starts_with("### ");
    let introduction = page.lines().take_while(|line| !is_section(line));
    let sections = list.lines().skip_while(|line| !is_section(line)).filter(|line| !line.trim_start().starts_with('>'));
    let expected: String = introduction.chain(sections).flat_map(|line| [line, "\n"]).collect();
    if std::env::var_os("UPDATE_EXPECT").is_some() {
        fs::write(path, expected).unwrap();
    } else {
        assert!(
            page == expected,
            "docs/cluster/compatibility.md differs from its source; edit workloads/differences.txt, and run: \
             UPDATE_EXPECT=1 cargo test -p xtask differences"
        );
    }
}

#[test]
fn the_readme_fits_on_two_screens() {
    let readme = fs::read_to_string(crate::root().join("README.md")).unwrap();
    assert!(readme.lines().count() <= 100);
}

#[test]
fn commands_of_this_project_parse() {
    let mut wrong = Vec::new();
    let tasks = commands::of("cargo run -p xtask --").into_iter();
    let checks = ["ci", "compare"].into_iter().flat_map(|alias| {
        commands::of(&format!("cargo {alias}")).into_iter().map(move |words| [vec![alias.to_owned()], words].concat())
    });
    for words in tasks.chain(checks) {
        // After `--`, the flag would belong to another command, and the task would run.
        let own = words.iter().take_while(|word| *word != "--");
        let output = Command::new(env!("CARGO_BIN_EXE_xtask")).args(own).arg("--help").output().unwrap();
        if !output.status.success() {
            wrong.push(format!("{}: {}", words.join(" "), String::from_utf8_lossy(&output.stderr)));
        }
    }
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
}
