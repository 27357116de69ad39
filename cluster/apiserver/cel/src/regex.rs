//! Regular expressions in the syntax of RE2, as Go reads it, matched in linear time.
//!
//! `regex-syntax` reads a slightly different language, so patterns are translated first: `\d`, `\s`, `\w` and `\b` are
//! ASCII, `\Q..\E` quotes, classes neither nest nor have operators, and a brace that is not a repetition is a literal.

use std::fmt;
use std::ops::Range;

use regex_automata::Input;
use regex_automata::nfa::thompson::pikevm::PikeVM;
use regex_automata::nfa::thompson::{Compiler, Config, WhichCaptures};
use regex_syntax::ast::ErrorKind;
use regex_syntax::hir::{Hir, HirKind};

/// Maximum size of a pattern. The longest in well-known CRDs have a few kilobytes.
const MAX_PATTERN_BYTES: usize = 32 * 1024;
/// Maximum memory of a compiled pattern. It is enough for `\p{L}{1,253}`.
pub(crate) const MAX_COMPILED_BYTES: usize = 8 * 1024 * 1024;
/// Maximum nesting of groups, classes and repetitions, over which the compiler recurses.
const MAX_NESTING: u32 = 64;
/// Maximum count of a repetition, as in Go.
const MAX_REPETITIONS: u64 = 1000;

/// A compiled regular expression.
#[derive(Clone, Debug)]
pub struct Regex {
    machine: PikeVM,
    positions: u64,
}

/// The reason why a pattern does not compile, with Go's message: ``error parsing regexp: missing closing ): `(a` ``.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum RegexError {
    Invalid(String),
    /// The pattern or its automaton exceeds a limit. Detecting that can be slow.
    TooLarge(String),
}

impl fmt::Display for RegexError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (Self::Invalid(message) | Self::TooLarge(message)) = self;
        f.write_str(message)
    }
}

impl Regex {
    /// Compiles `pattern`.
    ///
    /// # Errors
    /// The pattern is invalid or too large.
    pub fn new(pattern: &str) -> Result<Self, RegexError> {
        let hir = parse(pattern)?;
        let config = Config::new().nfa_size_limit(Some(MAX_COMPILED_BYTES)).which_captures(WhichCaptures::Implicit);
        let automaton = Compiler::new().configure(config).build_from_hir(&hir).ok();
        let machine = automaton.and_then(|automaton| PikeVM::new_from_nfa(automaton).ok());
        Ok(Self { machine: machine.ok_or_else(|| too_large(pattern))?, positions: positions(&hir) })
    }

    /// Returns true if the pattern matches anywhere in `text`.
    pub fn is_match(&self, text: &str) -> bool {
        self.machine.is_match(&mut self.machine.create_cache(), text)
    }

    /// Returns the successive matches in `text`.
    pub(crate) fn matches<'r>(&'r self, text: &'r str) -> impl Iterator<Item = Range<usize>> + 'r {
        let mut cache = self.machine.create_cache();
        let mut searcher = regex_automata::util::iter::Searcher::new(Input::new(text));
        std::iter::from_fn(move || searcher.advance(|input| Ok(self.machine.find(&mut cache, input.clone()))))
            .map(|found| found.range())
    }

    /// Returns an upper bound on the steps of a search in `text`.
    pub fn steps(&self, text: &str) -> u64 {
        let setup = self.machine.get_nfa().states().len() as u64;
        (text.len() as u64 + 1).saturating_mul(self.positions).saturating_add(setup)
    }

    pub(crate) fn memory_bytes(&self) -> usize {
        self.machine.get_nfa().memory_usage()
    }
}

pub(crate) fn is_well_formed(pattern: &str) -> bool {
    parse(pattern).is_ok()
}

fn message(problem: &str, part: &str) -> String {
    format!("error parsing regexp: {problem}: `{part}`")
}

fn too_large(pattern: &str) -> RegexError {
    RegexError::TooLarge(message("expression too large", pattern))
}

fn parse(pattern: &str) -> Result<Hir, RegexError> {
    if pattern.len() > MAX_PATTERN_BYTES {
        return Err(too_large(pattern));
    }
    parse_syntax(pattern).map_err(RegexError::Invalid)
}

fn parse_syntax(pattern: &str) -> Result<Hir, String> {
    let respelled = translate(pattern)?;
    let mut parser = regex_syntax::ParserBuilder::new().nest_limit(MAX_NESTING).octal(true).build();
    parser.parse(&respelled).map_err(|error| {
        let regex_syntax::Error::Parse(error) = error else { return message("invalid character class range", pattern) };
        let (start, end) = (error.span().start.offset, error.span().end.offset);
        let part = respelled.get(start..end.max(start + 1)).unwrap_or(pattern);
        match error.kind() {
            ErrorKind::GroupUnclosed => message("missing closing )", pattern),
            ErrorKind::GroupUnopened => message("unexpected )", pattern),
            ErrorKind::ClassRangeInvalid | ErrorKind::ClassRangeLiteral => {
                message("invalid character class range", part)
            }
            ErrorKind::RepetitionMissing => message("missing argument to repetition operator", part),
            ErrorKind::RepetitionCountInvalid => message("invalid repeat count", part),
            ErrorKind::NestLimitExceeded(_) => message("expression nests too deeply", pattern),
            ErrorKind::EscapeUnrecognized | ErrorKind::ClassEscapeInvalid => message("invalid escape sequence", part),
            _ => message("invalid or unsupported Perl syntax", part),
        }
    })
}

