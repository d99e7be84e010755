//! The layout of the flow table: a set-associative hash table in two arrays, without locks.
//!
//! ```text
//! flow_sets   | ways of forward keys: VIP, port, port, NAT | ways of reply keys, twice as many |
//!                    | same position                              | slot in the word
//! flows       | one record for each of those ways          | <----+
//! ```
//!
//! A set is one cache line of eight ways. A key may be in two sets, by a secret hash. A way is one
//! word, which changes only by compare-and-swap. Eviction and establishment swap the same word, so
//! an established flow is never evicted. Each [`Kind`] has sets of its own, so a flood of one kind
//! displaces nothing of another.

pub use crate::maps::capacity::{SETS_PER_FORWARD_SET, WAYS};
use crate::maps::{FLOW_FORWARD, FlowKey, names};

/// The most established flows in a set. The last way is left for new flows.
pub const MAX_ESTABLISHED: u32 = 7;

/// 2^64 divided by the golden ratio, made odd.
const GOLDEN: u64 = 0x9e37_79b9_7f4a_7c15;

/// A kind of flow. The number is its index in [`names::ESTABLISHED`].
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
#[repr(u8)]
pub enum Kind {
    /// Flows to VIPs, and everything that the node itself sends on the ingress network.
    Vip,
    /// Flows to published ports.
    Port,
    /// Masqueraded flows: from tasks to the outside, with the node's address as source.
    Nat,
}

impl Kind {
    /// All kinds, in the order of their numbers.
    pub const ALL: [Self; 3] = [Self::Vip, Self::Port, Self::Nat];

    /// The kind of flows that one of [`names::FLOWS`] stands for, and whether they are established.
    pub fn of_name(name: &str) -> Option<(Self, bool)> {
        let position = names::FLOWS.iter().position(|it| *it == name)?;
        Some((Self::ALL[position / 2], position % 2 == 0))
    }

    /// The first of its forward sets and their number. Published ports have half of `sets`, and the
    /// others a quarter each.
    #[inline(always)]
    pub const fn share(self, sets: u32) -> (u32, u32) {
        let (number, quarter) = (self as u32, sets / 4);
        (quarter * (number + number / 2), quarter * (1 + number % 2))
    }
}

/// `flow_layout` value, and a part of the programs' configuration. It lasts as long as the table.
#[repr(C)]
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Default)]
pub struct FlowLayout {
    /// Random multipliers of the hash, so that a client cannot aim at a set.
    pub secret: [u64; 12],
    /// Sets of forward keys, a multiple of four.
    pub sets: u32,
    /// Zero.
    pub pad: u32,
}

impl FlowLayout {
    /// A layout whose secret follows from a seed. The loader replaces that secret by a random one.
    pub const fn seeded(sets: u32, mut seed: u64) -> Self {
        let (mut secret, mut at) = ([0; 12], 0);
        while at < secret.len() {
            seed = crate::flow::mix(seed);
            secret[at] = seed;
            at += 1;
        }
        Self {
            secret,
            sets,
            pad: 0,
        }
    }

    /// The hash of a key.
    pub fn hash(&self, key: &FlowKey) -> Hash {
        Hash::of(key, |index| self.secret[index])
    }

    /// How many flows of a kind have room.
    pub const fn slots(&self, kind: Kind) -> usize {
        kind.share(self.sets).1 as usize * WAYS
    }

    /// How many of those can be established before sets begin to overflow: 70 %.
    pub const fn established(&self, kind: Kind) -> usize {
        self.slots(kind) / 10 * 7
    }
}

/// The keyed hash of a flow's key.
#[derive(Clone, Copy, Debug)]
pub struct Hash(pub u64);

#[expect(clippy::cast_possible_truncation, reason = "parts of a hash")]
impl Hash {
    /// Multilinear hashing, which is strongly universal, and a finaliser. `secret` returns a word of
    /// [`FlowLayout::secret`].
    #[inline(always)]
    pub fn of(key: &FlowKey, secret: impl Fn(usize) -> u64) -> Self {
        let term = |index: usize, word: u32| secret(index).wrapping_mul(word.into());
        let mut sum = secret(0).wrapping_add(term(1, key.vni));
        for word in 0..4 {
            sum = sum.wrapping_add(term(2 + word, key.src.words_be[word]));
            sum = sum.wrapping_add(term(6 + word, key.dst.words_be[word]));
        }
        let ports = u32::from(key.sport_be) | u32::from(key.dport_be) << 16;
        sum = (sum.wrapping_add(term(10, ports))).wrapping_add(term(11, key.proto.into()));
        let mixed = (sum ^ sum >> 32).wrapping_mul(GOLDEN);
        Self(mixed ^ mixed >> 29)
    }

    /// The tag of the key's way. It is odd, so no free, claimed or superseded way has it.
    #[inline(always)]
    pub const fn tag(self) -> u64 {
        self.0 & 0xffff_ffff | 1
    }

