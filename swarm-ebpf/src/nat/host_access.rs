//! Packets from a task to one of its own node's addresses outside the overlay, and from processes
//! of the node to published ports.
//!
//! A packet to a published port goes to a backend, which sees the node's address on the ingress
//! network as the client. On a restricted port a task counts as its node, as it does on every other
//! node. If a process of the node has the port, or if the port is not published, the packet is
//! delivered to the node's own network stack. It arrives there through `swhost0` with the gateway
//! of the ingress network as source, so the node's firewall applies to it, as to packets from
//! Docker's bridge.
//!
//! [`Ip::HOST_GATEWAY`] counts as an address of the node, whether or not an interface has it.
//!
//! A process of the node connects to the gateway of the ingress network for it
//! (`socket_lb::published_ports`), from any address, and reaches every port. For the ports of
//! standalone containers it connects to [`Ip::PORTS_GATEWAY`]. These see their own gateway as the
//! client, so nothing in their flows changes when the node joins or leaves a swarm.
//!
//! The sender's address is masqueraded as for the outside (see `masquerade`), and replies are
//! translated back by the same flow.

use aya_ebpf::bindings::__sk_buff;
use core::hint::black_box;
use swarm_common::Addr;
use swarm_common::flow::{FiveTuple, FlowEntry};
use swarm_common::hdr::ipproto;
use swarm_common::maps::{
    EndpointKey, EndpointValue, FlowValue, GATEWAY_VNI, INGRESS_VNI, STANDALONE,
};
use swarm_common::verdict::{DropReason, Verdict};

use crate::conntrack::{self, Scratch};
use crate::forward::{deliver, encap};
use crate::ip::{Family, Ip};
use crate::observe::service_stats;
use crate::packet::{Packet, Parsed};
use crate::socket::sk_lookup;
use crate::{config, lb, maps, policy};

/// [`FlowValue::mac`] of a flow to the node's own network stack. A flow to a backend has the
/// backend's.
const TO_ITSELF: [u8; 6] = [0; 6];

/// Whether packets to [`Ip::HOST_GATEWAY`] keep that destination: an interface has it, as `docker0`
/// does. A UDP server on 0.0.0.0 would reply from the node's data path address, so datagrams keep
/// it only for a socket that is bound to it.
#[inline(always)]
fn keeps_host_gateway(packet: Packet, scratch: &mut Scratch) -> bool {
    let key = &scratch.this.key;
    scratch.sock_tuple = Ip::sock_tuple(key.src, key.dst, key.sport_be, key.dport_be);
    maps::is_local_address(key.dst)
        && (key.proto != ipproto::UDP
            || sk_lookup::is_bound_udp(packet.context(), &mut scratch.sock_tuple))
}

/// Writes the translation of a new flow into the scratch memory, which contains the packet's
/// addresses and ports.
#[inline(always)]
pub fn prepare_flow(packet: Packet) -> Result<(), DropReason> {
    match prepare_host_access(packet.skb()) {
        0 if admit(packet.len(), 1) != 0 => Ok(()),
        0 => Err(DropReason::NotAllowed),
        1 => Err(DropReason::OwnNode),
        2 => Err(DropReason::NoBackend),
        _ => Err(DropReason::DataPathPort),
    }
}

