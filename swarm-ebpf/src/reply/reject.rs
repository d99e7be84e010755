//! Rejects packets to a service that has no backend. Otherwise a client would time out after
//! minutes.
//!
//! TCP gets a reset, UDP "port unreachable" (RFC 1122, section 4.1.3.1), as from a host whose port
//! is closed. The packet itself becomes the reply, so there is never more to send than was
//! received. `rate_limit` limits how many there are.

use swarm_abi::hdr::{EthHdr, TcpHdr, icmp, icmpv6, ipproto, ipv4, tcp};
use swarm_abi::verdict::{DropReason, Verdict};
use swarm_abi::{Addr, csum};

use crate::global::{Outcome, global};
use crate::ip::{self, Family, by_family, icmp_error};
use crate::packet::{Bytes, CsumChange, L3, Packet};
use crate::rate_limit::{self, Sender};
use crate::scratch::Context;

/// Sends the reply instead of the packet, which is as its client has sent it.
#[inline(always)]
pub fn send(cx: &mut Context, packet: Packet, sender: Sender) -> Outcome {
    // A ping gets a reply only from a backend.
    if cx.tuple.proto != ipproto::TCP && cx.tuple.proto != ipproto::UDP {
        return Err(DropReason::NoBackend);
    }
    reject(
        cx,
        packet,
        sender == Sender::Client,
        icmp::PORT_UNREACHABLE,
        DropReason::NoBackend,
    )?;
    Ok(Verdict::Refused)
}

/// Tells a task that the node has no route. Linux ignores an ICMP error that arrives while `connect`
/// still runs, and fails the call at the SYN's retransmission. TCP over IPv6 gets a reset instead, so
/// that the task tries another address at once.
#[inline(always)]
pub fn unreachable(cx: &mut Context, packet: Packet) -> Outcome {
    let code = if cx.is_v6 {
        icmpv6::NO_ROUTE
    } else {
        icmp::HOST_UNREACHABLE
    };
    unreachable_with(cx, packet, code)
}

/// Tells a task that the next hop is silent.
#[inline(always)]
pub fn host_unreachable(cx: &mut Context, packet: Packet) -> Outcome {
    unreachable_with(cx, packet, icmp::HOST_UNREACHABLE)
}

#[inline(always)]
fn unreachable_with(cx: &mut Context, packet: Packet, code: u8) -> Outcome {
    if cx.is_related() {
        return Err(DropReason::NoRoute);
    }
    reject(cx, packet, false, code, DropReason::NoRoute)?;
    Ok(Verdict::Unreachable)
}

/// Ends a TCP connection that a policy forbids, and drops every other packet for this reason.
#[inline(always)]
pub fn forbidden(cx: &mut Context, packet: Packet, reason: DropReason) -> Outcome {
    if cx.tuple.proto != ipproto::TCP || tcp::is_syn(cx.tcp_flags) {
        return Err(reason);
    }
    reject(cx, packet, true, 0, reason)?;
    Ok(Verdict::PolicyReset)
}

/// Keeps the data of a forbidden reply from its client. A TCP segment goes on as a keepalive probe,
/// whose acknowledgement gets the reset of [`forbidden`]. Other packets are dropped for this reason.
#[global(withhold_reply)]
pub fn withhold(cx: &mut Context, packet: Packet, reason: DropReason) -> Result<(), DropReason> {
    cx.notes.may_be_learned = false;
    let l4 = by_family!(cx.is_v6, F => F::L4);
    if cx.tuple.proto != ipproto::TCP || cx.fragment || cx.l4() != l4 {
        return Err(reason);
    }
    if cx.ends.payload == 0 {
        return Ok(());
    }
    let mut probe = TcpHdr {
        seq: cx.seq.wrapping_sub(1).to_be_bytes(),
        data_offset: 5 << 4,
        flags: tcp::ACK,
        csum_be: 0,
        ..packet.load(l4)?
    };
    cut_payload(packet, l4).map_err(|_| reason)?;
    (cx.parsed.ip_len, cx.parsed.header_len) = ((l4 - L3 + tcp::LEN) as u16, tcp::LEN as u8);
    cx.ends.payload = 0;
    write_segment(packet, l4, [&cx.tuple.src, &cx.tuple.dst], &mut probe)
}

