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
//! [`HOST_GATEWAY`] counts as an address of the node, whether or not an interface has it.
//!
//! A process of the node connects to the gateway of the ingress network for it
//! (`socket_lb::published_ports`), from any address, and reaches every port. For the ports of
//! standalone containers it connects to [`maps::PORTS_GATEWAY`]. These see their own gateway as the
//! client, so nothing in their flows changes when the node joins or leaves a swarm.
//!
//! A flow reaches its backend over IPv4, whatever the sender uses, unless the backend has only IPv6.
//!
//! The sender's address is masqueraded as for the outside (see `masquerade`), and replies are
//! translated back by the same flow.

use swarm_abi::flow::{FiveTuple, FlowEntry};
use swarm_abi::hdr::ipproto;
use swarm_abi::mac;
use swarm_abi::maps::{
    FlowValue, GATEWAY_VNI, INGRESS_VNI, PEER_NODES, PublishedValue, STANDALONE,
};
use swarm_abi::verdict::{DropReason, Verdict};

use crate::conntrack::{self, Kind, rewrite};
use crate::forward::{deliver, encap};
use crate::global::{Outcome, global};
use crate::lb::{self, draining, failover};
use crate::maps::{Endpoint, HOST_GATEWAY};
use crate::observe::{ends, service_stats};
use crate::packet::Packet;
use crate::scratch::Context;
use crate::shared::load;
use crate::{config, maps, policy};

/// [`FlowValue::mac`] of a flow to the node's own network stack. A flow to a backend has the
/// backend's.
const TO_ITSELF: [u8; 6] = [0; 6];

/// Whether packets to [`HOST_GATEWAY`] keep that destination: an interface has it, as `docker0`
/// does. A UDP server on 0.0.0.0 would reply from the node's data path address, so datagrams keep
/// it only for a socket that is bound to it.
#[inline(always)]
fn keeps_host_gateway(cx: &mut Context, packet: Packet) -> bool {
    let key = &cx.ct.this.key;
    cx.query
        .set([&key.src, &key.dst], (key.sport_be, key.dport_be));
    maps::is_local_address(cx, &key.dst)
        && (key.proto != ipproto::UDP || cx.query.is_bound_udp(packet.context()))
}

/// Writes the translation of a new flow into the scratch memory, which contains the packet's
/// addresses and ports.
#[inline(always)]
pub fn prepare_flow(cx: &mut Context, packet: Packet) -> Result<(), DropReason> {
    prepare(cx, packet)?;
    if !admit(cx, packet.len(), true) {
        return Err(DropReason::NotAllowed);
    }
    Ok(())
}

#[global(prepare_host_access)]
fn prepare(cx: &mut Context, packet: Packet) -> Result<(), DropReason> {
    let Some(own) = maps::host_interface(cx, false) else {
        return Err(DropReason::OwnNode);
    };
    cx.ct.begin(INGRESS_VNI);
    let key = &cx.ct.this.key;
    if policy::is_data_path_port(key.proto, key.dport_be) {
        return Err(DropReason::DataPathPort);
    }
    let is_process = key.dst == own.gateway || key.vni == GATEWAY_VNI;
    if key.dst == HOST_GATEWAY && !keeps_host_gateway(cx, packet) {
        cx.ct.this.value.dst = if config::is_underlay_v6() {
            own.addr
        } else {
            config::node_addr()
        };
    }
    let FlowEntry { key, value } = &cx.ct.this;
    if let Some(port) = maps::published_at(cx, &key.dst, key.proto, key.dport_be) {
        let query = cx
            .query
            .set([&key.src, &value.dst], (key.sport_be, key.dport_be));
        if is_process || !query.is_received(packet.context(), key.proto) {
            return select_backend(cx, packet, port);
        }
    }
    let own = maps::host_interface(cx, !key.dst.is_v4())
        .filter(|own| !is_process && own.gateway != key.dst);
    cx.ct.this.value.src = own.ok_or(DropReason::OwnNode)?.gateway;
    Ok(())
}

/// What chooses the backend for a client on this node. It is as other nodes see the client, so that
/// it keeps its backend whichever node it connects to.
#[global]
pub(super) fn hash_of_host(cx: &Context, port: &PublishedValue) -> u32 {
    let src = config::announced_addr();
    let tuple = cx.ct.this.key.tuple();
    lb::hash_published(port, &FiveTuple { src, ..tuple })
}

/// Sends a packet that a backend has refused to the next one. Its flow is in the scratch memory.
#[global(own_syn_refused)]
pub(super) fn after_refusal(cx: &mut Context, packet: Packet) -> Outcome {
    let key = &cx.ct.this.key;
    let port = maps::published_at(cx, &key.dst, key.proto, key.dport_be);
    let port = port.ok_or(DropReason::NotPublished)?;
    let is_new = !draining::has_left(cx, Kind::Nat);
    if is_new {
        conntrack::forget(cx, Kind::Nat);
        cx.ct.begin(INGRESS_VNI);
        select_backend(cx, packet, port)?;
    }
    if !admit(cx, packet.len(), is_new) {
        return Err(DropReason::NotAllowed);
    }
    if is_new {
        conntrack::create(cx, packet, Kind::Nat)?;
    }
    rewrite::translate(cx, packet)?;
    let to = destination(cx, &cx.ct.this.value)?;
    deliver(cx, packet, cx.ct.this.value.vni, to)
}

