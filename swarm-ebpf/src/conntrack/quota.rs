//! Per-client counts of established flows. Nothing evicts those, so a single client could fill
//! the table and keep all others out. `establish` decides when their quotas apply.
//!
//! The same map has how many connections of a task to the outside are not established yet
//! ([`QuotaKey::HALF_OPEN`]).
//!
//! Two CPUs may count at once, and a flow may end without a packet. The agent recounts every 30
//! seconds, and halves the number of those that are not established.

use swarm_abi::flow::quota_key;
use swarm_abi::maps::{FlowKey, QuotaKey, QuotaUsage};

use crate::global::global;
use crate::maps::{self, QUOTAS};
use crate::scratch;
use crate::scratch::Guard;
use crate::shared::{SharedMap, field, load, store};

/// The client of a flow with this forward key and state.
#[inline(always)]
fn client(key: &FlowKey, kind: u32, state: u8) -> Option<Guard<'static, QuotaKey>> {
    let mut place = scratch::keys()?.quota.borrow()?;
    let QuotaKey { kind, vni, addr } = quota_key(kind, key, state);
    (place.kind, place.vni) = (kind, vni);
    place.addr = addr;
    Some(place)
}

/// Counts a flow for its client. `kind` is [`QuotaKey::kind`]. Returns `false` if the client has
/// reached its quota, which is `limit` for one address.
#[global(charge_quota)]
pub fn charge(key: &FlowKey, kind: u32, state: u8, limit: u32) -> bool {
    let Some(client) = client(key, kind, state) else {
        return false;
    };
    let Some(usage) = QUOTAS.shared(&*client) else {
        // A full map evicts.
        let _full = maps::insert_lru(
            &QUOTAS,
            &client,
            &maps::on_stack(QuotaUsage { flows: 1 }),
            0,
        );
        return true;
    };
    let is_within_quota = load!(usage.flows) < client.limit(limit);
    if is_within_quota {
        field!(usage.flows).add(1);
    }
    is_within_quota
}

/// The reverse.
#[global(release_quota)]
pub fn release(key: &FlowKey, kind: u32, state: u8) {
    if let Some(usage) = client(key, kind, state).and_then(|client| QUOTAS.shared(&*client)) {
        store!(usage.flows, load!(usage.flows).saturating_sub(1));
    }
}

/// Whether [`charge`] would succeed.
#[global(is_below_quota)]
pub fn is_below(key: &FlowKey, kind: u32, state: u8, limit: u32) -> bool {
    client(key, kind, state).is_some_and(|client| {
        (QUOTAS.shared(&*client)).is_none_or(|usage| load!(usage.flows) < client.limit(limit))
    })
}
