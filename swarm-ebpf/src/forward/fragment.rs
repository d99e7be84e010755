//! Fragments packets of clients that are too long for the tunnel to another node, as a router does (RFC 791, section 3.2).
//!
//! A program cannot send two packets. Therefore it cuts the packet after the first fragment, and sends a copy of the whole packet through
//! the same interface again. The copy has a mark with the number of bytes that were sent; the program removes these bytes from it. The copy
//! may be fragmented again.

use aya_ebpf::bindings::__sk_buff;
use core::hint::black_box;
use swarm_common::Addr;
use swarm_common::hdr::{Ipv4Hdr, ipv4, udp};
use swarm_common::maps::INGRESS_VNI;
use swarm_common::verdict::DropReason;

use crate::forward::path_mtu;
use crate::packet::Packet;
use crate::packet::parsed::{L3, L4, Parsed};

/// The upper half of a copy's mark. The lower half is the number of bytes that were sent.
const MARK: u32 = 0x5357_0000;
/// The maximum content of a fragment. The kernel removes at most 4,095 bytes at once, and fragments begin at multiples of eight.
const MOST: u32 = 4_088;

/// Cuts the packet to a fragment that fits the path to the node, and sends a copy for the rest.
#[inline(always)]
pub fn first(packet: Packet, parsed: &mut Parsed, node: Addr) -> Result<(), DropReason> {
    let longest = path_mtu::longest(packet, INGRESS_VNI, node)?;
    let content = (longest.saturating_sub(ipv4::LEN as u32) & !7).min(MOST);
    if cut_packet(packet.skb(), content) != 0 {
        return Err(DropReason::TooBig);
    }
    parsed.fragment = true;
    parsed.ip_len = (ipv4::LEN as u32 + content) as u16;
    Ok(())
}

/// A global BPF function for the reason given at `flows::Kind`.
#[unsafe(no_mangle)]
#[inline(never)]
extern "C" fn cut_packet(skb: *mut __sk_buff, content: u32) -> u32 {
    u32::from(cut(Packet::new(black_box(skb)), black_box(content)).is_err())
}

#[inline(always)]
fn cut(packet: Packet, content: u32) -> Result<(), DropReason> {
    let mark = packet.mark();
    packet.set_mark(MARK | content);
    let repeated = packet.repeat();
    packet.set_mark(mark);
    repeated?;
    packet.resize(L4 as u32 + content)?;
    packet.make_linear(L4 + udp::LEN);
    let mut header: Ipv4Hdr = packet.load(L3)?;
    if header.proto == ipv4::UDP && header.fragment_be & ipv4::FRAGMENT_BE == 0 {
        // The checksum of the whole datagram may be partial, and the kernel cannot complete it after the cut. UDP allows packets without a
        // checksum.
        packet.forget_checksum()?;
        packet.store(L4 + udp::CSUM_OFFSET, &0_u16)?;
    }
    header.len_be = ((ipv4::LEN as u32 + content) as u16).to_be();
    header.fragment_be |= ipv4::MORE_BE;
    header.csum_be = header.csum();
    packet.store(L3, &header)
}

/// Removes the bytes that were sent before from the copy of a fragmented packet.
#[inline(always)]
pub fn take_rest(packet: Packet) -> Result<(), DropReason> {
    let mark = packet.mark();
    if mark & 0xffff_0000 != MARK {
        return Ok(());
    }
    packet.set_mark(0);
    if rest_of_packet(packet.skb(), mark & 0xffff) != 0 {
        return Err(DropReason::Rewrite);
    }
    Ok(())
}

/// A global BPF function for the same reason.
#[unsafe(no_mangle)]
#[inline(never)]
extern "C" fn rest_of_packet(skb: *mut __sk_buff, sent: u32) -> u32 {
    u32::from(rest(Packet::new(black_box(skb)), black_box(sent)).is_err())
}

#[inline(always)]
fn rest(packet: Packet, sent: u32) -> Result<(), DropReason> {
    packet.make_linear(L4);
    let mut header: Ipv4Hdr = packet.load(L3)?;
    packet.remove_content(sent)?;
    let len = u16::from_be(header.len_be).wrapping_sub(sent as u16);
    let fragment = u16::from_be(header.fragment_be).wrapping_add((sent / 8) as u16);
    header.len_be = len.to_be();
    header.fragment_be = fragment.to_be();
    header.csum_be = header.csum();
    packet.store(L3, &header)
}