/// Leads the flow in the scratch memory to a backend of a published port.
#[inline(always)]
fn select_backend(
    cx: &mut Context,
    packet: Packet,
    port: &PublishedValue,
) -> Result<(), DropReason> {
    cx.search.for_port(port, hash_of_host(cx, port), false);
    let task = failover::choose(cx, packet, cx.tcp_flags)?;
    let is_v6 = !task.has(false);
    let published_be = cx.ct.this.key.dport_be;
    cx.ct.this.value.vni = cx.search.vni;
    cx.ct.this.value.dport_be = maps::target_of(cx, task, published_be, port.target_port_be);
    cx.ct.this.value.dst = task.addr(cx.search.backend_be, is_v6);
    cx.ct.this.value.mac = mac::of(cx.search.backend_be.to_ne_bytes());
    cx.ct.this.value.src = if is_v6 || port.flags & STANDALONE != 0 {
        maps::interface(cx, task.ifindex, is_v6)
            .ok_or(DropReason::NoBackend)?
            .gateway
    } else {
        maps::host_interface(cx, false)
            .ok_or(DropReason::OwnNode)?
            .addr
    };
    Ok(())
}

/// Whether the flow in the scratch memory leads nowhere any more: its backend is gone, or its
/// address has moved to another node. One to the node's own network stack does as well when its
/// port has been published since. A new connection from a port that was used before gets a backend
/// of now: the former one may be stopping. `opens`: the packet may begin a new flow.
#[inline(always)]
pub fn is_outdated(cx: &mut Context, packet: Packet, opens: bool) -> bool {
    let FlowEntry { key, value } = &cx.ct.this;
    if value.mac != TO_ITSELF {
        let has_moved = opens
            && key.vni != GATEWAY_VNI
            && !maps::is_own_node(cx, &key.dst)
            && !maps::is_on_ingress_network(cx, &key.dst);
        let Some(task) = maps::endpoint(cx, value.vni, &value.dst) else {
            return true;
        };
        let should_leave = (cx.ct.may_move || cx.ct.is_unanswered)
            && maps::published_port(cx, key.proto, key.dport_be).is_some_and(|port| {
                (lb::has_choice(port)
                    && draining::should_leave(cx, packet, task, port.target_port_be))
                    || failover::reconsiders(cx, task, port.backend_count)
                    || super::wake::is_due(cx, port.flags, port.backend_count)
            });
        return has_moved || cx.ct.is_reopened || should_leave;
    }
    if !opens || !(maps::is_local_address(cx, &value.dst) || maps::is_node(cx, &value.dst)) {
        return opens;
    }
    // A process may have connected its socket to the client, whom it knows by the translated
    // address.
    cx.query
        .set([&value.src, &value.dst], (value.sport_be, key.dport_be));
    maps::is_published(cx, key.proto, key.dport_be)
        && !cx.query.is_received(packet.context(), key.proto)
}

/// Whether the flow in the scratch memory is still allowed: an allow list may have changed since it
/// began.
#[inline(always)]
pub fn is_still_allowed(cx: &Context, packet: Packet) -> bool {
    admit(cx, packet.len(), false)
}

/// The same for a reply of the flow that was found.
#[global(is_own_reply_allowed)]
pub fn is_reply_allowed(cx: &Context) -> bool {
    let to = &cx.ct.this.value;
    conntrack::found(cx).is_none_or(|flow| load!(flow.backend_be) == 0)
        || maps::published_at(cx, &to.src, cx.tuple.proto, to.sport_be)
            .is_none_or(|port| policy::is_allowed_from_own_node(cx, port, &to.src))
}

/// Counts a packet of the flow in the scratch memory. Returns `false` if the flow leads from a task
/// to a published port that is restricted, and the node's address is not among those that may reach
/// it.
#[global]
fn admit(cx: &Context, length: u32, is_new: bool) -> bool {
    let FlowEntry { key, value } = &cx.ct.this;
    if value.mac == TO_ITSELF {
        return true;
    }
    let Some(port) = maps::published_at(cx, &key.dst, key.proto, key.dport_be) else {
        return true;
    };
    let is_allowed = policy::is_allowed_from_own_node(cx, port, &key.dst);
    if is_allowed {
        service_stats::segment(
            cx,
            service_stats::key(port.service, value.mac),
            length,
            is_new,
        );
    }
    is_allowed
}

/// The endpoint of the backend, or of the node itself.
#[inline(always)]
pub fn destination(cx: &Context, value: &FlowValue) -> Result<&'static Endpoint, DropReason> {
    if value.mac != TO_ITSELF {
        return maps::endpoint(cx, value.vni, &value.dst).ok_or(DropReason::NoBackend);
    }
    maps::host_endpoint(cx).ok_or(DropReason::OwnNode)
}

/// Delivers a translated packet. The policy of a published port has judged it before.
#[inline(always)]
pub fn deliver(cx: &mut Context, packet: Packet, vni: u32, to: &Endpoint) -> Outcome {
    if to.is_local() {
        cx.parsed.peer = PEER_NODES;
        return deliver::local(cx, packet, to, Verdict::OwnNode);
    }
    ends::destination(cx, to.party, 0);
    encap::to_node(cx, packet, vni, &to.node, &to.mac)?;
    Ok(Verdict::OwnNode)
}