    /// The position in its set that a new flow takes if it is free. A lookup loads that record while
    /// it waits for the set.
    #[inline(always)]
    pub const fn home(self) -> u32 {
        (self.0 >> 1) as u32 % WAYS as u32
    }

    /// The indexes in `flow_sets` of the key's two sets.
    #[inline(always)]
    pub const fn sets(self, sets: u32, kind: Kind, direction: u8) -> [u32; 2] {
        let (mut first, mut count) = kind.share(sets);
        if direction != FLOW_FORWARD {
            (first, count) = (sets + 2 * first, 2 * count);
        }
        let (one, other) = (self.0 >> 32, self.0.wrapping_mul(GOLDEN) >> 32);
        [
            first + ((one * count as u64) >> 32) as u32,
            first + ((other * count as u64) >> 32) as u32,
        ]
    }
}

/// `flow_sets` value.
#[repr(C)]
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct FlowSet {
    /// The words of [`Way`]s.
    pub ways: [u64; WAYS],
}

/// The word of a way. Zero is a free one.
///
/// | bits | of a forward key | of a reply key |
/// |---|---|---|
/// | 32 to 63 | [`Hash::tag`] | the same |
/// | 8 to 31 | [`tick`] of its last use before it was established | with the bits below: the flow's slot |
/// | 3 to 5 | live, established, claimed | |
/// | 0 to 2 | its position in the set | |
///
/// A reader computes a record's address from the word. That address dependency orders the two loads
/// on arm64, and the writer's compare-and-swap is a full barrier.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
#[repr(transparent)]
pub struct Way(pub u64);

/// The clock of the ways: steps of 1.05 ms, modulo 4.9 hours.
#[inline(always)]
pub const fn tick(now_ns: u64) -> u64 {
    now_ns >> 20 & Way::TICKS
}

#[expect(clippy::cast_possible_truncation, reason = "fields of the word")]
impl Way {
    /// No flow.
    pub const FREE: Self = Self(0);
    const LIVE: u64 = 1 << 3;
    const ESTABLISHED: u64 = 1 << 4;
    const CLAIMED: u64 = 1 << 5;
    const TICKS: u64 = 0xff_ffff;
    /// Another CPU may have read its clock so many ticks later.
    const SKEW: u64 = 32;

    /// The way of a slot while one writer owns its record.
    pub const CLAIM: Self = Self(Self::CLAIMED);

    /// The way of an unconfirmed flow's forward key.
    #[inline(always)]
    pub const fn forward(hash: Hash, slot: u32, tick: u64) -> Self {
        Self(hash.tag() << 32 | tick << 8 | Self::LIVE | (slot as u64 % WAYS as u64))
    }

    /// The way of a flow's reply key.
    #[inline(always)]
    pub const fn reply(hash: Hash, slot: u32) -> Self {
        Self(hash.tag() << 32 | slot as u64)
    }

    /// See [`Hash::tag`].
    #[inline(always)]
    pub const fn tag(self) -> u64 {
        self.0 >> 32
    }

    /// The slot of its flow. `set`: the index of the way's set.
    #[inline(always)]
    pub const fn slot(self, set: u32, direction: u8) -> u32 {
        if direction == FLOW_FORWARD {
            set * WAYS as u32 + self.0 as u32 % WAYS as u32
        } else {
            self.0 as u32
        }
    }

    /// Whether its record is complete.
    #[inline(always)]
    pub const fn is_live(self) -> bool {
        self.0 & Self::LIVE != 0
    }

    /// Whether its flow cannot be evicted.
    #[inline(always)]
    pub const fn is_established(self) -> bool {
        self.0 & Self::ESTABLISHED != 0
    }

    /// Whether a new flow may take it.
    #[inline(always)]
    pub const fn is_evictable(self) -> bool {
        self.0 & (Self::ESTABLISHED | Self::CLAIMED) == 0
    }

    /// The same way for an established flow.
    #[inline(always)]
    #[must_use]
    pub const fn established(self) -> Self {
        Self(self.0 | Self::ESTABLISHED)
    }

    /// The same way for an unconfirmed flow that was used at this tick.
    #[inline(always)]
    #[must_use]
    pub const fn used(self, tick: u64) -> Self {
        Self((self.0 & !(Self::ESTABLISHED | (Self::TICKS << 8))) | (tick << 8))
    }

    /// The same way for a flow that only its replies find.
    #[inline(always)]
    #[must_use]
    pub const fn superseded(self) -> Self {
        Self(self.0 & !(1 << 32))
    }

    /// Whether its forward key finds it, see [`Self::superseded`].
    #[inline(always)]
    pub const fn is_current(self) -> bool {
        self.tag() & 1 != 0
    }

    /// Ticks since its last use, and `SKEW` more.
    #[inline(always)]
    pub const fn age(self, tick: u64) -> u64 {
        (tick + Self::SKEW).wrapping_sub(self.0 >> 8) & Self::TICKS
    }

