//! What the slow path learns about the two ends of the current packet, from which `matrix` counts
//! it afterwards.
//!
//! The functions are not inlined, so that the verifier need not follow their branches further.

use swarm_abi::flow::FiveTuple;
use swarm_abi::maps::{EdgeKey, PARTY_OUTSIDE, PARTY_UNKNOWN, is_outside};
use swarm_abi::verdict::DropReason;

use crate::global::global;
use crate::ip;
use crate::packet::{L3, Packet, Parsed};
use crate::scratch::{self, Slot};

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
    /// Written by `matrix`, for the flow cache.
    pub tally: Tally,
}

/// The notes of this CPU.
#[inline(always)]
pub fn get() -> Option<&'static mut Ends> {
    scratch::get(Slot::Ends)
}

/// The bytes after the transport header of a packet.
///
/// `frame_len` is without outer headers. It may include padding, and the length in the IP header
/// ends at 64 KiB. `headers_len`: of the IP and the transport header.
#[inline(always)]
pub fn payload(frame_len: u32, ip_len: u16, headers_len: u32) -> u32 {
    let in_frame = frame_len.saturating_sub(L3 as u32);
    let len = if in_frame > u16::MAX.into() {
        in_frame
    } else {
        in_frame.min(ip_len.into())
    };
    len.saturating_sub(headers_len)
}

/// The packet is not counted, unless its notes are begun afterwards.
#[inline(never)]
pub fn clear() {
    if let Some(ends) = get() {
        (ends.is_noted, ends.tally.is_counted) = (false, false);
    }
}

#[inline(always)]
fn begin(frame_len: u32, parsed: &Parsed) -> Option<&'static mut Ends> {
    let ends = get()?;
    scratch::copy(&mut ends.tuple, &parsed.tuple);
    (ends.source, ends.destination) = (PARTY_UNKNOWN, PARTY_OUTSIDE);
    (ends.is_noted, ends.receiver, ends.rejected) = (true, 0, None);
    let headers_len = u32::from(parsed.l4) + u32::from(parsed.header_len);
    let headers_len = headers_len.wrapping_sub(L3 as u32);
    ends.payload = payload(frame_len, parsed.ip_len, headers_len);
    Some(ends)
}

/// Begins the notes of a packet from a veth.
#[global(begin_task_ends)]
pub fn from_task(packet: Packet, parsed: &Parsed) {
    if let Some(ends) = begin(packet.len(), parsed)
        && parsed.is_error()
    {
        let Some(Parsed { tuple: quoted, .. }) = ip::parse_quoted(packet, parsed) else {
            return clear();
        };
        ends.tuple.proto = quoted.proto;
        (ends.tuple.sport_be, ends.tuple.dport_be) = (quoted.dport_be, quoted.sport_be);
    }
}

/// Begins the notes of a packet from the underlay. `frame_len`: without outer headers.
#[global(begin_underlay_ends)]
pub fn from_underlay(frame_len: u32, parsed: &Parsed, vni: u32) {
    if let Some(ends) = begin(frame_len, parsed) {
        ends.vni = vni;
        if is_outside(vni) {
            ends.source = PARTY_OUTSIDE;
        }
    }
}

/// Notes the party of the endpoint that has sent the packet.
#[inline(never)]
pub fn source(party: u32) {
    if let Some(ends) = get() {
        ends.source = party;
    }
}

/// Notes the party of the endpoint to which the packet is sent, and its veth on this node.
#[inline(never)]
pub fn destination(party: u32, ifindex: u32) {
    if let Some(ends) = get() {
        (ends.destination, ends.receiver) = (party, ifindex);
    }
}

/// Sets [`Ends::rejected`].
#[inline(never)]
pub fn rejected(reason: DropReason) {
    if let Some(ends) = get() {
        ends.rejected = Some(reason);
    }
}
