//! Which flows leave a draining backend.
//!
//! A SYN that it has not accepted leaves, because the listener may be closed. So does a datagram,
//! unless its flow is a session that a stopping task can finish: that stays while the task has a
//! socket for it. Another node is asked by the datagram itself (`nat::handoff`).

use swarm_abi::hdr::ipproto;
use swarm_abi::maps::{ENDPOINT_DRAINING, ENDPOINT_STOPPING, FLOW_DSR, FLOW_REPLIED};

use super::search::Ask;
use crate::conntrack::{self, Kind};
use crate::global::global;
use crate::maps::{self, Endpoint};
use crate::packet::Packet;
use crate::scratch::Context;

/// Whether the flow in the scratch memory gets another backend. `port_be` is the task's port.
#[inline(always)]
pub fn should_leave(cx: &mut Context, packet: Packet, task: &Endpoint, port_be: u16) -> bool {
    cx.ct.may_move && task.flags & ENDPOINT_DRAINING != 0 && !stays(cx, packet, task, port_be)
}

/// Whether a task with these flags keeps the two-way flows to one of its UDP ports. Any task can
/// serve the next request of DNS or NTP, and one that exits would leave some unread.
#[inline(always)]
pub fn keeps_sessions(flags: u32, port_be: u16) -> bool {
    const DNS: u16 = 53;
    const NTP: u16 = 123;
    flags & ENDPOINT_STOPPING != 0 && !matches!(u16::from_be(port_be), DNS | NTP)
}

#[global(stays_with_stopping_task)]
fn stays(cx: &mut Context, packet: Packet, task: &Endpoint, port_be: u16) -> bool {
    // With DSR only the task's node sees the replies.
    if cx.tuple.proto != ipproto::UDP
        || cx.ct.this.value.state & (FLOW_REPLIED | FLOW_DSR) == 0
        || !keeps_sessions(task.flags, port_be)
    {
        return false;
    }
    if task.is_local() {
        return has_socket(cx, packet, task);
    }
    (cx.search.ask, cx.search.backend_be, cx.search.key.service) = (Ask::Offer, task.name_be(), 0);
    true
}

/// Whether a task of this node has a socket for the datagrams of the flow in the scratch memory. That
/// can change with any packet, so this one is not cached.
#[global(has_udp_socket)]
pub fn has_socket(cx: &mut Context, packet: Packet, task: &Endpoint) -> bool {
    cx.notes.may_be_learned = false;
    let to = &cx.ct.this.value;
    let Some(own) = maps::interface(cx, task.ifindex, !to.dst.is_v4()) else {
        return false;
    };
    let query = cx.query.set([&to.src, &to.dst], (to.sport_be, to.dport_be));
    query.is_received_in(packet.context(), ipproto::UDP, own.netns_id)
}

/// Whether an earlier datagram has moved the flow of a returned one, whose key is in the scratch
/// memory. The new flow is there afterwards.
#[global(has_flow_left)]
pub fn has_left(cx: &mut Context, kind: Kind) -> bool {
    cx.tuple.proto == ipproto::UDP
        && conntrack::find(cx, kind)
        && cx.ct.this.value.dst != cx.tuple.dst
}