/// Ends a task's outbound connection that has no flow.
#[inline(always)]
pub fn unknown_connection(cx: &mut Context, packet: Packet) -> Outcome {
    reject(cx, packet, false, 0, DropReason::NoFlow)?;
    Ok(Verdict::NoFlowReset)
}

/// `code`: of the ICMP error for other protocols than TCP. `reason`: for a packet without a reply.
#[global(reject_packet)]
fn reject(
    cx: &mut Context,
    packet: Packet,
    is_client: bool,
    code: u8,
    reason: DropReason,
) -> Result<(), DropReason> {
    cx.ends.rejected = Some(reason);
    if cx.tcp_flags & tcp::RST != 0 || cx.is_converting() {
        return Err(reason);
    }
    let sender = if is_client {
        Sender::Client
    } else {
        Sender::Task
    };
    rate_limit::check_reply(cx, sender, &cx.tuple.src)?;
    let sent = if cx.tuple.proto == ipproto::TCP && code != icmp::HOST_UNREACHABLE {
        reset(cx, packet)
    } else {
        icmp_error::send(cx, packet, code, 0)
    };
    sent.map_err(|_| reason)
}

#[global(reset_client)]
fn reset(cx: &Context, packet: Packet) -> Result<(), DropReason> {
    let l4 = by_family!(cx.is_v6, F => F::L4);
    // A checksum that is unfinished would be written behind the fragment header's place.
    if cx.l4() != l4 {
        return Err(DropReason::Fragment);
    }
    let mut reset = {
        let segment: TcpHdr = packet.load(l4)?;
        let headers = (l4 - L3) as u16 + u16::from(segment.data_offset >> 4) * 4;
        segment.reset(cx.ip_len.saturating_sub(headers))
    };
    cut_payload(packet, l4)?;
    packet.store(0, &packet.load::<EthHdr>(0)?.reply())?;
    write_segment(packet, l4, [&cx.tuple.dst, &cx.tuple.src], &mut reset)?;
    packet.send_back()
}

/// The kernel does not resize what it knows to come from a tunnel: after GRO, or between nodes that a
/// veth joins. The receiver trims a single segment by its IP header.
#[inline(always)]
fn cut_payload(packet: Packet, l4: usize) -> Result<(), DropReason> {
    let len = (l4 + tcp::LEN) as u32;
    if packet.resize(len).is_err() {
        if packet.gso_size() != 0 {
            return Err(DropReason::Rewrite);
        }
        clear_tail(packet, len)?;
    }
    packet.make_linear(l4 + tcp::LEN);
    Ok(())
}

/// Zeroes what follows the first `len` bytes, and up to 31 of those. Whoever finishes the checksum
/// (`CHECKSUM_PARTIAL`) sums up to the end of the frame, and the receiver only over the segment.
#[global]
fn clear_tail(packet: Packet, len: u32) -> Result<(), DropReason> {
    const ZEROS: [u64; 4] = [0; 4];
    const STEP: u32 = size_of::<[u64; 4]>() as u32;
    const JUMBO_FRAME: u32 = 9216;
    let mut end = packet.len();
    for _ in 0..JUMBO_FRAME / STEP {
        if end <= len {
            break;
        }
        end = end.wrapping_sub(STEP);
        let zeros = ZEROS;
        packet.replace_header(end as usize, &zeros)?;
    }
    Ok(())
}

/// Writes the headers of a segment without data. The checksum in `header` is zero.
#[inline(always)]
fn write_segment(
    packet: Packet,
    l4: usize,
    ends: [&Addr; 2],
    header: &mut TcpHdr,
) -> Result<(), DropReason> {
    ip::write_header(packet, ends, ipproto::TCP, tcp::LEN as u16, ipv4::TTL)?;
    let pseudo_header = ip::pseudo_header(ends[0], ends[1], ipproto::TCP, tcp::LEN as u16);
    let rest = header.sum();
    header.csum_be = csum::fold(pseudo_header);
    packet.replace_header(l4, &*header)?;
    // A packet whose checksum the sender has left unfinished stays one: its field holds the sum of
    // the pseudo header, and the kernel ignores the change. Any other packet gets the whole
    // checksum, because this change turns `!s` into `!(!s + 2s + rest)`.
    let change = csum::fold(u32::from(header.csum_be) * 2 + rest);
    let kind = CsumChange::word(false);
    packet.replace_l4(l4 + tcp::CSUM_OFFSET, 0, change.into(), kind)
}
