//! What the slow path learns about the two ends of the current packet, from which `matrix` counts
//! it afterwards.

use swarm_abi::maps::{PARTY_OUTSIDE, PARTY_UNKNOWN, is_outside};

use crate::global::global;
use crate::ip;
use crate::packet::{L3, Packet};
use crate::scratch::{self, Context};
pub use crate::scratch::{Ends, Tally};

/// The bytes after the transport header of the packet.
///
/// `frame_len` is without outer headers. It may include padding, and the length in the IP header
/// ends at 64 KiB.
#[inline(always)]
pub fn payload(cx: &Context, frame_len: u32) -> u32 {
    let is_big_tcp = frame_len > u32::from(u16::MAX) + L3 as u32;
    let len = if is_big_tcp {
        frame_len
    } else {
        frame_len.min(u32::from(cx.ip_len) + L3 as u32)
    };
    len.saturating_sub(u32::from(cx.l4) + u32::from(cx.header_len))
}

/// The packet is not counted, unless its notes are begun afterwards.
#[inline(always)]
pub fn clear(cx: &mut Context) {
    (cx.ends.is_noted, cx.ends.tally.is_counted) = (false, false);
}

#[inline(always)]
fn begin(cx: &mut Context, frame_len: u32) {
    scratch::copy(&mut cx.ends.tuple, &cx.parsed.tuple);
    (cx.ends.source, cx.ends.destination) = (PARTY_UNKNOWN, PARTY_OUTSIDE);
    (cx.ends.is_noted, cx.ends.receiver, cx.ends.rejected) = (true, 0, None);
    (cx.ends.payload, cx.ends.is_policy_reply) = (payload(cx, frame_len), false);
}

/// Begins the notes of a packet from a veth.
#[global(begin_task_ends)]
pub fn from_task(cx: &mut Context, packet: Packet) {
    begin(cx, packet.len());
    if cx.is_error() {
        if !ip::parse_quoted(cx, packet) {
            return clear(cx);
        }
        let (quoted, ends) = (&cx.other.tuple, &mut cx.ends);
        ends.tuple.proto = quoted.proto;
        (ends.tuple.sport_be, ends.tuple.dport_be) = (quoted.dport_be, quoted.sport_be);
    }
}

/// Begins the notes of a packet from the underlay. `frame_len`: without outer headers.
#[global(begin_underlay_ends)]
pub fn from_underlay(cx: &mut Context, frame_len: u32, vni: u32) {
    begin(cx, frame_len);
    cx.ends.vni = vni;
    if is_outside(vni) {
        cx.ends.source = PARTY_OUTSIDE;
    }
}

/// Notes the party of the endpoint that has sent the packet.
#[inline(always)]
pub fn source(cx: &mut Context, party: u32) {
    cx.ends.source = party;
}

/// Notes the party of the endpoint to which the packet is sent, and its veth on this node.
#[inline(always)]
pub fn destination(cx: &mut Context, party: u32, ifindex: u32) {
    (cx.ends.destination, cx.ends.receiver) = (party, ifindex);
}
