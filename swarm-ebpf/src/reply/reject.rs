//! Rejects packets to a service that has no backend. Otherwise a client would time out after
//! minutes.
//!
//! TCP gets a reset, UDP "port unreachable" (RFC 1122, section 4.1.3.1), as from a host whose port
//! is closed. The packet itself becomes the reply, so there is never more to send than was
//! received. `rate_limit` limits how many there are.

use swarm_abi::csum;
use swarm_abi::hdr::{EthHdr, TcpHdr, icmp, ipproto, ipv4, tcp};
use swarm_abi::verdict::{DropReason, Verdict};

use crate::global::{Outcome, global};
use crate::ip::{self, Family, by_family, icmp_error};
use crate::observe::ends;
use crate::packet::{Bytes, CsumChange, L3, Packet, Parsed};
use crate::rate_limit::{self, Sender};

/// Sends the reply instead of the packet, which is as its client has sent it.
#[inline(always)]
pub fn send(packet: Packet, parsed: &Parsed, sender: Sender) -> Outcome {
    // A ping gets a reply only from a backend.
    if parsed.tuple.proto != ipproto::TCP && parsed.tuple.proto != ipproto::UDP {
        return Err(DropReason::NoBackend);
    }
    reject(
        packet,
        parsed,
        sender == Sender::Client,
        icmp::PORT_UNREACHABLE,
        DropReason::NoBackend,
    )?;
    Ok(Verdict::Refused)
}

/// Tells a task that the node has no route, so that it tries another address at once. TCP gets a
/// reset here too: Linux ignores an ICMP error that arrives while `connect` still runs.
#[inline(always)]
pub fn no_route(packet: Packet, parsed: &Parsed) -> Outcome {
    reject(packet, parsed, false, icmp::NO_ROUTE, DropReason::NoRoute)?;
    Ok(Verdict::Unreachable)
}

/// Ends a TCP connection that a policy forbids, and drops every other packet for this reason.
#[inline(always)]
pub fn forbidden(packet: Packet, parsed: &Parsed, reason: DropReason) -> Outcome {
    if parsed.tuple.proto != ipproto::TCP || tcp::is_syn(parsed.tcp_flags) {
        return Err(reason);
    }
    reject(packet, parsed, true, 0, reason)?;
    Ok(Verdict::PolicyReset)
}

/// `code`: of the ICMP error for other protocols than TCP. `reason`: for a packet without a reply.
#[global(reject_packet)]
fn reject(
    packet: Packet,
    parsed: &Parsed,
    is_client: bool,
    code: u8,
    reason: DropReason,
) -> Result<(), DropReason> {
    ends::rejected(reason);
    if parsed.tcp_flags & tcp::RST != 0 {
        return Err(reason);
    }
    let sender = if is_client {
        Sender::Client
    } else {
        Sender::Task
    };
    rate_limit::check_reply(sender, &parsed.tuple.src)?;
    let sent = if parsed.tuple.proto == ipproto::TCP {
        reset(packet, parsed)
    } else {
        icmp_error::send(packet, parsed, code, 0)
    };
    sent.map_err(|_| reason)
}

#[global(reset_client)]
fn reset(packet: Packet, parsed: &Parsed) -> Result<(), DropReason> {
    let l4 = by_family!(parsed.is_v6, F => F::L4);
    // A checksum that is unfinished would be written behind the fragment header's place.
    if parsed.l4() != l4 {
        return Err(DropReason::Fragment);
    }
    let mut reset = {
        let segment: TcpHdr = packet.load(l4)?;
        let headers = (l4 - L3) as u16 + u16::from(segment.data_offset >> 4) * 4;
        segment.reset(parsed.ip_len.saturating_sub(headers))
    };
    // The kernel does not resize what it knows to come from a tunnel. The receiver trims the rest.
    if packet.resize((l4 + tcp::LEN) as u32).is_err() && packet.gso_size() != 0 {
        return Err(DropReason::Rewrite);
    }
    packet.make_linear(l4 + tcp::LEN);
    packet.store(0, &packet.load::<EthHdr>(0)?.reply())?;
    let ends = [&parsed.tuple.dst, &parsed.tuple.src];
    ip::write_header(packet, ends, ipproto::TCP, tcp::LEN as u16, ipv4::TTL)?;
    let pseudo_header = ip::pseudo_header(ends[0], ends[1], ipproto::TCP, tcp::LEN as u16);
    let rest = reset.sum();
    reset.csum_be = csum::fold(pseudo_header);
    packet.replace_header(l4, &reset)?;
    // A packet whose checksum the sender has left unfinished stays one: its field holds the sum of
    // the pseudo header, and the kernel ignores the change. Any other packet gets the whole
    // checksum, because this change turns `!s` into `!(!s + 2s + rest)`.
    let change = csum::fold(u32::from(reset.csum_be) * 2 + rest);
    let kind = CsumChange::word(false);
    packet.replace_l4(l4 + tcp::CSUM_OFFSET, 0, change.into(), kind)?;
    packet.send_back()
}
