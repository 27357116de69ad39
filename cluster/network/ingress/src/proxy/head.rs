//! Validates request headers, and selects the headers to forward to pods and clients.

use bytes::Bytes;
use http::header::{self, HeaderMap, HeaderName, HeaderValue};
use http::request::Parts;
use http::uri::{Authority, PathAndQuery};
use http::{Extensions, Method, Request, Uri, Version};
use hyper::body::Body;
use rt::net::Range;
use std::net::{IpAddr, SocketAddr};

/// Hop-by-hop headers. `Trailer` is not one: it announces the fields that follow the body.
const HOP_BY_HOP: [HeaderName; 6] = [
    header::CONNECTION,
    header::PROXY_AUTHENTICATE,
    header::PROXY_AUTHORIZATION,
    header::TE,
    header::TRANSFER_ENCODING,
    header::UPGRADE,
];
/// More such headers, for which the `http` crate has no constants.
const EXTRA_HOP_BY_HOP: [&str; 3] = ["http2-settings", "keep-alive", "proxy-connection"];

const REQUEST_ID: HeaderName = HeaderName::from_static("x-request-id");
/// Headers that describe the client to pods. A client's own are removed, because they could be forged.
const FORWARDED: [&str; 8] = [
    "forwarded",
    "x-forwarded-for",
    "x-forwarded-host",
    "x-forwarded-port",
    "x-forwarded-proto",
    "x-forwarded-scheme",
    "x-real-ip",
    "x-scheme",
];
/// Headers with which a proxy describes the original request. Only those of trusted proxies are kept.
const OF_PROXIES: [&str; 7] = [
    "x-forwarded-method",
    "x-forwarded-prefix",
    "x-forwarded-server",
    "x-forwarded-ssl",
    "x-forwarded-tls-client-cert",
    "x-forwarded-tls-client-cert-info",
    "x-forwarded-uri",
];

/// The origin of a request.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Origin {
    pub(crate) client: IpAddr,
    /// The port to which the client connected.
    pub(crate) port: u16,
    /// True if the client used TLS.
    pub(crate) secured: bool,
    /// True if the request's forwarded headers are those of a trusted proxy.
    pub(crate) is_forwarded: bool,
}

impl Origin {
    /// Applies the forwarded headers of a request if the peer is among `proxies`.
    pub(crate) fn behind(self, proxies: &[Range], headers: &HeaderMap) -> Self {
        let is_proxy = |ip| proxies.iter().any(|range| range.contains(ip));
        if !is_proxy(self.client) {
            return self;
        }
        // Each proxy appends its peer. Entries before the last untrusted address could be forged by that client.
        let lines = headers.get_all("x-forwarded-for").iter().rev();
        let mut client = self.client;
        for hop in lines.flat_map(|line| line.as_bytes().rsplit(|byte| *byte == b',')) {
            let hop = str::from_utf8(hop).unwrap_or_default().trim();
            match hop.parse().or_else(|_| hop.parse::<SocketAddr>().map(|with_port| with_port.ip())) {
                Ok(ip) if is_proxy(client) => client = IpAddr::to_canonical(&ip),
                Ok(_) | Err(_) => break,
            }
        }
        let scheme = first_in(headers, "x-forwarded-proto");
        let secured =
            scheme.map_or(self.secured, |it| it.eq_ignore_ascii_case("https") || it.eq_ignore_ascii_case("wss"));
        let port = first_in(headers, "x-forwarded-port").and_then(|port| port.parse().ok());
        let port = port.or(scheme.map(|_| if secured { 443 } else { 80 })).unwrap_or(self.port);
        Self { client, port, secured, is_forwarded: true }
    }
}

/// The host that a request is for.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Host {
    /// As the client sent it, with its port; empty if it sent none.
    pub(crate) sent: String,
    /// In lower case, without a port or a trailing dot.
    pub(crate) name: String,
}

