//! The path MTU to other nodes, which limits the length of encapsulated packets.
//!
//! The interface determines the MTU of the first hop. Routers on the path report a smaller MTU by
//! ICMP ("fragmentation needed", RFC 1191). It is stored for the destination node, and the senders
//! of packets that are too long receive a message with the length that fits.

use swarm_abi::Addr;
use swarm_abi::hdr::{ENCAP_LEN, WIREGUARD_LEN, icmp, ipproto, ipv6};
use swarm_abi::verdict::{DropReason, Verdict};

use crate::global::{Outcome, global};
use crate::ip::{self, Family, by_family, icmp_error};
use crate::observe::explain::Reason;
use crate::packet::{L3, Packet};
use crate::rate_limit::{self, Sender};
use crate::scratch::Context;
use crate::{config, route};

/// The smallest path MTU that is believed. Linux sends no TCP segments that would fit a smaller
/// one: it takes no MTU below 552 (`net.ipv4.route.min_pmtu`), the encapsulation adds 50, and
/// encryption 80.
const MIN_MTU: u32 = 682;
/// Length of an inner packet that fits every path.
pub const ALWAYS_FITS: u16 = MIN_MTU as u16 - ENCAP_LEN as u16 - WIREGUARD_LEN as u16;
/// Length of the longest inner packet of a network that reaches a node.
#[global]
pub fn inner_mtu(cx: &Context, packet: Packet, vni: u32, node: &Addr) -> Result<u32, DropReason> {
    let route = &route::to_node(cx, packet, node)?.route;
    let encryption = u32::from(route.needs_tunnel(vni)) * WIREGUARD_LEN;
    Ok(route.mtu.max(min_mtu()) - ip::encap_len() as u32 - encryption)
}

/// The smallest path MTU between nodes. Every link of IPv6 has more than [`MIN_MTU`].
#[inline(always)]
fn min_mtu() -> u32 {
    if config::is_underlay_v6() {
        ipv6::MIN_MTU
    } else {
        MIN_MTU
    }
}

/// Length of the longest IP packet that fits the tunnel to a node.
#[inline(always)]
pub fn inner_mtu_by_route(route: &route::Route) -> u32 {
    route.mtu.saturating_sub(ip::encap_len() as u32)
}

/// Whether the packet, or each of its segments, has at most so many bytes.
#[inline(always)]
pub fn fits(cx: &Context, packet: Packet, mtu: u32) -> bool {
    segment_len(cx, packet) <= mtu
}

/// Whether a packet, or a segment of a GSO packet, exceeds the path MTU to a node.
#[inline(always)]
pub fn is_too_long(
    cx: &Context,
    packet: Packet,
    vni: u32,
    node: &Addr,
) -> Result<bool, DropReason> {
    if (1..=ALWAYS_FITS).contains(&cx.ip_len) {
        return Ok(false);
    }
    let (length, fits) = (segment_len(cx, packet), inner_mtu(cx, packet, vni, node)?);
    if length > fits {
        Reason::TooLong.note_with(length, fits);
    }
    Ok(length > fits)
}

/// Length of the IP packet, or of each segment of a GSO one.
#[inline(always)]
pub fn segment_len(cx: &Context, packet: Packet) -> u32 {
    match packet.gso_size() {
        0 => cx.ip_len.into(),
        payload => (cx.l4() - L3) as u32 + u32::from(cx.header_len) + payload,
    }
}

/// Replaces a packet that is too long by an ICMP message with the length that fits, to its sender.
/// The packet must not be translated yet.
#[inline(always)]
pub fn reject(cx: &Context, packet: Packet, vni: u32, node: &Addr, sender: Sender) -> Outcome {
    reject_too_long(cx, packet, vni, node, sender == Sender::Client)
}

#[global]
fn reject_too_long(
    cx: &Context,
    packet: Packet,
    vni: u32,
    node: &Addr,
    is_client: bool,
) -> Outcome {
    // A sender ignores errors about later fragments. The first fragment, which is as long, causes
    // an error too.
    if cx.is_later_fragment {
        return Err(DropReason::TooBig);
    }
    let sender = if is_client {
        Sender::Client
    } else {
        Sender::Task
    };
    rate_limit::check_reply(cx, sender, &cx.tuple.src)?;
    let mtu = inner_mtu(cx, packet, vni, node)?;
    icmp_error::send(cx, packet, icmp::FRAG_NEEDED, mtu as u16).map_err(|_| DropReason::TooBig)?;
    Ok(Verdict::FragNeeded)
}

/// Has this node treat a packet that is too long for the egress route as a router there would: the
/// error goes to the packet's source, which is this node. It comes in through the interface by
/// which the packet would have left, and is translated like any other error from outside.
///
/// Returns `false` if the packet leaves as it is: it has no DF, so its sender may ignore errors,
/// and the interface takes it. The route's MTU need not be true, because a spoofed ICMP error can
/// lower it.
#[inline(always)]
pub fn reject_on_egress(
    cx: &Context,
    packet: Packet,
    length: u32,
    mtu: u32,
) -> Result<bool, DropReason> {
    let may_be_fragmented = !cx.dont_fragment && cx.tuple.proto != ipproto::TCP;
    let may_leave = may_be_fragmented && length <= route::mtu_of(cx, cx.egress.ifindex);
    if !may_leave && cx.is_later_fragment {
        return Err(DropReason::TooBig); // the first fragment has caused an error
    }
    if may_leave || icmp_error::send(cx, packet, icmp::FRAG_NEEDED, mtu as u16).is_err() {
        cx.egress.send(packet)?;
        return Ok(false);
    }
    rate_limit::check_reply(cx, Sender::Task, &cx.tuple.dst)?;
    Packet::enter(cx.egress.ifindex);
    Ok(true)
}

/// Stores the MTU from an ICMP error about a VXLAN packet of this node. Returns `false` if the
/// error is about another packet.
///
/// Such an error can be spoofed. It is ignored if it arrives through an interface behind which
/// there is no node, or if it does not quote the identification that this node's packets have.
#[global(learn_from_error)]
pub fn learn(cx: &mut Context, packet: Packet) -> bool {
    if !ip::parse_quoted(cx, packet) {
        return false;
    }
    let outer = &cx.other.tuple;
    if outer.proto != ipproto::UDP
        || outer.dport_be != config::data_path_port_be()
        || outer.src != config::node_addr()
    {
        return false;
    }
    if let Some(mtu) = icmp_error::reported_mtu(cx, packet)
        && by_family!(config::is_underlay_v6(), U => U::is_own_outer(ip::quoted(cx, packet), outer.sport_be))
        && route::leads_to(cx, packet, &outer.dst).unwrap_or(false)
    {
        route::report_mtu(cx, &outer.dst, u32::from(mtu).max(min_mtu()));
    }
    true
}
