//! The replies of a host's stack for an ingress address, which is on no interface. The holder
//! replies to ARP and neighbour solicitations, also without an agent. Its peers cut such a node off
//! after a while, so it yields whenever another machine announces the address.

use swarm_abi::Addr;
use swarm_abi::hdr::{ArpHdr, eth, icmp, icmpv6, ipproto};
use swarm_abi::maps::{LocalAddressKey, LocalAddressValue};
use swarm_abi::verdict::{DropReason, Verdict};

use super::{echo, neighbour, reject};
use crate::global::{Outcome, global};
use crate::maps;
use crate::packet::{Bytes, Packet};
use crate::rate_limit::Sender;
use crate::scratch::Context;
use crate::shared::field;

/// Three periods of a holder's announcements.
const YIELD_S: u32 = 30;

#[inline(always)]
fn entry(cx: &Context, addr: &Addr) -> Option<&'static LocalAddressValue> {
    let found = cx.side().local_address(&LocalAddressKey { addr: *addr });
    found.filter(|it| it.is_ingress != 0)
}

/// Whether the packet's destination is an ingress address.
#[global(is_for_ingress_address)]
pub fn is_destination(cx: &Context) -> bool {
    entry(cx, &cx.tuple.dst).is_some()
}

/// The MAC address with which to reply for `target`. An announcement has no reply, and makes the
/// programs yield. `family` is 1 for IPv6.
#[inline(always)]
fn own_mac(
    cx: &Context,
    packet: Packet,
    target: &Addr,
    family: usize,
    is_announcement: bool,
) -> Option<[u8; 6]> {
    let held = entry(cx, target).filter(|it| it.ifindex == packet.ifindex())?;
    let (hints, sender) = (maps::hints()?, packet.load::<[u8; 6]>(6).ok()?);
    // A switch in hairpin mode returns the node's own frames.
    if (0..6).all(|byte| sender[byte] == held.mac[byte]) {
        return None;
    }
    let token = field!(hints.yielded_tokens).at(family);
    let until_s = field!(hints.yields_until_s).at(family);
    if is_announcement {
        token.set(held.token);
        until_s.set(cx.now_s() + YIELD_S);
    }
    let yields = token.get() == held.token && cx.now_s() < until_s.get();
    (!yields).then_some(held.mac)
}

/// Handles ARP from outside. What gets no reply passes, also for the agent to see.
#[global(reply_for_ingress_address)]
pub fn arp(cx: &Context, packet: Packet) -> Outcome {
    let Ok(message) = packet.load::<ArpHdr>(eth::LEN) else {
        return Ok(Verdict::Pass);
    };
    let is_announcement = message.sender == message.target;
    match own_mac(cx, packet, &Addr::v4(message.target), 0, is_announcement) {
        Some(mac) if message.is_ipv4_request() => neighbour::send_arp_reply(packet, &message, mac),
        Some(_) | None => Ok(Verdict::Pass),
    }
}

/// Handles neighbour discovery from outside. `None` if it gets no reply.
#[global(advertise_ingress_address)]
pub fn discovery(cx: &mut Context, packet: Packet) -> Option<Outcome> {
    let is_announcement = cx.icmp_kind == icmpv6::NEIGHBOUR_ADVERTISEMENT && !packet.is_for_host();
    let is_request = cx.icmp_kind == icmpv6::NEIGHBOUR_SOLICITATION;
    packet
        .read_words(neighbour::TARGET, &mut cx.other.tuple.dst.words_be)
        .ok()?;
    if !(is_announcement || is_request)
        || cx.fragment
        || cx.ttl != icmpv6::NEIGHBOUR_HOPS
        || cx.other.tuple.dst.is_v4()
    {
        return None;
    }
    let mac = own_mac(cx, packet, &cx.other.tuple.dst, 1, is_announcement)?;
    let mut flags = neighbour::SOLICITED;
    if cx.tuple.src.is_none() {
        // The reply to duplicate address detection goes to all nodes (RFC 4861, section 7.2.4).
        cx.parsed.tuple.src.words_be = [0xff02_0000_u32.to_be(), 0, 0, 1_u32.to_be()];
        packet.store(6, &[0x33_u8, 0x33, 0, 0, 0, 1]).ok()?;
        flags = 0;
    }
    Some(neighbour::send_advertisement(
        cx,
        packet,
        &cx.other.tuple.dst,
        mac,
        flags,
    ))
}

/// Handles a packet for no published port. The host would forward it, in a cloud back to itself.
#[global(reply_at_ingress_address)]
pub fn unpublished(cx: &mut Context, packet: Packet) -> Outcome {
    match cx.tuple.proto {
        _ if cx.fragment => Err(DropReason::Unasked),
        ipproto::TCP | ipproto::UDP => reject::send(cx, packet, Sender::Client),
        proto if ipproto::is_icmp(proto) && cx.icmp_kind == icmp::ECHO_REQUEST => {
            echo::send_back(cx, packet, packet.load(6)?, packet.load(0)?)
        }
        _ => Err(DropReason::Unasked),
    }
}
