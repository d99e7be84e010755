//! Fragments packets of clients that are too long for the tunnel to another node, as a router does
//! (RFC 791, section 3.2). IPv6 leaves that to the sender.
//!
//! A program cannot send two packets. Therefore it truncates the packet after the first fragment,
//! and sends a copy of the whole packet through the same interface again. The copy has a mark with
//! the number of bytes that were sent; the program removes these bytes from it. The copy may be
//! fragmented again.

use swarm_abi::Addr;
use swarm_abi::hdr::{Ipv4Hdr, ipproto, ipv4, udp};
use swarm_abi::maps::INGRESS_VNI;
use swarm_abi::verdict::DropReason;

use super::path_mtu;
use crate::global::global;
use crate::ip::{Family, V4};
use crate::packet::{Bytes, L3, Packet};
use crate::scratch::Context;

/// The upper half of a copy's mark. The lower half is the number of bytes that were sent.
const MARK: u32 = 0x5357_0000;
/// The maximum payload of a fragment. The kernel removes at most 4,095 bytes at once, and fragments
/// begin at multiples of eight.
const MAX_PAYLOAD: u32 = 4_088;

/// Truncates the packet to a fragment that fits the path to the node, and sends a copy for the
/// rest.
#[inline(always)]
pub fn send_first(cx: &mut Context, packet: Packet, node: &Addr) -> Result<(), DropReason> {
    let mtu = path_mtu::inner_mtu(cx, packet, INGRESS_VNI, node)?;
    let payload = (mtu.saturating_sub(ipv4::LEN as u32) & !7).min(MAX_PAYLOAD);
    if cx.is_v6 || truncate_and_clone(cx, packet, payload).is_err() {
        return Err(DropReason::TooBig);
    }
    cx.parsed.fragment = true;
    cx.parsed.ip_len = (ipv4::LEN as u32 + payload) as u16;
    Ok(())
}

#[global(fragment_packet)]
fn truncate_and_clone(cx: &Context, packet: Packet, payload: u32) -> Result<(), DropReason> {
    let mark = packet.mark();
    packet.set_mark(MARK | payload);
    let repeated = packet.repeat();
    packet.set_mark(mark);
    repeated?;
    packet.resize(V4::L4 as u32 + payload)?;
    packet.make_linear(V4::L4 + udp::LEN);
    let mut header: Ipv4Hdr = packet.load(L3)?;
    if header.proto == ipproto::UDP && header.fragment_be & ipv4::FRAGMENT_BE == 0 {
        // The checksum of the whole datagram may be partial, and the kernel cannot complete it
        // after the truncation. UDP allows packets without a checksum.
        clear_csum_offload(cx, packet)?;
        packet.store(V4::L4 + udp::CSUM_OFFSET, &0_u16)?;
    }
    header.len_be = ((ipv4::LEN as u32 + payload) as u16).to_be();
    header.fragment_be |= ipv4::MORE_BE;
    header.csum_be = header.csum();
    packet.store(L3, &header)
}

/// Makes the kernel forget an unfinished checksum, and leaves the packet as it is.
#[inline(always)]
fn clear_csum_offload(cx: &Context, packet: Packet) -> Result<(), DropReason> {
    /// More than an IP and a UDP header.
    const LEN: usize = 40;
    let saved = &mut cx.quote.borrow().ok_or(DropReason::Rewrite)?[..LEN / 4];
    packet.make_linear(L3 + LEN);
    packet.read_words(L3, saved)?;
    packet.remove_head(LEN)?;
    packet.insert_head(LEN)?;
    packet.store_words(L3, saved)
}

/// Removes the bytes that were sent before from the copy of a fragmented packet.
#[inline(always)]
pub fn strip_sent(packet: Packet) -> Result<(), DropReason> {
    let mark = packet.mark();
    if mark & 0xffff_0000 != MARK {
        return Ok(());
    }
    packet.set_mark(0);
    strip(packet, mark & 0xffff).map_err(|_| DropReason::Rewrite)
}

#[global(strip_sent_bytes)]
fn strip(packet: Packet, sent: u32) -> Result<(), DropReason> {
    packet.make_linear(V4::L4);
    let mut header: Ipv4Hdr = packet.load(L3)?;
    packet.remove_payload(sent)?;
    let len = u16::from_be(header.len_be).wrapping_sub(sent as u16);
    let fragment = u16::from_be(header.fragment_be).wrapping_add((sent / 8) as u16);
    header.len_be = len.to_be();
    header.fragment_be = fragment.to_be();
    header.csum_be = header.csum();
    packet.store(L3, &header)
}
