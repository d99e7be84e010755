//! Packets between the host and the standalone containers of its local networks. The host has each
//! network's gateway address on `swlocal0`, as it has on a bridge with Docker. So these packets are
//! not translated and have no conntrack entry.

use swarm_common::maps::{GATEWAY_VNI, HOST_ROUTED, InterfaceValue};
use swarm_common::verdict::Verdict;

use super::deliver;
use crate::global::global;
use crate::packet::{Packet, Parsed};
use crate::{conntrack, maps, policy};

/// Delivers a packet of the host to a container. Returns `false` if it is another packet.
#[inline(always)]
pub fn to_container(packet: Packet, parsed: &Parsed, interface: &InterfaceValue) -> bool {
    // The host may be a router, but not for the networks of containers.
    interface.vni == GATEWAY_VNI
        && maps::is_local_address(&parsed.tuple.src)
        && maps::endpoint(GATEWAY_VNI, &parsed.tuple.dst).is_some_and(|container| {
            deliver::local(packet, parsed, container, Verdict::DeliverLocal).is_ok()
        })
}

/// Delivers a container's packet to the host. Returns `false` if it is for another address or for a
/// published port, or if the host has no route back.
#[global(route_to_host)]
pub fn to_host(packet: Packet, parsed: &Parsed, interface: &InterfaceValue) -> bool {
    interface.flags & HOST_ROUTED != 0
        && parsed.tuple.src == interface.addr
        && maps::is_local_address(&parsed.tuple.dst)
        && !is_taken(packet, parsed)
        && maps::gateway_endpoint()
            .is_some_and(|host| deliver::local(packet, parsed, host, Verdict::DeliverLocal).is_ok())
}

/// Whether the destination port is not for the host's processes: it is the data path's, or it is
/// published and none of them has it.
#[inline(always)]
fn is_taken(packet: Packet, parsed: &Parsed) -> bool {
    let tuple = &parsed.tuple;
    if parsed.is_related() {
        return false;
    }
    policy::is_data_path_port(tuple.proto, tuple.dport_be)
        || (maps::published_at(&tuple.dst, tuple.proto, tuple.dport_be).is_some()
            && !conntrack::has_host_socket(packet, tuple))
}
