//! Parses the addresses in `--server`, `--address` and `--join`.

use crate::server::membership::Named;
use crate::server::process::ServerAddress;
use std::net::{IpAddr, SocketAddr};

/// Parses `NAME=HOST:PORT,HOST:PORT`.
pub fn named(text: &str) -> Result<Named, String> {
    let parts = text.split_once('=').filter(|(name, _)| !name.is_empty());
    let parsed = parts.and_then(|(name, addresses)| Some((name.to_owned(), pair(addresses)?)));
    let form = || format!("server {text} is not of the form NAME=HOST:PORT,HOST:PORT");
    parsed.map(|(name, ServerAddress { peer, api })| Named { name, peer, api }).ok_or_else(form)
}

/// Parses `HOST` or `HOST:PORT,HOST:PORT`.
pub fn own(text: &str) -> Result<ServerAddress, String> {
    let form = || format!("address {text} is not of the form HOST or HOST:PORT,HOST:PORT");
    let own = pair(text).or_else(|| host(text)).ok_or_else(form)?;
    let is_wildcard = |text: &str| text.parse().is_ok_and(|at: SocketAddr| at.ip().is_unspecified() || at.port() == 0);
    if is_wildcard(&own.peer) || is_wildcard(&own.api) {
        return Err(format!(
            "others cannot connect to {text}; to listen on all addresses, use --listen and --listen-peer"
        ));
    }
    Ok(own)
}

/// Parses the URL of an API server into `HOST:PORT`. The scheme and the port may be left out.
pub fn url(text: &str) -> Result<String, String> {
    let rest = text.strip_prefix("https://").unwrap_or(text).trim_end_matches('/');
    let parsed = host(rest).map(|server| server.api).or_else(|| address(rest).ok().filter(|_| !rest.contains('/')));
    parsed.ok_or_else(|| format!("{text} is not of the form https://HOST:PORT"))
}

/// Checks that a string has the form `HOST:PORT`.
pub fn address(text: &str) -> Result<String, String> {
    let form = || format!("{text} is not of the form HOST:PORT");
    let (host, port) = text.rsplit_once(':').ok_or_else(form)?;
    if host.is_empty() || host.contains(',') || port.parse::<u16>().is_err() {
        return Err(form());
    }
    Ok(text.to_owned())
}

fn pair(text: &str) -> Option<ServerAddress> {
    let (peer, api) = text.split_once(',')?;
    Some(ServerAddress { peer: address(peer).ok()?, api: address(api).ok()? })
}

fn host(text: &str) -> Option<ServerAddress> {
    let host = text.trim_start_matches('[').trim_end_matches(']');
    let is_name = !host.is_empty() && host.chars().all(|c| c.is_ascii_alphanumeric() || ".-_".contains(c));
    (is_name || host.parse::<IpAddr>().is_ok()).then(|| ServerAddress::of_host(host))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_url_needs_only_its_host() {
        let parsed = ["https://a:1/", "a:1", "https://a", "https://[::1]", "[::1]:1"].map(|text| url(text).unwrap());
        assert_eq!(parsed, ["a:1", "a:1", "a:6443", "[::1]:6443", "[::1]:1"]);
        assert!(["http://a:1", "https://a:1/path", "https://", "a:port"].iter().all(|text| url(text).is_err()));
    }

    #[test]
    fn an_address_must_be_connectable() {
        assert_eq!(own("fd00::1").unwrap(), own("[fd00::1]:2380,[fd00::1]:6443").unwrap());
        assert!(["a:1", "a,b", "", "0.0.0.0", "a:1,127.0.0.1:0"].iter().all(|text| own(text).is_err()));
    }
}
