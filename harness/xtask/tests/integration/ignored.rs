//! Checks that a test either runs or is ignored with its reason, and that CI runs the ignored ones.

use crate::layering::sources;
use crate::root;
use std::fs;

/// A test function as rustfmt lays it out, also inside a macro.
struct Test<'a> {
    name: &'a str,
    /// The attribute `ignore`, if it has one.
    ignore: Option<&'a str>,
    body: Vec<&'a str>,
}

fn tests(text: &str) -> Vec<Test<'_>> {
    let lines: Vec<&str> = text.lines().collect();
    let starts = (0..lines.len()).filter(|at| lines[*at].trim() == "#[test]");
    let parse = |at: usize| {
        let head = at + lines[at..].iter().position(|line| line.trim().starts_with("fn "))?;
        let name = lines[head].trim().strip_prefix("fn ")?.split('(').next()?;
        let ignore = lines[at..head].iter().map(|line| line.trim()).find(|line| line.starts_with("#[ignore"));
        let end = lines[at].replace("#[test]", "}");
        Some(Test { name, ignore, body: lines[head + 1..].iter().copied().take_while(|line| *line != end).collect() })
    };
    starts.filter_map(parse).collect()
}

fn indent(line: &str) -> usize {
    line.len() - line.trim_start().len()
}

/// Returns whether a test can return before it has checked anything: by a `return` without a value, or because all of
/// it is under one `if`. A `return` in a loop ends a search, and `if let Ok` selects the valid inputs of a property;
/// both are allowed.
fn can_skip(body: &[&str]) -> bool {
    let is_in_loop = |at: usize| {
        let mut depth = indent(body[at]);
        body[..at].iter().rev().filter(|line| !line.is_empty()).any(|line| {
            let encloses = indent(line) < depth;
            depth = depth.min(indent(line));
            encloses && ["for ", "while ", "loop "].iter().any(|word| line.trim().starts_with(word))
        })
    };
    let returns = |line: &str| {
        let rest = line.split_once(" return").filter(|(before, _)| !before.contains("//")).map(|(_, rest)| rest);
        rest.is_some_and(|rest| [";", ",", " };", " println!", " eprintln!"].iter().any(|it| rest.starts_with(it)))
    };
    let statements: Vec<&str> =
        body.iter().filter(|line| indent(line) == indent(body[0])).map(|it| it.trim()).collect();
    matches!(statements[..], [first, "}"] if first.starts_with("if ") && !first.starts_with("if let Ok("))
        || (0..body.len()).any(|at| returns(body[at]) && !is_in_loop(at))
}

#[test]
fn skips_are_distinguished_from_searches() {
    for (body, expected) in [
        ("    if !is_root() {\n        return;\n    }\n    check();", true),
        ("    let Some(lab) = open() else { return };\n    check(lab);", true),
        ("    if is_root() {\n        check();\n    }", true),
        ("    for _ in 0..2 {\n        a();\n    }\n    if b() {\n        return println!();\n    }", true),
        (
            "    for seed in 0..9 {\n        if finds(seed) {\n            return;\n        }\n    }\n    panic!();",
            false,
        ),
    ] {
        assert_eq!(can_skip(&body.lines().collect::<Vec<_>>()), expected, "{body}");
    }
}

#[test]
fn no_test_skips_itself() {
    let (mut count, mut wrong) = (0, Vec::new());
    for (file, text) in sources::read_workspace(&root()).iter().filter(|(file, _)| file != file!()) {
        let tests = tests(text);
        count += tests.len();
        wrong.extend(tests.iter().filter(|it| can_skip(&it.body)).map(|it| format!("{file}: {} can skip", it.name)));
        // The program's help has colors on the terminals of CI, as with any program that uses clap.
        let may_know = file.starts_with("harness/xtask/src/") || file == "cluster/seaworthy/src/cli/console.rs";
        if text.contains("(\"CI\")") && !may_know {
            wrong.push(format!("{file} reads the variable CI"));
        }
    }
    assert!(count > 1000, "only {count} tests were read");
    assert!(wrong.is_empty(), "use #[ignore = \"needs ...\"] and the crate `needs`:\n{}", wrong.join("\n"));
}

#[test]
fn ci_leaves_out_exactly_the_nightly_tests() {
    let script = fs::read_to_string(root().join(".ci/ignored-tests")).unwrap();
    let left_out: Vec<&str> = script.split("--skip ").skip(1).filter_map(|it| it.split([' ', ')']).next()).collect();
    let mut wrong = Vec::new();
    for (file, text) in sources::read_workspace(&root()) {
        for test in tests(&text) {
            let Some(ignore) = test.ignore else { continue };
            let path = format!("{}::{}", file.trim_end_matches(".rs").replace('/', "::"), test.name);
            let is_left_out = left_out.iter().any(|pattern| path.contains(pattern));
            let reason = if is_left_out { "nightly: needs " } else { "needs " };
            if !ignore.starts_with(&format!("#[ignore = \"{reason}")) {
                wrong.push(format!("{file}: the reason of {} must begin with {reason:?}", test.name));
            }
        }
    }
    assert!(wrong.is_empty(), "see the list in .ci/ignored-tests:\n{}", wrong.join("\n"));
}
