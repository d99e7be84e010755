//! A per-CPU cache of map lookups: where packets between two addresses go.
//!
//! There are two direct-mapped caches, one for each direction. They are per-CPU arrays, which
//! programs read without calling a function of the kernel. Without the cache a packet between two
//! nodes needs five hash lookups: sender and destination on the first node; peer, source and
//! destination on the second. The cache only contains results that depend on the maps alone, never
//! on the packet's payload.
//!
//! An entry is valid while its [`Stamp`] is the current one. The stamp has two parts. The agent
//! raises the generation of the maps ([`crate::maps::Meta::flips`]) after every change. The
//! second part is a slow clock ([`moment`]): it invalidates all entries every few seconds, in case
//! the maps were changed by hand, or the agent died before it raised the generation. Programs take
//! the stamp *before* the lookups. If the maps change in between, the generation is raised
//! afterwards and the entry is not valid.

use crate::addr::Addr;
use crate::maps::EndpointValue;

/// Entries of each cache on each CPU (a power of two). Two pairs of addresses with the same index
/// replace each other.
pub const CAPACITY: usize = 1_024;
const MASK: u32 = 1_023;
const _: () = assert!(MASK as usize + 1 == CAPACITY && CAPACITY.is_power_of_two());

/// When an entry was written.
#[repr(C)]
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Default)]
pub struct Stamp {
    /// [`crate::maps::Meta::flips`].
    pub generation: u64,
    /// [`moment`].
    pub moment: u64,
}

/// The slow clock for a count of the kernel's ticks: 256 ticks are 0.26 s at 1,000 Hz and 2.56 s at
/// 100 Hz.
#[inline(always)]
pub const fn moment(jiffies: u64) -> u64 {
    jiffies >> 8
}

/// `paths_out` value: the path from a task on this node to an endpoint on another node.
#[repr(C)]
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Default)]
pub struct PathOut {
    /// When.
    pub stamp: Stamp,
    /// Source address, which the sender owns.
    pub src: Addr,
    /// Destination address.
    pub dst: Addr,
    /// Interface the packets come from.
    pub ifindex: u32,
    /// The network.
    pub vni: u32,
    /// Underlay address of the destination's node.
    pub node: Addr,
    /// MAC address of the destination.
    pub mac: [u8; 6],
    /// Not zero if the sender has a policy, which must know the flows that it begins.
    pub has_policy: u16,
    /// [`EndpointValue::party`] of the sender and of the destination.
    pub parties: [u32; 2],
}

impl PathOut {
    /// Its index in `paths_out`.
    #[inline(always)]
    pub const fn index(ifindex: u32, src: Addr, dst: Addr) -> u32 {
        fold([ifindex, src.fold(), dst.fold()])
    }

    /// Whether it says where this packet goes.
    #[inline(always)]
    pub fn is_of(&self, stamp: Stamp, ifindex: u32, src: &Addr, dst: &Addr) -> bool {
        self.ifindex == ifindex && self.dst == *dst && self.src == *src && self.stamp.is(stamp)
    }
}

/// `paths_in` value: the path from another node to an endpoint on this node.
#[repr(C)]
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Default)]
pub struct PathIn {
    /// When.
    pub stamp: Stamp,
    /// Underlay address of the node that sends, which is a peer.
    pub node: Addr,
    /// Source address inside the encapsulation, an endpoint behind `node`.
    pub src: Addr,
    /// Destination address inside the encapsulation.
    pub dst: Addr,
    /// The network.
    pub vni: u32,
    /// The destination.
    pub endpoint: EndpointValue,
    /// Interface the packets come in through.
    pub ifindex: u32,
    /// [`EndpointValue::identity`] of the source, for the destination's policy.
    pub peer: u32,
    /// [`EndpointValue::party`] of the source.
    pub party: u32,
}

impl PathIn {
    /// Its index in `paths_in`.
    #[inline(always)]
    pub const fn index(vni: u32, src: Addr, dst: Addr) -> u32 {
        fold([vni, src.fold(), dst.fold()])
    }

    /// Whether it says where this packet goes.
    #[inline(always)]
    pub fn is_of(
        &self,
        stamp: Stamp,
        (node, ifindex): (&Addr, u32),
        vni: u32,
        src: &Addr,
        dst: &Addr,
    ) -> bool {
        self.vni == vni
            && self.dst == *dst
            && self.src == *src
            && self.node == *node
            && self.ifindex == ifindex
            && self.stamp.is(stamp)
    }
}

