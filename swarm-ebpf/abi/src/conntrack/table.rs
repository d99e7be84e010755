//! The layout of the flow table: a set-associative hash table in two arrays, without locks.
//!
//! ```text
//! flow_sets   | ways of forward keys: VIP, port, NAT | ways of reply keys, twice as many | totals |
//!                    | same position                        | slot in the word
//! flows       | one record for each of those ways    | <----+
//! ```
//!
//! A set is one cache line of eight ways. A key may be in two sets, by a secret hash. A way is one
//! word, which changes only by compare-and-swap. Eviction and establishment swap the same word, so
//! an established flow is never evicted. Each [`Kind`] has sets of its own, so a flood of one kind
//! displaces nothing of another.
//!
//! A new flow takes the less loaded of its two sets, and never moves. The stated capacity is half of
//! the slots, because single sets overflow long before the table is full.

use crate::maps::capacity::TRAILING_SETS;
pub use crate::maps::capacity::{SETS_PER_FORWARD_SET, WAYS};
use crate::maps::{FLOW_FORWARD, FlowKey, names};

/// The average number of flows in a set at the stated capacity.
const FLOWS_PER_SET: u32 = 4;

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

    /// The first of its forward sets and their number. VIPs have one fifth of `sets`, and the others
    /// two each.
    #[inline(always)]
    pub const fn share(self, sets: u32) -> (u32, u32) {
        // The compiler would leave a division in every lookup.
        let fifth = ((sets as u64 * 0x3333_3334) >> 32) as u32;
        match self {
            Self::Vip => (0, fifth),
            Self::Port | Self::Nat => (fifth * (2 * self as u32 - 1), 2 * fifth),
        }
    }

    /// How many of its flows a table with so many forward sets holds without refusing one.
    #[inline(always)]
    pub const fn capacity(self, sets: u32) -> u32 {
        self.share(sets).1 * FLOWS_PER_SET
    }
}

/// The length of `flow_sets` in a table with so many forward sets.
#[inline(always)]
pub const fn elements(sets: u32) -> u32 {
    sets * SETS_PER_FORWARD_SET + TRAILING_SETS
}

/// The position in `flow_sets` of the number of a kind's established ways. Whoever establishes, closes
/// or removes such a flow adds to it atomically afterwards, so it can be negative for a moment.
#[inline(always)]
pub const fn count_position(sets: u32, kind: Kind) -> u32 {
    Offer(0).slot(sets * SETS_PER_FORWARD_SET + kind as u32)
}

/// The position of a word that is nonzero once a flow has had a spill port
/// ([`crate::config::spill_port`]). Until then, packets to such ports need no lookup.
#[inline(always)]
pub const fn spill_position(sets: u32) -> u32 {
    Offer(0).slot(elements(sets) - 1)
}

/// `flow_layout` value, and a part of the programs' configuration. It lasts as long as the table.
#[repr(C)]
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Default)]
pub struct FlowLayout {
    /// Random multipliers of the hash, so that a client cannot aim at a set.
    pub secret: [u64; 12],
    /// The forward sets of a table of release 0.5.0, which has other shares. Zero in today's, so that
    /// release does not adopt it.
    pub former_sets: u32,
    /// Sets of forward keys, a multiple of five.
    pub sets: u32,
}

impl FlowLayout {
    /// The forward sets for a capacity at published ports, and the same one outbound.
    pub const fn sets_for(capacity: u32) -> u32 {
        capacity.div_ceil(2 * FLOWS_PER_SET) * 5
    }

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
            former_sets: 0,
            sets,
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

