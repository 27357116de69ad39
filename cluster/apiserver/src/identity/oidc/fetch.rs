//! Fetches a provider's documents as Go's client does: with redirects, and through the environment's proxy.

use super::OidcConfig;
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use http::{HeaderValue, Request, StatusCode, Uri, header};
use rt::http::Response;
use rt::net::{Duplex, Range, TcpStream};
use std::net::IpAddr;

/// Maximum size of a response. Documents of large providers have a few kilobytes.
const MAX_BYTES: usize = 1 << 20;
/// Maximum number of requests for one document, including redirects, the same as Go's.
const MAX_REQUESTS: usize = 10;
/// Web application firewalls refuse requests without a user agent.
const USER_AGENT: &str = concat!("seaworthy/", env!("CARGO_PKG_VERSION"));

type Error = Box<dyn std::error::Error + Send + Sync>;

pub(super) async fn get(config: &OidcConfig, url: &str) -> Result<Vec<u8>, String> {
    follow(config, url).await.map_err(|error| error.to_string())
}

async fn follow(config: &OidcConfig, url: &str) -> Result<Vec<u8>, Error> {
    let mut uri: Uri = url.parse()?;
    for _ in 0..MAX_REQUESTS {
        let answer = request(config, &uri).await?;
        if let Some(location) = answer.headers().get(header::LOCATION).filter(|_| answer.status().is_redirection()) {
            uri = resolve(&uri, location.to_str()?).parse()?;
            continue;
        }
        if answer.status() != StatusCode::OK {
            return Err(format!("the provider answers {}", answer.status()).into());
        }
        let body = answer.body(MAX_BYTES + 1).await?;
        if body.len() > MAX_BYTES {
            return Err(format!("the response is longer than {MAX_BYTES} bytes").into());
        }
        return Ok(body);
    }
    Err("the provider redirects too often".into())
}

async fn request(config: &OidcConfig, uri: &Uri) -> Result<Response, Error> {
    let authority = uri.authority().filter(|_| uri.scheme_str() == Some("https"));
    let authority = authority.ok_or_else(|| format!("{uri} is not an https URL"))?;
    let (host, port) = (authority.host(), authority.port_u16().unwrap_or(443));
    let address = format!("{host}:{port}");
    let stream = match config.proxy.as_ref().filter(|proxy| proxy.serves(host, port)) {
        Some(proxy) => proxy.tunnel(&address).await.map_err(|error| format!("proxy {}: {error}", proxy.address))?,
        None => Box::new(TcpStream::connect(&address).await?),
    };
    let request = Request::get(uri.path_and_query().map_or("/", |path| path.as_str()))
        .header(header::HOST, authority.as_str())
        .header(header::ACCEPT, "application/json")
        .header(header::USER_AGENT, USER_AGENT)
        .body(())?;
    Ok(rt::http::send(config.tls.secure(&address, stream).await?, request).await?)
}

/// Returns the URL of a redirect's target.
fn resolve(base: &Uri, location: &str) -> String {
    let authority = base.authority().map_or("", |authority| authority.as_str());
    match location.as_bytes() {
        [b'/', b'/', ..] => format!("https:{location}"),
        [b'/', ..] => format!("https://{authority}{location}"),
        [b'?', ..] => format!("https://{authority}{}{location}", base.path()),
        _ if location.split(['/', '?']).next().is_some_and(|scheme| scheme.ends_with(':')) => location.to_owned(),
        _ => format!("https://{authority}{}{location}", base.path().trim_end_matches(|it| it != '/')),
    }
}

/// An HTTP proxy that tunnels TLS connections.
#[derive(Clone, Debug)]
pub struct HttpsProxy {
    address: String,
    /// Marked as sensitive, which keeps it out of `Debug`.
    authorization: Option<HeaderValue>,
    exceptions: String,
}

impl HttpsProxy {
    /// Parses the values of `HTTPS_PROXY` and `NO_PROXY`. Returns `None` unless the former is
    /// `[http://][USER:PASSWORD@]HOST[:PORT]`.
    pub fn parse(url: &str, exceptions: &str) -> Option<Self> {
        let uri = url.parse::<Uri>().ok().filter(|uri| uri.scheme_str().is_none_or(|scheme| scheme == "http"))?;
        let mut authorization = None;
        if let Some((user, _)) = uri.authority()?.as_str().rsplit_once('@') {
            let value = format!("Basic {}", STANDARD.encode(api::go::url::unescape(user).ok()?));
            authorization.insert(HeaderValue::try_from(value).ok()?).set_sensitive(true);
        }
        let address = format!("{}:{}", uri.host()?, uri.port_u16().unwrap_or(80));
        Some(Self { address, authorization, exceptions: exceptions.to_ascii_lowercase() })
    }

    fn serves(&self, host: &str, port: u16) -> bool {
        let host = host.trim_matches(['[', ']']).to_ascii_lowercase();
        let (ip, port) = (host.parse::<IpAddr>().ok(), format!(":{port}"));
        let covers = |entry: &str| {
            let name = entry.strip_suffix(&port).unwrap_or(entry).trim_matches(['[', ']']);
            let is_below = match ip {
                Some(ip) => name.parse::<Range>().is_ok_and(|range| range.contains(ip)),
                None => host.ends_with(&format!(".{}", name.trim_start_matches(['*', '.']))),
            };
            name == "*" || name == host || is_below
        };
        let is_local = host == "localhost" || ip.is_some_and(|ip| ip.is_loopback());
        !is_local && !self.exceptions.split(',').map(str::trim).filter(|entry| !entry.is_empty()).any(covers)
    }

    async fn tunnel(&self, to: &str) -> Result<Box<dyn Duplex>, Error> {
        let mut request =
            Request::connect(to).header(header::HOST, to).header(header::USER_AGENT, USER_AGENT).body(())?;
        request.headers_mut().extend(self.authorization.clone().map(|value| (header::PROXY_AUTHORIZATION, value)));
        let answer = rt::http::send(Box::new(TcpStream::connect(&self.address).await?), request).await?;
        if !answer.status().is_success() {
            return Err(format!("it answers {}", answer.status()).into());
        }
        Ok(answer.upgrade().await?)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_proxy_has_the_rules_of_go() {
        let proxy = HttpsProxy::parse("proxy:3128", "A.test, .b.test,c.test:444,10.0.0.0/8,").unwrap();
        for host in ["a.test", "x.a.test", "x.b.test", "10.1.2.3", "localhost", "[::1]"] {
            assert!(!proxy.serves(host, 443), "{host}");
        }
        assert!(["xa.test", "b.test", "c.test", "192.0.2.1"].iter().all(|host| proxy.serves(host, 443)));
        assert!(!proxy.serves("c.test", 444) && HttpsProxy::parse("socks5://proxy", "").is_none());
    }

    #[test]
    fn redirects_may_be_relative() {
        let targets =
            ["https://b/x", "//b/x", "/x", "x", "?q"].map(|it| resolve(&Uri::from_static("https://a/d/e"), it));
        assert_eq!(targets, ["https://b/x", "https://b/x", "https://a/x", "https://a/d/x", "https://a/d/e?q"]);
    }
}
