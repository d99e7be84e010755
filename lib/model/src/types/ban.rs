//! Bans: ranges of addresses whose clients reach no published port.

use alloc::{string::String, vec::Vec};
use core::{
    fmt,
    net::{IpAddr, Ipv4Addr, Ipv6Addr},
    str::FromStr,
    time::Duration,
};

use serde::{Deserialize, Serialize};

use super::Meta;
use crate::time::Timestamp;

/// An address, or a subnet of either family. A range sorts before those that it contains.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct AddressRange {
    /// The first address.
    pub address: IpAddr,
    /// How many of its bits count.
    pub prefix_len: u8,
}

/// Why a text is not a range.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0:?} is not an IP address or a range such as 203.0.113.0/24")]
pub struct InvalidRange(String);

const fn width(address: IpAddr) -> u8 {
    if address.is_ipv4() { 32 } else { 128 }
}

impl AddressRange {
    /// The one form of this range: without host bits, and not IPv4-mapped.
    pub fn canonical(self) -> Self {
        const MAPPED: u8 = 96;
        let (address, prefix_len) = match (self.address, self.address.to_canonical()) {
            (IpAddr::V6(_), v4 @ IpAddr::V4(_)) if self.prefix_len >= MAPPED => {
                (v4, self.prefix_len - MAPPED)
            }
            _ => (self.address, self.prefix_len),
        };
        let prefix_len = prefix_len.min(width(address));
        Self {
            address: with_host_bits(address, prefix_len, false),
            prefix_len,
        }
    }

    /// The last address.
    pub fn last(self) -> IpAddr {
        with_host_bits(self.address, self.prefix_len, true)
    }

    /// Whether all of `other` is in this range.
    pub fn covers(self, other: Self) -> bool {
        self.prefix_len <= other.prefix_len && (self.address..=self.last()).contains(&other.address)
    }
}

fn with_host_bits(address: IpAddr, prefix_len: u8, are_set: bool) -> IpAddr {
    match address {
        IpAddr::V4(address) => {
            let host = Ipv4Addr::from(u32::MAX.unbounded_shr(prefix_len.into()));
            IpAddr::V4(if are_set {
                address | host
            } else {
                address & !host
            })
        }
        IpAddr::V6(address) => {
            let host = Ipv6Addr::from(u128::MAX.unbounded_shr(prefix_len.into()));
            IpAddr::V6(if are_set {
                address | host
            } else {
                address & !host
            })
        }
    }
}

impl From<IpAddr> for AddressRange {
    fn from(address: IpAddr) -> Self {
        let address = address.to_canonical();
        Self {
            address,
            prefix_len: width(address),
        }
    }
}

impl FromStr for AddressRange {
    type Err = InvalidRange;

    /// Parses `ADDRESS[/N]`. Host bits may be set and are cleared.
    fn from_str(text: &str) -> Result<Self, InvalidRange> {
        let parse = || {
            let Some((address, digits)) = text.split_once('/') else {
                return text.parse::<IpAddr>().ok().map(Self::from);
            };
            let (address, prefix_len) = (address.parse().ok()?, digits.parse().ok()?);
            let range = Self {
                address,
                prefix_len,
            };
            (prefix_len <= width(address) && !digits.starts_with('+')).then(|| range.canonical())
        };
        parse().ok_or_else(|| InvalidRange(text.into()))
    }
}

impl fmt::Display for AddressRange {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.prefix_len == width(self.address) {
            write!(f, "{}", self.address)
        } else {
            write!(f, "{}/{}", self.address, self.prefix_len)
        }
    }
}

/// A banned range. It is stored without the names of its fields, which would double the size of a
/// list.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(from = "StoredBan", into = "StoredBan")]
pub struct Ban {
    /// The clients.
    pub range: AddressRange,
    /// When it ends, or [`Self::FOREVER`].
    pub until: Timestamp,
}

type StoredBan = (IpAddr, u8, Timestamp);

impl Ban {
    /// The end of a ban that lasts until it is removed.
    pub const FOREVER: Timestamp = Timestamp(u64::MAX);
}

impl From<StoredBan> for Ban {
    fn from((address, prefix_len, until): StoredBan) -> Self {
        let range = AddressRange {
            address,
            prefix_len,
        };
        Self { range, until }
    }
}

impl From<Ban> for StoredBan {
    fn from(Ban { range, until }: Ban) -> Self {
        (range.address, range.prefix_len, until)
    }
}

/// A part of a list of bans. Shards are stored, sent and saved one by one, so a single ban does not
/// cost the whole list.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct BanShard {
    /// Follows from the hash of each range.
    pub number: u8,
    /// Version and times.
    pub meta: Meta,
    /// Ordered by range. Those that have ended stay until a later change of the list.
    pub bans: Vec<Ban>,
}

/// A request to change a list of bans.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum BanChange {
    /// Ban these ranges. A ban that lasts longer already stays as it is.
    Add {
        /// The clients.
        ranges: Vec<AddressRange>,
        /// `None`: until they are removed.
        duration: Option<Duration>,
    },
    /// Remove the bans of exactly these ranges.
    Remove {
        /// The clients.
        ranges: Vec<AddressRange>,
    },
}

/// What the operator has to know about a change.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct BanOutcome {
    /// The ranges of a removal that had no ban, in order.
    pub missing: Vec<AddressRange>,
    /// A ban that still covers one of the ranges of a removal.
    pub covering: Option<AddressRange>,
}