    /// See [`Kind::capacity`].
    pub const fn established(&self, kind: Kind) -> usize {
        kind.capacity(self.sets) as usize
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
    /// For how long an unconfirmed flow expects its next packet: 30 s, as netfilter gives a datagram
    /// (`nf_conntrack_udp_timeout`).
    const WAITING_TICKS: u64 = 28_700;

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

    /// The same way for a connection that has ended at this tick. It is backdated, so a new flow evicts
    /// it before any that [waits](Self::is_waiting).
    #[inline(always)]
    #[must_use]
    pub const fn spent(self, tick: u64) -> Self {
        self.used(tick.wrapping_sub(Self::WAITING_TICKS) & Self::TICKS)
    }

    /// The claim of a writer that is about to publish this way. No lookup finds it, but another writer
    /// of the same key does.
    #[inline(always)]
    #[must_use]
    pub const fn announced(self) -> Self {
        Self(self.superseded().tag() << 32 | Self::CLAIMED)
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

    /// Whether its unconfirmed flow still expects a packet.
    #[inline(always)]
    pub const fn is_waiting(self, tick: u64) -> bool {
        self.age(tick) < Self::WAITING_TICKS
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
/// position. An established flow weighs 4, a waiting one 3, and any other nothing. So live flows are
/// spread evenly, and established ones also while a flood has all other ways.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct Offer(pub u32);

#[expect(clippy::cast_possible_truncation, reason = "30 bits at most")]
impl Offer {
    const MAX_LOAD: u64 = 4 * WAYS as u64;
    /// Ages count in steps of so many bits, up to 2^21.
    const AGE_SHIFT: u64 = 3;

    /// Selects a free way, or else the unconfirmed flow that was used least recently. `way` reads a
    /// position of the set.
    #[inline(always)]
    pub fn of(way: impl Fn(usize) -> Way, tick: u64) -> Self {
        let (mut load, mut best) = (0, 0);
        // The compiler does not unroll a loop here, which would take twice as many instructions.
        macro_rules! weigh {
            ($($position:literal)*) => {$(
                match way($position) {
                    Way::FREE => best = Way::TICKS << 3 | $position,
                    way if way.is_evictable() => {
                        let age = way.age(tick);
                        load += age.wrapping_sub(Way::WAITING_TICKS) >> 62; // 3 or 0
                        best = u64::max(best, age << 3 | $position);
                    }
                    _ => load += 4,
                }
            )*};
        }
        weigh!(0 1 2 3 4 5 6 7);
        let victim = (best >> Self::AGE_SHIFT & !7) | (best & 7);
        Self(((Self::MAX_LOAD - load) << 24 | victim) as u32)
    }

    /// Whether the key's second set need not be read.
    #[inline(always)]
    pub const fn is_good(self) -> bool {
        (self.0 >> 24) as u64 >= Self::MAX_LOAD - 9
    }

    /// Whether the victim's way may still be taken. Another CPU may have given it to a new flow, or
    /// renewed it, since the offer was made.
    #[inline(always)]
    pub const fn holds_for(self, victim: Way, tick: u64) -> bool {
        let offered_age = self.0 as u64 & Way::TICKS & !7;
        victim.0 == Way::FREE.0 || (victim.is_evictable() && victim.age(tick) >= offered_age)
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

    const LAYOUT: FlowLayout = FlowLayout::seeded(FlowLayout::sets_for(8_192), 1);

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
    fn the_victim_is_free_or_closed_or_the_least_recently_used_across_the_wrap_of_the_clock() {
        let at = |tick| Way::forward(hash(1), 0, tick & Way::TICKS);
        let victim = |ways: [Way; WAYS]| Offer::of(|position| ways[position], 100).slot(0);
        let mut ways = [at(50); WAYS];
        (ways[0], ways[1], ways[2]) = (at(104), Way::CLAIM, at(Way::TICKS - 900).established());
        ways[5] = at(Way::TICKS - 9);
        assert_eq!(victim(ways), 5);
        ways[4] = ways[4].spent(100);
        assert_eq!(victim(ways), 4);
        ways[3] = Way::FREE;
        assert_eq!(victim(ways), 3);
    }

    #[test]
    fn the_shares_are_exact_at_every_size() {
        for capacity in [8, 65_536, 1_000_000, 1 << 26] {
            let found = Kind::ALL.map(|kind| kind.capacity(FlowLayout::sets_for(capacity)));
            assert_eq!(found, [capacity / 2, capacity, capacity]);
        }
    }

    /// A random flow ends for each new one, which spreads them less evenly than one filling does.
    #[test]
    fn no_live_flow_is_evicted_or_refused_under_churn_at_the_stated_capacity() {
        for established_in_four in [0, 2, 4] {
            let mut ways = vec![Way::FREE; LAYOUT.sets as usize * WAYS];
            let mut live = vec![None; LAYOUT.established(Kind::Port)];
            for number in 0..100_000 {
                let ended = usize::try_from(hash(!number).0 >> 32).unwrap() % live.len();
                if let Some(slot) = live[ended] {
                    ways[slot] = Way::spent(ways[slot], 0);
                }
                let offer = |set: u32| (Offer::of(|at| ways[set as usize * WAYS + at], 0), set);
                let sets = hash(number).sets(LAYOUT.sets, Kind::Port, FLOW_FORWARD);
                let [one, other] = sets.map(offer);
                let is_first = one.0.is_good() || one.0 >= other.0;
                let (offer, set) = if is_first { one } else { other };
                let slot = offer.slot(set);
                let way = &mut ways[slot as usize];
                assert!(*way == Way::FREE || (way.is_evictable() && !way.is_waiting(0)));
                *way = Way::forward(hash(number), slot, 0);
                if number % 4 < established_in_four {
                    *way = way.established();
                }
                live[ended] = Some(slot as usize);
            }
        }
    }

    #[test]
    fn an_offer_does_not_hold_for_a_flow_that_has_taken_its_way_since() {
        let used_at = |tick| Way::forward(hash(1), 0, tick);
        for victim in [Way::FREE, used_at(3), used_at(900)] {
            let offer = Offer::of(|_| victim, 1_000);
            assert!(offer.holds_for(victim, 1_000));
            for taken in [used_at(1_000), used_at(3).established(), Way::CLAIM] {
                assert!(!offer.holds_for(taken, 1_000));
            }
        }
    }
}
