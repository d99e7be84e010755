//! Finds the parties of a packet's ends by their addresses, where no endpoint has named them.

use swarm_abi::Addr;
use swarm_abi::maps::{
    HOST_MODE, PARTY_MULTICAST, PARTY_OUTSIDE, PARTY_UNKNOWN, ServiceValue, is_outside,
};

use super::direction::Direction;
use crate::conntrack::snat_ports;
use crate::global::global;
use crate::observe::ends::Ends;
use crate::packet::Packet;
use crate::scratch::Context;
use crate::shared::load;
use crate::socket::state;
use crate::{maps, multicast};

/// Completes the parties of a packet that was sent. Returns `false` if another node counts it.
#[inline(always)]
pub fn complete(cx: Context, ends: &mut Ends, direction: Direction) -> bool {
    let is_reply = direction == Direction::Reply;
    let tuple = &mut ends.tuple;
    if ends.source == PARTY_OUTSIDE {
        if is_reply {
            find_server(
                cx,
                &tuple.src,
                tuple.proto,
                &mut tuple.sport_be,
                &mut ends.source,
            );
            return true;
        }
        return find_client(cx, &tuple.src, tuple.sport_be, &mut ends.source);
    }
    if ends.destination != PARTY_OUTSIDE {
        return true;
    }
    if is_reply {
        return find_client(cx, &tuple.dst, tuple.dport_be, &mut ends.destination);
    }
    find_server(
        cx,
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
fn find_client(cx: Context, addr: &Addr, port_be: u16, party: &mut u32) -> bool {
    let Some(node) = maps::node_entry(cx, addr, 0, 0) else {
        return true;
    };
    *party = node.party;
    !snat_ports::may_be_allocated(port_be)
}

/// Writes the party of a server if it is on a node, and for a published port the tasks' port.
#[global(find_server_party)]
fn find_server(cx: Context, addr: &Addr, proto: u8, port_be: &mut u16, party: &mut u32) {
    let Some(node) = maps::node_entry(cx, addr, proto, *port_be) else {
        return;
    };
    *party = node.party;
    if node.target_port_be != 0 {
        *port_be = node.target_port_be;
    } else if let Some(port) = maps::published_port(cx, proto, *port_be)
        && port.service != 0
        && port.flags & HOST_MODE == 0
    {
        (*party, *port_be) = (port.party, port.target_port_be);
    }
}

/// Completes the parties of a packet that was dropped. Returns `false` if another node counts the
/// packets of its flow.
#[global(find_dropped_parties)]
pub fn complete_dropped(cx: Context, packet: Packet, ends: &mut Ends, is_from_task: bool) -> bool {
    if is_from_task {
        return from_task(cx, packet, ends);
    }
    if ends.destination == PARTY_OUTSIDE {
        if is_outside(ends.vni) {
            to_published(cx, ends);
        } else if !to_network(cx, ends, ends.vni) {
            ends.destination = PARTY_UNKNOWN;
        }
    }
    ends.source == PARTY_OUTSIDE
        && find_client(cx, &ends.tuple.src, ends.tuple.sport_be, &mut ends.source)
}

#[inline(always)]
fn from_task(cx: Context, packet: Packet, ends: &mut Ends) -> bool {
    let Some(sender) = maps::interface(cx, packet.ifindex(), !ends.tuple.src.is_v4()) else {
        ends.destination = PARTY_UNKNOWN;
        return false;
    };
    ends.source = sender.party;
    if ends.destination != PARTY_OUTSIDE {
        return true;
    }
    // The socket's backend may be gone.
    if let Some(state) = state::of_packet(packet).filter(|it| load!(it.backend) == ends.tuple.dst) {
        ends.tuple.dst = load!(state.vip);
    }
    if to_network(cx, ends, sender.vni) {
        return true;
    }
    let tuple = &mut ends.tuple;
    if multicast::is_for_group(cx, sender) {
        ends.destination = PARTY_MULTICAST;
    } else if maps::is_own_node(cx, &tuple.dst) {
        if !to_published(cx, ends) {
            ends.destination =
                maps::host_interface(cx, false).map_or(PARTY_UNKNOWN, |own| own.party);
        }
    } else if maps::is_on_link(&tuple.dst, sender) {
        ends.destination = PARTY_UNKNOWN;
    } else {
        find_server(
            cx,
            &tuple.dst,
            tuple.proto,
            &mut tuple.dport_be,
            &mut ends.destination,
        );
    }
    true
}

/// Writes the destination if it is an endpoint or a VIP of a network.
#[global(find_party_on_network)]
fn to_network(cx: Context, ends: &mut Ends, vni: u32) -> bool {
    let mut service = ServiceValue::default();
    if let Some(endpoint) = maps::endpoint(cx, vni, &ends.tuple.dst) {
        ends.destination = endpoint.party;
    } else if maps::service_at(cx, vni, &ends.tuple.dst, &mut service) {
        ends.destination = service.party;
    } else {
        return false;
    }
    true
}

/// The same if it is a port that this node publishes.
#[inline(always)]
fn to_published(cx: Context, ends: &mut Ends) -> bool {
    let tuple = &mut ends.tuple;
    let port = maps::published_at(cx, &tuple.dst, tuple.proto, tuple.dport_be);
    port.map(|port| (ends.destination, tuple.dport_be) = (port.party, port.target_port_be))
        .is_some()
}
