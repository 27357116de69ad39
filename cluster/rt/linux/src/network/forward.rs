//! Firewall rules that let pods' packets pass where forwarded packets are dropped by default.
//!
//! A packet traverses several chains, and every one of them has to accept it. So a rule in our own table cannot
//! override a policy elsewhere: it has to be in the chain that drops, and each firewall has its own way to add it:
//!
//! ```text
//! Docker, ufw, manual: FORWARD with policy DROP  -> iptables, ip6tables: a rule at the top of FORWARD
//! nftables.conf: a chain with policy drop        -> nft: a rule at the top of that chain
//! firewalld: rejects what no zone accepts        -> firewall-cmd: the range belongs to the zone `trusted`
//! ```
//!
//! A firewall that restarts loses these rules. The next call adds them again.

use super::Range;
use crate::processes::{Exit, Output, Program, find, run};
use std::io::{self, ErrorKind};
use std::time::Duration;

/// Timeout of a command. A firewall responds in milliseconds, unless another program holds its lock.
const COMMAND_TIMEOUT: Duration = Duration::from_secs(30);
/// Seconds that iptables waits for that lock.
const LOCK_SECONDS: &str = "20";
/// Comment that marks our rules, so that they are found again.
const COMMENT: &str = "seaworthy pods";

/// Adds the missing rules for `range` if `wanted`, and removes all of them otherwise.
pub(super) async fn forward(range: Range, wanted: bool) -> io::Result<()> {
    let iptables = if range.is_ipv4() { "iptables" } else { "ip6tables" };
    let (has_iptables, has_nft) = (find(iptables).is_ok(), find("nft").is_ok());
    if !has_iptables && !has_nft {
        return Err(missing_nft());
    }
    if has_iptables {
        update_iptables(iptables, range, wanted).await?;
    }
    if has_nft {
        update_nft(range, wanted, has_iptables).await?;
    }
    if find("firewall-cmd").is_ok() && run_tool("firewall-cmd", &["--state"]).await?.exit == Exit::Code(0) {
        let change = if wanted { "--add-source" } else { "--remove-source" };
        run_tool("firewall-cmd", &["--zone=trusted", &format!("{change}={range}")]).await?.success("firewall-cmd")?;
    }
    Ok(())
}

pub(super) fn missing_nft() -> io::Error {
    io::Error::new(ErrorKind::NotFound, "the program nft is missing: install the package nftables")
}

async fn run_tool(program: &str, arguments: &[&str]) -> io::Result<Output> {
    let arguments = arguments.iter().map(|&it| it.to_owned()).collect();
    run(&Program { name: program.to_owned(), arguments, ..Program::default() }, b"", COMMAND_TIMEOUT).await
}

async fn update_iptables(program: &str, range: Range, wanted: bool) -> io::Result<()> {
    for direction in ["-s", "-d"] {
        let range = range.to_string();
        let rule = ["FORWARD", direction, &range, "-m", "comment", "--comment", COMMENT, "-j", "ACCEPT"];
        let with = |action| [&["-w", LOCK_SECONDS, action][..], &rule].concat();
        let mut is_there = run_tool(program, &with("-C")).await?.exit == Exit::Code(0);
        if wanted && !is_there {
            run_tool(program, &with("-I")).await?.success(program)?;
        }
        while !wanted && is_there {
            run_tool(program, &with("-D")).await?.success(program)?;
            is_there = run_tool(program, &with("-C")).await?.exit == Exit::Code(0);
        }
    }
    Ok(())
}

async fn update_nft(range: Range, wanted: bool, has_iptables: bool) -> io::Result<()> {
    let chains = text(run_tool("nft", &["list", "chains"]).await?.success("nft")?);
    for chain in dropping_chains(&chains) {
        // nft also shows the chains of iptables, but only iptables may change those.
        if has_iptables && matches!(chain.as_str(), "ip filter FORWARD" | "ip6 filter FORWARD") {
            continue;
        }
        let place: Vec<&str> = chain.split(' ').collect();
        let listing = text(run_tool("nft", &[&["-a", "list", "chain"][..], &place].concat()).await?.success("nft")?);
        let comment = format!("\"{COMMENT} {range}\"");
        let handles = handles(&listing, &comment);
        let family = if range.is_ipv4() { "ip" } else { "ip6" };
        if wanted && handles.is_empty() && (place[0] == "inet" || place[0] == family) {
            for direction in ["saddr", "daddr"] {
                let range = range.to_string();
                let rule = [family, direction, &range, "accept", "comment", &comment];
                run_tool("nft", &[&["insert", "rule"][..], &place, &rule].concat()).await?.success("nft")?;
            }
        }
        for handle in handles.iter().filter(|_| !wanted) {
            run_tool("nft", &[&["delete", "rule"][..], &place, &["handle", handle]].concat()).await?.success("nft")?;
        }
    }
    Ok(())
}

fn text(bytes: Vec<u8>) -> String {
    String::from_utf8_lossy(&bytes).into_owned()
}

/// Finds the chains, as `family table chain`, that filter forwarded packets and drop those that no rule accepts.
fn dropping_chains(listing: &str) -> Vec<String> {
    let (mut table, mut chain) = ("", "");
    let mut found = Vec::new();
    for line in listing.lines().map(str::trim) {
        let named = |kind: &str| line.strip_prefix(kind)?.split(" {").next();
        if let Some(name) = named("table ") {
            table = name;
        } else if let Some(name) = named("chain ") {
            chain = name;
        } else if line.contains("type filter hook forward ") && line.contains("policy drop;") {
            found.push(format!("{table} {chain}"));
        }
    }
    found
}

/// Returns the handles of the rules that carry `comment`.
fn handles(listing: &str, comment: &str) -> Vec<String> {
    let ours = listing.lines().filter(|line| line.contains(comment));
    ours.filter_map(|line| Some(line.rsplit_once("# handle ")?.1.trim().to_owned())).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn chains_that_drop_forwarded_packets_are_found() {
        let listing = "table ip filter {\n\tchain FORWARD {\n\t\ttype filter hook forward priority filter; policy \
                       drop;\n\t}\n\tchain INPUT {\n\t\ttype filter hook input priority filter; policy \
                       drop;\n\t}\n}\ntable inet firewall { # handle 7\n\tchain user {\n\t}\n\tchain forward { # \
                       handle 1\n\t\ttype filter hook forward priority 0; policy drop;\n\t}\n\tchain later \
                       {\n\t\ttype filter hook forward priority 5; policy accept;\n\t}\n}\n";
        assert_eq!(dropping_chains(listing), ["ip filter FORWARD", "inet firewall forward"]);
    }

    #[test]
    fn rules_are_identified_by_their_comment() {
        let listing = "\t\tip saddr 10.42.0.0/16 accept comment \"seaworthy pods 10.42.0.0/16\" # handle 12\n\
                       \t\tip saddr 10.43.0.0/16 accept comment \"seaworthy pods 10.43.0.0/16\" # handle 13\n";
        assert_eq!(handles(listing, "\"seaworthy pods 10.42.0.0/16\""), ["12"]);
    }
}