    /// Whether a packet should renew its age. Most packets of a busy flow then write nothing.
    #[inline(always)]
    pub const fn is_due(self, tick: u64) -> bool {
        self.age(tick) > 2 * Self::SKEW
    }
}

/// What a set offers to a new flow. The greater one is the better offer.
///
/// From the highest bits down: how little load the set has, the age of its victim, and that one's
/// position. Established flows count twice, and those of the last four seconds once.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct Offer(pub u32);

#[expect(clippy::cast_possible_truncation, reason = "29 bits at most")]
impl Offer {
    const RECENT_TICKS: u64 = 4_096;
    const MAX_LOAD: u64 = 2 * WAYS as u64;
    /// Ages count in steps of so many bits, up to 2^21.
    const AGE_SHIFT: u64 = 3;

    /// Selects a free way, or else the unconfirmed flow that was used least recently. `way` reads a
    /// position of the set.
    #[inline(always)]
    pub fn of(way: impl Fn(usize) -> Way, tick: u64) -> Self {
        let (mut load, mut best) = (0, 0);
        for position in 0..WAYS {
            let way = way(position);
            if !way.is_evictable() {
                load += 2;
                continue;
            }
            let age = if way.0 == 0 {
                Way::TICKS
            } else {
                way.age(tick)
            };
            load += age.wrapping_sub(Self::RECENT_TICKS) >> 63;
            best = best.max(age >> Self::AGE_SHIFT << 3 | position as u64);
        }
        Self(((Self::MAX_LOAD - load) << 24 | best) as u32)
    }

    /// Whether the key's second set need not be read.
    #[inline(always)]
    pub const fn is_good(self) -> bool {
        (self.0 >> 24) as u64 >= Self::MAX_LOAD - 4
    }

    /// The slot of its victim. `set`: the index of its set.
    #[inline(always)]
    pub const fn slot(self, set: u32) -> u32 {
        set * WAYS as u32 + self.0 % WAYS as u32
    }
}

#[cfg(test)]
mod tests {
    extern crate std;
    use std::vec;

    use super::*;
    use crate::Addr;
    use crate::maps::FLOW_REPLY;

    const LAYOUT: FlowLayout = FlowLayout::seeded(4_096, 1);

    fn hash(number: u32) -> Hash {
        LAYOUT.hash(&FlowKey {
            src: Addr::v4((number / 1_000).to_be_bytes()),
            sport_be: u16::try_from(number % 1_000).unwrap().to_be(),
            ..FlowKey::default()
        })
    }

    #[test]
    fn no_two_kinds_or_directions_share_a_set() {
        let mut owners = vec![None; (LAYOUT.sets * SETS_PER_FORWARD_SET) as usize];
        for (kind, direction) in Kind::ALL
            .into_iter()
            .flat_map(|kind| [(kind, FLOW_FORWARD), (kind, FLOW_REPLY)])
        {
            for index in (0..50_000).flat_map(|it| hash(it).sets(LAYOUT.sets, kind, direction)) {
                let owner = owners[index as usize].get_or_insert((kind, direction));
                assert_eq!(*owner, (kind, direction));
            }
        }
        assert!(owners.iter().all(Option::is_some));
    }

    #[test]
    fn the_victim_is_free_or_the_least_recently_used_across_the_wrap_of_the_clock() {
        let at = |tick| Way::forward(hash(1), 0, tick & Way::TICKS);
        let victim = |ways: [Way; WAYS]| Offer::of(|position| ways[position], 100).slot(0);
        let mut ways = [at(50); WAYS];
        (ways[0], ways[1], ways[2]) = (at(104), Way::CLAIM, at(Way::TICKS - 900).established());
        ways[5] = at(Way::TICKS - 9);
        assert_eq!(victim(ways), 5);
        ways[3] = Way::FREE;
        assert_eq!(victim(ways), 3);
    }

    #[test]
    fn nearly_all_flows_are_established_up_to_the_stated_capacity() {
        let mut sets = vec![[Way::FREE; WAYS]; LAYOUT.sets as usize];
        let flows = u32::try_from(LAYOUT.established(Kind::Port)).unwrap();
        let overflows = |number: &u32| {
            let [first, second] = hash(*number).sets(LAYOUT.sets, Kind::Port, FLOW_FORWARD);
            let offer = |set: u32| (Offer::of(|position| sets[set as usize][position], 0), set);
            let (offer, set) = if offer(first).0.is_good() {
                offer(first)
            } else {
                offer(first).max(offer(second))
            };
            let (ways, slot) = (&mut sets[set as usize], offer.slot(0));
            let established = ways.iter().filter(|way| way.is_established()).count();
            let is_full = established >= MAX_ESTABLISHED as usize;
            if !is_full {
                ways[slot as usize] = Way::forward(hash(*number), slot, 0).established();
            }
            is_full
        };
        let overflowed = (0..flows).filter(overflows).count();
        assert!(overflowed * 500 < flows as usize, "{overflowed} of {flows}");
    }
}