/// Returns the host of a request.
///
/// # Errors
/// Returns the reason to reject a request that another server might interpret differently.
pub(crate) fn host(head: &Parts) -> Result<Host, &'static str> {
    let mut lines = head.headers.get_all(header::HOST).iter();
    let line = lines.next().map(HeaderValue::as_bytes);
    if lines.next().is_some() {
        return Err("the request has more than one Host header");
    }
    let encodings = head.headers.get_all(header::TRANSFER_ENCODING).iter();
    if encodings.into_iter().any(|encoding| !encoding.as_bytes().eq_ignore_ascii_case(b"chunked")) {
        return Err("the request has a transfer encoding other than chunked");
    }
    let sent = match (head.uri.authority(), line) {
        (Some(authority), Some(line))
            if head.version == Version::HTTP_2 && !line.eq_ignore_ascii_case(authority.as_str().as_bytes()) =>
        {
            return Err("the request has two different hosts");
        }
        // The host in the request line takes precedence (RFC 9112, section 3.2.2).
        (Some(authority), _) => authority.as_str(),
        (None, Some(line)) => std::str::from_utf8(line).map_err(|_| "the request has an invalid Host header")?,
        (None, None) if head.version == Version::HTTP_11 => return Err("the request has no Host header"),
        (None, None) => "",
    };
    if sent.is_empty() {
        return Ok(Host { sent: String::new(), name: String::new() });
    }
    let is_host = |byte: u8| byte.is_ascii_alphanumeric() || b"-._:[]".contains(&byte);
    match sent.parse::<Authority>() {
        Ok(authority) if sent.bytes().all(is_host) && !authority.host().is_empty() => {
            let name = authority.host().trim_end_matches('.').to_ascii_lowercase();
            Ok(Host { sent: sent.to_owned(), name })
        }
        Ok(_) | Err(_) => Err("the request has an invalid Host header"),
    }
}

/// Returns the protocol to which a client wants to upgrade its connection. HTTP/2 is excluded: it would let requests
/// reach a pod without passing the rules.
pub(crate) fn upgrade(head: &Parts) -> Option<HeaderValue> {
    let wanted = head.headers.get(header::UPGRADE).filter(|_| head.version == Version::HTTP_11)?;
    let is_http = wanted.as_bytes().get(..2).is_some_and(|begin| begin.eq_ignore_ascii_case(b"h2"))
        || wanted.as_bytes().contains(&b',');
    (!is_http && names_in(&head.headers, &header::CONNECTION).any(|name| name.eq_ignore_ascii_case("upgrade")))
        .then(|| wanted.clone())
}

/// The head of a request to a pod, which is reused for every attempt.
pub(crate) struct Outgoing {
    method: Method,
    uri: Uri,
    headers: HeaderMap,
    /// Holds the letter case of the client's header names.
    extensions: Extensions,
}

impl Outgoing {
    /// Prepares a request for a pod. `path` replaces the client's, and `id` is for requests that have none.
    ///
    /// # Errors
    /// If `path` is invalid.
    pub(crate) fn new(
        head: &Parts,
        host: &Host,
        origin: Origin,
        path: Option<&str>,
        body: &impl Body<Data = Bytes>,
        id: &str,
    ) -> Result<Self, http::Error> {
        let sent = head.uri.path_and_query().map_or("/", PathAndQuery::as_str);
        let uri = match path {
            Some(path) => crate::table::with_query(path, head.uri.query()).parse()?,
            None => sent.parse()?,
        };
        let mut headers = end_to_end(&head.headers);
        let names: Vec<HeaderName> = headers.keys().cloned().collect();
        for name in names {
            // Servers that read headers as variables do not distinguish `-` from `_`.
            let plain = name.as_str().replace('_', "-");
            if FORWARDED.contains(&&*plain) || (!origin.is_forwarded && OF_PROXIES.contains(&&*plain)) {
                headers.remove(name);
            }
        }
        let value = |text: &str| HeaderValue::from_str(text);
        let scheme = if origin.secured { "https" } else { "http" };
        headers.insert(header::HOST, value(&host.sent)?);
        headers.insert("x-forwarded-for", value(&origin.client.to_string())?);
        headers.insert("x-real-ip", value(&origin.client.to_string())?);
        let forwarded_host = first_in(&head.headers, "x-forwarded-host").filter(|_| origin.is_forwarded);
        headers.insert("x-forwarded-host", value(forwarded_host.unwrap_or(&host.sent))?);
        headers.insert("x-forwarded-port", value(&origin.port.to_string())?);
        headers.insert("x-forwarded-proto", HeaderValue::from_static(scheme));
        headers.insert("x-forwarded-scheme", HeaderValue::from_static(scheme));
        if !headers.contains_key(REQUEST_ID) {
            headers.insert(REQUEST_ID, value(id)?);
        }
        join_cookies(&mut headers)?;
        // `Expect` is handled here: the client gets 100 Continue as soon as a pod reads the body.
        headers.remove(header::EXPECT);
        frame(&mut headers, &head.method, body);
        if names_in(&head.headers, &header::TE).any(|name| name.eq_ignore_ascii_case("trailers")) {
            headers.insert(header::TE, HeaderValue::from_static("trailers"));
            headers.insert(header::CONNECTION, HeaderValue::from_static("te"));
        }
        if let Some(upgrade) = upgrade(head) {
            headers.insert(header::UPGRADE, upgrade);
            headers.insert(header::CONNECTION, HeaderValue::from_static("Upgrade"));
        }
        Ok(Self { method: head.method.clone(), uri, headers, extensions: head.extensions.clone() })
    }

