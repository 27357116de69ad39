//! URLs as Go's `net/url` accepts them and escapes them.

use super::Quoted;
use percent_encoding::{percent_decode_str, percent_encode_byte};

/// The parts of a URL, not unescaped. The scheme is in lower case.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Url<'a> {
    pub scheme: String,
    pub user: Option<&'a str>,
    pub host: &'a str,
    pub path: &'a str,
    pub query: &'a str,
    pub fragment: &'a str,
}

impl<'a> Url<'a> {
    /// Parses an absolute or relative URL. The error is Go's.
    pub fn parse(text: &'a str) -> Result<Self, String> {
        let (rest, fragment) = text.split_once('#').unwrap_or((text, ""));
        let url = Self::split(rest, false).map_err(|why| format!("parse {}: {why}", Quoted(rest)))?;
        check_escapes(fragment).map_err(|why| format!("parse {}: {why}", Quoted(text)))?;
        Ok(Self { fragment, ..url })
    }

    /// Parses the target of an HTTP request: an absolute URL or an absolute path.
    pub fn parse_request(text: &'a str) -> Option<Self> {
        if text == "*" { Some(Self::default()) } else { Self::split(text, true).ok() }
    }

    fn split(text: &'a str, in_request: bool) -> Result<Self, String> {
        if text.contains(|c: char| c.is_ascii_control()) {
            return Err("net/url: invalid control character in URL".to_owned());
        }
        let in_scheme = |c: char| c.is_ascii_alphanumeric() || "+-.".contains(c);
        let (scheme, rest) = match text.split_once(':') {
            Some(("", _)) => return Err("missing protocol scheme".to_owned()),
            Some((scheme, rest)) if scheme.starts_with(char::is_alphabetic) && scheme.chars().all(in_scheme) => {
                (scheme, rest)
            }
            _ => ("", text),
        };
        let (mut path, query) = rest.split_once('?').unwrap_or((rest, ""));
        let mut url = Self { scheme: scheme.to_ascii_lowercase(), query, ..Self::default() };
        if !path.starts_with('/') {
            if !scheme.is_empty() {
                return Ok(url);
            } else if in_request {
                return Err("invalid URI for request".to_owned());
            } else if path.split('/').next().is_some_and(|segment| segment.contains(':')) {
                return Err("first path segment in URL cannot contain colon".to_owned());
            }
        }
        if let Some(rest) = path.strip_prefix("//").filter(|_| !scheme.is_empty() || !in_request) {
            let authority;
            (authority, path) = rest.split_at(rest.find('/').unwrap_or(rest.len()));
            (url.user, url.host) = match authority.rsplit_once('@') {
                Some((user, host)) => (Some(user), host),
                None => (None, authority),
            };
            check_host(url.host)?;
        }
        check_escapes(path)?;
        Ok(Self { path, ..url })
    }
}

/// Splits a host into its name, without brackets, and its port.
pub fn split_port(host: &str) -> (&str, &str) {
    let split = host.rsplit_once(':').filter(|(_, port)| port.bytes().all(|c| c.is_ascii_digit()));
    let (name, port) = split.unwrap_or((host, ""));
    (name.strip_prefix('[').and_then(|name| name.strip_suffix(']')).unwrap_or(name), port)
}

/// Keeps the path of a URL if it is escaped already, and escapes it anew otherwise: `URL.EscapedPath`.
pub fn escaped_path(path: &str) -> String {
    if path.bytes().all(|c| is_plain_in_path(c) || b"!'()*[]%".contains(&c)) {
        return path.to_owned();
    }
    escape_literal_path(&percent_decode_str(path).collect::<Vec<_>>())
}

/// Escapes a path in which `%`, `?` and `#` have no special meaning.
pub fn escape_literal_path(path: &[u8]) -> String {
    let mut escaped = String::with_capacity(path.len());
    for &c in path {
        if is_plain_in_path(c) {
            escaped.push(c.into());
        } else {
            escaped.push_str(percent_encode_byte(c));
        }
    }
    escaped
}

fn is_plain_in_path(c: u8) -> bool {
    c.is_ascii_alphanumeric() || b"-_.~$&+,/:;=@".contains(&c)
}

fn check_host(host: &str) -> Result<(), String> {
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
        None => check_escapes(host),
    }
}

fn check_escapes(text: &str) -> Result<(), String> {
    for (start, _) in text.match_indices('%') {
        let escape = &text[start..text.floor_char_boundary(start + 3)];
        if escape.len() < 3 || !escape[1..].bytes().all(|c| c.is_ascii_hexdigit()) {
            return Err(format!("invalid URL escape {}", Quoted(escape)));
        }
    }
    Ok(())
}
