//! Limits how many established flows one client has. Their maps evict nothing, so a single client could fill them, and nobody else's new
//! connections would outlive a flood.
//!
//! The same map has how many connections of a task to the outside are not established yet ([`ShareKey::OPENING`]).
//!
//! Two CPUs may count at once, and a flow may end without a packet. The agent counts anew every 30 seconds, and halves the number of those that are not established.

use swarm_common::flow::share;
use swarm_common::maps::{FLOW_FORWARD, Share, ShareKey};

use crate::config;
use crate::conntrack::snat_ports;
use crate::conntrack::{Kind as _, Nat, Scratch};
use crate::maps::{self, SHARES};

/// Writes the client of the flow in the scratch memory beside it, because the stack has no room.
#[inline(always)]
fn client(scratch: &mut Scratch, kind: u32) -> &ShareKey {
    let forward = if scratch.this.key.direction == FLOW_FORWARD {
        &scratch.this.key
    } else {
        &scratch.other.key
    };
    let ShareKey { kind, vni, addr } = share(kind, forward, scratch.this.value.state);
    scratch.client.kind = kind;
    scratch.client.vni = vni;
    scratch.client.addr = addr;
    &scratch.client
}

/// Counts a flow that is to be established. `kind` is [`crate::conntrack::Kind::NUMBER`]. Returns `false` if its client has its share already.
#[inline(never)]
pub fn take(scratch: &mut Scratch, kind: u32) -> bool {
    let client = client(scratch, kind);
    let Some(share) = SHARES.get_ptr_mut(client) else {
        // A full map evicts.
        let _full = maps::remember(&SHARES, client, &Share { flows: 1 }, 0);
        return true;
    };
    // SAFETY: plain data; the element lives as long as the map.
    let share = unsafe { &mut *share };
    let mut most = client.most(config::flows_per_client());
    if kind == Nat::NUMBER {
        most = most.min(snat_ports::for_one());
    }
    let is_left = share.flows < most;
    if is_left {
        share.flows += 1;
    }
    is_left
}

/// Counts that the flow in the scratch memory is no longer established.
#[inline(never)]
pub fn give(scratch: &mut Scratch, kind: u32) {
    if let Some(share) = SHARES.get_ptr_mut(client(scratch, kind)) {
        // SAFETY: as above.
        let share = unsafe { &mut *share };
        share.flows = share.flows.saturating_sub(1);
    }
}

/// Counts a connection to the outside that begins. Returns whether its task has too many that are not established.
#[inline(never)]
pub fn begin(scratch: &mut Scratch) -> bool {
    let client = client(scratch, ShareKey::OPENING);
    let Some(share) = SHARES.get_ptr_mut(client) else {
        let _full = maps::remember(&SHARES, client, &Share { flows: 1 }, 0);
        return false;
    };
    // SAFETY: as above.
    let share = unsafe { &mut *share };
    let is_crowded = share.flows >= snat_ports::most_opening();
    if !is_crowded {
        share.flows += 1;
    }
    is_crowded
}

/// Counts that the connection in the scratch memory is established.
#[inline(always)]
pub fn completed(scratch: &mut Scratch) {
    give(scratch, ShareKey::OPENING);
}
