//! Kubernetes' functions of IP addresses and CIDRs.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use ipnet::IpNet;

use super::{Args, Function};
use crate::cost::Cost::{ContainsCidr, ContainsIp, Scan, ScanTwice, Unit};
use crate::meter::Outcome;
use crate::value::{Foreign, Value, no_overload};

pub(super) const FUNCTIONS: &[Function] = &[
    Function("ip(string) net.IP", Scan, |a| Ok(Foreign::Ip(ip(a, 0)?).into())),
    Function("isIP(string) bool", Scan, |a| Ok(ip(a, 0).is_ok().into())),
    Function("ip.isCanonical(string) bool", ScanTwice, |a| Ok((ip(a, 0)?.to_string() == a.text(0)?).into())),
    Function("net.IP:family() int", Unit, |a| Ok(Value::Int(if ip(a, 0)?.is_ipv4() { 4 } else { 6 }))),
    Function("net.IP:isUnspecified() bool", Unit, |a| Ok(ip(a, 0)?.is_unspecified().into())),
    Function("net.IP:isLoopback() bool", Unit, |a| Ok(ip(a, 0)?.is_loopback().into())),
    Function("net.IP:isLinkLocalUnicast() bool", Unit, |a| Ok(is_link_local(ip(a, 0)?).into())),
    Function("net.IP:isLinkLocalMulticast() bool", Unit, |a| {
        Ok(Value::Bool(match ip(a, 0)? {
            IpAddr::V4(address) => address.octets().starts_with(&[224, 0, 0]),
            IpAddr::V6(address) => address.segments()[0] & 0xff0f == 0xff02,
        }))
    }),
    Function("net.IP:isGlobalUnicast() bool", Unit, |a| {
        let address = ip(a, 0)?;
        let is_special = address.is_unspecified() || address.is_loopback() || address.is_multicast();
        Ok((!is_special && !is_link_local(address) && address != Ipv4Addr::BROADCAST).into())
    }),
    Function("cidr(string) net.CIDR", Scan, |a| Ok(Foreign::Cidr(cidr(a, 0)?).into())),
    Function("isCIDR(string) bool", Scan, |a| Ok(cidr(a, 0).is_ok().into())),
    Function("net.CIDR:ip() net.IP", Unit, |a| Ok(Foreign::Ip(cidr(a, 0)?.addr()).into())),
    Function("net.CIDR:prefixLength() int", Unit, |a| Ok(Value::Int(cidr(a, 0)?.prefix_len().into()))),
    Function("net.CIDR:masked() net.CIDR", Unit, |a| Ok(Foreign::Cidr(cidr(a, 0)?.trunc()).into())),
    Function("net.CIDR:containsIP($) bool for string net.IP", ContainsIp, |a| {
        let address = ip(a, 1).map_err(|_| no_overload())?;
        Ok(cidr(a, 0)?.contains(&address).into())
    }),
    Function("net.CIDR:containsCIDR($) bool for string net.CIDR", ContainsCidr, |a| {
        Ok(cidr(a, 0)?.contains(&cidr(a, 1)?).into())
    }),
];

/// Converts an argument, which is an address or a string, to an address.
fn ip(args: &Args<'_, '_>, index: usize) -> Outcome<IpAddr> {
    if let Ok(Foreign::Ip(address)) = args.foreign(index) {
        return Ok(*address);
    }
    let text = args.text(index)?;
    match text.parse() {
        Ok(address) => unmapped(address, text).map_err(Into::into),
        Err(_) if text.split_once('%').is_some_and(|(address, _)| address.parse::<Ipv6Addr>().is_ok()) => {
            Err(format!("IP address {text:?} with zone value is not allowed").into())
        }
        Err(_) => {
            let problem = format!("ParseAddr({text:?}): unable to parse IP");
            Err(format!("IP Address {text:?} parse error during conversion from string: {problem}").into())
        }
    }
}

/// Converts a CIDR or a string argument to a network. Go's `netip.ParsePrefix` is stricter than the API's validation.
fn cidr(args: &Args<'_, '_>, index: usize) -> Outcome<IpNet> {
    if let Ok(Foreign::Cidr(network)) = args.foreign(index) {
        return Ok(*network);
    }
    const PREFIX: &str = "network address parse error during conversion from string";
    let text = args.text(index)?;
    let invalid = |problem: &str| format!("{PREFIX}: {PREFIX}: netip.ParsePrefix({text:?}): {problem}");
    let (address, digits) = text.rsplit_once('/').ok_or_else(|| invalid("no '/'"))?;
    let address: IpAddr =
        address.parse().map_err(|_| invalid(&format!("ParseAddr({address:?}): unable to parse IP")))?;
    let length = digits.parse::<u64>().ok().filter(|length| length.to_string() == digits);
    let length = length.ok_or_else(|| invalid(&format!("bad bits after slash: {digits:?}")))?;
    let network = u8::try_from(length).ok().and_then(|length| IpNet::new(address, length).ok());
    let network = network.ok_or_else(|| invalid("prefix length out of range"))?;
    unmapped(address, text).map_err(|problem| format!("{PREFIX}: {problem}"))?;
    Ok(network)
}

fn unmapped(address: IpAddr, text: &str) -> Result<IpAddr, String> {
    if address.to_canonical() == address {
        Ok(address)
    } else {
        Err(format!("IPv4-mapped IPv6 address {text:?} is not allowed"))
    }
}

fn is_link_local(address: IpAddr) -> bool {
    match address {
        IpAddr::V4(address) => address.is_link_local(),
        IpAddr::V6(address) => address.is_unicast_link_local(),
    }
}
