//! The contents of the maps `bans` and `ban_filter`. They are planned apart from all other maps,
//! and only when a ban changes.

use alloc::{collections::BTreeMap, vec, vec::Vec};
use core::ops::Range;

use swarm_abi::{
    Addr,
    bans::{IPV4_BITS, IPV6_BITS, PAGE_WORDS, PAGES, bit, block},
};

use crate::{
    time::Timestamp,
    types::{AddressRange, Ban},
};

/// What the kernel needs to enforce some bans.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct BanPlan {
    /// Each range with its end, or that of a wider one that ends later.
    pub entries: BTreeMap<AddressRange, Timestamp>,
    /// The bitmap of [`swarm_abi::bans`]. Empty without bans.
    pub filter: Vec<u64>,
    /// When the last ban ends.
    pub end: Timestamp,
}

impl BanPlan {
    /// The plan for these bans, which may overlap and repeat.
    pub fn new<'a>(bans: impl IntoIterator<Item = &'a Ban>) -> Self {
        let bans = bans.into_iter();
        let mut bans: Vec<_> = bans.map(|ban| (ban.range.canonical(), ban.until)).collect();
        bans.sort_unstable();
        let mut wider: Vec<(AddressRange, Timestamp)> = Vec::new();
        let mut runs = Vec::new();
        for (range, until) in &mut bans {
            while wider.pop_if(|(other, _)| !other.covers(*range)).is_some() {}
            match wider.last() {
                Some((_, other)) => *until = (*until).max(*other),
                None => runs.extend(bits_of(*range)),
            }
            wider.push((*range, *until));
        }
        Self {
            end: bans.iter().map(|ban| ban.1).max().unwrap_or_default(),
            filter: bitmap(runs),
            // Of equal ranges the last one stays, which has the latest end.
            entries: bans.into_iter().collect(),
        }
    }
}

/// The bits of a range's blocks. Those of IPv6 may wrap around.
fn bits_of(range: AddressRange) -> impl Iterator<Item = Range<u64>> {
    let (first, last) = (Addr::from(range.address), Addr::from(range.last()));
    // A range of IPv6 can end in an IPv4-mapped address, which is in its first block.
    let last = if last.is_v4() == first.is_v4() {
        last
    } else {
        first
    };
    let (start, blocks) = (bit(&first), block(&last) - block(&first) + 1);
    let (end, limit) = (start + blocks, IPV4_BITS + IPV6_BITS);
    let wrapped = IPV4_BITS..IPV4_BITS + end.saturating_sub(limit).min(IPV6_BITS);
    let runs = [start..end.min(limit), wrapped];
    runs.into_iter().filter(|run| !run.is_empty())
}

/// Sets each bit once, however many runs have it.
fn bitmap(mut runs: Vec<Range<u64>>) -> Vec<u64> {
    if runs.is_empty() {
        return Vec::new();
    }
    runs.sort_unstable_by_key(|run| run.start);
    let mut words = vec![0; PAGES as usize * PAGE_WORDS];
    let mut next = 0;
    for run in runs {
        next = run.start.max(next);
        while next < run.end {
            let count = (64 - next % 64).min(run.end - next);
            let word = usize::try_from(next / 64).unwrap_or(usize::MAX);
            if let Some(word) = words.get_mut(word) {
                *word |= u64::MAX >> (64 - count) << (next % 64);
            }
            next += count;
        }
    }
    words
}
