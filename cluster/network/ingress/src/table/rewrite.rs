//! The annotation `rewrite-target`: the path, and perhaps the query, that a pod gets instead of the client's path.

use super::path::{decode, offsets};
use super::pattern::Pattern;

/// Returns whether each `$` of a target names a capture group. Others are variables of nginx.
pub(super) fn is_supported(target: &str) -> bool {
    target.split('$').skip(1).all(|rest| rest.starts_with(|it| matches!(it, '1'..='9')))
}

/// Returns a [supported](is_supported) target with `$1` to `$9` replaced by the groups of `pattern`, as the client sent
/// them. Returns `None` if that gives an element `..`, by which a client could leave the target's directory.
pub(super) fn apply(target: &str, pattern: Option<&Pattern>, path: &str) -> Option<String> {
    let decoded = decode(path)?;
    let groups = pattern.map(|pattern| pattern.groups(&decoded)).unwrap_or_default();
    let offsets = offsets(path);
    let mut parts = target.split('$');
    let mut rewritten = parts.next()?.to_owned();
    for part in parts {
        let (number, rest) = part.split_at_checked(1)?;
        let group = groups.get(number.parse::<usize>().ok()?).cloned().flatten().unwrap_or_default();
        let text = path.get(offsets[group.start]..offsets[group.end])?;
        if rewritten.contains('?') {
            rewritten += &text.replace('&', "%26").replace('+', "%2B").replace(';', "%3B");
        } else {
            rewritten += text;
        }
        rewritten += rest;
    }
    if !rewritten.starts_with('/') {
        rewritten.insert(0, '/');
    }
    decode(rewritten.split('?').next()?).map(|_| rewritten)
}

/// Adds the client's query to a rewritten path. As in nginx, a target that ends with `?` drops it.
pub(crate) fn with_query(rewritten: &str, query: Option<&str>) -> String {
    match (rewritten.strip_suffix('?'), query) {
        (Some(without), _) => without.to_owned(),
        (None, None) => rewritten.to_owned(),
        (None, Some(query)) if rewritten.contains('?') => format!("{rewritten}&{query}"),
        (None, Some(query)) => format!("{rewritten}?{query}"),
    }
}
