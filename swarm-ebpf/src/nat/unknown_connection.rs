//! A task's TCP segment to the outside that has no flow. An outbound connection cannot go on, because
//! its source port is unknown, so the task gets a reset instead of a timeout. Other connections can,
//! and their segments are only dropped.

use swarm_abi::hdr::{ipproto, tcp};
use swarm_abi::mac;
use swarm_abi::maps::{ENDPOINT_HOST, InterfaceValue};

use crate::global::global;
use crate::packet::{Bytes, Packet};
use crate::scratch::Context;

/// The default start of `ip_local_port_range`.
const FIRST_EPHEMERAL_PORT: u16 = 32_768;

/// Whether the segment is of an outbound connection.
#[global(is_unknown_outbound)]
pub fn is_outbound(cx: &mut Context, packet: Packet, sender: &InterfaceValue) -> bool {
    sender.flags & ENDPOINT_HOST == 0
        && is_for_gateway(packet, sender)
        && !may_be_from_server(cx, packet, sender)
        && !has_peer_on_host(cx, packet)
}

/// Any other next hop is a router task, which may be restarting.
#[inline(always)]
fn is_for_gateway(packet: Packet, sender: &InterfaceValue) -> bool {
    packet.load(0) == Ok(mac::of_addr(&sender.gateway))
}

/// The next segment of a published port's client makes the flow anew. The ports tell where no listener
/// shows: a stopping task has closed it, and a sandbox hides it.
#[inline(always)]
fn may_be_from_server(cx: &mut Context, packet: Packet, sender: &InterfaceValue) -> bool {
    let tuple = &cx.parsed.tuple;
    let (sport, dport) = (u16::from_be(tuple.sport_be), u16::from_be(tuple.dport_be));
    if cx.parsed.tcp_flags & tcp::SYN != 0 || sport < dport.min(FIRST_EPHEMERAL_PORT) {
        return true;
    }
    // No connection is from port 0, so only a listener matches.
    let query = cx.query.set([&tuple.dst, &tuple.src], (0, tuple.sport_be));
    query.is_received_in(packet.context(), ipproto::TCP, sender.netns_id)
}

/// A standalone container reaches its host without a flow, and the host's address may come back.
#[inline(always)]
fn has_peer_on_host(cx: &mut Context, packet: Packet) -> bool {
    let tuple = &cx.parsed.tuple;
    let query = cx
        .query
        .set([&tuple.src, &tuple.dst], (tuple.sport_be, tuple.dport_be));
    query.is_connected(packet.context())
}
