//! Per-client quotas of established flows. Their maps evict nothing, so a single client could fill
//! them, and no other client's new connections would outlive a flood.
//!
//! The same map has how many connections of a task to the outside are not established yet
//! ([`QuotaKey::HALF_OPEN`]).
//!
//! Two CPUs may count at once, and a flow may end without a packet. The agent recounts every 30
//! seconds, and halves the number of those that are not established.

use swarm_abi::flow::quota_key;
use swarm_abi::maps::{FLOW_FORWARD, QuotaKey, QuotaUsage};

use super::ct_scratch::Scratch;
use super::snat_ports;
use super::table::{Kind, Nat};
use crate::config;
use crate::maps::{self, QUOTAS};

/// Writes the client of the flow in the scratch memory beside it, because the stack has no room.
#[inline(always)]
fn client(scratch: &mut Scratch, kind: u32) -> &QuotaKey {
    let forward = if scratch.this.key.direction == FLOW_FORWARD {
        &scratch.this.key
    } else {
        &scratch.other.key
    };
    let QuotaKey { kind, vni, addr } = quota_key(kind, forward, scratch.this.value.state);
    scratch.client.kind = kind;
    scratch.client.vni = vni;
    scratch.client.addr = addr;
    &scratch.client
}

/// Counts a flow that is to be established. `kind` is `Kind::NUMBER`. Returns `false` if its client
/// has reached its quota.
#[inline(never)]
pub fn charge(scratch: &mut Scratch, kind: u32) -> bool {
    let client = client(scratch, kind);
    let Some(usage) = QUOTAS.get_ptr_mut(client) else {
        // A full map evicts.
        let _full = maps::insert_lru(&QUOTAS, client, &QuotaUsage { flows: 1 }, 0);
        return true;
    };
    // SAFETY: plain data; the element lives as long as the map.
    let usage = unsafe { &mut *usage };
    let mut limit = client.limit(config::flows_per_client());
    if kind == Nat::NUMBER {
        limit = limit.min(snat_ports::established_limit());
    }
    let is_within_quota = usage.flows < limit;
    if is_within_quota {
        usage.flows += 1;
    }
    is_within_quota
}

/// Counts that the flow in the scratch memory is no longer established.
#[inline(never)]
pub fn release(scratch: &mut Scratch, kind: u32) {
    if let Some(usage) = QUOTAS.get_ptr_mut(client(scratch, kind)) {
        // SAFETY: as above.
        let usage = unsafe { &mut *usage };
        usage.flows = usage.flows.saturating_sub(1);
    }
}

/// Counts a connection to the outside that begins. Returns whether its task has too many that are
/// not established.
#[inline(never)]
pub fn charge_half_open(scratch: &mut Scratch) -> bool {
    let client = client(scratch, QuotaKey::HALF_OPEN);
    let Some(usage) = QUOTAS.get_ptr_mut(client) else {
        let _full = maps::insert_lru(&QUOTAS, client, &QuotaUsage { flows: 1 }, 0);
        return false;
    };
    // SAFETY: as above.
    let usage = unsafe { &mut *usage };
    let is_over_limit = usage.flows >= snat_ports::half_open_limit();
    if !is_over_limit {
        usage.flows += 1;
    }
    is_over_limit
}

/// Counts that the connection in the scratch memory is established.
#[inline(always)]
pub fn release_half_open(scratch: &mut Scratch) {
    release(scratch, QuotaKey::HALF_OPEN);
}
