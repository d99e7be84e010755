//! Packets from a task to one of its own node's addresses outside the overlay, and from processes of the node to published ports.
//!
//! A packet to a published port goes to a backend, which sees the node's address on the ingress network as the client. On a restricted port
//! a task counts as its node, as it does on every other node. If a process of the node has the port, or if the port is not published, the
//! packet is delivered to the node's own network stack. It arrives there through `swhost0` with the gateway of the ingress network as
//! source, so the node's firewall applies to it, as to packets from Docker's bridge.
//!
//! [`HOST_GATEWAY`] counts as an address of the node, whether or not an interface has it.
//!
//! A process of the node speaks to the gateway of the ingress network for it (`host`), from any address, and reaches every port.
//!
//! The sender's address is masqueraded as for the outside (see `masquerade`), and answers are translated back by the same flow.

use aya_ebpf::bindings::__sk_buff;
use core::hint::black_box;
use swarm_common::config::HOST_GATEWAY;
use swarm_common::flow::{FiveTuple, Half};
use swarm_common::hdr::ipv4;
use swarm_common::maps::{EndpointKey, EndpointValue, FlowValue, INGRESS_VNI};
use swarm_common::verdict::{DropReason, Verdict};
use swarm_common::{Addr, mac};

use crate::conntrack::{self, Scratch};
use crate::packet::Packet;
use crate::packet::parsed::Parsed;
use crate::{
    config, forward::deliver, lb, maps, nat::mesh, observe::service_stats, socket::sk_lookup,
};

/// [`FlowValue::mac`] of a flow to the node's own network stack. A flow to a backend has the backend's.
const TO_ITSELF: [u8; 6] = [0; 6];

/// Whether a task reaches its own node at this address.
#[inline(always)]
pub fn has(addr: Addr) -> bool {
    is_address_of_node(addr.to_be32())
}

/// Not inlined: the callers' stacks have no room for the keys.
#[inline(never)]
fn is_address_of_node(addr_be: u32) -> bool {
    // An operator may have given the ingress network that subnet.
    (addr_be == u32::from_ne_bytes(HOST_GATEWAY) && !maps::is_on_ingress_network(addr_be))
        || maps::is_local_address(Addr::from_be32(addr_be))
}

/// Whether packets to [`HOST_GATEWAY`] keep that destination: an interface has it, as `docker0`
/// does. A UDP server on 0.0.0.0 would reply from the node's data path address, so datagrams keep it
/// only for a socket that is bound to it.
#[inline(always)]
fn keeps_host_gateway(packet: Packet, scratch: &mut Scratch) -> bool {
    let key = &scratch.this.key;
    scratch.ends = sk_lookup::ends(key.src, key.dst, key.sport_be, key.dport_be);
    maps::is_local_address(key.dst)
        && (key.proto != ipv4::UDP || sk_lookup::is_bound_udp(packet.context(), &mut scratch.ends))
}

/// Writes the translation of a new flow into the scratch memory, which contains the packet's addresses and ports.
#[inline(always)]
pub fn choose(packet: Packet) -> Result<(), DropReason> {
    match choose_for_own_node(packet.skb()) {
        0 if admit(packet.len(), 1) != 0 => Ok(()),
        0 => Err(DropReason::NotAllowed),
        1 => Err(DropReason::OwnNode),
        2 => Err(DropReason::NoBackend),
        _ => Err(DropReason::DataPathPort),
    }
}

/// A global BPF function for the reason given at `conntrack::Kind`, and because it then has a stack frame of its own.
#[unsafe(no_mangle)]
#[inline(never)]
extern "C" fn choose_for_own_node(skb: *mut __sk_buff) -> u32 {
    let packet = Packet::new(black_box(skb));
    let (Ok(scratch), Some(own)) = (conntrack::scratch(), maps::own_interface()) else {
        return 1;
    };
    let Half { key, value } = &mut scratch.this;
    if key.proto == ipv4::UDP && key.dport_be == config::data_path_port_be() {
        return 3;
    }
    value.vni = INGRESS_VNI;
    value.src = own.gateway;
    value.dst = key.dst;
    value.sport_be = key.sport_be;
    value.dport_be = key.dport_be;
    value.node = Addr::NONE;
    value.acked = 0;
    value.mac = TO_ITSELF;
    value.pad = 0;
    let is_process = key.dst == own.gateway;
    if key.dst == Addr::v4(HOST_GATEWAY) && !keeps_host_gateway(packet, scratch) {
        scratch.this.value.dst = config::node_addr();
    }
    choose_backend(packet, scratch, own.addr, is_process)
}

