//! Which addresses belong to this node, to other nodes and to the ingress network.

use swarm_abi::maps::{
    ENDPOINT_HOST, EndpointKey, GATEWAY_VNI, INGRESS_VNI, InterfaceKey, InterfaceValue,
    LocalAddressKey,
};
use swarm_abi::{Addr, config};

use super::endpoints::{Endpoint, endpoint, endpoint_v4, interface};
use crate::global::global;
use crate::scratch::Context;

/// The address at which every task reaches its own host.
pub const HOST_GATEWAY: Addr = Addr::v4(config::HOST_GATEWAY);

/// The address at which host processes reach the published ports of standalone containers.
pub const PORTS_GATEWAY: Addr = Addr::v4(config::PORTS_GATEWAY);

/// The node's own attachment to the ingress network, if it has one of this family.
#[inline(always)]
pub fn host_interface(cx: &Context, is_v6: bool) -> Option<&'static InterfaceValue> {
    interface(cx, 0, is_v6)
}

/// Whether an address is this node's own, outside of the overlay.
#[global]
pub fn is_local_address(cx: &Context, addr: &Addr) -> bool {
    (cx.side().local_address(&LocalAddressKey { addr: *addr })).is_some()
}

/// Whether an address is a neighbour of a task's or the node's interface.
#[inline(always)]
pub fn is_on_link(addr: &Addr, interface: &InterfaceValue) -> bool {
    addr.shares_prefix(&interface.addr, &interface.netmask) || addr.is_link_local()
}

/// Whether an address belongs to the ingress network, whether or not it is in use.
#[global]
pub fn is_on_ingress_network(cx: &Context, addr: &Addr) -> bool {
    let own = cx.side().interface(&InterfaceKey::new(0, !addr.is_v4()));
    own.is_some_and(|own| is_on_link(addr, own))
}

/// Whether an address of the ingress network is a node's.
#[global]
pub fn is_node(cx: &Context, addr: &Addr) -> bool {
    let key = EndpointKey {
        vni: INGRESS_VNI,
        addr: *addr,
    };
    (cx.side().endpoint(&key)).is_some_and(|found| found.flags & ENDPOINT_HOST != 0)
}

/// Whether a task reaches its own node at this address.
#[global]
pub fn is_own_node(cx: &Context, addr: &Addr) -> bool {
    // An operator may have given the ingress network that subnet.
    (*addr == HOST_GATEWAY && !is_on_ingress_network(cx, addr)) || is_local_address(cx, addr)
}

/// The node on the ingress network.
#[inline(always)]
pub fn host_endpoint(cx: &Context) -> Option<&'static Endpoint> {
    let own = host_interface(cx, false)?;
    endpoint(cx, own.vni, &own.addr)
}

/// The node, if a flow leads to an address that it has outside the ingress network: that of one of
/// its processes.
#[inline(always)]
pub fn host_endpoint_for(cx: &Context, vni: u32, addr: &Addr) -> Option<&'static Endpoint> {
    if !is_host_address(cx, addr) {
        return None;
    }
    match vni {
        INGRESS_VNI => host_endpoint(cx),
        GATEWAY_VNI => gateway_endpoint(cx),
        _ => None,
    }
}

/// The node as the gateway of its local networks.
#[inline(always)]
pub fn gateway_endpoint(cx: &Context) -> Option<&'static Endpoint> {
    endpoint_v4(cx, GATEWAY_VNI, u32::from_ne_bytes(config::PORTS_CLIENT))
}

/// Whether a host process can have this address outside the overlay.
#[inline(always)]
pub fn is_host_address(cx: &Context, addr: &Addr) -> bool {
    addr.is_loopback() || is_local_address(cx, addr)
}
