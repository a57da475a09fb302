//! An IP address with the prefix length of its network, and the hardware address of an interface.

use serde::{Deserialize, Serialize};
use std::fmt;
use std::net::IpAddr;

/// An address in a network, such as `10.0.0.100/24`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Network {
    pub ip: IpAddr,
    /// Number of leading bits that all addresses of the network share.
    pub prefix_len: u8,
}

impl Network {
    /// Returns the network that contains only this address.
    pub fn single(ip: IpAddr) -> Network {
        Network { ip, prefix_len: if ip.is_ipv4() { 32 } else { 128 } }
    }

    pub(crate) fn is_single(&self) -> bool {
        *self == Network::single(self.ip)
    }

    /// Parses an address with an optional prefix length.
    pub fn parse(text: &str) -> Option<Network> {
        let Some((ip, length)) = text.split_once('/') else { return text.parse().ok().map(Network::single) };
        let single = Network::single(ip.parse().ok()?);
        let prefix_len = length.parse().ok().filter(|length| (1..=single.prefix_len).contains(length))?;
        Some(Network { prefix_len, ..single })
    }

    /// Returns the lowest address of the network.
    pub fn first(self) -> IpAddr {
        let mask = u128::MAX.checked_shl(128_u32.saturating_sub(self.prefix_len.into())).unwrap_or(0);
        match self.ip {
            IpAddr::V4(ip) => IpAddr::V4((ip.to_bits() & (mask >> 96) as u32).into()),
            IpAddr::V6(ip) => IpAddr::V6((ip.to_bits() & mask).into()),
        }
    }

    /// Returns whether this is an IPv6 address that has a meaning only together with an interface.
    pub fn is_ipv6_link_local(self) -> bool {
        matches!(self.ip, IpAddr::V6(ip) if ip.is_unicast_link_local())
    }

    pub fn contains(self, ip: IpAddr) -> bool {
        Network { ip, ..self }.first() == self.first()
    }
}

impl fmt::Display for Network {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}", self.ip, self.prefix_len)
    }
}

/// An Ethernet address.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct HardwareAddress(pub [u8; 6]);

impl fmt::Display for HardwareAddress {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let [first, rest @ ..] = self.0;
        write!(f, "{first:02x}")?;
        rest.iter().try_for_each(|byte| write!(f, ":{byte:02x}"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn network_contains_the_addresses_with_its_prefix() {
        let contains = |network, ip: &str| Network::parse(network).unwrap().contains(ip.parse().unwrap());
        assert!(contains("10.0.0.100/25", "10.0.0.127") && !contains("10.0.0.100/25", "10.0.0.128"));
        assert!(contains("fd00::1/64", "fd00::ff:1") && !contains("fd00::1/64", "fd00:0:0:1::1"));
        assert!(contains("10.0.0.1", "10.0.0.1") && !contains("10.0.0.1", "10.0.0.0"));
        assert!(!contains("::1/1", "0.0.0.1"));
        for text in ["", "10.0.0.1/", "10.0.0.1/0", "10.0.0.1/33", "::1/129", "host/24"] {
            assert_eq!(Network::parse(text), None, "{text}");
        }
    }
}
