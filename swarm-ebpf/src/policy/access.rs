//! Who may reach a network, a restricted port, or the node itself.

use swarm_abi::allow_list::ROUTED_SUBNETS;
use swarm_abi::hdr::ipproto;
use swarm_abi::maps::{
    ENDPOINT_HOST, ENDPOINT_RESTRICTED, EndpointValue, INGRESS_VNI, INTERNAL, ISOLATED,
    InterfaceValue, PublishedValue,
};
use swarm_abi::verdict::DropReason;
use swarm_abi::{Addr, notifications};

use crate::packet::Packet;
use crate::scratch::Context;
use crate::{config, maps, route};

/// Multicast is for the members of a network. Those of the ingress network have not chosen each
/// other, and a node is none.
#[inline(always)]
pub fn check_multicast(vni: u32, sender_flags: u32) -> Result<(), DropReason> {
    if vni == INGRESS_VNI || sender_flags & ENDPOINT_HOST != 0 {
        return Err(DropReason::Multicast);
    }
    Ok(())
}

/// Whether an IPsec policy of the host keeps a received packet from the programs. Routers send
/// their ICMP errors in clear text, and the kernel has checked the packets of WireGuard itself.
#[inline(always)]
pub fn is_left_to_ipsec(cx: &Context, packet: Packet) -> bool {
    cx.has_ipsec()
        && !route::ipsec::admits(cx, packet, &cx.tuple)
        && !cx.is_error()
        && !maps::is_wireguard(cx, packet.ifindex())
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
pub fn check_masquerade_destination(cx: &Context, dst: &Addr) -> Result<(), DropReason> {
    if maps::is_on_ingress_network(cx, dst) || maps::is_on_list(cx, ROUTED_SUBNETS, dst) {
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
pub fn check_task_to_endpoint(cx: &Context, endpoint: &EndpointValue) -> Result<(), DropReason> {
    if is_restricted(endpoint) && !cx.is_reply() {
        return Err(DropReason::NotAllowed);
    }
    Ok(())
}

/// Whether an interface opens no connections to the other containers of its network.
#[inline(always)]
pub fn is_isolated(sender: &InterfaceValue) -> bool {
    sender.flags & ISOLATED != 0
}

/// An isolated interface sends only replies to other containers.
#[inline(always)]
pub fn check_isolation(cx: &Context, sender: &InterfaceValue) -> Result<(), DropReason> {
    if is_isolated(sender) && !cx.is_reply() {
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
pub fn is_allowed_from_own_node(cx: &Context, port: &PublishedValue, dst: &Addr) -> bool {
    let node = config::node_addr();
    is_allowed(
        cx,
        port,
        if *dst == maps::HOST_GATEWAY {
            &node
        } else {
            dst
        },
    ) || !maps::is_own_node(cx, dst)
}

/// Checks a packet to the node's own address on the ingress network that is neither a reply nor an
/// ICMP error about the node's own packets. Only the notifications of other agents pass, and later
/// fragments, which are useless without the first one.
#[inline(always)]
pub fn check_unsolicited_to_node(cx: &Context) -> Result<(), DropReason> {
    if !cx.is_later_fragment && !is_notification(cx) {
        return Err(DropReason::Unasked);
    }
    Ok(())
}

/// Lets only the allowed sources of a restricted port pass. Every packet is checked, so that a
/// changed list also counts for connections that exist. The ingress node checks it, and the backend
/// node again, whose own list may be shorter.
#[inline(always)]
pub fn check_allow_list(cx: &Context, published: &PublishedValue) -> Result<(), DropReason> {
    if is_allowed(cx, published, &cx.tuple.src) {
        Ok(())
    } else {
        Err(DropReason::NotAllowed)
    }
}

/// Whether a source may reach a published port.
#[inline(always)]
pub fn is_allowed(cx: &Context, published: &PublishedValue, source: &Addr) -> bool {
    published.allow_list == 0 || maps::is_on_list(cx, published.allow_list, source)
}

/// Whether the agent of another node sends this packet to the agent of this one.
#[inline(always)]
fn is_notification(cx: &Context) -> bool {
    let tuple = &cx.tuple;
    tuple.proto == ipproto::UDP
        && tuple.sport_be == notifications::PORT.to_be()
        && tuple.dport_be == notifications::PORT.to_be()
        && maps::is_node(cx, &tuple.src)
}
