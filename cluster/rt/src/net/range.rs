//! Ranges of IP addresses.

use ipnet::IpNet;
use std::fmt;
use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::str::FromStr;

/// A range of addresses in CIDR notation: `10.42.0.0/16`. It keeps the address as it was written.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Range(IpNet);

impl Range {
    /// Returns the range of one address.
    pub fn of(address: IpAddr) -> Range {
        Range(address.into())
    }

    /// Returns whether the range has IPv4 addresses.
    pub fn is_ipv4(self) -> bool {
        self.0.addr().is_ipv4()
    }

    /// Returns the number of leading bits that all addresses of the range share.
    pub fn prefix(self) -> u8 {
        self.0.prefix_len()
    }

    /// Returns the same range, written with its first address.
    pub fn canonical(self) -> Range {
        Range(self.0.trunc())
    }

    /// Returns the network address.
    pub fn first(self) -> IpAddr {
        self.0.network()
    }

    /// Returns the last address, which in IPv4 is for broadcast.
    pub fn last(self) -> IpAddr {
        self.0.broadcast()
    }

    /// Returns the number of addresses, at most `u128::MAX`.
    pub fn size(self) -> u128 {
        number(self.0.hostmask()).saturating_add(1)
    }

    /// Returns whether `address` is in the range.
    pub fn contains(self, address: IpAddr) -> bool {
        self.0.contains(&address)
    }

    /// Returns whether an address is in both ranges.
    pub fn overlaps(self, other: Range) -> bool {
        self.contains(other.first()) || other.contains(self.first())
    }

    /// Returns the address at an offset from the first one, or `None` beyond the last one.
    pub fn at(self, offset: u128) -> Option<IpAddr> {
        let found = number(self.first()) | offset;
        (offset <= number(self.0.hostmask())).then(|| match self.0 {
            IpNet::V4(_) => IpAddr::V4(Ipv4Addr::from(found as u32)),
            IpNet::V6(_) => IpAddr::V6(Ipv6Addr::from(found)),
        })
    }

    /// Returns the offset of an address from the first one, or `None` if it is outside the range.
    pub fn offset_of(self, address: IpAddr) -> Option<u128> {
        self.contains(address).then(|| number(address) - number(self.first()))
    }
}

fn number(address: IpAddr) -> u128 {
    match address {
        IpAddr::V4(address) => u32::from(address).into(),
        IpAddr::V6(address) => address.into(),
    }
}

impl FromStr for Range {
    type Err = io::Error;

    fn from_str(text: &str) -> io::Result<Range> {
        // The API accepts a length such as `024`, which `IpNet` does not parse.
        let parse = |(address, length): (&str, &str)| IpNet::new(address.parse().ok()?, length.parse().ok()?).ok();
        text.split_once('/').and_then(parse).map(Range).ok_or_else(|| {
            io::Error::new(io::ErrorKind::InvalidInput, format!("{text:?} is not a range such as 10.42.0.0/16"))
        })
    }
}

impl fmt::Display for Range {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn range(text: &str) -> Range {
        text.parse().unwrap()
    }

    #[test]
    fn range_contains_addresses_with_its_prefix() {
        let contains = |within: &str, address: &str| range(within).contains(address.parse().unwrap());
        assert!(contains("10.42.7.1/16", "10.42.255.255") && !contains("10.42.0.0/16", "10.43.0.0"));
        assert!(contains("0.0.0.0/0", "1.2.3.4") && !contains("0.0.0.0/0", "::1"));
        assert!(contains("::/0", "fd00::1") && contains("fd00::/64", "fd00::ffff") && !contains("fd00::/64", "fd01::"));
        assert!(
            range("10.0.0.0/8").overlaps(range("10.42.0.0/16")) && range("10.42.0.0/16").overlaps(range("10.0.0.0/8"))
        );
        assert!(!range("10.0.0.0/9").overlaps(range("10.128.0.0/9")));
    }

    #[test]
    fn addresses_are_counted_from_the_first() {
        let at = |text: &str, number| range(text).at(number).map(|address| address.to_string());
        assert_eq!(at("10.96.7.0/12", 10).as_deref(), Some("10.96.0.10"));
        assert_eq!(at("10.1.2.0/30", 3).as_deref(), Some("10.1.2.3"));
        assert_eq!(at("10.1.2.0/30", 4), None);
        assert_eq!(at("fd00::/64", 1).as_deref(), Some("fd00::1"));
        assert_eq!(at("::/0", u128::MAX).as_deref(), Some("ffff:ffff:ffff:ffff:ffff:ffff:ffff:ffff"));
    }

    #[test]
    fn invalid_cidr_is_rejected() {
        for wrong in ["10.0.0.0", "10.0.0.0/33", "a/8", "::/129", "10.0.0.0/"] {
            assert!(wrong.parse::<Range>().is_err(), "{wrong}");
        }
    }

    #[test]
    fn host_bits_and_leading_zeros_of_the_length_do_not_matter() {
        let it = range("10.1.2.3/024");
        assert_eq!((it.canonical(), it.size()), (range("10.1.2.0/24"), 256));
        assert_eq!(
            [it.first(), it.last(), [10, 1, 3, 0].into()].map(|ip| it.offset_of(ip)),
            [Some(0), Some(255), None]
        );
    }
}
