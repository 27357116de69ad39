//! The kernel's network, through `/proc`, `/sys` and the programs that control packet filters.

use super::forward::{forward, missing_nft};
use super::links::{self, Change, Links};
use super::{Address, Addresses, Connection, Network, Protocol, Range, Setting, connections, routes};
use crate::processes::{Output, Program, find, run};
use crate::{BoxFuture, blocking};
use nix::ifaddrs::getifaddrs;
use nix::net::if_::InterfaceFlags;
use std::fs;
use std::io::{self, ErrorKind};
use std::net::IpAddr;
use std::time::Duration;

/// Timeout of nft. A table of many thousand rules takes seconds.
const NFT_TIMEOUT: Duration = Duration::from_secs(60);

/// The kernel's network.
pub struct Real;

impl Network for Real {
    fn addresses(&self) -> BoxFuture<'_, io::Result<Addresses>> {
        blocking("addresses", || {
            let mut addresses = Vec::new();
            for found in getifaddrs()?.filter(|it| it.flags.contains(InterfaceFlags::IFF_UP)) {
                let ip = found.address.and_then(|address| {
                    let ipv4 = address.as_sockaddr_in().map(|it| IpAddr::V4(it.ip()));
                    ipv4.or_else(|| address.as_sockaddr_in6().map(|it| IpAddr::V6(it.ip())))
                });
                addresses.extend(ip.map(|ip| Address { interface: found.interface_name, ip }));
            }
            // Without IPv6 the second file is missing.
            let read = |path: &str| fs::read_to_string(path).unwrap_or_default();
            Ok(Addresses {
                addresses,
                defaults: routes::defaults(&read("/proc/net/route"), &read("/proc/net/ipv6_route")),
            })
        })
    }

    fn set(&self, setting: Setting, value: u32) -> BoxFuture<'_, io::Result<()>> {
        blocking("sysctl", move || {
            let (file, module) = match setting {
                Setting::ForwardIpv4 => ("ipv4/ip_forward", "ipv4"),
                Setting::ForwardIpv6 => ("ipv6/conf/all/forwarding", "ipv6"),
                Setting::FilterBridgedIpv4 => ("bridge/bridge-nf-call-iptables", "br_netfilter"),
                Setting::FilterBridgedIpv6 => ("bridge/bridge-nf-call-ip6tables", "br_netfilter"),
                Setting::CloseWaitSeconds => ("netfilter/nf_conntrack_tcp_timeout_close_wait", "nf_conntrack"),
            };
            let path = format!("/proc/sys/net/{file}");
            let explain = |error: io::Error| match error.kind() {
                ErrorKind::NotFound => {
                    io::Error::new(ErrorKind::NotFound, format!("{path} is missing: load the kernel module {module}"))
                }
                kind => io::Error::new(kind, format!("{path}: {error}")),
            };
            // The file may be read-only, which does not matter if the value is right already.
            let current = fs::read_to_string(&path).map_err(explain)?.trim().parse::<u32>().ok();
            if current == Some(value) || (setting == Setting::CloseWaitSeconds && current > Some(value)) {
                return Ok(());
            }
            fs::write(&path, value.to_string()).map_err(explain)
        })
    }

    fn allow_forwarding(&self, range: Range) -> BoxFuture<'_, io::Result<()>> {
        Box::pin(forward(range, true))
    }

    fn disallow_forwarding(&self, range: Range) -> BoxFuture<'_, io::Result<()>> {
        Box::pin(forward(range, false))
    }

    fn links<'a>(&'a self, tunnel: &'a str) -> BoxFuture<'a, io::Result<Links>> {
        Box::pin(links::read(tunnel))
    }

    fn change_links<'a>(&'a self, changes: &'a [Change]) -> BoxFuture<'a, io::Result<()>> {
        Box::pin(links::change(changes))
    }

    fn answer_for(&self, address: IpAddr, wanted: bool) -> BoxFuture<'_, io::Result<()>> {
        Box::pin(links::answer_for(address, wanted))
    }

    fn keep_advertised_routes(&self) -> BoxFuture<'_, io::Result<()>> {
        blocking("sysctl", links::keep_advertised_routes)
    }

    fn set_table<'a>(&'a self, name: &'a str, rules: &'a str) -> BoxFuture<'a, io::Result<()>> {
        Box::pin(
            async move { transact(&format!("{}table inet {name} {{\n{rules}\n}}\n", removal_script(name)?)).await },
        )
    }

    fn change_table<'a>(&'a self, _name: &'a str, script: &'a str) -> BoxFuture<'a, io::Result<()>> {
        Box::pin(transact(script))
    }

    fn count_rules<'a>(&'a self, name: &'a str, chain: &'a str) -> BoxFuture<'a, io::Result<Option<u32>>> {
        let (name, chain) = (name.to_owned(), chain.to_owned());
        blocking("count-rules", move || connections::count_rules(&name, &chain))
    }

    fn table<'a>(&'a self, name: &'a str) -> BoxFuture<'a, io::Result<Option<String>>> {
        Box::pin(async move {
            let output = nft(&["list", "table", "inet", name], "").await?;
            if String::from_utf8_lossy(&output.errors).contains("No such file or directory") {
                return Ok(None);
            }
            Ok(Some(String::from_utf8_lossy(&output.success("nft")?).into_owned()))
        })
    }

    fn remove_table<'a>(&'a self, name: &'a str) -> BoxFuture<'a, io::Result<()>> {
        Box::pin(async move { transact(&removal_script(name)?).await })
    }

    fn connections(&self, protocol: Protocol) -> BoxFuture<'_, io::Result<Vec<Connection>>> {
        blocking("connections", move || connections::list(protocol))
    }

    fn forget_connections(&self, connections: Vec<Connection>) -> BoxFuture<'_, io::Result<usize>> {
        blocking("forget-connections", move || connections::forget(&connections))
    }
}

/// Returns a script that removes a table. It creates the table first, so that it also succeeds if there is none.
fn removal_script(name: &str) -> io::Result<String> {
    if name.is_empty() || !name.chars().all(|it| it.is_ascii_alphanumeric() || it == '_' || it == '-') {
        return Err(io::Error::new(ErrorKind::InvalidInput, format!("{name:?} is not a valid table name")));
    }
    Ok(format!("table inet {name}\ndelete table inet {name}\n"))
}

/// Runs an nft script atomically.
async fn transact(script: &str) -> io::Result<()> {
    let output = nft(&["-f", "-"], script).await?;
    let is_denied = String::from_utf8_lossy(&output.errors).contains("Operation not permitted");
    match output.success("nft") {
        Err(error) if is_denied => Err(io::Error::new(io::ErrorKind::PermissionDenied, error)),
        result => result.map(drop),
    }
}

async fn nft(arguments: &[&str], input: &str) -> io::Result<Output> {
    find("nft").map_err(|_| missing_nft())?;
    let arguments = arguments.iter().map(|&it| it.to_owned()).collect();
    let nft = Program { name: "nft".to_owned(), arguments, ..Program::default() };
    run(&nft, input.as_bytes(), NFT_TIMEOUT).await
}
