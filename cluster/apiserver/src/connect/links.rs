//! Rewrites the links of proxied pages, so that those that point to the backend also go through the proxy.
//!
//! Only link attributes are changed. Tags are parsed as browsers do, so comments and scripts are left alone.

use std::ops::Range;

/// Maximum size of a tag whose links are rewritten. Longer tags usually embed images, not links.
const MAX_TAG_BYTES: usize = 64 * 1024;

/// Attributes that hold a link, by tag, in the order of upstream's table.
const LINKS: [(&str, &[&str]); 28] = [
    ("a", &["href"]),
    ("applet", &["codebase"]),
    ("area", &["href"]),
    ("audio", &["src"]),
    ("base", &["href"]),
    ("blockquote", &["cite"]),
    ("body", &["background"]),
    ("button", &["formaction"]),
    ("command", &["icon"]),
    ("del", &["cite"]),
    ("embed", &["src"]),
    ("form", &["action"]),
    ("frame", &["longdesc", "src"]),
    ("head", &["profile"]),
    ("html", &["manifest"]),
    ("iframe", &["longdesc", "src"]),
    ("img", &["longdesc", "src", "usemap"]),
    ("input", &["src", "usemap", "formaction"]),
    ("ins", &["cite"]),
    ("link", &["href"]),
    ("object", &["classid", "codebase", "data", "usemap"]),
    ("q", &["cite"]),
    ("script", &["src"]),
    ("source", &["src"]),
    ("track", &["src"]),
    ("video", &["src", "poster"]),
    ("image", &["src"]),
    ("bgsound", &["src"]),
];

/// Elements whose content is raw text up to their closing tag.
const RAW: [(&str, &[u8]); 4] =
    [("script", b"</script"), ("style", b"</style"), ("textarea", b"</textarea"), ("title", b"</title")];

/// A page that arrives in chunks.
pub struct Page<F> {
    /// Maps a link to its form for the client.
    relocate: F,
    /// Buffered start of an incomplete token.
    held: Vec<u8>,
    /// The terminator of the current comment or script, if inside one.
    until: Option<&'static [u8]>,
}

impl<F: Fn(&str) -> String> Page<F> {
    /// Creates an empty page whose links are rewritten by `relocate`.
    pub fn new(relocate: F) -> Self {
        Self { relocate, held: Vec::new(), until: None }
    }

    /// Consumes a chunk of the page, and returns the output that is ready to send.
    pub fn push(&mut self, bytes: &[u8]) -> Vec<u8> {
        self.held.extend_from_slice(bytes);
        let (mut out, mut at) = (Vec::with_capacity(self.held.len()), 0);
        while at < self.held.len() {
            let rest = &self.held[at..];
            let step = match self.until {
                Some(end) => verbatim(rest, end, &mut out),
                None => match self.markup(rest, &mut out) {
                    Some(step) => step,
                    None => break,
                },
            };
            at += step.bytes;
            self.until = step.until;
            if step.waits {
                break;
            }
        }
        self.held.drain(..at);
        out
    }

    /// Returns the remaining output at the end of the page.
    pub fn finish(self) -> Vec<u8> {
        self.held
    }

    /// Copies text and the next tag. Returns `None` if more input is needed.
    fn markup(&self, rest: &[u8], out: &mut Vec<u8>) -> Option<Step> {
        let text = rest.iter().position(|byte| *byte == b'<').unwrap_or(rest.len());
        if text > 0 {
            out.extend_from_slice(&rest[..text]);
            return Some(Step { bytes: text, until: None, waits: false });
        }
        if rest.starts_with(b"<!--") {
            out.extend_from_slice(b"<!--");
            return Some(Step { bytes: 4, until: Some(b"-->"), waits: false });
        }
        if b"<!--".starts_with(rest) {
            return None;
        }
        let Some(end) = end_of_tag(rest) else {
            // Anything this long is not a tag, or has no link that matters.
            return (rest.len() > MAX_TAG_BYTES).then(|| {
                out.push(b'<');
                Step { bytes: 1, until: None, waits: false }
            });
        };
        let tag = &rest[..end];
        let name = tag[1..].iter().take_while(|byte| byte.is_ascii_alphanumeric()).count();
        let name = String::from_utf8_lossy(&tag[1..=name]).to_ascii_lowercase();
        let attributes = LINKS.iter().find(|(its, _)| *its == name).map_or(&[][..], |(_, attributes)| attributes);
        let mut copied = 0;
        for value in values(tag, name.len() + 1, attributes) {
            let Ok(link) = std::str::from_utf8(&tag[value.clone()]) else { continue };
            out.extend_from_slice(&tag[copied..value.start]);
            out.extend_from_slice((self.relocate)(link).as_bytes());
            copied = value.end;
        }
        out.extend_from_slice(&tag[copied..]);
        let until = RAW.iter().find(|(its, _)| *its == name).map(|(_, end)| *end);
        Some(Step { bytes: end, until, waits: false })
    }
}

