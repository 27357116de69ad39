//! URLs as Go's `net/url` parses and escapes them. Unlike a browser, it normalises nothing but the scheme.
//!
//! **Limits:** Go also rejects a host with escaped ASCII characters, or with brackets around anything but an IPv6
//! address. If a URL has several errors, Go may report a different one.

use super::Quoted;
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, percent_decode_str, percent_encode};
use std::borrow::Cow;

/// All but the unreserved characters of RFC 3986.
const COMPONENT: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'.').remove(b'_').remove(b'~');
/// The characters that Go escapes in a path.
const PATH: &AsciiSet = &COMPONENT
    .remove(b'$')
    .remove(b'&')
    .remove(b'+')
    .remove(b',')
    .remove(b'/')
    .remove(b':')
    .remove(b';')
    .remove(b'=')
    .remove(b'@');
/// The characters to escape in one segment of a path.
const SEGMENT: &AsciiSet = &PATH.add(b'/');

/// The parts of a URL. All but the host are escaped.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Url {
    /// In lower case.
    pub scheme: String,
    /// The part after the scheme in a URL without slashes, such as `mailto:`.
    pub opaque: String,
    /// With the password, if there is one.
    pub user: Option<String>,
    /// With the port, if there is one.
    pub host: String,
    pub path: String,
    pub query: String,
    pub fragment: String,
}

impl Url {
    /// Parses an absolute or relative URL, as `url.Parse` does. The error is Go's.
    pub fn parse(text: &str) -> Result<Self, String> {
        let (rest, fragment) = text.split_once('#').unwrap_or((text, ""));
        let url = Self::split(rest, false).map_err(|why| parse_error(rest, &why))?;
        unescape(fragment).map_err(|why| parse_error(text, &why))?;
        Ok(Self { fragment: fragment.to_owned(), ..url })
    }

    /// Parses an absolute URL or an absolute path, as `url.ParseRequestURI` does. A `#` has no special meaning.
    pub fn parse_request(text: &str) -> Result<Self, String> {
        Self::split(text, true).map_err(|why| parse_error(text, &why))
    }

    /// Returns the total length of the parts.
    pub fn bytes(&self) -> usize {
        let parts = [&self.scheme, &self.opaque, &self.host, &self.path, &self.query, &self.fragment];
        parts.into_iter().chain(&self.user).map(String::len).sum()
    }

    fn split(text: &str, in_request: bool) -> Result<Self, String> {
        if text.contains(|c: char| c.is_ascii_control()) {
            return Err("net/url: invalid control character in URL".to_owned());
        }
        let is_scheme = |it: &str| it.starts_with(char::is_alphabetic) && is_alphanumeric_or(it, b"+-.");
        let (scheme, rest) = match text.split_once(':') {
            None if text.is_empty() && in_request => return Err("empty url".to_owned()),
            Some(("", _)) => return Err("missing protocol scheme".to_owned()),
            Some((scheme, rest)) if is_scheme(scheme) => (scheme, rest),
            _ => ("", text),
        };
        let (mut path, query) = rest.split_once('?').unwrap_or((rest, ""));
        let mut url = Self { scheme: scheme.to_ascii_lowercase(), query: query.to_owned(), ..Self::default() };
        if !path.starts_with('/') && text != "*" {
            if !scheme.is_empty() {
                return Ok(Self { opaque: path.to_owned(), ..url });
            } else if in_request {
                return Err("invalid URI for request".to_owned());
            } else if path.split('/').next().is_some_and(|segment| segment.contains(':')) {
                return Err("first path segment in URL cannot contain colon".to_owned());
            }
        }
        let is_path_only = scheme.is_empty() && (in_request || path.starts_with("///"));
        if let Some(rest) = path.strip_prefix("//").filter(|_| !is_path_only) {
            let authority;
            (authority, path) = rest.split_at(rest.find('/').unwrap_or(rest.len()));
            let (user, host) = authority.rsplit_once('@').unzip();
            url.host = parse_host(host.unwrap_or(authority))?;
            url.user = user.map(parse_user).transpose()?;
        }
        // Go keeps a path that is already escaped, and re-escapes any other.
        let bytes = unescape(path)?;
        let is_escaped = is_alphanumeric_or(path, b"-_.~$&+,/:;=@!'()*[]%");
        url.path = if is_escaped { path.to_owned() } else { escape_literal_path(&bytes) };
        Ok(url)
    }
}

fn parse_error(text: &str, why: &str) -> String {
    format!("parse {}: {why}", Quoted(text))
}

fn is_alphanumeric_or(text: &str, punctuation: &[u8]) -> bool {
    text.bytes().all(|c| c.is_ascii_alphanumeric() || punctuation.contains(&c))
}

fn parse_host(host: &str) -> Result<String, String> {
    let port = if host.starts_with('[') {
        host.rsplit_once(']').ok_or("missing ']' in host")?.1
    } else {
        host.rfind(':').map_or("", |colon| &host[colon..])
    };
    if !port.is_empty() && !port.strip_prefix(':').is_some_and(|digits| digits.bytes().all(|c| c.is_ascii_digit())) {
        return Err(format!("invalid port {} after host", Quoted(port)));
    }
    match host.matches([' ', '#', '\\', '^', '`', '{', '|', '}']).next() {
        Some(wrong) => Err(format!("invalid character {} in host name", Quoted(wrong))),
        None => Ok(String::from_utf8_lossy(&unescape(host)?).into_owned()),
    }
}

fn parse_user(user: &str) -> Result<String, String> {
    if !is_alphanumeric_or(user, b"-._:~!$&'()*+,;=%@") {
        return Err("net/url: invalid userinfo".to_owned());
    }
    unescape(user).map(|_| user.to_owned())
}

