//! Which addresses belong to this node, to other nodes and to the ingress network.

use swarm_common::Addr;
use swarm_common::allow_list::TASK_SUBNETS;
use swarm_common::maps::{
    ENDPOINT_HOST, EndpointKey, EndpointValue, GATEWAY_VNI, INGRESS_VNI, InterfaceKey,
    InterfaceValue, LocalAddressKey,
};

use super::{ENDPOINTS, INTERFACES, LOCAL_ADDRESSES, lookup};
use crate::ip::{Family, Ip, RawAddr};

/// The node's own attachment to the ingress network, if it has one yet.
#[inline(always)]
pub fn host_interface() -> Option<InterfaceValue> {
    lookup::find_interface(&InterfaceKey { ifindex: 0 })
}

/// Whether an address is this node's own, outside of the overlay.
#[inline(always)]
pub fn is_local_address(addr: Addr) -> bool {
    LOCAL_ADDRESSES.get_ptr(&LocalAddressKey { addr }).is_some()
}

/// Whether an address belongs to the ingress network, whether or not it is in use. Not inlined: the
/// callers' stacks have no room for the entry.
#[inline(never)]
pub fn is_on_ingress_network(addr_be: RawAddr) -> bool {
    host_interface().is_some_and(|own| Ip::is_on_link(addr_be, &own))
}

/// Whether an address of the ingress network is a node's. Not inlined, for the same reason.
#[inline(never)]
pub fn is_node(addr_be: RawAddr) -> bool {
    let (vni, addr) = (INGRESS_VNI, Ip::widen(addr_be));
    lookup::endpoint(&EndpointKey { vni, addr })
        .is_some_and(|found| found.flags & ENDPOINT_HOST != 0)
}

/// The address by which a task knows a client: its own, or the network's gateway if the client's
/// address also belongs to a network of this node's tasks. Not inlined, for the same reason.
#[inline(never)]
pub fn client_seen_by(ifindex: u32, client_be: RawAddr) -> RawAddr {
    if !lookup::is_on_list(TASK_SUBNETS, client_be) {
        return client_be;
    }
    lookup::find_interface(&InterfaceKey { ifindex })
        .map_or(client_be, |task| Ip::narrow(task.gateway))
}

/// Whether a task reaches its own node at this address.
#[inline(always)]
pub fn is_own_node(addr: Addr) -> bool {
    is_address_of_node(Ip::narrow(addr))
}

/// Not inlined: the callers' stacks have no room for the keys.
#[inline(never)]
fn is_address_of_node(addr_be: RawAddr) -> bool {
    // An operator may have given the ingress network that subnet.
    (addr_be == Ip::narrow(Ip::HOST_GATEWAY) && !is_on_ingress_network(addr_be))
        || is_local_address(Ip::widen(addr_be))
}

/// The node on the ingress network.
#[inline(always)]
pub fn host_endpoint() -> Option<EndpointValue> {
    let own = host_interface()?;
    let (vni, addr) = (own.vni, own.addr);
    lookup::endpoint(&EndpointKey { vni, addr })
}

/// The node, if a flow leads to an address that it has outside the ingress network: that of one of
/// its processes.
#[inline(always)]
pub fn host_endpoint_for(to: &EndpointKey) -> Option<EndpointValue> {
    if !is_host_address(to.addr) {
        return None;
    }
    match to.vni {
        INGRESS_VNI => host_endpoint(),
        GATEWAY_VNI => gateway_endpoint(),
        _ => None,
    }
}

/// The node as the gateway of its local networks.
#[inline(always)]
pub fn gateway_endpoint() -> Option<EndpointValue> {
    let (vni, addr) = (GATEWAY_VNI, Ip::PORTS_CLIENT);
    lookup::endpoint(&EndpointKey { vni, addr })
}

/// The gateway of an endpoint of this node; 0 if there is no such endpoint. Not inlined: the
/// callers' stacks have no room for the keys.
#[inline(never)]
pub fn gateway_of(vni: u32, addr_be: RawAddr) -> RawAddr {
    let addr = Ip::widen(addr_be);
    let endpoint = ENDPOINTS.get_ptr(&EndpointKey { vni, addr });
    // SAFETY: plain data. An element that is given to another key meanwhile costs one connection.
    let ifindex = endpoint.map(|endpoint| unsafe { (*endpoint).ifindex });
    let interface = ifindex.and_then(|ifindex| INTERFACES.get_ptr(&InterfaceKey { ifindex }));
    // SAFETY: as above.
    interface.map_or(0, |interface| Ip::narrow(unsafe { (*interface).gateway }))
}

/// Whether a host process can have this address outside the overlay.
#[inline(always)]
pub fn is_host_address(addr: Addr) -> bool {
    Ip::is_loopback(addr) || is_local_address(addr)
}
