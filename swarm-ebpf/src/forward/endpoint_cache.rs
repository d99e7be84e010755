//! The per-CPU cache of the tc fast path: where packets between two addresses go.
//! `swarm_common::endpoint_cache` explains when an entry is valid.

use aya_ebpf::helpers::bpf_jiffies64;
use swarm_common::Addr;
use swarm_common::endpoint_cache::{Origin, PathIn, PathOut, Stamp, moment};
use swarm_common::flow::FiveTuple;
use swarm_common::maps::EndpointValue;

use crate::maps::{META, PATHS_IN, PATHS_OUT};

/// The stamp for a new cache entry. It must be taken before the lookups whose results are cached.
#[inline(always)]
pub fn stamp() -> Stamp {
    Stamp {
        generation: META.get(0).map_or(0, |meta| meta.generation),
        // SAFETY: no arguments.
        moment: moment(unsafe { bpf_jiffies64() }),
    }
}

/// The same for the caches of flows. They hold routes, so their clock has steps of 32 kernel ticks,
/// 0.03 to 0.3 seconds.
#[inline(always)]
pub fn flow_stamp() -> Stamp {
    Stamp {
        generation: META.get(0).map_or(0, |meta| meta.generation),
        // SAFETY: no arguments.
        moment: (unsafe { bpf_jiffies64() }) >> 5,
    }
}

/// The valid cache entry for packets that a task sends, if there is one.
#[inline(always)]
pub fn find_out(stamp: Stamp, ifindex: u32, src: Addr, dst: Addr) -> Option<&'static PathOut> {
    PATHS_OUT
        .get(PathOut::index(ifindex, src, dst))
        .filter(|path| path.is_of(stamp, ifindex, src, dst))
}

/// Caches where packets of a task go. Written field by field: the whole entry would first be built
/// on the stack.
#[inline(always)]
pub fn insert_out(
    stamp: Stamp,
    ifindex: u32,
    tuple: &FiveTuple,
    vni: u32,
    endpoint: &EndpointValue,
) {
    let index = PathOut::index(ifindex, tuple.src, tuple.dst);
    if let Some(slot) = PATHS_OUT.get_ptr_mut(index) {
        // SAFETY: this CPU's own element; programs of one CPU do not interrupt each other here.
        let slot = unsafe { &mut *slot };
        slot.stamp = stamp;
        slot.src = tuple.src;
        slot.dst = tuple.dst;
        slot.ifindex = ifindex;
        slot.vni = vni;
        slot.node = endpoint.node;
        slot.mac = endpoint.mac;
    }
}

/// The valid cache entry for packets that arrive from another node, if there is one.
#[inline(always)]
pub fn find_in(
    stamp: Stamp,
    from: Origin,
    vni: u32,
    src: Addr,
    dst: Addr,
) -> Option<EndpointValue> {
    PATHS_IN
        .get(PathIn::index(vni, src, dst))
        .filter(|path| path.is_of(stamp, from, vni, src, dst))
        .map(|path| path.endpoint)
}

/// Caches where packets from another node go.
#[inline(always)]
pub fn insert_in(
    stamp: Stamp,
    from: Origin,
    (vni, src, dst): (u32, Addr, Addr),
    endpoint: &EndpointValue,
) {
    let index = PathIn::index(vni, src, dst);
    if let Some(slot) = PATHS_IN.get_ptr_mut(index) {
        // SAFETY: this CPU's own element; programs of one CPU do not interrupt each other here.
        let slot = unsafe { &mut *slot };
        slot.stamp = stamp;
        slot.node = from.node;
        slot.src = src;
        slot.dst = dst;
        slot.vni = vni;
        slot.endpoint = *endpoint;
        slot.ifindex = from.ifindex;
    }
}