/// Splits a host into its name, without brackets, and its port.
pub fn split_port(host: &str) -> (&str, &str) {
    let split = host.rsplit_once(':').filter(|(_, port)| port.bytes().all(|c| c.is_ascii_digit()));
    let (name, port) = split.unwrap_or((host, ""));
    (name.strip_prefix('[').and_then(|name| name.strip_suffix(']')).unwrap_or(name), port)
}

/// Resolves a path against an absolute one, and removes the segments `.` and `..`.
pub fn resolve(base: &str, path: &str) -> String {
    let merged = match base.rsplit_once('/') {
        _ if path.is_empty() => base.to_owned(),
        Some((directory, _)) if !path.starts_with('/') => format!("{directory}/{path}"),
        _ => path.to_owned(),
    };
    let mut segments = Vec::new();
    for segment in merged.split('/').skip(1) {
        match segment {
            "." => {}
            ".." => segments.truncate(segments.len().saturating_sub(1)),
            _ => segments.push(segment),
        }
    }
    if merged.ends_with("/.") || merged.ends_with("/..") {
        segments.push("");
    }
    format!("/{}", segments.join("/"))
}

/// Escapes a path in which `%`, `?` and `#` have no special meaning.
pub fn escape_literal_path(path: &[u8]) -> String {
    percent_encode(path, PATH).collect()
}

/// Escapes a name so that it stays one segment of a path. Unlike [`escape`], it leaves `:` and the like readable.
pub fn escape_segment(name: &str) -> Cow<'_, str> {
    percent_encode(name.as_bytes(), SEGMENT).into()
}

/// Escapes a value for a query or for one segment of a path. A space becomes `%20`.
pub fn escape(value: &str) -> String {
    percent_encode(value.as_bytes(), COMPONENT).collect()
}

/// Decodes percent-encoding, as `url.PathUnescape` does. Returns Go's error for a `%` without two hexadecimal digits.
pub fn unescape(text: &str) -> Result<Cow<'_, [u8]>, String> {
    for (start, _) in text.match_indices('%') {
        let escape = &text[start..text.floor_char_boundary(start + 3)];
        if escape.len() < 3 || !escape[1..].bytes().all(|c| c.is_ascii_hexdigit()) {
            return Err(format!("invalid URL escape {}", Quoted(escape)));
        }
    }
    Ok(percent_decode_str(text).into())
}

/// Decodes percent-encoding. Returns `None` if it is malformed, or the result is not UTF-8.
pub fn unescape_text(text: &str) -> Option<String> {
    String::from_utf8(unescape(text).ok()?.into_owned()).ok()
}

/// Like [`unescape_text`], for a name or a value in a query, where `+` is a space.
pub fn unescape_query(text: &str) -> Option<String> {
    unescape_text(&text.replace('+', " "))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn show(url: Result<Url, String>) -> String {
        match url {
            Ok(url) => format!("{}|{}|{}|{}|{}", url.scheme, url.user.is_some(), url.host, url.path, url.query),
            Err(error) => error.split_once("\": ").unwrap().1.to_owned(),
        }
    }

    #[test]
    fn parses_as_go_does() {
        // Results of `url.Parse` and `url.ParseRequestURI` in Go 1.26.
        for (text, url, request) in [
            ("", "|false|||", "empty url"),
            ("*", "|false||*|", "|false||*|"),
            ("a/b", "|false||a/b|", "invalid URI for request"),
            ("1:b", "first path segment in URL cannot contain colon", "invalid URI for request"),
            (":b", "missing protocol scheme", "missing protocol scheme"),
            ("mailto:a@b?c", "mailto|false|||c", "mailto|false|||c"),
            ("HTTPS://u:p@h:80/a?q#f", "https|true|h:80|/a|q", "https|true|h:80|/a|q#f"),
            ("https://@h", "https|true|h||", "https|true|h||"),
            ("https://h#f", "https|false|h||", "invalid character \"#\" in host name"),
            ("//h/a", "|false|h|/a|", "|false||//h/a|"),
            ("///a b", "|false||///a%20b|", "|false||///a%20b|"),
            ("//a b", "invalid character \" \" in host name", "|false||//a%20b|"),
            ("https://[::1]:80/%2F", "https|false|[::1]:80|/%2F|", "https|false|[::1]:80|/%2F|"),
            ("https://[::1", "missing ']' in host", "missing ']' in host"),
            ("https://h:x", "invalid port \":x\" after host", "invalid port \":x\" after host"),
            ("https://a b@h", "net/url: invalid userinfo", "net/url: invalid userinfo"),
            ("https://%zz@h", "invalid URL escape \"%zz\"", "invalid URL escape \"%zz\""),
            ("https://%C3%A9/é%2F", "https|false|é|/%C3%A9/|", "https|false|é|/%C3%A9/|"),
            ("/%+1", "invalid URL escape \"%+1\"", "invalid URL escape \"%+1\""),
            ("/%a", "invalid URL escape \"%a\"", "invalid URL escape \"%a\""),
            ("/a?b#%", "invalid URL escape \"%\"", "|false||/a|b#%"),
            ("/\x7f", "net/url: invalid control character in URL", "net/url: invalid control character in URL"),
        ] {
            assert_eq!([show(Url::parse(text)), show(Url::parse_request(text))], [url, request], "{text}");
        }
    }

    #[test]
    fn a_plus_is_a_space_only_in_a_query() {
        assert_eq!(escape("a+b c/é~"), "a%2Bb%20c%2F%C3%A9~");
        assert_eq!(unescape_text("a+b%2b").as_deref(), Some("a+b+"));
        assert_eq!(unescape_query("a+b%2b").as_deref(), Some("a b+"));
        assert_eq!(["%ff", "%", "%é"].map(unescape_query), [None, None, None]);
    }
}
