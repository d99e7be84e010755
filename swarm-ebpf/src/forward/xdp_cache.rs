//! The per-CPU flow cache of `xdp_underlay_ingress`: where a flow's packets go, and the headers
//! that they get. So most packets need no lookup.
//!
//! After [`USES`] packets, or a fraction of a second, the flow is looked up again. Conntrack has to
//! learn that the flow is alive and what its peers have acknowledged, and a route may have changed.
//! A change of the agent's maps counts at once.

use aya_ebpf::btf_maps::PerCpuArray;
use aya_ebpf::macros::btf_map;
use swarm_common::endpoint_cache::Stamp;
use swarm_common::flow::FiveTuple;
use swarm_common::hdr::Encap;
use swarm_common::maps::ServiceStatsKey;

use crate::ip::{Family, Ip, RawAddr, RawNode};
use crate::route::Route;

/// Entries on each CPU (a power of two). Two flows with the same index replace each other.
const CAPACITY: usize = 1024;
/// How many packets follow one lookup. They acknowledge far less than what
/// [`is_in_window`](swarm_common::conntrack::tcp_window::is_in_window) allows for.
const USES: u32 = 16;

/// Which packets a cache entry is for.
#[derive(Clone, Copy)]
pub struct CacheKey<'a> {
    ifindex: u32,
    node_be: RawNode,
    tuple: &'a FiveTuple,
}

impl<'a> CacheKey<'a> {
    /// `ifindex`: the interface by which they come. `node_be`: the node that has encapsulated them;
    /// 0 for a client's.
    #[inline(always)]
    pub fn new(ifindex: u32, node_be: RawNode, tuple: &'a FiveTuple) -> Self {
        Self {
            ifindex,
            node_be,
            tuple,
        }
    }
}

/// Where the packets of one direction of a flow go.
pub struct FastPath {
    stamp: Stamp,
    uses: u32,
    ifindex: u32,
    node_be: RawNode,
    addrs_be: [RawAddr; 2],
    ports_be: [u16; 2],
    proto: u8,
    /// MAC address of the next hop.
    pub dst: [u8; 6],
    /// MAC address of the interface.
    pub src: [u8; 6],
    /// Length of the longest IP packet that may take it.
    pub mtu: u32,
    /// The backend that the packets are counted for.
    pub backend: ServiceStatsKey,
    /// The other headers around a client's packet.
    pub encap: Encap,
}

impl FastPath {
    /// Makes the next packet miss the cache.
    #[inline(always)]
    pub fn use_once(&mut self) {
        self.uses = 0;
    }
}

#[btf_map(name = "xdp_cache")]
static XDP_CACHE: PerCpuArray<FastPath, CAPACITY> = PerCpuArray::new();

#[inline(always)]
fn slot(key: &CacheKey<'_>) -> Option<&'static mut FastPath> {
    const GOLDEN: u32 = 0x9e37_79b1; // 2^32 divided by the golden ratio, made odd
    let tuple = key.tuple;
    let ports = u32::from(tuple.sport_be) << 16 | u32::from(tuple.dport_be);
    let (src, dst) = (
        Ip::fold(Ip::narrow(tuple.src)),
        Ip::fold(Ip::narrow(tuple.dst)),
    );
    let word = (src ^ dst.rotate_left(7)).wrapping_mul(GOLDEN);
    let word = (word ^ (word >> 15))
        .wrapping_add(ports)
        .wrapping_mul(GOLDEN);
    let path = XDP_CACHE.get_ptr_mut(word >> (32 - CAPACITY.ilog2()))?;
    // SAFETY: this CPU's own element; programs of one CPU do not interrupt each other here.
    Some(unsafe { &mut *path })
}

/// The cache entry for these packets, if there is a valid one.
#[inline(always)]
pub fn find(key: &CacheKey<'_>, stamp: Stamp) -> Option<&'static mut FastPath> {
    let path = slot(key)?;
    let tuple = key.tuple;
    let is_theirs = path.addrs_be == [Ip::narrow(tuple.src), Ip::narrow(tuple.dst)]
        && path.ports_be == [tuple.sport_be, tuple.dport_be]
        && path.proto == tuple.proto
        && path.node_be == key.node_be
        && path.ifindex == key.ifindex;
    if !is_theirs || !path.stamp.is(stamp) || path.uses == 0 {
        return None;
    }
    path.uses -= 1;
    Some(path)
}

/// Caches the next hop of these packets. The caller writes the rest. `stamp` must be from before
/// the lookups.
#[inline(always)]
pub fn insert(key: &CacheKey<'_>, stamp: Stamp, route: &Route) -> Option<&'static mut FastPath> {
    let path = slot(key)?;
    let tuple = key.tuple;
    path.stamp = stamp;
    path.uses = USES;
    path.ifindex = key.ifindex;
    path.node_be = key.node_be;
    path.addrs_be = [Ip::narrow(tuple.src), Ip::narrow(tuple.dst)];
    path.ports_be = [tuple.sport_be, tuple.dport_be];
    path.proto = tuple.proto;
    (path.dst, path.src) = (route.ethernet.dst, route.ethernet.src);
    path.mtu = route.mtu;
    Some(path)
}
