//! Finds the parties of a packet's ends by their addresses, where no endpoint has named them.

use swarm_abi::Addr;
use swarm_abi::maps::{
    HOST_MODE, PARTY_MULTICAST, PARTY_OUTSIDE, PARTY_UNKNOWN, ServiceValue, is_outside,
};

use super::direction::Direction;
use crate::conntrack::snat_ports;
use crate::global::global;
use crate::packet::Packet;
use crate::scratch::Context;
use crate::scratch::Side;
use crate::shared::load;
use crate::socket::state;
use crate::{maps, multicast};

/// Completes the parties of a packet that was sent. Returns `false` if another node counts it.
#[inline(always)]
pub fn complete(cx: &mut Context, direction: Direction) -> bool {
    let (side, ends) = (cx.side(), &mut cx.ends);
    let is_reply = direction == Direction::Reply;
    let tuple = &mut ends.tuple;
    if ends.source == PARTY_OUTSIDE {
        if is_reply {
            find_server(
                side,
                &tuple.src,
                tuple.proto,
                &mut tuple.sport_be,
                &mut ends.source,
            );
            return true;
        }
        return find_client(side, &tuple.src, tuple.sport_be, &mut ends.source);
    }
    if ends.destination != PARTY_OUTSIDE {
        return true;
    }
    if is_reply {
        return find_client(side, &tuple.dst, tuple.dport_be, &mut ends.destination);
    }
    find_server(
        side,
        &tuple.dst,
        tuple.proto,
        &mut tuple.dport_be,
        &mut ends.destination,
    );
    true
}

/// Writes the party of a published port's client if that is a node. Returns `false` if it is a
/// container there, whose own node counts it: nodes keep the ports for SNAT from their processes.
#[global(find_client_party)]
fn find_client(side: Side, addr: &Addr, port_be: u16, party: &mut u32) -> bool {
    let Some(node) = maps::node_entry(side, addr, 0, 0) else {
        return true;
    };
    *party = node.party;
    !snat_ports::may_be_allocated(port_be)
}

/// Writes the party of a server if it is on a node, and for a published port the tasks' port.
#[global(find_server_party)]
fn find_server(side: Side, addr: &Addr, proto: u8, port_be: &mut u16, party: &mut u32) {
    let Some(node) = maps::node_entry(side, addr, proto, *port_be) else {
        return;
    };
    *party = node.party;
    if node.target_port_be != 0 {
        *port_be = node.target_port_be;
    } else if let Some(port) = maps::port_on(side, proto, *port_be)
        && port.service != 0
        && port.flags & HOST_MODE == 0
    {
        (*party, *port_be) = (port.party, port.target_port_be);
    }
}

/// Completes the parties of a packet that was dropped. Returns `false` if another node counts the
/// packets of its flow.
#[global(find_dropped_parties)]
pub fn complete_dropped(cx: &mut Context, packet: Packet, is_from_task: bool) -> bool {
    if is_from_task {
        return from_task(cx, packet);
    }
    if cx.ends.destination == PARTY_OUTSIDE {
        if is_outside(cx.ends.vni) {
            to_published(cx);
        } else if !to_network(cx, cx.ends.vni) {
            cx.ends.destination = PARTY_UNKNOWN;
        }
    }
    cx.ends.source == PARTY_OUTSIDE
        && find_client(
            cx.side(),
            &cx.ends.tuple.src,
            cx.ends.tuple.sport_be,
            &mut cx.ends.source,
        )
}

#[inline(always)]
fn from_task(cx: &mut Context, packet: Packet) -> bool {
    let Some(sender) = maps::interface(cx, packet.ifindex(), !cx.ends.tuple.src.is_v4()) else {
        cx.ends.destination = PARTY_UNKNOWN;
        return false;
    };
    cx.ends.source = sender.party;
    if cx.ends.destination != PARTY_OUTSIDE {
        return true;
    }
    // The socket's backend may be gone.
    if let Some(state) =
        state::of_packet(packet).filter(|it| load!(it.backend) == cx.ends.tuple.dst)
    {
        cx.ends.tuple.dst = load!(state.vip);
    }
    if to_network(cx, sender.vni) {
        return true;
    }
    if multicast::is_for_group(cx, sender) {
        cx.ends.destination = PARTY_MULTICAST;
    } else if maps::is_own_node(cx, &cx.ends.tuple.dst) {
        if !to_published(cx) {
            cx.ends.destination =
                maps::host_interface(cx, false).map_or(PARTY_UNKNOWN, |own| own.party);
        }
    } else if maps::is_on_link(&cx.ends.tuple.dst, sender) {
        cx.ends.destination = PARTY_UNKNOWN;
    } else {
        find_server(
            cx.side(),
            &cx.ends.tuple.dst,
            cx.ends.tuple.proto,
            &mut cx.ends.tuple.dport_be,
            &mut cx.ends.destination,
        );
    }
    true
}

/// Writes the destination if it is an endpoint or a VIP of a network.
#[global(find_party_on_network)]
fn to_network(cx: &mut Context, vni: u32) -> bool {
    let mut service = ServiceValue::default();
    if let Some(endpoint) = maps::endpoint(cx, vni, &cx.ends.tuple.dst) {
        cx.ends.destination = endpoint.party;
    } else if maps::service_at(cx, vni, &cx.ends.tuple.dst, &mut service) {
        cx.ends.destination = service.party;
    } else {
        return false;
    }
    true
}

/// The same if it is a port that this node publishes.
#[inline(always)]
fn to_published(cx: &mut Context) -> bool {
    let port = maps::published_at(
        cx,
        &cx.ends.tuple.dst,
        cx.ends.tuple.proto,
        cx.ends.tuple.dport_be,
    );
    port.map(|port| {
        (cx.ends.destination, cx.ends.tuple.dport_be) = (port.party, port.target_port_be);
    })
    .is_some()
}
