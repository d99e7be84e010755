//! What the slow path learns about the two ends of the current packet, from which `matrix` counts
//! it afterwards.

use swarm_abi::flow::FiveTuple;
use swarm_abi::maps::{EdgeKey, PARTY_OUTSIDE, PARTY_UNKNOWN, is_outside};
use swarm_abi::verdict::DropReason;

use crate::global::global;
use crate::ip;
use crate::packet::{L3, Packet, Parsed};
use crate::scratch::{self, Context, Slot};

/// The edge that the packets of one direction of a flow count for.
#[derive(Clone, Copy)]
pub struct Tally {
    pub edge: EdgeKey,
    /// They come from the server.
    pub is_reply: bool,
    /// This node counts them. If not, the other fields mean nothing.
    pub is_counted: bool,
}

/// The notes of one packet.
pub struct Ends {
    /// If not, the other fields are those of an earlier packet.
    pub is_noted: bool,
    /// The packet as it has arrived, without any encapsulation. For an ICMP error of a task, the
    /// protocol and the ports are those of a reply to the quoted packet.
    pub tuple: FiveTuple,
    /// The party of the sender. [`PARTY_OUTSIDE`]: only its address is known.
    pub source: u32,
    /// The same for the receiver.
    pub destination: u32,
    /// The host's end of the receiver's veth; 0 unless it is on this node.
    pub receiver: u32,
    /// The network of a packet from another node.
    pub vni: u32,
    /// Bytes after the transport header.
    pub payload: u32,
    /// Why the programs have replied to it themselves.
    pub rejected: Option<DropReason>,
    /// Whether a policy has admitted it as a reply, so that its sender has not begun the flow.
    pub is_policy_reply: bool,
    /// Written by `matrix`, for the flow cache.
    pub tally: Tally,
}

/// The notes of the current packet.
#[inline(always)]
pub fn get(cx: Context) -> &'static mut Ends {
    cx.get(Slot::Ends)
}

/// The bytes after the transport header of the packet.
///
/// `frame_len` is without outer headers. It may include padding, and the length in the IP header
/// ends at 64 KiB.
#[inline(always)]
pub fn payload(cx: Context, frame_len: u32) -> u32 {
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
pub fn clear(cx: Context) {
    (get(cx).is_noted, get(cx).tally.is_counted) = (false, false);
}

#[inline(always)]
fn begin(cx: Context, frame_len: u32) -> &'static mut Ends {
    let ends = get(cx);
    scratch::copy(&mut ends.tuple, &cx.tuple);
    (ends.source, ends.destination) = (PARTY_UNKNOWN, PARTY_OUTSIDE);
    (ends.is_noted, ends.receiver, ends.rejected) = (true, 0, None);
    (ends.payload, ends.is_policy_reply) = (payload(cx, frame_len), false);
    ends
}

/// Begins the notes of a packet from a veth.
#[global(begin_task_ends)]
pub fn from_task(cx: Context, packet: Packet) {
    let ends = begin(cx, packet.len());
    if cx.is_error() {
        let Some(Parsed { tuple: quoted, .. }) = ip::parse_quoted(cx, packet) else {
            return clear(cx);
        };
        ends.tuple.proto = quoted.proto;
        (ends.tuple.sport_be, ends.tuple.dport_be) = (quoted.dport_be, quoted.sport_be);
    }
}

/// Begins the notes of a packet from the underlay. `frame_len`: without outer headers.
#[global(begin_underlay_ends)]
pub fn from_underlay(cx: Context, frame_len: u32, vni: u32) {
    let ends = begin(cx, frame_len);
    ends.vni = vni;
    if is_outside(vni) {
        ends.source = PARTY_OUTSIDE;
    }
}

/// Notes the party of the endpoint that has sent the packet.
#[inline(always)]
pub fn source(cx: Context, party: u32) {
    get(cx).source = party;
}

/// Notes the party of the endpoint to which the packet is sent, and its veth on this node.
#[inline(always)]
pub fn destination(cx: Context, party: u32, ifindex: u32) {
    (get(cx).destination, get(cx).receiver) = (party, ifindex);
}
