//! IPv4 subnets, and their arithmetic.

use core::{fmt, net::Ipv4Addr, str::FromStr};

use ipnet::{IpNet, Ipv4Net};
use serde::{Deserialize, Serialize};

/// An IPv4 subnet in CIDR form.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(default)]
pub struct Subnet {
    /// Network address (host bits zero).
    pub address: Ipv4Addr,
    /// Prefix length in bits, 0 to 32.
    pub prefix_len: u8,
}

impl Default for Subnet {
    /// The subnet `0.0.0.0/0`.
    fn default() -> Self {
        Self {
            address: Ipv4Addr::UNSPECIFIED,
            prefix_len: 0,
        }
    }
}

/// Why a text is not a subnet.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("not an IPv4 subnet in the form a.b.c.d/n")]
pub struct InvalidSubnet;

impl Subnet {
    /// The netmask as a number.
    pub fn mask(self) -> u32 {
        u32::MAX
            .checked_shl(u32::from(32u8.saturating_sub(self.prefix_len)))
            .unwrap_or(0)
    }

    /// Whether the prefix length is valid and the host bits are zero.
    pub fn is_valid(self) -> bool {
        self.prefix_len <= 32 && u32::from(self.address) & !self.mask() == 0
    }

    /// Whether the address belongs to the subnet.
    pub fn contains(self, address: Ipv4Addr) -> bool {
        u32::from(address) & self.mask() == u32::from(self.address) & self.mask()
    }

    /// Whether the two subnets have an address in common.
    pub fn overlaps(self, other: Self) -> bool {
        self.contains(other.address) || other.contains(self.address)
    }

    /// The highest host part, all bits one: the broadcast address.
    pub fn last_host(self) -> u32 {
        !self.mask()
    }

    /// The lowest and the highest assignable host part: neither the network address nor the
    /// broadcast address. With `part`, a smaller subnet of this one, only those of `part`.
    pub fn hosts_in(self, part: Option<Self>) -> (u32, u32) {
        let part = part.unwrap_or(self);
        let first = u32::from(part.address) & self.last_host();
        let last = first | part.last_host();
        (first.max(1), last.min(self.last_host().saturating_sub(1)))
    }

    /// The address with the given host part.
    pub fn host(self, host: u32) -> Ipv4Addr {
        Ipv4Addr::from((u32::from(self.address) & self.mask()) | (host & !self.mask()))
    }
}

impl From<Subnet> for IpNet {
    fn from(subnet: Subnet) -> Self {
        Self::V4(Ipv4Net::new_assert(subnet.address, subnet.prefix_len.min(32)).trunc())
    }
}

impl fmt::Display for Subnet {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}", self.address, self.prefix_len)
    }
}

impl FromStr for Subnet {
    type Err = InvalidSubnet;

    /// Parses `a.b.c.d/n`. Host bits may be set and are cleared.
    fn from_str(text: &str) -> Result<Self, InvalidSubnet> {
        let subnet: Ipv4Net = text.parse().map_err(|_error| InvalidSubnet)?;
        Ok(Self {
            address: subnet.network(),
            prefix_len: subnet.prefix_len(),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parsing_clears_host_bits() {
        let subnet: Subnet = "10.0.3.7/24".parse().unwrap();
        assert_eq!(alloc::format!("{subnet}"), "10.0.3.0/24");
        assert!(subnet.is_valid());
        for bad in ["10.0.0.0", "10.0.0.0/33", "x/8", "10.0.0.0/"] {
            assert!(bad.parse::<Subnet>().is_err(), "{bad}");
        }
    }

    #[test]
    fn containment_and_overlap() {
        let wide: Subnet = "10.0.0.0/8".parse().unwrap();
        let narrow: Subnet = "10.1.2.0/24".parse().unwrap();
        let other: Subnet = "10.1.3.0/24".parse().unwrap();
        let all: Subnet = "0.0.0.0/0".parse().unwrap();
        assert!(wide.overlaps(narrow) && narrow.overlaps(wide) && all.overlaps(other));
        assert!(!narrow.overlaps(other));
        assert!(narrow.contains(Ipv4Addr::new(10, 1, 2, 255)));
        assert_eq!(narrow.last_host(), 255);
        assert_eq!(narrow.host(258), Ipv4Addr::new(10, 1, 2, 2));
        assert_eq!(narrow.hosts_in(None), (1, 254));
        assert_eq!(wide.hosts_in(Some(narrow)), (0x1_0200, 0x1_02ff));
    }
}
