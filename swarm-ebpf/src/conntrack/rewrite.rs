//! Changes the addresses and ports of a packet and updates its checksums.
//!
//! Checksums are updated only by the kernel's helpers. Packets from tasks usually have a partial
//! checksum, which the NIC is to complete (`CHECKSUM_PARTIAL`). The helpers handle both forms.

use swarm_abi::flow::FlowEntry;
use swarm_abi::hdr::{icmp, ipproto, ipv6, tcp};
use swarm_abi::mac;
use swarm_abi::maps::{FLOW_REPLY, FlowValue, PEER_NODES, is_outside};
use swarm_abi::verdict::DropReason;

use crate::global::global;
use crate::ip::{self, Family, by_family};
use crate::packet::{Bytes, CsumChange, L3, Packet};
use crate::scratch::Context;

/// Translates a packet as the flow in the scratch memory says.
#[global(translate_packet)]
pub fn translate(cx: &mut Context, packet: Packet) -> Result<(), DropReason> {
    if cx.is_v6 == cx.ct.this.value.dst.is_v4() {
        change_family(cx, packet)?;
    } else {
        addresses(cx, packet)?;
    }
    let to = &cx.ct.this.value;
    if ipproto::is_icmp(cx.tuple.proto) {
        // One identifier stands for both ports.
        replace_word(cx, packet, icmp::ID_OFFSET, cx.tuple.sport_be, to.sport_be)?;
    } else {
        replace_word(cx, packet, 0, cx.tuple.sport_be, to.sport_be)?;
        replace_word(cx, packet, 2, cx.tuple.dport_be, to.dport_be)?;
    }
    let tuple = &mut cx.parsed.tuple;
    (tuple.sport_be, tuple.dport_be) = (to.sport_be, to.dport_be);
    if cx.ct.this.key.direction == FLOW_REPLY {
        cx.parsed.peer = PEER_NODES;
    }
    Ok(())
}

/// By how much the TTL of a flow's packets is decremented. The node is a router between a task and
/// the outside, as with Docker's bridge. Clouds rely on that to keep their instance credentials
/// from containers.
#[inline(always)]
pub fn hops(flow: &FlowEntry) -> u8 {
    (is_outside(flow.key.vni) != is_outside(flow.value.vni)).into()
}

/// Gives a packet the addresses of that flow, and decrements its TTL.
#[global(rewrite_addresses)]
pub fn addresses(cx: &mut Context, packet: Packet) -> Result<(), DropReason> {
    let (FlowValue { src, dst, .. }, hops) = (&cx.ct.this.value, hops(&cx.ct.this));
    if hops != 0 && cx.ttl <= hops {
        return Err(DropReason::TtlExpired);
    }
    if hops == 0 && cx.tuple.src == *src && cx.tuple.dst == *dst {
        return Ok(());
    }
    let gain = update_pseudo_header(cx, packet)?;
    by_family!(cx.is_v6, F => {
        F::store_addrs(packet, [&cx.tuple.src, &cx.tuple.dst])?;
        F::update_header(packet, 0, gain, hops)
    })
}

/// Updates `parsed` and the transport checksum for new addresses. Returns what these add to a sum.
#[inline(always)]
fn update_pseudo_header(cx: &mut Context, packet: Packet) -> Result<u16, DropReason> {
    let FlowValue { src, dst, .. } = &cx.ct.this.value;
    let gain = ip::csum_gain(&cx.tuple.src, &cx.tuple.dst, src, dst);
    let proto = cx.tuple.proto;
    if !cx.is_later_fragment && proto != ipproto::ICMP && !ipproto::is_portless(proto) {
        let change = CsumChange::address(proto == ipproto::UDP);
        packet.replace_l4(cx.l4() + ip::csum_offset(proto), 0, gain.into(), change)?;
    }
    cx.parsed.tuple.src = *src;
    cx.parsed.tuple.dst = *dst;
    cx.parsed.src_mac = mac::of_addr(src);
    Ok(gain)
}

/// Changes two bytes at `offset` of the transport header.
#[inline(always)]
fn replace_word(
    cx: &Context,
    packet: Packet,
    offset: usize,
    from: u16,
    to: u16,
) -> Result<(), DropReason> {
    if from == to {
        return Ok(());
    }
    let proto = cx.tuple.proto;
    let change = CsumChange::word(proto == ipproto::UDP);
    packet.replace_l4(
        cx.l4() + ip::csum_offset(proto),
        from.into(),
        to.into(),
        change,
    )?;
    packet.store(cx.l4() + offset, &to)
}

/// Gives a TCP or UDP packet the header of the other family (RFC 7915). Fragments and ICMP errors
/// are not translated.
#[global]
fn change_family(cx: &mut Context, packet: Packet) -> Result<(), DropReason> {
    let (to, hops) = (&cx.ct.this.value, hops(&cx.ct.this));
    let proto = cx.tuple.proto;
    if cx.fragment {
        return Err(DropReason::Fragment);
    }
    if hops != 0 && cx.ttl <= hops {
        return Err(DropReason::TtlExpired);
    }
    // IPv6 needs a UDP checksum, and a length that BIG TCP leaves out.
    let has_csum =
        proto == ipproto::TCP || packet.load::<u16>(cx.l4() + ip::csum_offset(proto))? != 0;
    let payload_len = cx.ip_len.wrapping_sub((cx.l4() - L3) as u16);
    if !has_csum || payload_len > u16::MAX - ip::V4::HEADER_LEN as u16 || cx.ip_len == 0 {
        return Err(DropReason::Rewrite);
    }
    cx.parsed.is_v6 = !cx.is_v6;
    cx.parsed.l4 = by_family!(cx.is_v6, F => F::L4 as u8);
    cx.parsed.ip_len = payload_len.wrapping_add((cx.l4() - L3) as u16);
    cx.parsed.dont_fragment = true;
    packet.change_family(cx.is_v6)?;
    ip::write_header(
        packet,
        [&to.src, &to.dst],
        proto,
        payload_len,
        cx.ttl - hops,
    )?;
    update_pseudo_header(cx, packet)?;
    if cx.tcp_flags & tcp::SYN != 0 {
        clamp_mss(cx, packet)?;
    }
    Ok(())
}

/// Keeps a connection's segments so short that they fit every IPv6 path. Stacks put this option
/// first.
#[inline(always)]
fn clamp_mss(cx: &Context, packet: Packet) -> Result<(), DropReason> {
    const KIND_AND_LEN: u16 = u16::from_ne_bytes([2, 4]);
    const MAX: u16 = (ipv6::MIN_MTU as usize - ipv6::LEN - tcp::LEN) as u16;
    packet.make_linear(cx.l4() + tcp::LEN + 4);
    let has_options = packet.load::<u8>(cx.l4() + tcp::DATA_OFFSET)? >> 4 > 5;
    match packet.load::<[u16; 2]>(cx.l4() + tcp::LEN) {
        Ok([KIND_AND_LEN, mss_be]) if has_options && u16::from_be(mss_be) > MAX => {
            replace_word(cx, packet, tcp::LEN + 2, mss_be, MAX.to_be())
        }
        _ => Ok(()),
    }
}
