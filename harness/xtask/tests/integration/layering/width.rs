//! Checks the width of lines, because rustfmt leaves comments, strings and macros alone.

use super::sources;
use std::ops::Range;

/// The `max_width` of rustfmt.toml.
const MAX_WIDTH: usize = 120;

/// Returns the numbers of the lines that are too wide.
fn wide_lines(text: &str) -> Vec<usize> {
    if text.lines().all(|line| line.len() <= MAX_WIDTH) {
        return Vec::new();
    }
    let chars: Vec<char> = text.chars().collect();
    let mut exempt = sources::strings(&chars);
    exempt.retain(|string| !can_wrap(&chars, string));
    let mut wide = Vec::new();
    let mut start = 0;
    for (index, line) in chars.split(|it| *it == '\n').enumerate() {
        let end = start + line.len();
        if line.len() > MAX_WIDTH && !exempt.iter().any(|string| string.start < end && start < string.end) {
            wide.push(index + 1);
        }
        start = end + 1;
    }
    wide
}

/// Returns false for a raw string, a string with a line break in its value, and a snapshot that a tool writes.
fn can_wrap(chars: &[char], string: &Range<usize>) -> bool {
    let literal: String = chars[string.clone()].iter().collect();
    let is_raw = literal.trim_start_matches(['b', 'c']).starts_with('r');
    let has_line_break = literal.replace("\\\\", "").replace("\\\n", "").contains('\n');
    let mut before = chars[..string.start].iter().rev().skip_while(|it| it.is_whitespace() || **it == '[');
    let is_snapshot = "expect!".chars().rev().all(|it| before.next() == Some(&it));
    !(is_raw || has_line_break || is_snapshot)
}

#[test]
fn lines_have_at_most_120_characters() {
    let files = sources::read_workspace(&crate::root());
    let mut wide = Vec::new();
    for (path, text) in &files {
        wide.extend(wide_lines(text).iter().map(|line| format!("{path}:{line}")));
    }
    assert!(wide.is_empty(), "these lines have more than {MAX_WIDTH} characters:\n{}", wide.join("\n"));
}

#[test]
fn only_strings_that_cannot_be_wrapped_may_be_wider() {
    // In the cases, `~` stands for 120 characters of two bytes each.
    let cases: [(&str, &[usize]); 10] = [
        ("~", &[]),
        ("a\n// ~", &[2]),
        ("f(\"~\")", &[1]),
        ("\"a \\\n ~\"", &[2]),
        ("// r\"\nf(~) // \"", &[2]),
        ("['\"',\n~, '\"']", &[2]),
        ("br#\"~\"#\nf(~)", &[2]),
        ("\"a\n ~\"", &[]),
        ("\"a\\\\\n ~\"", &[]),
        ("expect![[\n \"~\"]]", &[]),
    ];
    for (text, wide) in cases {
        assert_eq!(wide_lines(&text.replace('~', &"é".repeat(MAX_WIDTH))), wide, "{text}");
    }
}
