//! The IPv6 side of a network.
//!
//! Every attachment has an IPv4 address, which names it in the store, in the maps and in its MAC
//! address. Its IPv6 address has the same host number, unless the user has chosen one. On a network
//! without IPv4 the name is a [placeholder](is_placeholder) that is on no interface.

use alloc::{collections::BTreeMap, format, string::String};
use core::{
    fmt,
    net::{IpAddr, Ipv4Addr, Ipv6Addr},
};

use ipnet::Ipv6Net;
use serde::{Deserialize, Serialize};

use crate::types::{NetworkAllocation, NetworkSpec, Subnet};

/// The subnet of every network without IPv4. It is reserved (RFC 1112 section 4).
pub const PLACEHOLDERS: Subnet = Subnet {
    address: Ipv4Addr::new(240, 0, 0, 0),
    prefix_len: 16,
};

/// RFC 8200 section 5.
pub const MIN_IPV6_MTU: u32 = 1280;

/// Whether an address only names an attachment to a network without IPv4.
pub fn is_placeholder(address: Ipv4Addr) -> bool {
    PLACEHOLDERS.contains(address)
}

/// The addresses that an attachment has on its interface.
pub fn addresses(ipv4: Ipv4Addr, ipv6: Option<Ipv6Addr>) -> impl Iterator<Item = IpAddr> + Clone {
    let ipv4 = (!is_placeholder(ipv4)).then_some(IpAddr::V4(ipv4));
    ipv4.into_iter().chain(ipv6.map(IpAddr::V6))
}

/// An IPv6 subnet, or an address with the prefix length of its subnet.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Ipv6Cidr {
    /// The address.
    pub address: Ipv6Addr,
    /// Prefix length in bits, 0 to 128.
    pub prefix_len: u8,
}

impl Ipv6Cidr {
    /// The subnet.
    pub fn net(self) -> Ipv6Net {
        Ipv6Net::new_assert(self.address, self.prefix_len.min(128)).trunc()
    }

    /// Whether the address belongs to the subnet.
    pub fn contains(self, address: Ipv6Addr) -> bool {
        self.net().contains(&address)
    }

    /// Whether the two subnets have an address in common.
    pub fn overlaps(self, other: Self) -> bool {
        self.contains(other.address) || other.contains(self.address)
    }

    /// The address with this host number, if the subnet has room for it.
    fn host(self, host: u32) -> Option<Ipv6Addr> {
        let first = self.net().network().to_bits();
        let address = Ipv6Addr::from_bits(first.checked_add(host.into())?);
        self.contains(address).then_some(address)
    }
}

impl From<Ipv6Net> for Ipv6Cidr {
    fn from(net: Ipv6Net) -> Self {
        Self {
            address: net.addr(),
            prefix_len: net.prefix_len(),
        }
    }
}

impl fmt::Display for Ipv6Cidr {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}", self.address, self.prefix_len)
    }
}

/// The user's wishes for the IPv6 addresses of a network.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Ipv6Config {
    /// `None` for a unique local /64.
    pub subnet: Option<Ipv6Cidr>,
    /// `None` means the first host of the range.
    pub gateway: Option<Ipv6Addr>,
    /// The part of the subnet from which addresses are allocated. `None` means all of it.
    pub range: Option<Ipv6Cidr>,
    /// Addresses that are never allocated, by the name of their user.
    pub reserved: BTreeMap<String, Ipv6Addr>,
}

/// The IPv6 subnet of a network.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Ipv6Allocation {
    /// The subnet.
    pub subnet: Ipv6Cidr,
    /// The data path replies for it.
    pub gateway: Ipv6Addr,
    /// The part of the subnet from which addresses are allocated.
    pub range: Ipv6Cidr,
}

