//! Looks up the flow of a packet. Its direction of the flow is in [`Scratch::this`] afterwards, with
//! the state from before the packet.

use swarm_abi::hdr::{icmp, ipproto};
use swarm_abi::maps::{FLOW_FORWARD, FLOW_REPLIED, FLOW_REPLY, INGRESS_FORWARD_VNI};

#[cfg(doc)]
use super::Scratch;
use super::ct_scratch::{found, scratch};
use super::{Kind, fragments, table, track};
use crate::global::global;
use crate::scratch::Context;
use crate::shared::{load, store};

/// Finds the place of the flow whose initiator has sent the packet, and reads nothing of it.
#[inline(always)]
pub fn locate(cx: Context, kind: Kind, vni: u32) -> bool {
    let scratch = scratch(cx);
    cx.tuple.write_key(&mut scratch.this.key, vni, FLOW_FORWARD);
    table::find(&scratch.this.key, kind, &mut scratch.found)
}

/// Looks up the flow of a packet from the side that opened the flow, and updates the flow's state.
///
/// Returns `false` if there is no such flow, or if the packet opens a new connection while the old
/// one is closing: the new connection may get another backend.
#[global]
pub fn lookup_forward(cx: Context, kind: Kind, vni: u32) -> bool {
    locate(cx, kind, vni);
    track_found(cx, kind)
}

/// The same for a flow that [`locate`] has looked for, in the direction of its key.
#[global]
pub fn track_found(cx: Context, kind: Kind) -> bool {
    let scratch = scratch(cx);
    (
        scratch.is_reopened,
        scratch.is_unanswered,
        scratch.may_be_new,
    ) = (false, false, false);
    scratch.may_move = cx.tuple.proto == ipproto::UDP;
    let is_known = scratch.found.way.is_live()
        && read(cx)
        && track::update(cx, scratch.this.key.direction == FLOW_REPLY);
    if is_known && cx.fragment {
        fragments::store_first(cx, kind);
    }
    is_known
}

/// Looks up the flow to which a packet is a reply, and updates the flow's state. An echo request is
/// never a reply, even if an echo request with the same identifier was sent in the opposite
/// direction.
#[global]
pub fn lookup_reply(cx: Context, kind: Kind, vni: u32) -> bool {
    let scratch = scratch(cx);
    cx.tuple.write_key(&mut scratch.this.key, vni, FLOW_REPLY);
    cx.icmp_kind != icmp::ECHO_REQUEST
        && table::find(&scratch.this.key, kind, &mut scratch.found)
        && track_found(cx, kind)
}

/// Finds the place of the forwarded flow of a reply that a backend node has returned.
#[global]
pub fn locate_returned(cx: Context) -> bool {
    let scratch = scratch(cx);
    (cx.tuple).write_reversed_key(&mut scratch.this.key, INGRESS_FORWARD_VNI, FLOW_FORWARD);
    table::find(&scratch.this.key, Kind::Port, &mut scratch.found)
        && found(cx).is_some_and(|flow| flow.is_forwarded())
}

/// The same, and updates the flow's state.
#[global]
pub fn lookup_returned(cx: Context) -> bool {
    let (scratch, is_known) = (scratch(cx), locate_returned(cx) && track::update(cx, true));
    if is_known && cx.fragment && read(cx) {
        scratch.this.reverse_into(&mut scratch.other);
        crate::scratch::copy(&mut scratch.this, &scratch.other);
        fragments::store_first(cx, Kind::Port);
    }
    is_known
}

/// Copies the direction of `this.key` from the flow that was found. Returns `false` if another flow
/// has taken its slot meanwhile.
#[global(read_flow)]
fn read(cx: Context) -> bool {
    let scratch = scratch(cx);
    let Some(flow) = scratch.found.flow() else {
        return false;
    };
    flow.write_value(scratch.this.key.direction, &mut scratch.this.value);
    scratch.found.is_current()
}

/// Looks up the flow with the key in `this` without changing its state.
#[inline(always)]
pub fn find(cx: Context, kind: Kind) -> bool {
    let scratch = scratch(cx);
    table::find(&scratch.this.key, kind, &mut scratch.found) && read(cx)
}

/// Looks up the flow that a reply belongs to by the key of the opposite direction, unless it is
/// established.
#[inline(always)]
pub fn find_unconfirmed_of_reply(cx: Context, kind: Kind, vni: u32) -> bool {
    let scratch = scratch(cx);
    (cx.tuple).write_reversed_key(&mut scratch.this.key, vni, FLOW_FORWARD);
    find(cx, kind) && !scratch.found.way.is_established()
}

/// Looks up the flow that has translated this SYN, if it has had no reply. `this` has the
/// initiator's direction afterwards.
#[global]
pub fn find_opening(cx: Context, kind: Kind, vni: u32) -> bool {
    let scratch = scratch(cx);
    (cx.tuple).write_reversed_key(&mut scratch.this.key, vni, FLOW_REPLY);
    table::find(&scratch.this.key, kind, &mut scratch.found);
    let flow = found(cx)
        .filter(|it| load!(it.reply_acked) == cx.seq && load!(it.state) & FLOW_REPLIED == 0);
    flow.is_some_and(|flow| {
        flow.write_key(&mut scratch.this.key);
        read(cx)
    })
}

/// Whether the translated flow that was found has sent for three seconds without a reply, which is
/// how long Linux waits for a neighbour. It waits anew afterwards. A flow that has paused may have
/// outlasted its neighbour's entry, so it does not count.
#[inline(always)]
pub fn has_waited_for_reply(cx: Context) -> bool {
    let (before, now_s) = (&scratch(cx).this.value, cx.now_s());
    if before.state & FLOW_REPLIED != 0 || !(1..=10).contains(&now_s.wrapping_sub(before.seen_s)) {
        return false;
    }
    let waiting = found(cx).filter(|flow| now_s.saturating_sub(load!(flow.stamp)) >= 3);
    waiting.map(|flow| store!(flow.stamp, now_s)).is_some()
}
