//! Single HTTP requests with a body, each on a connection of its own.

use crate::Error;
use bytes::Bytes;
use http::{Method, Uri, header};
use http_body_util::{BodyExt, Full, Limited};
use rt::net::TcpStream;
use rt::time::timeout;
use rt::tls::{ClientTls, SYSTEM_AUTHORITIES};
use std::fmt;
use std::str::FromStr;
use std::time::Duration;

/// Maximum size of a response. A page of instances has up to about 4 MB.
const MAX_BYTES: usize = 16 << 20;

/// Identifies our requests in CloudTrail.
const USER_AGENT: &str = concat!("seaworthy/", env!("CARGO_PKG_VERSION"));

pub(super) type Response = http::Response<Bytes>;

/// A URL without a path, such as `http://127.0.0.1:5000`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Endpoint {
    pub(super) secure: bool,
    host: String,
    /// `None` for the default of the scheme, which signatures omit.
    port: Option<u16>,
}

impl Endpoint {
    pub(super) fn regional(prefix: &str, region: &str) -> Self {
        Self { secure: true, host: format!("{prefix}.{region}.{}", domain(region)), port: None }
    }

    fn authority(&self) -> String {
        self.port.map_or_else(|| self.host.clone(), |port| format!("{}:{port}", self.host))
    }
}

/// Returns the domain of a region's partition.
pub(super) fn domain(region: &str) -> &'static str {
    match region.split('-').next() {
        Some("cn") => "amazonaws.com.cn",
        Some("eusc") => "amazonaws.eu",
        _ => "amazonaws.com",
    }
}

fn default_port(secure: bool) -> u16 {
    if secure { 443 } else { 80 }
}

impl FromStr for Endpoint {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let endpoint = text.parse::<Uri>().ok().and_then(|uri| {
            let host = uri.host().filter(|host| !host.is_empty())?.to_owned();
            Some(Self { secure: uri.scheme_str()? == "https", host, port: uri.port_u16() })
        });
        // Any other scheme or part of a URL makes the texts differ.
        let endpoint = endpoint.filter(|endpoint| endpoint.to_string() == text.trim_end_matches('/'));
        let endpoint = endpoint.ok_or_else(|| format!("{text} is not of the form http[s]://HOST[:PORT]"))?;
        Ok(Self { port: endpoint.port.filter(|port| *port != default_port(endpoint.secure)), ..endpoint })
    }
}

impl fmt::Display for Endpoint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}://{}", if self.secure { "https" } else { "http" }, self.authority())
    }
}

/// A request. It has no `Debug`, because headers and bodies hold secrets.
#[derive(Clone)]
pub(super) struct Request {
    pub(super) endpoint: Endpoint,
    pub(super) method: Method,
    /// The encoded path and query.
    pub(super) target: String,
    pub(super) headers: Vec<(&'static str, String)>,
    pub(super) body: Bytes,
}

impl Request {
    pub(super) fn new(endpoint: Endpoint, method: Method, target: &str) -> Self {
        Self { endpoint, method, target: target.to_owned(), headers: Vec::new(), body: Bytes::new() }
    }

    pub(super) fn header(mut self, name: &'static str, value: impl Into<String>) -> Self {
        self.headers.push((name, value.into()));
        self
    }

    pub(super) fn body(self, body: impl Into<Bytes>) -> Self {
        Self { body: body.into(), ..self }
    }

    /// Sends the request once, and reads the whole response within `limit`. Redirects are not followed.
    pub(super) async fn send(&self, tls: &ClientTls, limit: Duration) -> Result<Response, String> {
        let response = timeout(limit, Box::pin(self.exchange(tls))).await.unwrap_or_else(|elapsed| Err(elapsed.into()));
        response.map_err(|error| format!("{}: {error}", self.endpoint))
    }

    async fn exchange(&self, tls: &ClientTls) -> Result<Response, Box<dyn std::error::Error + Send + Sync>> {
        let mut request = http::Request::builder().method(&self.method).uri(&self.target);
        request = request.header(header::HOST, self.endpoint.authority()).header(header::USER_AGENT, USER_AGENT);
        if matches!(self.method, Method::PUT | Method::POST) {
            // hyper omits a length of zero, and S3 requires it.
            request = request.header(header::CONTENT_LENGTH, self.body.len());
        }
        let request = self.headers.iter().fold(request, |request, (name, value)| request.header(*name, value));
        let request = request.body(Full::new(self.body.clone()))?;

        let Endpoint { secure, host, port } = &self.endpoint;
        let address = format!("{host}:{}", port.unwrap_or(default_port(*secure)));
        let stream =
            if *secure { TcpStream::connect_secured(&address, tls).await } else { TcpStream::connect(&address).await }?;
        let (mut sender, _connection) = rt::http::handshake("aws-connection", stream).await?;
        let (head, body) = sender.send_request(request).await?.into_parts();
        Ok(Response::from_parts(head, Limited::new(body, MAX_BYTES).collect().await?.to_bytes()))
    }
}

/// Returns TLS settings that trust the authorities of this machine.
pub(super) async fn system_tls() -> Result<ClientTls, Error> {
    for path in SYSTEM_AUTHORITIES {
        if let Ok(pem) = rt::fs::read(path, MAX_BYTES).await
            && let Ok(tls) = ClientTls::for_others(&String::from_utf8_lossy(&pem))
        {
            return Ok(tls);
        }
    }
    let message = "this machine has no list of trusted authorities; install the package ca-certificates";
    Err(Error::new("connecting to AWS", "NoAuthorities", message, None))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_endpoint_is_a_scheme_a_host_and_a_port() {
        let parse = |text: &str| text.parse::<Endpoint>().ok().map(|endpoint| endpoint.to_string());
        assert_eq!(parse("http://[::1]:5000/").unwrap(), "http://[::1]:5000");
        assert_eq!(parse("https://a.example:443").unwrap(), "https://a.example");
        for wrong in ["", "a:80", "ftp://a", "http://", "http://a/b", "http://a?b", "http://u@a", "http://a:99999"] {
            assert_eq!(parse(wrong), None, "{wrong}");
        }
    }

    #[test]
    fn regional_endpoints_are_those_of_botocore() {
        assert_eq!(
            ["us-gov-west-1", "cn-north-1", "eusc-de-east-1"].map(|region| Endpoint::regional("ec2", region).host),
            ["ec2.us-gov-west-1.amazonaws.com", "ec2.cn-north-1.amazonaws.com.cn", "ec2.eusc-de-east-1.amazonaws.eu"]
        );
    }
}
