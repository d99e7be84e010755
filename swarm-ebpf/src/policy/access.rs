//! Who may reach a network, a restricted port, or the node itself.

use swarm_common::allow_list::ROUTED_SUBNETS;
use swarm_common::hdr::{ENCAP_LEN, ipproto};
use swarm_common::maps::{
    ENDPOINT_RESTRICTED, EndpointValue, INTERNAL, InterfaceValue, PublishedValue,
};
use swarm_common::verdict::DropReason;
use swarm_common::{Addr, notifications};

use crate::ip::{Family, Ip};
use crate::packet::{L3, Packet, Parsed};
use crate::{config, maps};

/// The overlay carries neither multicast nor broadcast.
#[inline(always)]
pub fn check_unicast(parsed: &Parsed) -> Result<(), DropReason> {
    if Ip::is_multicast(parsed.tuple.dst) {
        return Err(DropReason::Multicast);
    }
    Ok(())
}

/// Nothing leaves an internal network.
#[inline(always)]
pub fn check_leaving_network(interface: &InterfaceValue) -> Result<(), DropReason> {
    if interface.flags & INTERNAL != 0 {
        return Err(DropReason::Internal);
    }
    Ok(())
}

/// A task reaches neither the ingress network nor another local network by masquerading. The node
/// has a route there and would be taken for the sender, although the task is not on that network.
#[inline(always)]
pub fn check_masquerade_destination(dst: Addr) -> Result<(), DropReason> {
    let dst_be = Ip::narrow(dst);
    if maps::is_on_ingress_network(dst_be) || maps::is_on_list(ROUTED_SUBNETS, dst_be) {
        return Err(DropReason::NoRoute);
    }
    Ok(())
}

/// Whether an endpoint has published ports with an allow list. Other tasks on the ingress network
/// must not bypass that list.
#[inline(always)]
pub fn is_restricted(endpoint: &EndpointValue) -> bool {
    endpoint.flags & ENDPOINT_RESTRICTED != 0
}

/// A task may send only replies to a restricted endpoint.
#[inline(always)]
pub fn check_task_to_endpoint(parsed: &Parsed, endpoint: &EndpointValue) -> Result<(), DropReason> {
    if is_restricted(endpoint) && !parsed.is_reply() {
        return Err(DropReason::NotAllowed);
    }
    Ok(())
}

/// The same for a VXLAN packet to a restricted endpoint of this node. `is_from_node`: its inner
/// source is a node, which may send anything.
#[inline(always)]
pub fn check_peer_to_restricted(packet: Packet, is_from_node: bool) -> Result<(), DropReason> {
    if !is_from_node && !Ip::peek_is_reply(packet, L3 + ENCAP_LEN)? {
        return Err(DropReason::NotAllowed);
    }
    Ok(())
}

/// A VIP does not lead to a restricted endpoint.
#[inline(always)]
pub fn check_vip_backend(backend: &EndpointValue) -> Result<(), DropReason> {
    if is_restricted(backend) {
        return Err(DropReason::NotAllowed);
    }
    Ok(())
}

/// Whether a published port admits a client that is on this node and has sent to `dst`. A task
/// counts as the address of the node to which it has sent. A host process is always allowed: it
/// sends to the gateway, which is not an address of the node.
#[inline(always)]
pub fn is_allowed_from_own_node(port: &PublishedValue, dst: Addr) -> bool {
    let source = if dst == Ip::HOST_GATEWAY {
        Ip::narrow(config::node_addr())
    } else {
        Ip::narrow(dst)
    };
    is_allowed(port, Ip::widen(source)) || !maps::is_own_node(dst)
}

/// Checks a packet to the node's own address on the ingress network that is neither a reply nor an
/// ICMP error about the node's own packets. Only the notifications of other agents pass, and later
/// fragments, which are useless without the first one.
#[inline(always)]
pub fn check_unsolicited_to_node(parsed: &Parsed) -> Result<(), DropReason> {
    if !parsed.is_later_fragment && !is_notification(parsed) {
        return Err(DropReason::Unasked);
    }
    Ok(())
}

/// Lets only the allowed sources of a restricted port pass. Every packet is checked, so that a
/// changed list also counts for connections that exist. The ingress node checks it, and the backend
/// node again, whose own list may be shorter.
#[inline(always)]
pub fn check_allow_list(parsed: &Parsed, published: &PublishedValue) -> Result<(), DropReason> {
    if is_allowed(published, parsed.tuple.src) {
        Ok(())
    } else {
        Err(DropReason::NotAllowed)
    }
}

/// Whether a source may reach a published port.
#[inline(always)]
pub fn is_allowed(published: &PublishedValue, source: Addr) -> bool {
    published.allow_list == 0 || maps::is_on_list(published.allow_list, Ip::narrow(source))
}

/// Whether the agent of another node sends this packet to the agent of this one.
#[inline(always)]
fn is_notification(parsed: &Parsed) -> bool {
    let tuple = &parsed.tuple;
    tuple.proto == ipproto::UDP
        && tuple.sport_be == notifications::PORT.to_be()
        && tuple.dport_be == notifications::PORT.to_be()
        && maps::is_node(Ip::narrow(tuple.src))
}