fn translate(pattern: &str) -> Result<String, String> {
    let mut out = String::new();
    let mut rest = pattern;
    while let Some(c) = rest.chars().next() {
        if let Some(length) = repetition(rest)? {
            if let Some(next) = repetition(&rest[length..])? {
                return Err(message("invalid nested repetition operator", &rest[..length + next]));
            }
            out.push_str(&rest[..length]);
            rest = &rest[length..];
            continue;
        }
        rest = match c {
            '\\' => translate_escape(rest, &mut out)?,
            '[' => translate_class(rest, &mut out)?,
            '(' if rest.starts_with("(?") => {
                out.push_str("(?");
                &rest[2..]
            }
            _ => {
                out.extend(matches!(c, '{' | '}').then_some('\\').into_iter().chain([c]));
                &rest[c.len_utf8()..]
            }
        };
    }
    Ok(out)
}

/// Returns the length of the repetition operator at the start of `text`, if there is one.
fn repetition(text: &str) -> Result<Option<usize>, String> {
    let mut length = 1;
    if let Some(inner) = text.strip_prefix('{') {
        let after = inner.trim_start_matches(|c: char| c.is_ascii_digit() || c == ',');
        let counts = &inner[..inner.len() - after.len()];
        if !after.starts_with('}') || counts.is_empty() || counts.starts_with(',') || counts.matches(',').count() > 1 {
            return Ok(None);
        }
        length = counts.len() + 2;
        if counts.split_terminator(',').any(|count| !count.parse().is_ok_and(|n: u64| n <= MAX_REPETITIONS)) {
            return Err(message("invalid repeat count", &text[..length]));
        }
    } else if !text.starts_with(['*', '+', '?']) {
        return Ok(None);
    }
    Ok(Some(length + usize::from(text[length..].starts_with('?'))))
}

/// Translates the escape sequence at the start of `text` and returns the remaining text.
fn translate_escape<'p>(text: &'p str, out: &mut String) -> Result<&'p str, String> {
    let c = text[1..].chars().next().ok_or_else(|| message("trailing backslash at end of expression", ""))?;
    let (sequence, rest) = text.split_at(1 + c.len_utf8());
    out.push_str(match c {
        'd' => "[0-9]",
        'D' => "[^0-9]",
        's' => r"[\t\n\f\r ]",
        'S' => r"[^\t\n\f\r ]",
        'w' => "[0-9A-Za-z_]",
        'W' => "[^0-9A-Za-z_]",
        'b' => r"(?-u:\b)",
        'B' => r"(?-u:\B)",
        '<' | '>' | '_' => &sequence[1..],
        '1'..='7' if rest.starts_with(|c: char| c.is_digit(8)) => sequence,
        '1'..='9' | 'u' | 'U' => return Err(message("invalid escape sequence", sequence)),
        'Q' => {
            let (quoted, rest) = rest.split_once(r"\E").unwrap_or((rest, ""));
            regex_syntax::escape_into(quoted, out);
            return Ok(rest);
        }
        'p' | 'P' | 'x' if rest.starts_with('{') => {
            let (name, rest) =
                rest[1..].split_once('}').ok_or_else(|| message("invalid character class range", text))?;
            out.push_str(&match name.strip_prefix('^') {
                Some(name) => format!("[^{sequence}{{{name}}}]"),
                None => format!("{sequence}{{{name}}}"),
            });
            return Ok(rest);
        }
        _ => sequence,
    });
    Ok(rest)
}

/// Translates the class at the start of `text` and returns the remaining text.
fn translate_class<'p>(text: &'p str, out: &mut String) -> Result<&'p str, String> {
    let (opening, mut rest) = text.split_at(if text.starts_with("[^") { 2 } else { 1 });
    out.push_str(opening);
    let start = out.len();
    let (mut may_begin_range, mut ends_range) = (false, false);
    loop {
        let c = rest.chars().next().ok_or_else(|| message("missing closing ]", text))?;
        let named =
            rest.strip_prefix("[:").map(|name| name.trim_start_matches(|c: char| c.is_ascii_lowercase() || c == '^'));
        let is_set = if let Some(after) = named.and_then(|end| end.strip_prefix(":]")) {
            out.push_str(&rest[..rest.len() - after.len()]);
            rest = after;
            true
        } else if c == '\\' {
            let is_set = rest[1..].starts_with(['d', 'D', 's', 'S', 'w', 'W', 'p', 'P']);
            rest = translate_escape(rest, out)?;
            is_set
        } else {
            rest = &rest[c.len_utf8()..];
            if c == ']' && out.len() > start {
                out.push(c);
                return Ok(rest);
            }
            if c == '-' && may_begin_range && !rest.starts_with(']') {
                out.push(c);
                (may_begin_range, ends_range) = (false, true);
                continue;
            }
            regex_syntax::escape_into(c.encode_utf8(&mut [0; 4]), out);
            false
        };
        (may_begin_range, ends_range) = (!is_set && !ends_range, false);
    }
}

/// Returns the number of positions in the pattern, with repetitions expanded.
fn positions(hir: &Hir) -> u64 {
    match hir.kind() {
        HirKind::Empty | HirKind::Class(_) | HirKind::Look(_) => 1,
        HirKind::Literal(literal) => literal.0.len() as u64,
        HirKind::Capture(group) => positions(&group.sub),
        HirKind::Repetition(repeated) => {
            positions(&repeated.sub).saturating_mul(repeated.max.unwrap_or(repeated.min).max(1).into())
        }
        HirKind::Concat(parts) | HirKind::Alternation(parts) => {
            parts.iter().map(positions).fold(0, u64::saturating_add)
        }
    }
}
