//! Banned clients: the entries of the maps `bans` and `ban_filter`.
//!
//! `bans` is a trie with the keys of [`crate::allow_list`]. A lookup among 100,000 entries misses
//! the CPU's cache many times, so a bitmap comes first. It has a bit for each block of addresses,
//! which is set if a ban touches the block. Most clients cost one bit, and no helper call.

use crate::addr::Addr;

/// The list in the keys of `bans`.
pub const LIST: u32 = 0;

/// The prefix length of a block of IPv4 addresses. Each has a bit of its own.
const IPV4_BLOCK: u32 = 22;
/// The same for IPv6. These blocks share their bits.
const IPV6_BLOCK: u32 = 44;
/// The bits of the filter that stand for IPv4. Those of IPv6 follow.
pub const IPV4_BITS: u64 = 1 << IPV4_BLOCK;
/// A prime, so that blocks whose numbers differ only in high bits spread over all bits.
pub const IPV6_BITS: u64 = IPV4_BITS - 3;

/// Words in an entry of `ban_filter`.
pub const PAGE_WORDS: usize = 64;
/// Entries of `ban_filter` that hold the bitmap.
pub const PAGES: u32 = (2 << IPV4_BLOCK) / (64 * 64);
/// The entry after them. Its first word is 0 on a host without bans, and the bitmap is not read.
pub const SWITCH: u32 = PAGES;

/// `bans` value.
#[repr(C)]
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Default)]
pub struct BanValue {
    /// When the ban ends, in seconds of `CLOCK_MONOTONIC`. It is never earlier than in the entries
    /// of wider ranges, because a lookup finds only the narrowest.
    pub until_s: u32,
}

/// `ban_filter` value.
#[repr(C)]
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct BanFilterPage {
    /// A part of the bitmap, the lowest bit first.
    pub words: [u64; PAGE_WORDS],
}

/// The number of an address's block within its family.
#[inline(always)]
pub const fn block(addr: &Addr) -> u64 {
    let [high, low, _, v4] = addr.words_be;
    if addr.is_v4() {
        (u32::from_be(v4) >> (32 - IPV4_BLOCK)) as u64
    } else {
        ((u32::from_be(high) as u64) << 32 | u32::from_be(low) as u64) >> (64 - IPV6_BLOCK)
    }
}

/// The position of an address's bit in the bitmap.
#[inline(always)]
pub const fn bit(addr: &Addr) -> u64 {
    if addr.is_v4() {
        block(addr)
    } else {
        IPV4_BITS + block(addr) % IPV6_BITS
    }
}
