//! Prolongs the entry of a TCP connection beyond its stamp, as long as the agent's tables are the same.
//! A pooled connection is mostly quiet, and nearly all its segments would take the slow path.
//!
//! UDP is not renewed: the slow path keeps its flows alive for the policies and the traffic matrix.

use swarm_abi::verdict::Verdict;

use super::entry::{Entry, Tracking};
use crate::forward::flow_notes::Egress;
use crate::global::global;
use crate::packet::Packet;
use crate::scratch::{self, Context};
use crate::{maps, matrix, policy, route, socket_lb};

/// Repeats the part of the slow path that depends on the host's routes or on the time. `None` leaves
/// the packet to that path. The first segment after the handshake comes here too.
#[global(renew_cached_flow)]
pub fn renew(cx: &Context, packet: Packet, entry: &mut Entry) -> Option<()> {
    // The ports of a closed connection may be another one's by now.
    if entry.is_closing || entry.egress == Egress::Other {
        return None;
    }
    if entry.stamp != cx.stamp() {
        check_routes(cx, packet, entry)?;
        if entry.backend.service != 0 && entry.tracking == Tracking::None {
            socket_lb::note_segment(cx, packet);
        }
    }
    matrix::sample_cached(cx, packet, &entry.tally)?;
    (entry.stamp, entry.is_opening) = (cx.stamp(), false);
    Some(())
}

#[inline(always)]
fn check_routes(cx: &Context, packet: Packet, entry: &mut Entry) -> Option<()> {
    if entry.is_encapsulated {
        policy::check_peer_interface(cx, packet, &entry.outer.node).ok()?;
    } else if entry.may_have_moved && !maps::is_local_address(cx, &cx.tuple.dst) {
        return None; // only a route has made it the node's own
    }
    match entry.egress {
        Egress::Node => route_to_node(cx, packet, entry),
        Egress::Outside => route_to_outside(cx, packet, entry),
        Egress::Task | Egress::Other => Some(()),
    }
}

/// Gives an entry the present route to its node. `None` if that needs IPsec.
#[inline(always)]
pub fn route_to_node(cx: &Context, packet: Packet, entry: &mut Entry) -> Option<()> {
    let mut peer = route::to_node(cx, packet, &entry.outer.node).ok()?;
    scratch::copy(&mut entry.route, &peer.route);
    if entry.route.needs_tunnel(entry.outer.vni) {
        let (node, route) = (&entry.outer.node, &mut entry.route);
        route.use_wireguard(maps::secure_interface(cx, node), node);
    } else {
        // If no packet has told the kernel yet, this entry's next one does.
        peer.route.is_in_use = true;
    }
    (entry.route.is_ipsec == 0).then_some(())
}

/// Looks up the route as `deliver::to_outside` does. The IPsec policies are among the tables.
#[global(renew_outside_route)]
fn route_to_outside(cx: &Context, packet: Packet, entry: &mut Entry) -> Option<()> {
    let tuple = &cx.tuple;
    let (mut ends, mut ports_be) = ([&tuple.src, &tuple.dst], [tuple.sport_be, tuple.dport_be]);
    // Masquerading keeps the destination, and the task's own address selects the route.
    if entry.is_translated && entry.verdict != Verdict::MasqueradeOut {
        let [a, b, c, d] = entry.to_ports_be.to_ne_bytes();
        (ends, ports_be) = (
            entry.to.each_ref(),
            [[a, b], [c, d]].map(u16::from_ne_bytes),
        );
    }
    route::between(cx, packet, ends, ports_be, &mut entry.route).ok()
}
