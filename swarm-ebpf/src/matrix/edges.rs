//! The maps of the matrix. No edge is evicted for another: one that exceeds its limits counts for the
//! other ports of its pair of parties, and if that does too, as overflow.

use swarm_abi::maps::{EdgeCounts, EdgeDropKey, EdgeDrops, EdgeLimits, EdgeQuota, rtt_bucket};
use swarm_abi::maps::{EdgeKey, EdgeQuotaKey};
use swarm_abi::verdict::DropReason;

use crate::global::global;
use crate::maps::{EDGE_DROPS, EDGE_OVERFLOW, EDGE_QUOTAS, EDGES};
use crate::observe::ends::Tally;
use crate::shared::{Shared, SharedMap, field, load};

/// `BPF_NOEXIST` (linux/bpf.h).
const NEW: u64 = 1;

/// A static, because the stack has no room for it.
static ZERO: EdgeCounts = EdgeCounts::ZERO;

/// The counts of an edge that exists.
#[inline(always)]
fn find(edge: &EdgeKey) -> Option<&'static Shared<EdgeCounts>> {
    EDGES.shared(edge)
}

/// Linux 6.1 takes no argument of a global function as a key, so this makes a copy.
#[inline(always)]
pub fn find_of(tally: &Tally) -> Option<&'static Shared<EdgeCounts>> {
    let edge = tally.edge;
    find(core::hint::black_box(&edge))
}

#[inline(always)]
pub fn exists(tally: &Tally) -> bool {
    find_of(tally).is_some()
}

/// The counts of an edge. Without them, the packet is counted as overflow.
#[inline(always)]
pub fn counts(tally: &Tally, payload: u32) -> Option<&'static Shared<EdgeCounts>> {
    find_of(tally).or_else(|| {
        overflow(payload);
        None
    })
}

/// The same for an edge that may be new. `tally` is changed to the edge that stands for it.
/// `is_answered`: its port has replied.
#[inline(always)]
pub fn open(
    tally: &mut Tally,
    is_answered: bool,
    payload: u32,
) -> Option<&'static Shared<EdgeCounts>> {
    find_of(tally).or_else(|| {
        make(tally, is_answered);
        counts(tally, payload)
    })
}

#[global(make_edge)]
fn make(tally: &mut Tally, is_answered: bool) {
    let limits = if is_answered {
        EdgeLimits::ANSWERED
    } else {
        EdgeLimits::UNANSWERED
    };
    if !insert(tally, limits) {
        tally.edge = tally.edge.other_ports();
        if !exists(tally) {
            insert(tally, EdgeLimits::OTHER_PORTS);
        }
    }
}

/// Returns whether the edge exists afterwards.
#[inline(always)]
fn insert(tally: &Tally, EdgeLimits([pair, source, all]): EdgeLimits) -> bool {
    insert_within(tally, pair, source, all)
}

#[global(insert_edge)]
fn insert_within(tally: &Tally, pair: u32, source: u32, all: u32) -> bool {
    let edge = tally.edge;
    let quotas = edge.quotas();
    if (quotas.iter().zip([pair, source, all])).any(|(key, limit)| used(key) >= limit) {
        return false;
    }
    if EDGES
        .insert(core::hint::black_box(&edge), &ZERO, NEW)
        .is_err()
    {
        return exists(tally); // another CPU may have been faster
    }
    quotas.iter().for_each(charge);
    true
}

#[inline(never)]
fn used(key: &EdgeQuotaKey) -> u32 {
    (EDGE_QUOTAS.shared(key)).map_or(0, |quota| load!(quota.edges))
}

#[inline(never)]
fn charge(key: &EdgeQuotaKey) {
    if let Some(quota) = EDGE_QUOTAS.shared(key) {
        // Two CPUs that count at once let the party have one edge more.
        field!(quota.edges).add(1);
    } else {
        let _no_memory =
            EDGE_QUOTAS.insert(key, &crate::maps::on_stack(EdgeQuota { edges: 1 }), NEW);
    }
}

#[inline(never)]
fn overflow(payload: u32) {
    if let Some(counter) = EDGE_OVERFLOW.shared(0) {
        field!(counter.packets).add(1);
        field!(counter.bytes).add(u64::from(payload));
    }
}

/// Adds a sample of the round-trip time, unless it is 0.
#[inline(always)]
pub fn add_rtt(counts: &Shared<EdgeCounts>, rtt_us: u32) {
    if rtt_us != 0 {
        field!(counts.rtt_sum_us).add(u64::from(rtt_us));
        // LLVM knows the bucket's range and would omit the mask. The verifier would then follow each
        // outcome of the comparisons, which makes loading four times as slow.
        let bucket = core::hint::black_box(rtt_bucket(rtt_us));
        field!(counts.rtt).at(bucket).add(1);
    }
}

/// Counts a drop on an edge that exists.
#[global(add_drop_to_edge)]
pub fn add_drop(tally: &Tally, reason: DropReason, payload: u32) {
    let key = EdgeDropKey {
        edge: tally.edge,
        reason: reason.index(),
    };
    let drops = EDGE_DROPS.shared(&key).or_else(|| {
        // This fails if another CPU was faster, or if the map is full.
        let _full = EDGE_DROPS.insert(&key, &crate::maps::on_stack(EdgeDrops { packets: 0 }), NEW);
        EDGE_DROPS.shared(&key)
    });
    match drops {
        Some(drops) => field!(drops.packets).add(1),
        None => overflow(payload),
    }
}
