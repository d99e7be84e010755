//! What `xdp_underlay_ingress` remembers of a flow: where its packets go, and the headers that they get. So most packets need no look-up.
//!
//! After [`USES`] packets, or a fraction of a second, the flow is looked up again. The map of flows has to hear that the flow is alive and what its ends
//! have acknowledged, and a route may have changed. A change of the agent's maps counts at once.

use aya_ebpf::btf_maps::PerCpuArray;
use aya_ebpf::helpers::bpf_jiffies64;
use aya_ebpf::macros::btf_map;
use swarm_common::flow::FiveTuple;
use swarm_common::hdr::Encap;
use swarm_common::maps::ServiceStatsKey;
use swarm_common::paths::Stamp;

use crate::maps::META;
use crate::route::fib::Hop;

/// Entries on each CPU (a power of two). Two flows with the same index replace each other.
const CAPACITY: usize = 1024;
/// How many packets follow one look-up. They acknowledge far less than what [`is_credible`](swarm_common::lb::is_credible) allows for.
const USES: u32 = 16;

/// Which packets a way is for.
#[derive(Clone, Copy)]
pub struct Packets<'a> {
    ifindex: u32,
    node_be: u32,
    tuple: &'a FiveTuple,
}

impl<'a> Packets<'a> {
    /// `ifindex`: the interface by which they come. `node_be`: the node that has wrapped them; 0 for a client's.
    #[inline(always)]
    pub fn new(ifindex: u32, node_be: u32, tuple: &'a FiveTuple) -> Self {
        Self {
            ifindex,
            node_be,
            tuple,
        }
    }
}

/// Where the packets of one direction of a flow go.
pub struct Way {
    stamp: Stamp,
    uses: u32,
    ifindex: u32,
    node_be: u32,
    ends_be: [u32; 2],
    ports_be: [u16; 2],
    proto: u8,
    /// Hardware address of the next hop.
    pub dst: [u8; 6],
    /// Hardware address of the interface.
    pub src: [u8; 6],
    /// Length of the longest IP packet that may take it.
    pub longest: u32,
    /// The backend that the packets are counted for.
    pub backend: ServiceStatsKey,
    /// The other headers around a client's packet.
    pub encap: Encap,
}

impl Way {
    /// Has the next packet look for its way again.
    #[inline(always)]
    pub fn use_once(&mut self) {
        self.uses = 0;
    }
}

#[btf_map(name = "ways")]
static WAYS: PerCpuArray<Way, CAPACITY> = PerCpuArray::new();

/// When a way was found. The clock has steps of 32 kernel ticks, 0.03 to 0.3 seconds.
#[inline(always)]
pub fn stamp() -> Stamp {
    Stamp {
        generation: META.get(0).map_or(0, |meta| meta.generation),
        // SAFETY: no arguments.
        moment: (unsafe { bpf_jiffies64() }) >> 5,
    }
}

#[inline(always)]
fn place(packets: &Packets<'_>) -> Option<&'static mut Way> {
    const GOLDEN: u32 = 0x9e37_79b1; // 2^32 divided by the golden ratio, made odd
    let tuple = packets.tuple;
    let ports = u32::from(tuple.sport_be) << 16 | u32::from(tuple.dport_be);
    let word = (tuple.src.to_be32() ^ tuple.dst.to_be32().rotate_left(7)).wrapping_mul(GOLDEN);
    let word = (word ^ (word >> 15))
        .wrapping_add(ports)
        .wrapping_mul(GOLDEN);
    let way = WAYS.get_ptr_mut(word >> (32 - CAPACITY.ilog2()))?;
    // SAFETY: this CPU's own element; programs of one CPU do not interrupt each other here.
    Some(unsafe { &mut *way })
}

/// The way of these packets, if it is known.
#[inline(always)]
pub fn find(packets: &Packets<'_>, stamp: Stamp) -> Option<&'static mut Way> {
    let way = place(packets)?;
    let tuple = packets.tuple;
    let is_theirs = way.ends_be == [tuple.src.to_be32(), tuple.dst.to_be32()]
        && way.ports_be == [tuple.sport_be, tuple.dport_be]
        && way.proto == tuple.proto
        && way.node_be == packets.node_be
        && way.ifindex == packets.ifindex;
    let is_valid = way.stamp.generation == stamp.generation && way.stamp.moment == stamp.moment;
    if !is_theirs || !is_valid || way.uses == 0 {
        return None;
    }
    way.uses -= 1;
    Some(way)
}

/// Remembers the next hop of these packets. The caller writes the rest. `stamp` must be from before the look-ups.
#[inline(always)]
pub fn remember(packets: &Packets<'_>, stamp: Stamp, hop: &Hop) -> Option<&'static mut Way> {
    let way = place(packets)?;
    let tuple = packets.tuple;
    way.stamp = stamp;
    way.uses = USES;
    way.ifindex = packets.ifindex;
    way.node_be = packets.node_be;
    way.ends_be = [tuple.src.to_be32(), tuple.dst.to_be32()];
    way.ports_be = [tuple.sport_be, tuple.dport_be];
    way.proto = tuple.proto;
    (way.dst, way.src) = (hop.ethernet.dst, hop.ethernet.src);
    way.longest = hop.mtu;
    Some(way)
}
