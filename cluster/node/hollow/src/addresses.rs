//! Allocates pod addresses from the node's range.

use rt::net::Range;
use std::collections::BTreeSet;
use std::net::IpAddr;

/// A node's range of pod addresses, such as `10.244.3.0/24`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PodCidr(Range);

/// Number of addresses at the start that pods cannot have: the network's and the gateway's.
const RESERVED: u128 = 2;

impl PodCidr {
    /// Parses `address/prefix`. Returns `None` if that is not a range.
    pub fn parse(text: &str) -> Option<PodCidr> {
        text.parse().ok().map(PodCidr)
    }

    /// Returns the next free address after `last`. Wraps around at the end of the range, so that addresses are reused
    /// as late as possible. Returns `None` if all are taken.
    pub fn allocate(&self, taken: &BTreeSet<IpAddr>, last: Option<IpAddr>) -> Option<IpAddr> {
        // The last IPv4 address is for broadcast.
        let end = self.0.size() - u128::from(self.0.is_ipv4());
        let from =
            last.and_then(|last| self.0.offset_of(last)).filter(|last| *last < end).map_or(RESERVED, |last| last + 1);
        // If any offset is free, one of the first `taken.len() + 1` is: each taken address covers one offset.
        let wrapped = (from.max(RESERVED)..end).chain(RESERVED..from.min(end));
        wrapped.take(taken.len() + 1).filter_map(|offset| self.0.at(offset)).find(|ip| !taken.contains(ip))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check(cidr: &str, taken: &[&str], last: Option<&str>) -> Option<String> {
        let taken = taken.iter().map(|text| text.parse().unwrap()).collect();
        let last = last.map(|text| text.parse().unwrap());
        PodCidr::parse(cidr).unwrap().allocate(&taken, last).map(|ip| ip.to_string())
    }

    #[test]
    fn network_gateway_and_broadcast_addresses_are_never_allocated() {
        assert_eq!(check("10.1.2.0/24", &[], None).as_deref(), Some("10.1.2.2"));
        assert_eq!(check("10.1.2.0/30", &["10.1.2.2"], None), None);
        assert_eq!(check("10.1.2.0/30", &[], Some("10.1.2.2")).as_deref(), Some("10.1.2.2"));
    }

    #[test]
    fn addresses_are_reused_as_late_as_possible() {
        assert_eq!(check("10.1.2.0/29", &["10.1.2.2"], Some("10.1.2.3")).as_deref(), Some("10.1.2.4"));
        assert_eq!(check("10.1.2.0/29", &["10.1.2.2"], Some("10.1.2.6")).as_deref(), Some("10.1.2.3"));
        assert_eq!(
            check("10.1.2.0/29", &["10.1.2.2", "10.1.2.4", "10.1.2.5", "10.1.2.6"], Some("10.1.2.3")).as_deref(),
            Some("10.1.2.3")
        );
    }

    #[test]
    fn a_range_of_ipv6_works_too() {
        assert_eq!(check("fd00:1::/64", &["fd00:1::2"], None).as_deref(), Some("fd00:1::3"));
        assert!(PodCidr::parse("10.1.2.0").is_none() && PodCidr::parse("10.1.2.0/33").is_none());
    }
}
