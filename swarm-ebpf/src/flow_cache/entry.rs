//! The entries of the flow cache.

use aya_ebpf::btf_maps::PerCpuArray;
use aya_ebpf::macros::btf_map;
use swarm_abi::Addr;
use swarm_abi::flow::FiveTuple;
use swarm_abi::maps::ServiceStatsKey;
use swarm_abi::verdict::Verdict;

use crate::forward::encap::Headers;
use crate::forward::flow_notes::{Egress, Outer};
use crate::ip::{self, Family, by_family};
use crate::maps;
use crate::observe::ends::Tally;
use crate::route::Route;
use crate::scratch::Context;
use crate::scratch::{Guard, TryCell};

/// Entries on each CPU (a power of two).
const CAPACITY: usize = 1024;

/// Which direction of a flow in the table an entry is for.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Tracking {
    None,
    /// The packets of a published port's client, whose sequence numbers are checked.
    Client,
    /// Those of any other initiator.
    Forward,
    Reply,
}

/// One direction of a flow. The first cache line has all that a miss reads and writes.
#[repr(C)]
pub struct Entry {
    /// [`Context::stamp`] when its route was found.
    pub stamp: u32,
    /// [`Context::table_stamp`] when the slow path has decided.
    pub table_stamp: u32,
    /// The interface through which the packets arrive.
    pub ifindex: u32,
    /// Their 5-tuple, inside the encapsulation if there is one.
    pub tuple: FiveTuple,
    pub is_v6: bool,
    /// Whether they are encapsulated, with the headers in `outer`.
    pub is_encapsulated: bool,
    /// [`Egress::Other`] in an entry that only has its key.
    pub egress: Egress,
    pub tracking: Tracking,
    /// Whether a FIN or RST has passed. Another flow may then take the entry.
    pub is_closing: bool,
    /// Whether a packet has followed it.
    pub was_used: bool,
    /// Whether a SYN or its reply has made it, and no other segment has come since.
    pub is_opening: bool,
    /// Whether the packets get the addresses and ports of `to`.
    pub is_translated: bool,
    /// By how much their TTL is decremented.
    pub hops: u8,
    /// Whether the client sends to an address that can move between nodes.
    pub may_have_moved: bool,
    /// [`Flow::serial`](swarm_abi::maps::Flow::serial) of the flow in `slot`.
    pub serial: u16,
    pub slot: u32,
    pub verdict: Verdict,
    /// With [`Egress::Node`]: the network and the node to which they are sent.
    pub outer: Outer,
    /// With [`Egress::Task`]: the host's end of the veth.
    pub receiver: u32,
    /// With [`Tracking::None`]: [`Self::vip_use`] when the entry was made.
    pub known_vip_use: u32,
    /// The backend that the packets are counted for; service 0 if none.
    pub backend: ServiceStatsKey,
    /// The edge of the traffic matrix that they are counted for.
    pub tally: Tally,
    /// The beginning of the last packet as it left: its Ethernet header, and with
    /// [`Egress::Node`] the outer headers.
    pub headers: Headers,
    /// With [`Egress::Node`] and [`Egress::Outside`].
    pub route: Route,
    pub to: [Addr; 2],
    pub to_ports_be: u32,
    /// What the translation adds to checksums: for the addresses, and for the ports.
    pub csum_diffs: [u16; 2],
}

impl Entry {
    /// Whether its key is that of the current packet.
    #[inline(always)]
    pub fn is_of(&self, cx: &Context, ifindex: u32) -> bool {
        let own = &self.tuple;
        (own.sport_be, own.dport_be) == (cx.tuple.sport_be, cx.tuple.dport_be)
            && self.is_v6 == cx.is_v6
            && by_family!(cx.is_v6, F => {
                F::is_same(&own.src, &cx.tuple.src) && F::is_same(&own.dst, &cx.tuple.dst)
            })
            && (own.proto, self.ifindex) == (cx.tuple.proto, ifindex)
            && self.is_encapsulated == cx.notes.is_encapsulated
            && (!self.is_encapsulated
                || ((self.outer.vni, self.outer.macs[0], self.outer.macs[1])
                    == (
                        cx.notes.outer.vni,
                        cx.notes.outer.macs[0],
                        cx.notes.outer.macs[1],
                    )
                    && ip::is_same_node(&self.outer.node, &cx.notes.outer.node)))
    }

    /// Whether another flow may take it. With more flows than entries, the busy ones keep theirs.
    #[inline(always)]
    pub fn is_free(&self, cx: &Context) -> bool {
        self.stamp != cx.stamp() || self.is_closing || self.egress == Egress::Other
    }

    /// A number that changes when a flow may have been made for the packets of an entry without one:
    /// their receiver has begun to use a VIP, or a socket of either end was moved.
    #[inline(always)]
    pub fn vip_use(&self, egress: Egress) -> u32 {
        let of = |is_local, ifindex| if is_local { maps::vip_use(ifindex) } else { 0 };
        of(!self.is_encapsulated, self.ifindex)
            .wrapping_add(of(egress == Egress::Task, self.receiver))
    }
}

/// No other CPU reads an entry, so it needs no barrier.
#[btf_map(name = "flow_cache")]
static FLOW_CACHE: PerCpuArray<TryCell<Entry>, CAPACITY> = PerCpuArray::new();

/// The index of the entry for the current packet.
#[inline(always)]
pub fn index(cx: &Context, ifindex: u32) -> u32 {
    const GOLDEN: u32 = 0x9e37_79b1; // 2^32 divided by the golden ratio, made odd
    let (src, dst) = (cx.tuple.src.words_be[3], cx.tuple.dst.words_be[3]);
    let word = (src ^ (dst >> 16) ^ (dst << 16) ^ ifindex).wrapping_mul(GOLDEN);
    let hash = (word ^ (word >> 15)).wrapping_add(cx.ports_be());
    hash.wrapping_mul(GOLDEN) >> (32 - CAPACITY.ilog2())
}

/// Borrows an entry of this CPU.
#[inline(always)]
pub fn at(index: u32) -> Option<Guard<'static, Entry>> {
    FLOW_CACHE.get(index)?.borrow()
}
