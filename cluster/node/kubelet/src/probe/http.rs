//! HTTP requests of probes and hooks.
//!
//! Only the status of a response counts. Kubernetes differs if the body breaks off or stalls: it discards that result.

use super::check::{dial_error, join, port};
use api::core::v1::{Container, HTTPGetAction};
use api::go::url::{Url, escape_literal_path, resolve, split_port};
use http::header::{ACCEPT, AUTHORIZATION, CONNECTION, CONTENT_LENGTH, HOST, LOCATION, TRANSFER_ENCODING, USER_AGENT};
use http::{HeaderMap, HeaderName, HeaderValue, Request};
use percent_encoding::{AsciiSet, CONTROLS, utf8_percent_encode};
use rt::http::Response;
use rt::net::TcpStream;
use rt::time::{Instant, timeout};
use rt::tls::ClientTls;
use std::io;
use std::net::IpAddr;
use std::time::Duration;

/// Bytes of a body that are read, as in Kubernetes.
const MAX_BODY_BYTES: usize = 10 * 1024;
/// Number of redirects at which a request fails, as in Kubernetes.
const MAX_REDIRECTS: usize = 10;
/// Characters that a query cannot contain. Go sends them as they are, although a space breaks the request.
const NOT_IN_QUERY: &AsciiSet = &CONTROLS.add(b' ').add(b'"').add(b'<').add(b'>');

/// A GET request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Get {
    secure: bool,
    host: String,
    port: u16,
    /// The escaped path and query.
    target: String,
    headers: HeaderMap,
}

impl Get {
    /// Returns the request of an action, to a container of a pod at `ip`. `agent` is the default `User-Agent`.
    ///
    /// # Errors
    /// Fails if the container has no such port, or a header is invalid.
    pub(super) fn new(action: &HTTPGetAction, container: &Container, ip: IpAddr, agent: &str) -> Result<Get, String> {
        let port = port(&action.port, container)?;
        let host = action.host.clone().filter(|host| !host.is_empty()).unwrap_or_else(|| ip.to_string());
        let path = action.path.as_deref().unwrap_or_default();
        let target = match Url::parse(path) {
            Ok(url) => target(&url.path, &url.query),
            Err(_) => target(&escape_literal_path(path.as_bytes()), ""),
        };
        let secure = action.scheme.as_deref().is_some_and(|scheme| scheme.eq_ignore_ascii_case("https"));
        let headers = headers(action, &join(&host, port), agent)?;
        Ok(Get { secure, host, port, target, headers })
    }

    /// Returns the same request without TLS and without credentials; `None` if it does not use TLS.
    pub(super) fn without_tls(&self) -> Option<Get> {
        let mut plain = Get { secure: false, ..self.clone() };
        plain.headers.remove(AUTHORIZATION);
        self.secure.then_some(plain)
    }

    /// Sends the request, and follows redirects on the same host. Returns the status and body of the last response.
    ///
    /// # Errors
    /// Fails if there is no valid response within `limit`, or there are too many redirects.
    pub(super) async fn send(&self, limit: Duration) -> Result<(u16, Vec<u8>), String> {
        const TIMED_OUT: &str = "context deadline exceeded (Client.Timeout exceeded while awaiting headers)";
        let began = Instant::now();
        let response = timeout(limit, self.follow()).await.unwrap_or_else(|_| Err(TIMED_OUT.to_owned()));
        let response = response.map_err(|error| format!("Get \"{}\": {error}", self.url()))?;
        let status = response.status().as_u16();
        // A server whose body is not read sees a connection reset, and logs it at every probe.
        let body = timeout(limit.saturating_sub(began.elapsed()), response.body(MAX_BODY_BYTES)).await;
        Ok((status, body.ok().and_then(Result::ok).unwrap_or_default()))
    }

    fn url(&self) -> String {
        format!("{}://{}{}", if self.secure { "https" } else { "http" }, join(&self.host, self.port), self.target)
    }