/// Result of one parsing step.
struct Step {
    bytes: usize,
    until: Option<&'static [u8]>,
    /// Set if the rest may be the start of a comment's or script's terminator.
    waits: bool,
}

/// Copies everything up to the terminator of a comment or script.
fn verbatim(rest: &[u8], end: &'static [u8], out: &mut Vec<u8>) -> Step {
    let found = rest.windows(end.len()).position(|window| window.eq_ignore_ascii_case(end));
    let bytes = found.unwrap_or_else(|| rest.len().saturating_sub(end.len() - 1));
    out.extend_from_slice(&rest[..bytes]);
    Step { bytes, until: found.is_none().then_some(end), waits: found.is_none() }
}

/// Returns the length of the tag at the beginning: up to the first `>` outside of quotes.
fn end_of_tag(rest: &[u8]) -> Option<usize> {
    let mut quote = None;
    for (at, byte) in rest.iter().enumerate().take(MAX_TAG_BYTES) {
        match (quote, byte) {
            (Some(open), byte) if open == byte => quote = None,
            (Some(_), _) => {}
            (None, b'"' | b'\'') => quote = Some(byte),
            (None, b'>') => return Some(at + 1),
            (None, _) => {}
        }
    }
    None
}

/// Returns the byte ranges of these attributes' values in a tag.
fn values(tag: &[u8], mut at: usize, attributes: &[&str]) -> Vec<Range<usize>> {
    let mut values = Vec::new();
    let skip = |mut at: usize, is: fn(&u8) -> bool| {
        while tag.get(at).is_some_and(is) {
            at += 1;
        }
        at
    };
    while !attributes.is_empty() && at < tag.len() {
        let from = skip(at, |byte| byte.is_ascii_whitespace() || *byte == b'/');
        let to = skip(from, |byte| !byte.is_ascii_whitespace() && !b"=/>".contains(byte));
        let equals = skip(to, u8::is_ascii_whitespace);
        if tag.get(equals) != Some(&b'=') {
            at = to.max(at + 1);
            continue;
        }
        let begin = skip(equals + 1, u8::is_ascii_whitespace);
        let value = match tag.get(begin) {
            Some(quote @ (b'"' | b'\'')) => {
                let length = tag[begin + 1..].iter().position(|byte| byte == quote).unwrap_or_default();
                begin + 1..begin + 1 + length
            }
            _ => begin..skip(begin, |byte| !byte.is_ascii_whitespace() && *byte != b'>'),
        };
        at = value.end + 1;
        let name = String::from_utf8_lossy(&tag[from..to]).to_ascii_lowercase();
        if attributes.contains(&name.as_str()) {
            values.push(value);
        }
    }
    values
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check(page: &str, expected: &str) {
        let relocate = |link: &str| if link.starts_with('/') { format!("/proxy{link}") } else { link.to_owned() };
        // The result must not depend on the chunk size.
        for size in [1, 2, 7, page.len().max(1)] {
            let mut links = Page::new(relocate);
            let mut out: Vec<u8> = page.as_bytes().chunks(size).flat_map(|piece| links.push(piece)).collect();
            out.extend(links.finish());
            assert_eq!(String::from_utf8(out).unwrap(), expected, "in pieces of {size}");
        }
    }

    #[test]
    fn links_of_tags_are_changed() {
        check(r#"<a href="/rewriteme">test</a>"#, r#"<a href="/proxy/rewriteme">test</a>"#);
        check("<A class=x HREF = '/a'>/b</A>", "<A class=x HREF = '/proxy/a'>/b</A>");
        check("<img src=/a alt='>' usemap=#b><br/>", "<img src=/proxy/a alt='>' usemap=#b><br/>");
        check(r#"<form action="/a" data-href="/b">"#, r#"<form action="/proxy/a" data-href="/b">"#);
        check(r#"<script src="/a"></script>"#, r#"<script src="/proxy/a"></script>"#);
    }

    #[test]
    fn everything_else_stays_as_it_is() {
        for page in [
            "",
            "a < b and <a href=\"x\">",
            "<a href=\"/unfinished",
            "<!-- <a href=\"/a\"> --><p title=\"/a\">",
            "<script>write('<a href=\"/a\">')</script>",
            "<style>a < b</STYLE>",
            "<!-",
        ] {
            check(page, page);
        }
    }
}
