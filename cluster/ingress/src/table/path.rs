//! Matches request paths against the paths of rules.
//!
//! Both are compared after decoding, with repeated slashes merged, since a pod's server is likely to treat them so too.
//! The pod gets the path as the client sent it.

use percent_encoding::percent_decode_str;

/// A rule's condition on the path.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct PathMatch {
    /// The decoded path; without a trailing slash unless it is exact.
    path: Vec<u8>,
    pub(super) exact: bool,
    /// True if the path may end within an element.
    partial: bool,
}

impl PathMatch {
    pub(super) fn exact(path: &str) -> Option<Self> {
        Some(Self { path: decode(path)?, exact: true, partial: false })
    }

    /// Matches by path elements: `/a` matches `/a`, `/a/` and `/a/b`, but not `/ab`.
    pub(super) fn prefix(path: &str) -> Option<Self> {
        let mut path = decode(path)?;
        if path.last() == Some(&b'/') {
            path.pop();
        }
        Some(Self { path, exact: false, partial: false })
    }

    /// Matches at least all paths that a regular expression matches: those that begin with its literal start.
    pub(super) fn covering(pattern: &str) -> Self {
        let pattern = pattern.trim_start_matches('^');
        let (literal, rest) =
            pattern.split_at(pattern.find(|it| ".+*?()[]{}|^$\\".contains(it)).unwrap_or(pattern.len()));
        let mut path = decode(literal).unwrap_or_default();
        if rest.starts_with(['*', '?', '{']) {
            path.pop();
        }
        let mut depth = 0;
        let has_alternatives = rest.chars().any(|it| {
            depth += i32::from(it == '(') - i32::from(it == ')');
            it == '|' && depth == 0
        });
        Self { path: if path.is_empty() || has_alternatives { b"/".into() } else { path }, exact: false, partial: true }
    }

    /// Returns whether a [decoded](decode) path matches.
    pub(super) fn matches(&self, path: &[u8]) -> bool {
        match path.strip_prefix(&*self.path) {
            Some([]) => true,
            Some([b'/', ..]) => !self.exact,
            Some(_) => self.partial,
            None => false,
        }
    }

    pub(super) fn matches_all(&self) -> bool {
        self.path.is_empty()
    }

    /// Returns a sort key that puts the longest path first, and among equal paths the exact one.
    pub(super) fn precedence(&self) -> (std::cmp::Reverse<usize>, bool) {
        (std::cmp::Reverse(self.path.len()), !self.exact)
    }

    /// Returns the part of a matching path after this prefix, as the client sent it and without a leading slash.
    pub(crate) fn rest<'a>(&self, path: &'a str) -> &'a str {
        let elements = self.path.iter().filter(|byte| **byte == b'/').count();
        let mut rest = skip_slashes(path);
        for _ in 0..elements {
            let mut places = rest.char_indices().map(|(at, _)| at);
            let end = places.find(|at| slash(&rest[*at..]).is_some()).unwrap_or(rest.len());
            rest = skip_slashes(&rest[end..]);
        }
        rest
    }
}

/// Decodes a path and merges its repeated slashes. Returns `None` if it does not begin with a slash, or has an element
/// `.` or `..`, encoded or not: the pod might resolve it to a path that no rule allows.
pub(crate) fn decode(path: &str) -> Option<Vec<u8>> {
    let mut decoded: Vec<u8> = percent_decode_str(path).collect();
    decoded.dedup_by(|a, b| *a == b'/' && *b == b'/');
    let is_plain = decoded.split(|byte| *byte == b'/').all(|element| element != b"." && element != b"..");
    (decoded.first() == Some(&b'/') && is_plain).then_some(decoded)
}

/// Returns the length of the slash with which `text` begins, encoded or not.
fn slash(text: &str) -> Option<usize> {
    match text.as_bytes() {
        [b'/', ..] => Some(1),
        [b'%', b'2', b'F' | b'f', ..] => Some(3),
        _ => None,
    }
}

fn skip_slashes(mut text: &str) -> &str {
    while let Some(length) = slash(text) {
        text = &text[length..];
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Checks which of `requests` match the path of a rule.
    fn check(kind: &str, path: &str, requests: &str, expected: &str) {
        let rule = if kind == "Exact" { PathMatch::exact(path) } else { PathMatch::prefix(path) }.unwrap();
        let matches = |request: &&str| decode(request).is_some_and(|request| rule.matches(&request));
        let matching: Vec<&str> = requests.split_whitespace().filter(matches).collect();
        assert_eq!(matching.join(" "), expected, "{kind} {path}");
    }

    #[test]
    fn paths_match_as_in_the_documentations_examples() {
        check("Prefix", "/", "/ /any/path", "/ /any/path");
        check("Exact", "/foo", "/foo /bar /foo/ /FOO", "/foo");
        check("Exact", "/foo/", "/foo /foo/", "/foo/");
        check("Prefix", "/foo", "/foo /foo/", "/foo /foo/");
        check("Prefix", "/foo/", "/foo /foo/", "/foo /foo/");
        check("Prefix", "/aaa/bb", "/aaa/bbb", "");
        check("Prefix", "/aaa/bbb", "/aaa/bbb /aaa/bbb/ /aaa/bbb/ccc /aaa/bbbxyz", "/aaa/bbb /aaa/bbb/ /aaa/bbb/ccc");
        check("Prefix", "/aaa/bbb/", "/aaa/bbb", "/aaa/bbb");
    }

    #[test]
    fn encoded_paths_and_repeated_slashes_match() {
        check("Prefix", "/a b", "/a%20b/c /%61%20b //a%20b /a%2", "/a%20b/c /%61%20b //a%20b");
        check("Exact", "/a/b", "/a%2Fb /a//b /a%2fb", "/a%2Fb /a//b /a%2fb");
    }

    #[test]
    fn path_traversal_is_rejected() {
        check("Prefix", "/", "/a/../b /a/%2e%2E/b /a/..%2Fb /. /.. /... a * /..a", "/... /..a");
    }

    #[test]
    fn the_rest_of_a_path_is_as_it_was_sent() {
        let rest = |prefix: &str, path| PathMatch::prefix(prefix).unwrap().rest(path);
        assert_eq!(rest("/a/b", "/a/b/c%20d/"), "c%20d/");
        assert_eq!(rest("/a/b", "//a%2Fb//c"), "c");
        assert_eq!(rest("/a/", "/a"), "");
        assert_eq!(rest("/", "/ä/b"), "ä/b");
        assert_eq!(rest("/ä", "/ä/b"), "b");
    }
}