impl Ipv6Config {
    /// Fills in what is left open. `seed` makes the prefix of a unique local subnet (RFC 4193), and
    /// has to be random.
    pub fn allocate(&self, seed: u64) -> Ipv6Allocation {
        let subnet = self.subnet.unwrap_or_else(|| Ipv6Cidr {
            address: Ipv6Addr::from_bits(u128::from(0xfd << 56 | seed >> 8) << 64),
            prefix_len: 64,
        });
        let range = self.range.unwrap_or(subnet);
        Ipv6Allocation {
            subnet,
            gateway: (self.gateway.or_else(|| range.host(1))).unwrap_or(range.address),
            range,
        }
    }

    pub(crate) fn check(&self) -> Result<(), String> {
        /// Loopback and IPv4-mapped, link-local and multicast addresses (RFC 4291 section 2.4).
        const UNUSABLE: [(u16, u8); 3] = [(0, 64), (0xfe80, 10), (0xff00, 8)];
        /// Room for a gateway and two containers.
        const LONGEST: u8 = 126;
        let Some(subnet) = self.subnet else {
            let is_open = *self == Self::default();
            return (is_open.then_some(())).ok_or_else(|| "an IPv6 subnet is missing".into());
        };
        for (first, prefix_len) in UNUSABLE {
            let address = Ipv6Addr::new(first, 0, 0, 0, 0, 0, 0, 0);
            let special = Ipv6Cidr {
                address,
                prefix_len,
            };
            if special.overlaps(subnet) {
                return Err(format!("invalid subnet {subnet}: {special} is reserved"));
            }
        }
        for part in [subnet].into_iter().chain(self.range) {
            if part.prefix_len > LONGEST || part.net().network() != part.address {
                return Err(format!(
                    "invalid subnet {part}: expected a network address with a prefix of at most {LONGEST} bits"
                ));
            }
            if !subnet.net().contains(&part.net()) {
                return Err(format!("no matching subnet for range {part}"));
            }
        }
        let reserved = self.reserved.values().map(|it| ("aux-address", *it));
        let mut named = reserved.chain(self.gateway.map(|it| ("gateway", it)));
        match named.find(|(_, address)| !subnet.contains(*address)) {
            Some((what, address)) => Err(format!("no matching subnet for {what} {address}")),
            None => Ok(()),
        }
    }
}

impl NetworkSpec {
    /// The IPv6 subnet that the user has chosen.
    pub fn ipv6_subnet(&self) -> Option<Ipv6Cidr> {
        self.ipv6.as_ref()?.subnet
    }
}

impl NetworkAllocation {
    /// The IPv6 address of the attachment with this IPv4 address, unless it has a static one.
    pub fn ipv6_of(&self, address: Ipv4Addr) -> Option<Ipv6Addr> {
        let host = address.to_bits() & self.subnet.last_host();
        self.ipv6?.range.host(host)
    }

    /// An attachment's place in the IPv6 subnet. `given` is its address, if one was stored: the
    /// ingress network may have gained IPv6 since.
    pub fn ipv6_link(&self, address: Ipv4Addr, given: Option<Ipv6Addr>) -> Option<Ipv6Link> {
        let Ipv6Allocation {
            subnet, gateway, ..
        } = self.ipv6?;
        Some(Ipv6Link {
            address: given.or_else(|| self.ipv6_of(address))?,
            subnet,
            gateway,
        })
    }

    /// Whether a host may have an IPv6 address, if no other has it.
    pub fn is_ipv6_assignable(&self, spec: &NetworkSpec, address: Ipv6Addr) -> bool {
        let mut reserved = spec.ipv6.iter().flat_map(|it| it.reserved.values());
        self.ipv6.is_some_and(|it| {
            it.subnet.contains(address) && ![it.subnet.address, it.gateway].contains(&address)
        }) && !reserved.any(|it| *it == address)
    }
}

/// An interface's place in an IPv6 subnet.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Ipv6Link {
    /// Its address.
    pub address: Ipv6Addr,
    /// The subnet.
    pub subnet: Ipv6Cidr,
    /// The subnet's gateway.
    pub gateway: Ipv6Addr,
}

impl Ipv6Link {
    /// The address with its prefix length.
    pub const fn cidr(&self) -> Ipv6Cidr {
        Ipv6Cidr {
            address: self.address,
            prefix_len: self.subnet.prefix_len,
        }
    }
}
