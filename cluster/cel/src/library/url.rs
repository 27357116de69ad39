//! Kubernetes' functions of URLs. A URL is absolute or an absolute path. It is split as Go does it, which unlike a
//! browser normalises nothing but the scheme.

use api::go::url::{escaped_path, split_port};
use std::collections::BTreeMap;

use super::{Args, Function};
use crate::cost::Cost::{Rewrite, Unit};
use crate::meter::Outcome;
use crate::value::{Entries, Foreign, Value, no_overload};

pub(super) const FUNCTIONS: &[Function] = &[
    Function("url(string) URL", Rewrite, |a| {
        let url = Url::parse(a.text(0)?)
            .map_err(|error| format!("URL parse error during conversion from string: {error}"))?;
        Ok(Foreign::Url(url).into())
    }),
    Function("isURL(string) bool", Unit, |a| {
        a.meter.allocate(a.text(0)?.len())?;
        Ok(Url::parse(a.text(0)?).is_ok().into())
    }),
    Function("URL:getScheme() string", Unit, |a| a.string(&url(a)?.scheme)),
    Function("URL:getHost() string", Unit, |a| a.string(&url(a)?.host)),
    Function("URL:getHostname() string", Unit, |a| a.string(split_port(&url(a)?.host).0)),
    Function("URL:getPort() string", Unit, |a| a.string(split_port(&url(a)?.host).1)),
    Function("URL:getEscapedPath() string", Unit, |a| a.string(&url(a)?.escaped_path)),
    Function("URL:getQuery() {string [string]}", Unit, query),
];

#[derive(Debug, Default, PartialEq)]
pub(crate) struct Url {
    scheme: String,
    /// The user, or all that follows the scheme of a URL without slashes, such as `mailto:`.
    user: String,
    host: String,
    escaped_path: String,
    query: String,
    fragment: String,
}

impl Url {
    pub(super) fn parse(text: &str) -> Result<Self, String> {
        Self::split(text).map_err(|problem| format!("parse {text:?}: {problem}"))
    }

    pub(crate) fn bytes(&self) -> usize {
        [&self.scheme, &self.user, &self.host, &self.escaped_path, &self.query, &self.fragment]
            .map(String::len)
            .iter()
            .sum()
    }

    fn split(text: &str) -> Result<Self, String> {
        if text.contains(|c: char| c.is_ascii_control()) {
            return Err("net/url: invalid control character in URL".into());
        }
        let is_scheme = |scheme: &str| {
            scheme.starts_with(|c: char| c.is_ascii_alphabetic()) && scheme.bytes().all(|c| is_among(c, b"+-."))
        };
        let (scheme, rest) = match text.split_once(':') {
            _ if text.is_empty() => return Err("empty url".into()),
            Some(("", _)) => return Err("missing protocol scheme".into()),
            Some((scheme, rest)) if is_scheme(scheme) => (scheme, rest),
            _ if text.starts_with('/') || text == "*" => ("", text),
            _ => return Err("invalid URI for request".into()),
        };
        // Upstream checks the text as the target of a request, which has no fragment, before it parses it as a URL.
        if let Some(after) = rest.strip_prefix("//").filter(|_| !scheme.is_empty())
            && after.split(['/', '?']).next().is_some_and(|authority| authority.contains('#'))
        {
            return Err(r##"invalid character "#" in host name"##.into());
        }
        let (rest, fragment) = rest.split_once('#').unwrap_or((rest, ""));
        let (mut path, query) = rest.split_once('?').unwrap_or((rest, ""));
        let scheme = scheme.to_ascii_lowercase();
        let mut url = Self { scheme, query: query.into(), fragment: fragment.into(), ..Self::default() };
        if !url.scheme.is_empty() && !path.starts_with('/') {
            return Ok(Self { user: path.into(), ..url });
        }
        if let Some(after) = path.strip_prefix("//").filter(|after| !url.scheme.is_empty() || !after.starts_with('/')) {
            let authority;
            (authority, path) = after.split_at(after.find('/').unwrap_or(after.len()));
            let (user, host) = authority.rsplit_once('@').unwrap_or(("", authority));
            (url.user, url.host) = (user.into(), parse_host(host)?);
            if !user.bytes().all(|c| is_among(c, b"-._:~!$&'()*+,;=%@")) {
                return Err("net/url: invalid userinfo".into());
            }
        }
        unescape(path)?;
        url.escaped_path = escaped_path(path);
        Ok(url)
    }
}

fn url<'c>(args: &Args<'c, '_>) -> Outcome<&'c Url> {
    if let Foreign::Url(url) = args.foreign(0)? { Ok(url) } else { Err(no_overload()) }
}

fn is_among(c: u8, punctuation: &[u8]) -> bool {
    c.is_ascii_alphanumeric() || punctuation.contains(&c)
}

fn parse_host(host: &str) -> Result<String, String> {
    let port = match host.strip_prefix('[') {
        Some(bracketed) => bracketed.rsplit_once(']').ok_or("missing ']' in host")?.1,
        None => host.rfind(':').map_or("", |colon| &host[colon..]),
    };
    if !port.is_empty() && !port.strip_prefix(':').is_some_and(|digits| digits.bytes().all(|c| c.is_ascii_digit())) {
        return Err(format!("invalid port {port:?} after host"));
    }
    if let Some(c) = host.bytes().find(|c| c.is_ascii() && !is_among(*c, b"-_.~!$&'()*+,;=:[]<>\"%")) {
        return Err(format!("invalid character {:?} in host name", char::from(c).to_string()));
    }
    Ok(String::from_utf8_lossy(&unescape(host)?).into_owned())
}

fn unescape(text: &str) -> Result<Vec<u8>, String> {
    let mut parts = text.split('%');
    let mut bytes = parts.next().unwrap_or_default().as_bytes().to_vec();
    for part in parts {
        let (digits, rest) = part.split_at(part.ceil_char_boundary(2));
        let byte = u8::from_str_radix(digits, 16).ok().filter(|_| digits.len() == 2 && !digits.starts_with('+'));
        bytes.push(byte.ok_or_else(|| format!("invalid URL escape {:?}", format!("%{digits}")))?);
        bytes.extend_from_slice(rest.as_bytes());
    }
    Ok(bytes)
}

/// Skips parameters that are malformed, as upstream.
fn query<'a>(args: &Args<'_, 'a>) -> Outcome<Value<'a>> {
    let query = &url(args)?.query;
    args.meter.allocate(query.len())?;
    let decode = |text: &str| Some(String::from_utf8_lossy(&unescape(&text.replace('+', " ")).ok()?).into_owned());
    let mut parameters = BTreeMap::<String, Vec<String>>::new();
    for parameter in query.split('&').filter(|parameter| !parameter.is_empty() && !parameter.contains(';')) {
        args.meter.allocate_items(1)?;
        let (name, value) = parameter.split_once('=').unwrap_or((parameter, ""));
        if let Some((name, value)) = decode(name).zip(decode(value)) {
            parameters.entry(name).or_default().push(value);
        }
    }
    let mut entries = Entries::default();
    for (name, values) in parameters {
        entries.insert(name.into(), args.strings(&mut values.iter().map(String::as_str))?, args.meter)?;
    }
    entries.build().map(Value::Map)
}