impl Stamp {
    /// As `==`, without a call.
    #[inline(always)]
    pub const fn is(self, other: Self) -> bool {
        self.generation == other.generation && self.moment == other.moment
    }
}

/// Computes an index from three words. They usually differ only in their low bits, and may be
/// correlated, as an interface and its address are. Each multiplication spreads the differences to
/// the high bits, and each shift brings them back to the low bits for the next step.
#[inline(always)]
const fn fold([a, b, c]: [u32; 3]) -> u32 {
    const GOLDEN: u32 = 0x9e37_79b1; // 2^32 divided by the golden ratio, made odd
    let word = a.wrapping_mul(GOLDEN);
    let word = (word ^ (word >> 15)).wrapping_add(b).wrapping_mul(GOLDEN);
    let word = (word ^ (word >> 15)).wrapping_add(c).wrapping_mul(GOLDEN);
    word >> MASK.leading_zeros()
}

#[cfg(test)]
mod tests {
    extern crate std;
    use super::*;
    use std::collections::BTreeSet;

    const STAMP: Stamp = Stamp {
        generation: 7,
        moment: 3,
    };

    fn task(last: u8) -> Addr {
        Addr::v4([10, 0, 1, last])
    }

    #[test]
    fn an_entry_counts_for_its_own_packets_and_moment_only() {
        let out = PathOut {
            stamp: STAMP,
            src: task(3),
            dst: task(5),
            ifindex: 9,
            ..PathOut::default()
        };
        assert!(out.is_of(STAMP, 9, &task(3), &task(5)));
        assert!(!out.is_of(STAMP, 8, &task(3), &task(5)), "another veth");
        assert!(!out.is_of(STAMP, 9, &task(4), &task(5)), "another source");
        assert!(
            !out.is_of(STAMP, 9, &task(3), &task(6)),
            "another destination"
        );
        let arrived = PathIn {
            stamp: STAMP,
            node: task(200),
            src: task(3),
            dst: task(5),
            vni: 4097,
            ifindex: 2,
            ..PathIn::default()
        };
        let nodes = [task(200), task(201)];
        let from = |node: usize, ifindex| (&nodes[node - 200], ifindex);
        assert!(arrived.is_of(STAMP, from(200, 2), 4097, &task(3), &task(5)));
        for (name, from, vni, src, dst) in [
            ("another node", from(201, 2), 4097, 3, 5),
            ("another interface", from(200, 3), 4097, 3, 5),
            ("another network", from(200, 2), 4098, 3, 5),
            ("another source", from(200, 2), 4097, 4, 5),
            ("another destination", from(200, 2), 4097, 3, 6),
        ] {
            let is_of = arrived.is_of(STAMP, from, vni, &task(src), &task(dst));
            assert!(!is_of, "{name}");
        }
        for (name, stamp) in [
            (
                "another plan",
                Stamp {
                    generation: 8,
                    ..STAMP
                },
            ),
            ("later", Stamp { moment: 4, ..STAMP }),
        ] {
            assert!(!out.is_of(stamp, 9, &task(3), &task(5)), "{name}");
            let is_of = arrived.is_of(stamp, from(200, 2), 4097, &task(3), &task(5));
            assert!(!is_of, "{name}");
        }
    }

    #[test]
    fn an_empty_entry_is_of_nothing() {
        // Addresses in packets are never `Addr::NONE`, not even 0.0.0.0.
        let zero = Addr::v4([0; 4]);
        assert!(!PathOut::default().is_of(Stamp::default(), 0, &zero, &zero));
        let from = (&zero, 0);
        assert!(!PathIn::default().is_of(Stamp::default(), from, 0, &zero, &zero));
    }

    #[test]
    fn pairs_of_a_network_spread_over_the_entries() {
        let mut out = BTreeSet::new();
        let mut arrived = BTreeSet::new();
        for src in 0..16 {
            for dst in 0..16 {
                out.insert(PathOut::index(u32::from(src) + 40, task(src), task(dst)));
                arrived.insert(PathIn::index(4097, task(src), task(dst)));
            }
        }
        assert!(out.len() > 200, "{} of 256", out.len());
        assert!(arrived.len() > 200, "{} of 256", arrived.len());
    }

    #[test]
    fn a_moment_is_at_most_three_seconds() {
        const SLOWEST_HZ: u64 = 100;
        assert_eq!(moment(0), moment(255));
        assert_ne!(moment(0), moment(3 * SLOWEST_HZ));
    }
}