    /// Converts the request to HTTP/2, in which the URI has the host.
    pub(crate) fn into_http2(mut self, secured: bool) -> Result<Self, http::Error> {
        let host = self.headers.remove(header::HOST).filter(|host| !host.is_empty());
        let uri = Uri::builder().scheme(if secured { "https" } else { "http" }).path_and_query(self.uri.to_string());
        self.uri = uri.authority(host.as_ref().map_or(b"localhost".as_slice(), HeaderValue::as_bytes)).build()?;
        self.headers.remove(header::CONNECTION);
        self.headers.remove(header::TRANSFER_ENCODING);
        Ok(self)
    }

    pub(crate) fn request<B>(&self, body: B) -> Request<B> {
        let mut request = Request::new(body);
        *request.method_mut() = self.method.clone();
        *request.uri_mut() = self.uri.clone();
        *request.headers_mut() = self.headers.clone();
        *request.extensions_mut() = self.extensions.clone();
        request
    }

    /// Returns whether the request may be retried although a pod might have acted on it: by its method (RFC 9110,
    /// section 9.2.2), or because it has an idempotency key.
    pub(crate) fn is_idempotent(&self) -> bool {
        self.method.is_idempotent() || self.headers.contains_key("idempotency-key")
    }
}

/// Sets exactly one framing header for the body's length.
fn frame(headers: &mut HeaderMap, method: &Method, body: &impl Body<Data = Bytes>) {
    headers.remove(header::CONTENT_LENGTH);
    match body.size_hint().exact() {
        _ if body.is_end_stream() => {
            if [Method::POST, Method::PUT, Method::PATCH].contains(method) {
                headers.insert(header::CONTENT_LENGTH, HeaderValue::from(0));
            }
        }
        Some(length) => drop(headers.insert(header::CONTENT_LENGTH, HeaderValue::from(length))),
        None => drop(headers.insert(header::TRANSFER_ENCODING, HeaderValue::from_static("chunked"))),
    }
}

/// Joins cookies, which HTTP/2 clients send one by one (RFC 9113, section 8.2.3).
fn join_cookies(headers: &mut HeaderMap) -> Result<(), http::Error> {
    let cookies: Vec<&[u8]> = headers.get_all(header::COOKIE).iter().map(HeaderValue::as_bytes).collect();
    if cookies.len() > 1 {
        let joined = HeaderValue::from_bytes(&cookies.join(&b"; "[..]))?;
        headers.insert(header::COOKIE, joined);
    }
    Ok(())
}

/// Returns the headers that are not hop-by-hop.
pub(crate) fn end_to_end(headers: &HeaderMap) -> HeaderMap {
    let mut passed = headers.clone();
    let named = names_in(headers, &header::CONNECTION);
    named.chain(EXTRA_HOP_BY_HOP).for_each(|name| drop(passed.remove(name)));
    HOP_BY_HOP.iter().for_each(|name| drop(passed.remove(name)));
    if headers.contains_key(header::TRANSFER_ENCODING) {
        // It would conflict with chunked encoding (RFC 9112, section 6.3).
        passed.remove(header::CONTENT_LENGTH);
    }
    passed
}

fn first_in<'a>(headers: &'a HeaderMap, name: &str) -> Option<&'a str> {
    headers.get(name)?.to_str().ok()?.split(',').next().map(str::trim)
}

/// Returns the members of a header that is a list.
fn names_in<'a>(headers: &'a HeaderMap, name: &HeaderName) -> impl Iterator<Item = &'a str> {
    let lines = headers.get_all(name).iter().filter_map(|value| value.to_str().ok());
    lines.flat_map(|line| line.split(',')).map(str::trim)
}
