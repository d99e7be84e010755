//! The per-CPU cache of the tc fast path: where packets between two addresses go.
//! `swarm_abi::endpoint_cache` explains when an entry is valid.

use aya_ebpf::helpers::bpf_jiffies64;
use swarm_abi::Addr;
use swarm_abi::endpoint_cache::{PathIn, PathOut, Stamp, moment};
use swarm_abi::flow::FiveTuple;
use swarm_abi::maps::{EndpointValue, InterfaceValue};

use crate::global::global;
use crate::maps::{self, PATHS_IN, PATHS_OUT};
use crate::observe::ends;
use crate::packet::Parsed;
use crate::scratch;

/// The stamp for a new cache entry. It must be taken before the lookups whose results are cached.
#[inline(always)]
pub fn stamp() -> Stamp {
    Stamp {
        generation: maps::flips().into(),
        // SAFETY: no arguments.
        moment: moment(unsafe { bpf_jiffies64() }),
    }
}

/// The same for the caches of flows. They hold routes, so their clock has steps of 32 kernel ticks,
/// 0.03 to 0.3 seconds.
#[inline(always)]
pub fn flow_stamp() -> Stamp {
    Stamp {
        generation: maps::flips().into(),
        // SAFETY: no arguments.
        moment: (unsafe { bpf_jiffies64() }) >> 5,
    }
}

/// The valid cache entry for packets that a task sends, if there is one.
#[inline(always)]
pub fn find_out(stamp: &Stamp, ifindex: u32, tuple: &FiveTuple) -> Option<&'static PathOut> {
    let path = PATHS_OUT.get(PathOut::index(ifindex, tuple.src, tuple.dst))?;
    path.is_of(*stamp, ifindex, &tuple.src, &tuple.dst)
        .then_some(path)
}

/// Caches where packets of a task go.
#[global]
pub fn insert_out(
    stamp: &Stamp,
    ifindex: u32,
    tuple: &FiveTuple,
    sender: &InterfaceValue,
    endpoint: &EndpointValue,
) {
    if let Some(slot) = PATHS_OUT.get_ptr_mut(PathOut::index(ifindex, tuple.src, tuple.dst)) {
        // SAFETY: this CPU's own element; programs of one CPU do not interrupt each other here.
        let slot = unsafe { &mut *slot };
        (slot.stamp, slot.ifindex, slot.vni) = (*stamp, ifindex, sender.vni);
        slot.has_policy = u16::from(sender.policy != 0);
        slot.src = tuple.src;
        slot.dst = tuple.dst;
        slot.node = endpoint.node;
        slot.mac = endpoint.mac;
        slot.parties = [sender.party, endpoint.party];
    }
}

/// The cache entry in which packets from another node with these addresses would be.
#[inline(always)]
pub fn slot_in(vni: u32, tuple: &FiveTuple) -> Option<&'static mut PathIn> {
    let slot = PATHS_IN.get_ptr_mut(PathIn::index(vni, tuple.src, tuple.dst))?;
    // SAFETY: as above.
    Some(unsafe { &mut *slot })
}

/// Caches where packets from another node go.
#[inline(always)]
pub fn insert_in(
    stamp: &Stamp,
    (node, ifindex): (&Addr, u32),
    vni: u32,
    parsed: &Parsed,
    endpoint: &EndpointValue,
) {
    let tuple = &parsed.tuple;
    if let (Some(slot), Some(ends)) = (slot_in(vni, tuple), ends::get()) {
        (slot.stamp, slot.ifindex, slot.vni) = (*stamp, ifindex, vni);
        (slot.peer, slot.party) = (parsed.peer, ends.source);
        slot.node = *node;
        slot.src = tuple.src;
        slot.dst = tuple.dst;
        scratch::copy(&mut slot.endpoint, endpoint);
    }
}
