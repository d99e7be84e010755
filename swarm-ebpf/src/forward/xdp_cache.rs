//! The per-CPU flow cache of `xdp_underlay_ingress`: where a flow's packets go, and the headers
//! that they get. So most packets need no lookup.
//!
//! After [`USES`] packets, or a fraction of a second, the flow is looked up again. Conntrack has to
//! learn that the flow is alive and what its peers have acknowledged, and a route may have changed.
//! A change of the agent's maps counts at once.

use aya_ebpf::btf_maps::PerCpuArray;
use aya_ebpf::macros::btf_map;
use swarm_abi::endpoint_cache::Stamp;
use swarm_abi::maps::ServiceStatsKey;

use super::encap::Headers;
use super::packet_key::PacketKey;
use crate::ip::Family;
use crate::packet::Bytes;

/// Entries on each CPU (a power of two). Two flows with the same index replace each other.
const CAPACITY: usize = 1024;

/// How many packets follow one lookup. They acknowledge far less than what
/// [`is_in_window`](swarm_abi::conntrack::tcp_window::is_in_window) allows for.
pub const USES: u32 = 16;

/// Where the packets of one direction of a flow go.
#[repr(C)]
pub struct FastPath {
    pub stamp: Stamp,
    pub key: PacketKey,
    /// How many more packets may take it.
    pub uses: u32,
    /// Length of the longest IP packet that may.
    pub mtu: u32,
    /// The backend that the packets are counted for.
    pub backend: ServiceStatsKey,
    /// The Ethernet header to the next hop, and the other headers around a client's packet.
    pub headers: Headers,
}

impl FastPath {
    /// Whether a packet with this key may take it. That counts as a use.
    #[inline(always)]
    pub fn take<F: Family>(&mut self, key: &PacketKey, stamp: Stamp) -> bool {
        let is_valid = self.key.is::<F>(key) && self.stamp.is(stamp) && self.uses != 0;
        if is_valid {
            self.uses -= 1;
        }
        is_valid
    }

    /// Its headers, to write them as into a frame.
    #[inline(always)]
    pub fn frame(&mut self) -> impl Bytes + use<> {
        Buffer((&raw mut self.headers) as usize)
    }
}

#[derive(Clone, Copy)]
struct Buffer(usize);

impl Bytes for Buffer {
    #[inline(always)]
    fn bounds(self) -> (usize, usize) {
        (self.0, self.0 + size_of::<Headers>())
    }

    /// The verifier does not let a program compare two pointers into a map.
    #[inline(always)]
    fn at(self, offset: usize, len: usize) -> Option<usize> {
        (offset + len <= size_of::<Headers>()).then(|| self.0 + offset)
    }
}

#[btf_map(name = "xdp_cache")]
static XDP_CACHE: PerCpuArray<FastPath, CAPACITY> = PerCpuArray::new();

/// The entry in which packets with this key would be.
#[inline(always)]
pub fn slot<F: Family>(key: &PacketKey) -> Option<&'static mut FastPath> {
    let path = XDP_CACHE.get_ptr_mut(key.hash::<F>() >> (32 - CAPACITY.ilog2()))?;
    // SAFETY: this CPU's own element; programs of one CPU do not interrupt each other here.
    Some(unsafe { &mut *path })
}
