//! The name servers that the node itself uses, from its resolv.conf.

use std::net::{IpAddr, SocketAddr};

/// Maximum number of servers, as in glibc (`MAXNS`).
const MAX_SERVERS: usize = 3;
/// Maximum file size. Real files have a few lines.
const MAX_FILE_BYTES: usize = 64 << 10;
const PORT: u16 = 53;

/// Reads the files `paths` and returns the upstream servers; see [`choose`].
pub(crate) async fn read(paths: &[String], own: &[SocketAddr]) -> Vec<SocketAddr> {
    let mut files = Vec::new();
    for path in paths {
        match rt::fs::read(path, MAX_FILE_BYTES).await {
            Ok(bytes) => files.push(parse(&String::from_utf8_lossy(&bytes))),
            // If all files are missing, the caller logs that once.
            Err(error) => tracing::debug!(path, %error, "cannot read the node's name servers"),
        }
    }
    choose(&files, own)
}

/// Returns the servers of the first file with a non-local server, or else of the first with any server. Omits `own`,
/// the addresses of this server.
///
/// A local server, such as that of systemd-resolved, may be configured to query the cluster's DNS, and another file
/// lists its upstream servers.
fn choose(files: &[Vec<SocketAddr>], own: &[SocketAddr]) -> Vec<SocketAddr> {
    let is_local = |server: &SocketAddr| server.ip().is_loopback() || server.ip().is_unspecified();
    let others = |servers: &Vec<SocketAddr>| -> Vec<SocketAddr> {
        servers.iter().filter(|server| !own.contains(server)).copied().collect()
    };
    let files: Vec<Vec<SocketAddr>> = files.iter().map(others).filter(|servers| !servers.is_empty()).collect();
    let remote = files.iter().find(|servers| !servers.iter().all(is_local));
    let mut servers = remote.or(files.first()).cloned().unwrap_or_default();
    servers.truncate(MAX_SERVERS);
    servers
}

/// Returns the servers of a resolv.conf. Besides plain addresses it accepts `[address]:port`, as OpenBSD does.
fn parse(text: &str) -> Vec<SocketAddr> {
    let server = |line: &str| {
        let address = line.trim_start().strip_prefix("nameserver")?.strip_prefix([' ', '\t'])?;
        let address = address.split_whitespace().next()?;
        if let Some((ip, port)) = address.strip_prefix('[').and_then(|it| it.split_once("]:")) {
            return Some(SocketAddr::new(ip.parse().ok()?, port.parse().ok()?));
        }
        Some(SocketAddr::new(address.parse::<IpAddr>().ok()?, PORT))
    };
    text.lines().filter_map(server).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Checks the servers that are chosen from files, which are separated by `|`. Lines end with `;`.
    fn check(files: &str, expected: &str) {
        let files: Vec<_> = files.split('|').map(|file| parse(&file.replace(';', "\n"))).collect();
        let own = ["169.254.20.10:53".parse().unwrap()];
        let servers: Vec<String> = choose(&files, &own).iter().map(SocketAddr::to_string).collect();
        assert_eq!(servers.join(" "), expected);
    }

    #[test]
    fn reads_servers_as_the_resolver_does() {
        check(
            "# x; search a b;nameserver 10.0.0.2 # y;nameserver\tfd00::1;options ndots:2",
            "10.0.0.2:53 [fd00::1]:53",
        );
        check("nameserver [10.0.0.2]:5353;nameserver [x]:1;nameserver x;nameservers 10.0.0.3", "10.0.0.2:5353");
        check(
            "nameserver 1.0.0.1;nameserver 1.0.0.2;nameserver 1.0.0.3;nameserver 1.0.0.4",
            "1.0.0.1:53 1.0.0.2:53 1.0.0.3:53",
        );
    }

    #[test]
    fn skips_itself_and_a_stub_if_another_file_has_servers() {
        check("nameserver 127.0.0.53|nameserver 10.0.0.2", "10.0.0.2:53");
        check("nameserver 127.0.0.53|", "127.0.0.53:53");
        check("nameserver 10.0.0.3;nameserver 127.0.0.1|nameserver 10.0.0.2", "10.0.0.3:53 127.0.0.1:53");
        check("nameserver 169.254.20.10|nameserver 10.0.0.2", "10.0.0.2:53");
        check("nameserver 169.254.20.10", "");
        check("|", "");
    }
}
