//! Moves a flow between the unconfirmed and the established map.

use swarm_abi::hdr::ipproto;

use super::ct_scratch::Scratch;
use super::table::Kind;
use super::{quota, unconfirmed};
use crate::observe::explain::Reason;

/// Moves both directions to the map of established flows. If that map is full, or the client has
/// reached its quota, they remain in the unconfirmed map.
#[inline(always)]
pub fn confirm<K: Kind>(scratch: &mut Scratch, state: u8, now_s: u32) {
    scratch.this.value.touch(state, now_s);
    scratch.other.value.touch(state, now_s);
    if !K::KEEPS_PORT && scratch.this.key.proto == ipproto::TCP {
        quota::release_half_open(scratch);
    }
    if !quota::charge(scratch, K::NUMBER) {
        Reason::OverQuota.note();
        return;
    }
    let (this, other) = (&scratch.this, &scratch.other);
    let established = K::established();
    if established.insert(&other.key, &other.value, 0).is_err() {
        return;
    }
    if established.insert(&this.key, &this.value, 0).is_err() {
        let _undone = established.remove(&other.key);
        return;
    }
    unconfirmed::remove::<K>(&other.key);
    unconfirmed::remove::<K>(&this.key);
    Reason::Established.note();
}

/// Moves both directions back to the unconfirmed map, where retransmitted packets still find them.
#[inline(never)]
pub fn close<K: Kind>(scratch: &mut Scratch, state: u8, now_s: u32) {
    scratch.this.value.touch(state, now_s);
    scratch.other.value.touch(state, now_s);
    let (this, other) = (&scratch.this, &scratch.other);
    let established = K::established();
    unconfirmed::insert::<K>(other);
    unconfirmed::insert::<K>(this);
    let _moved = established.remove(&other.key);
    let _moved = established.remove(&this.key);
    quota::release(scratch, K::NUMBER);
    Reason::Closed.note();
}