/// A global BPF function for the reason given at `conntrack::Kind`, and because it then has a stack
/// frame of its own.
#[unsafe(no_mangle)]
#[inline(never)]
extern "C" fn prepare_host_access(skb: *mut __sk_buff) -> u32 {
    let packet = Packet::new(black_box(skb));
    let (Ok(scratch), Some(own)) = (conntrack::scratch(), maps::host_interface()) else {
        return 1;
    };
    let FlowEntry { key, value } = &mut scratch.this;
    if policy::is_data_path_port(key.proto, key.dport_be) {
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
    let is_process = key.dst == own.gateway || key.vni == GATEWAY_VNI;
    if key.dst == Ip::HOST_GATEWAY && !keeps_host_gateway(packet, scratch) {
        scratch.this.value.dst = config::node_addr();
    }
    select_backend(packet, scratch, own.addr, is_process)
}

/// Leads the flow in the scratch memory to a backend if its port is published, and no process has
/// it. `client` is the node's address on the ingress network.
#[inline(always)]
fn select_backend(packet: Packet, scratch: &mut Scratch, client: Addr, is_process: bool) -> u32 {
    let FlowEntry { key, value } = &mut scratch.this;
    if maps::published_at(key.dst, key.proto, key.dport_be).is_none() {
        return is_process.into();
    }
    scratch.sock_tuple = Ip::sock_tuple(key.src, value.dst, key.sport_be, key.dport_be);
    if !is_process && sk_lookup::receives(packet.context(), key.proto, &mut scratch.sock_tuple) {
        return 0;
    }
    // A second time, because keeping it would take more stack than there is.
    let Some(published) = maps::published_at(key.dst, key.proto, key.dport_be) else {
        return 0;
    };
    // As other nodes see this client, so that it keeps its backend whichever node it connects to.
    let src = config::announced_addr();
    let hash = lb::hash_published(&published, &FiveTuple { src, ..key.tuple() });
    let Ok(backend) = lb::select(published.service, published.backend_count, hash) else {
        return 2;
    };
    value.vni = backend.vni;
    value.src = client;
    value.dst = backend.addr;
    value.dport_be = published.target_port_be;
    value.mac = Ip::mac(backend.addr);
    if published.flags & STANDALONE != 0 {
        value.src = Ip::widen(maps::gateway_of(value.vni, Ip::narrow(value.dst)));
    }
    0
}

/// Whether the flow in the scratch memory leads nowhere any more: its backend is gone, or its
/// address has moved to another node. One to the node's own network stack does as well when its
/// port has been published since. A new connection from a port that was used before gets a backend
/// of now: the former one may be stopping. `opens`: the packet may begin a new flow.
#[inline(always)]
pub fn is_outdated(packet: Packet, scratch: &mut Scratch, opens: bool) -> bool {
    let FlowEntry { key, value } = &scratch.this;
    if value.mac != TO_ITSELF {
        let has_moved = opens
            && key.vni != GATEWAY_VNI
            && !maps::is_own_node(key.dst)
            && !maps::is_on_ingress_network(Ip::narrow(key.dst));
        let (vni, addr) = (value.vni, value.dst);
        let Some(task) = maps::endpoint(&EndpointKey { vni, addr }) else {
            return true;
        };
        let should_leave = lb::should_leave(&task, scratch)
            && maps::published_port(key.proto, key.dport_be)
                .is_some_and(|port| lb::has_choice(&port));
        return has_moved || scratch.is_reopened || should_leave;
    }
    if !opens || !maps::is_local_address(value.dst) {
        return opens;
    }
    // A process may have connected its socket to the client, whom it knows by the translated
    // address.
    scratch.sock_tuple = Ip::sock_tuple(value.src, value.dst, value.sport_be, key.dport_be);
    maps::is_published(key.proto, key.dport_be)
        && !sk_lookup::receives(packet.context(), key.proto, &mut scratch.sock_tuple)
}

/// Whether the flow in the scratch memory is still allowed: an allow list may have changed since it
/// began.
#[inline(always)]
pub fn is_still_allowed(packet: Packet) -> bool {
    admit(packet.len(), 0) != 0
}

/// Counts a packet of the flow in the scratch memory. Returns 0 if the flow leads from a task to a
/// published port that is restricted, and the node's address is not among those that may reach it.
/// A global BPF function, for a stack frame of its own.
#[unsafe(no_mangle)]
#[inline(never)]
extern "C" fn admit(length: u32, is_new: u32) -> u32 {
    let (length, is_new) = (black_box(length), black_box(is_new) != 0);
    let Ok(scratch) = conntrack::scratch() else {
        return 0;
    };
    let FlowEntry { key, value } = &scratch.this;
    if value.mac == TO_ITSELF {
        return 1;
    }
    let Some(port) = maps::published_at(key.dst, key.proto, key.dport_be) else {
        return 1;
    };
    let is_allowed = policy::is_allowed_from_own_node(&port, key.dst);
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
    maps::host_endpoint().ok_or(DropReason::OwnNode)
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
        encap::to_node(packet, parsed, vni, to.node, to.mac)?;
    }
    Ok(Verdict::OwnNode)
}
