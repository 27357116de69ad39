//! Regular expressions in paths, as ingress-nginx reads them: anchored at the start only, and in either letter case.

use regex_automata::nfa::thompson::{self, pikevm::PikeVM};
use regex_automata::util::captures::Captures;
use regex_automata::util::syntax;
use std::ops::Range;

/// Limits of an expression's text and of its automaton. A match takes time in proportion to the automaton.
const MAX_BYTES: usize = 1024;
const MAX_COMPILED_BYTES: usize = 32 << 10;

/// A regular expression for decoded paths.
#[derive(Clone, Debug)]
pub(super) struct Pattern {
    source: String,
    /// The text with which every match begins.
    start: String,
    /// Without one, the pattern matches every path with that start.
    engine: Option<PikeVM>,
}

impl PartialEq for Pattern {
    fn eq(&self, other: &Self) -> bool {
        self.source == other.source && self.engine.is_some() == other.engine.is_some()
    }
}

impl Pattern {
    /// # Errors
    /// Returns the reason, which continues a sentence about the path.
    pub(super) fn new(source: &str) -> Result<Self, &'static str> {
        const TOO_LARGE: &str = "is too large for a regular expression; simplify it";
        if source.len() > MAX_BYTES {
            return Err(TOO_LARGE);
        }
        // An encoded line break must not take a request past `.+`.
        let syntax = syntax::Config::new().case_insensitive(true).dot_matches_new_line(true).unicode(false).utf8(false);
        let limits = thompson::Config::new().utf8(false).nfa_size_limit(Some(MAX_COMPILED_BYTES));
        match PikeVM::builder().syntax(syntax).thompson(limits).build(&format!("^{source}")) {
            Ok(engine) => Ok(Self { engine: Some(engine), ..Self::covering(source) }),
            Err(error) if error.size_limit().is_some() => Err(TOO_LARGE),
            Err(_) => Err("is no regular expression in RE2's syntax, which lacks lookaround; correct it"),
        }
    }

    /// Returns a pattern that matches at least all paths that `source` matches in any dialect.
    pub(super) fn covering(source: &str) -> Self {
        let (literal, rest) = source.split_at(source.find(is_special).unwrap_or(source.len()));
        let mut start = if may_have_alternatives(rest) { String::new() } else { literal.to_owned() };
        if rest.starts_with(['*', '?', '{']) {
            start.pop();
        }
        Self { source: source.to_owned(), start, engine: None }
    }

    pub(super) fn start(&self) -> &str {
        &self.start
    }

    pub(super) fn matches(&self, path: &[u8]) -> bool {
        let begins = path.get(..self.start.len()).is_some_and(|it| it.eq_ignore_ascii_case(self.start.as_bytes()));
        begins && (self.engine.is_none() || self.search(path).is_some())
    }

    /// Returns the place of each capture group in a path. The first is the whole match.
    pub(super) fn groups(&self, path: &[u8]) -> Vec<Option<Range<usize>>> {
        self.search(path).iter().flat_map(Captures::iter).map(|span| span.map(|span| span.range())).collect()
    }

    fn search(&self, path: &[u8]) -> Option<Captures> {
        let engine = self.engine.as_ref()?;
        let mut cache = engine.create_cache();
        let mut captures = engine.create_captures();
        // In nginx, and in many frameworks, `$` also matches before a final line break.
        let is_found = [Some(path), path.strip_suffix(b"\n")].into_iter().flatten().any(|path| {
            engine.captures(&mut cache, path, &mut captures);
            captures.is_match()
        });
        is_found.then_some(captures)
    }
}

fn is_special(character: char) -> bool {
    ".+*?()[]{}|^$\\".contains(character)
}

/// Returns false only if each `|` is certainly within a group.
fn may_have_alternatives(source: &str) -> bool {
    let mut depth = 0;
    let mut is_in_class = false;
    let mut characters = source.chars();
    while let Some(character) = characters.next() {
        match character {
            '\\' => drop(characters.next()),
            '[' | ']' => is_in_class = character == '[',
            '(' if !is_in_class => depth += 1,
            ')' if !is_in_class => depth -= 1,
            '|' if depth <= 0 => return true,
            _ => {}
        }
    }
    source.contains('|') && depth != 0
}