/// Leads the flow in the scratch memory to a backend if its port is published, and no process has
/// it. `client` is the node's address on the ingress network.
#[inline(always)]
fn choose_backend(packet: Packet, scratch: &mut Scratch, client: Addr, is_process: bool) -> u32 {
    let Half { key, value } = &mut scratch.this;
    if mesh::lookup(key.proto, key.dport_be).is_none() {
        return is_process.into();
    }
    scratch.ends = sk_lookup::ends(key.src, value.dst, key.sport_be, key.dport_be);
    if !is_process && sk_lookup::receives(packet.context(), key.proto, &mut scratch.ends) {
        return 0;
    }
    // A second time, because keeping it would take more stack than there is.
    let Some(published) = mesh::lookup(key.proto, key.dport_be) else {
        return 0;
    };
    // As other nodes see this client, so that it keeps its backend whichever node it asks.
    let src = config::announced_addr();
    let hash = mesh::hash(&published, &FiveTuple { src, ..key.tuple() });
    let Ok(backend) = lb::choose(published.service, published.backend_count, hash) else {
        return 2;
    };
    value.vni = backend.vni;
    value.src = client;
    value.dst = backend.addr;
    value.dport_be = published.target_port_be;
    value.mac = mac::of(backend.addr.v4_octets());
    0
}

/// Whether the flow in the scratch memory leads nowhere any more: its backend is gone, or its address has moved to another node. One to the
/// node's own network stack does as well when its port has been published since. A new connection from a port that was used before gets a backend
/// of now: the former one may be stopping. `opens`: the packet may begin a new flow.
#[inline(always)]
pub fn is_outdated(packet: Packet, scratch: &mut Scratch, opens: bool) -> bool {
    let Half { key, value } = &scratch.this;
    if value.mac != TO_ITSELF {
        let has_moved = opens && !has(key.dst) && !maps::is_on_ingress_network(key.dst.to_be32());
        let (vni, addr) = (value.vni, value.dst);
        let Some(task) = maps::endpoint(&EndpointKey { vni, addr }) else {
            return true;
        };
        let is_left = lb::is_left(&task, scratch)
            && mesh::lookup(key.proto, key.dport_be).is_some_and(|port| lb::has_choice(&port));
        return has_moved || scratch.begins_anew || is_left;
    }
    if !opens || !maps::is_local_address(value.dst) {
        return opens;
    }
    // A process may have connected its socket to the client, whom it knows by the translated address.
    scratch.ends = sk_lookup::ends(value.src, value.dst, value.sport_be, key.dport_be);
    mesh::is_published(key.proto, key.dport_be)
        && !sk_lookup::receives(packet.context(), key.proto, &mut scratch.ends)
}

/// Whether the flow in the scratch memory may go on: a list of allowed sources may have changed since it began.
#[inline(always)]
pub fn is_still_allowed(packet: Packet) -> bool {
    admit(packet.len(), 0) != 0
}

/// Counts a packet of the flow in the scratch memory. Returns 0 if the flow leads from a task to a published port that is restricted, and the
/// node's address is not among those that may reach it. Global like the one above, for its own stack.
#[unsafe(no_mangle)]
#[inline(never)]
extern "C" fn admit(length: u32, is_new: u32) -> u32 {
    let (length, is_new) = (black_box(length), black_box(is_new) != 0);
    let Ok(scratch) = conntrack::scratch() else {
        return 0;
    };
    let Half { key, value } = &scratch.this;
    if value.mac == TO_ITSELF {
        return 1;
    }
    let Some(port) = mesh::lookup(key.proto, key.dport_be) else {
        return 1;
    };
    let source = if key.dst == Addr::v4(HOST_GATEWAY) {
        config::node_addr().to_be32()
    } else {
        key.dst.to_be32()
    };
    // A process of the node speaks to the gateway, which is no address of the node.
    let is_allowed = mesh::is_allowed(&port, Addr::from_be32(source)) || !has(key.dst);
    if is_allowed {
        service_stats::segment(
            service_stats::key(port.service, value.mac),
            length,
            is_new,
            &scratch.segment,
        );
    }
    is_allowed.into()
}

/// The endpoint of the backend, or of the node itself.
#[inline(always)]
pub fn destination(value: &FlowValue) -> Result<EndpointValue, DropReason> {
    if value.mac != TO_ITSELF {
        let backend = EndpointKey {
            vni: value.vni,
            addr: value.dst,
        };
        return maps::endpoint(&backend).ok_or(DropReason::NoBackend);
    }
    itself().ok_or(DropReason::OwnNode)
}

/// The node on the ingress network.
#[inline(always)]
fn itself() -> Option<EndpointValue> {
    let own = maps::own_interface()?;
    let (vni, addr) = (own.vni, own.addr);
    maps::endpoint(&EndpointKey { vni, addr })
}

/// The node, if a flow leads to an address that it has outside the ingress network: that of one of its processes.
#[inline(always)]
pub fn if_own(to: &EndpointKey) -> Option<EndpointValue> {
    let is_own = ipv4::is_loopback(to.addr.v4_octets()) || maps::is_local_address(to.addr);
    if to.vni == INGRESS_VNI && is_own {
        itself()
    } else {
        None
    }
}

/// Delivers a translated packet.
#[inline(always)]
pub fn deliver(
    packet: Packet,
    parsed: &Parsed,
    vni: u32,
    to: &EndpointValue,
) -> Result<Verdict, DropReason> {
    if to.node.is_none() {
        deliver::local(packet, parsed, to)?;
    } else {
        deliver::remote(packet, parsed, vni, to.node, to.mac)?;
    }
    Ok(Verdict::OwnNode)
}
