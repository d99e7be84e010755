//! Looks up the flow of a packet. Its direction of the flow is in [`Scratch::this`] afterwards, with
//! the state from before the packet.

use swarm_abi::hdr::{icmp, ipproto};
use swarm_abi::maps::{FLOW_FORWARD, FLOW_REPLIED, FLOW_REPLY, INGRESS_FORWARD_VNI};

#[cfg(doc)]
use super::Scratch;
use super::ct_scratch::found;
use super::{Kind, fragments, table, track};
use crate::global::global;
use crate::scratch::Context;
use crate::shared::{Shared, load, store};

/// Finds the place of the flow whose initiator has sent the packet, and reads nothing of it.
#[inline(always)]
pub fn locate(cx: &mut Context, kind: Kind, vni: u32) -> bool {
    cx.parsed
        .tuple
        .write_key(&mut cx.ct.this.key, vni, FLOW_FORWARD);
    table::find(&cx.ct.this.key, kind, &mut cx.ct.found)
}

/// Looks up the flow of a packet from the side that opened the flow, and updates the flow's state.
///
/// Returns `false` if there is no such flow, or if the packet opens a new connection while the old
/// one is closing: the new connection may get another backend.
#[global]
pub fn lookup_forward(cx: &mut Context, kind: Kind, vni: u32) -> bool {
    locate(cx, kind, vni);
    track_found(cx, kind)
}

/// The same for a flow that [`locate`] has looked for, in the direction of its key.
#[global]
pub fn track_found(cx: &mut Context, kind: Kind) -> bool {
    (cx.ct.is_reopened, cx.ct.is_unanswered, cx.ct.may_be_new) = (false, false, false);
    cx.ct.may_move = cx.tuple.proto == ipproto::UDP;
    let is_known = cx.ct.found.way.is_live()
        && read(cx)
        && track::update(cx, cx.ct.this.key.direction == FLOW_REPLY);
    if is_known && cx.fragment {
        fragments::store_first(cx, kind);
    }
    is_known
}

/// Looks up the flow to which a packet is a reply, and updates the flow's state. An echo request is
/// never a reply, even if an echo request with the same identifier was sent in the opposite
/// direction.
#[global]
pub fn lookup_reply(cx: &mut Context, kind: Kind, vni: u32) -> bool {
    cx.parsed
        .tuple
        .write_key(&mut cx.ct.this.key, vni, FLOW_REPLY);
    cx.icmp_kind != icmp::ECHO_REQUEST
        && table::find(&cx.ct.this.key, kind, &mut cx.ct.found)
        && track_found(cx, kind)
}

/// Finds the place of the forwarded flow of a reply that a backend node has returned.
#[global]
pub fn locate_returned(cx: &mut Context) -> bool {
    cx.parsed
        .tuple
        .write_reversed_key(&mut cx.ct.this.key, INGRESS_FORWARD_VNI, FLOW_FORWARD);
    table::find(&cx.ct.this.key, Kind::Port, &mut cx.ct.found)
        && found(cx).is_some_and(Shared::is_forwarded)
}

/// The same, and updates the flow's state.
#[global]
pub fn lookup_returned(cx: &mut Context) -> bool {
    let is_known = locate_returned(cx) && track::update(cx, true);
    if is_known && cx.fragment && read(cx) {
        cx.ct.this.reverse_into(&mut cx.ct.other);
        crate::scratch::copy(&mut cx.ct.this, &cx.ct.other);
        fragments::store_first(cx, Kind::Port);
    }
    is_known
}

/// Copies the direction of `this.key` from the flow that was found. Returns `false` if another flow
/// has taken its slot meanwhile.
#[global(read_flow)]
fn read(cx: &mut Context) -> bool {
    let Some(flow) = cx.ct.found.flow() else {
        return false;
    };
    flow.write_value(cx.ct.this.key.direction, &mut cx.ct.this.value);
    cx.ct.found.is_current()
}

/// Looks up the flow with the key in `this` without changing its state.
#[inline(always)]
pub fn find(cx: &mut Context, kind: Kind) -> bool {
    table::find(&cx.ct.this.key, kind, &mut cx.ct.found) && read(cx)
}

/// Looks up the flow that a reply belongs to by the key of the opposite direction, unless it is
/// established.
#[inline(always)]
pub fn find_unconfirmed_of_reply(cx: &mut Context, kind: Kind, vni: u32) -> bool {
    cx.parsed
        .tuple
        .write_reversed_key(&mut cx.ct.this.key, vni, FLOW_FORWARD);
    find(cx, kind) && !cx.ct.found.way.is_established()
}

/// Looks up the flow that has translated a returned datagram, or a SYN without a reply. `this` has
/// the initiator's direction afterwards.
#[global]
pub fn find_opening(cx: &mut Context, kind: Kind, vni: u32) -> bool {
    cx.parsed
        .tuple
        .write_reversed_key(&mut cx.ct.this.key, vni, FLOW_REPLY);
    table::find(&cx.ct.this.key, kind, &mut cx.ct.found);
    let flow = found(cx).filter(|it| {
        cx.tuple.proto == ipproto::UDP
            || (load!(it.reply_acked) == cx.seq && load!(it.state) & FLOW_REPLIED == 0)
    });
    flow.is_some_and(|flow| {
        flow.write_key(&mut cx.ct.this.key);
        read(cx)
    })
}

/// Whether the translated flow that was found has sent for three seconds without a reply, which is
/// how long Linux waits for a neighbour. It waits anew afterwards. A flow that has paused may have
/// outlasted its neighbour's entry, so it does not count.
#[inline(always)]
pub fn has_waited_for_reply(cx: &Context) -> bool {
    let (before, now_s) = (&cx.ct.this.value, cx.now_s());
    if before.state & FLOW_REPLIED != 0 || !(1..=10).contains(&now_s.wrapping_sub(before.seen_s)) {
        return false;
    }
    let waiting = found(cx).filter(|flow| now_s.saturating_sub(load!(flow.stamp)) >= 3);
    waiting.map(|flow| store!(flow.stamp, now_s)).is_some()
}