    async fn follow(&self) -> Result<Response, String> {
        let mut next = self.clone();
        for _ in 0..MAX_REDIRECTS {
            let address = join(&next.host, next.port);
            let response = next.send_once(&address).await.map_err(|error| dial_error(&address, &error))?;
            let is_redirect = matches!(response.status().as_u16(), 301 | 302 | 303 | 307 | 308);
            let location = response.headers().get(LOCATION).filter(|location| is_redirect && !location.is_empty());
            let Some(location) = location else { return Ok(response) };
            let location = String::from_utf8_lossy(location.as_bytes());
            let url = Url::parse(&location)
                .map_err(|error| format!("failed to parse Location header {location:?}: {error}"))?;
            let Some(redirected) = next.redirected(&url) else { return Ok(response) };
            next = redirected;
        }
        Err(format!("stopped after {MAX_REDIRECTS} redirects"))
    }

    async fn send_once(&self, address: &str) -> io::Result<Response> {
        let mut request = Request::get(&self.target).body(()).map_err(io::Error::other)?;
        request.headers_mut().clone_from(&self.headers);
        let stream = if self.secure {
            TcpStream::connect_secured(address, &ClientTls::without_verification()?).await?
        } else {
            TcpStream::connect(address).await?
        };
        rt::http::send(Box::new(stream), request).await
    }

    /// Returns the request that follows a redirect (RFC 3986, 5.2); `None` if it leads to another host or protocol.
    fn redirected(&self, to: &Url) -> Option<Get> {
        let mut next = self.clone();
        let mut base = self.target.as_str();
        if !to.scheme.is_empty() || !to.host.is_empty() {
            let (hostname, port) = split_port(&to.host);
            next.secure = match to.scheme.as_str() {
                _ if !hostname.eq_ignore_ascii_case(&self.host) => return None,
                "" => self.secure,
                "http" => false,
                "https" => true,
                _ => return None,
            };
            let default_port = if next.secure { 443 } else { 80 };
            next.port = if port.is_empty() { default_port } else { port.parse().ok()? };
            // A `Host` that the probe sets itself stays unless the URL is absolute, as in Go.
            let host = next.headers.get_mut(HOST)?;
            if !to.scheme.is_empty() || *host == join(&self.host, self.port) {
                *host = to.host.parse().ok()?;
            }
            base = "/";
        }
        let (path, query) = base.split_once('?').unwrap_or((base, ""));
        let query = if to.path.is_empty() && to.query.is_empty() { query } else { &to.query };
        next.target = target(&resolve(path, &to.path), query);
        Some(next)
    }
}

/// Joins an escaped path and a query to the target of a request.
fn target(path: &str, query: &str) -> String {
    let separator = if query.is_empty() { "" } else { "?" };
    format!("/{}{separator}{}", path.strip_prefix('/').unwrap_or(path), utf8_percent_encode(query, NOT_IN_QUERY))
}

/// Returns the headers of an action with their defaults. An empty `User-Agent` or `Accept` removes that header.
fn headers(action: &HTTPGetAction, address: &str, agent: &str) -> Result<HeaderMap, String> {
    let given = || action.http_headers.iter().flatten().map(|header| (header.name.as_str(), header.value.as_str()));
    let first = |name: HeaderName| given().find(|(its, _)| name == *its).map(|(_, value)| value);
    let standard = [
        ("Host", first(HOST).filter(|host| !host.is_empty()).unwrap_or(address)),
        ("User-Agent", first(USER_AGENT).unwrap_or(agent)),
        ("Accept", if first(ACCEPT).is_none() { "*/*" } else { "" }),
    ];
    let others = given().filter(|(name, value)| {
        let is_reserved = [HOST, USER_AGENT, CONTENT_LENGTH, TRANSFER_ENCODING].iter().any(|it| it == name);
        !(is_reserved || (ACCEPT == *name && value.is_empty()))
    });
    let close = (first(CONNECTION) != Some("close")).then_some(("Connection", "close"));
    let mut headers = HeaderMap::new();
    for (name, value) in standard.into_iter().filter(|(_, value)| !value.is_empty()).chain(others).chain(close) {
        // The message omits the value, which may be a secret.
        let value = HeaderValue::from_str(value).map_err(|_| format!("invalid header field value for {name:?}"))?;
        let name = HeaderName::try_from(name).map_err(|_| format!("invalid header field name {name:?}"))?;
        headers.try_append(name, value).map_err(|_| "too many headers")?;
    }
    Ok(headers)
}

#[cfg(test)]
mod tests;
