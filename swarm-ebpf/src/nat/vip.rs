//! Per-packet load balancing for VIPs: the client's node selects a backend, tracks the flow and
//! translates both directions.
//!
//! The client's port becomes another one ([`flow::vip_client_port`]), because Linux gives the same
//! port to a connection with the backend itself. It is always the same other port (unless two flows
//! of a client to one backend would look alike), so a packet in the middle of a flow that is not
//! tracked can be given the backend its hash stands for: the same, unless the service has changed
//! meanwhile.
//!
//! What the node itself sends on the ingress network is tracked here as well, translated into
//! itself: behind the node's address is the whole host with every listener on 0.0.0.0, past the
//! host's firewall, so nothing comes in but replies, and the notifications of other agents.

use swarm_abi::flow;
use swarm_abi::hdr::{ipproto, tcp};
use swarm_abi::maps::{
    ENDPOINT_HOST, FLOW_FORWARD, FLOW_REPLIED, FLOW_REPLY, InterfaceValue, ServiceValue,
};
use swarm_abi::verdict::{DropReason, Verdict};

use super::{masquerade, wake};
use crate::conntrack::{self, Kind, related, rewrite};
use crate::forward::{deliver, encap, path_mtu};
use crate::global::{Outcome, global};
use crate::lb::{self, draining, failover};
use crate::maps::Endpoint;
use crate::observe::{ends, service_stats};
use crate::packet::Packet;
use crate::rate_limit::Sender;
use crate::reply::reject;
use crate::scratch::Context;
use crate::socket::state as socket_state;
use crate::{maps, policy};

/// A packet from a client to a VIP.
#[global(vip_to_backend)]
pub fn to_backend(
    cx: &mut Context,
    packet: Packet,
    interface: &InterfaceValue,
    service: &ServiceValue,
) -> Outcome {
    if cx.is_related() {
        return related_to_backend(cx, packet, interface.vni);
    }
    if !cx.has_ports() {
        return Err(DropReason::NoFlow);
    }
    if wake::is_due(cx, service.flags, service.backend_count) {
        return wake::by_vip(cx, interface, service);
    }
    let known = known_backend(cx, packet, interface.vni)
        .filter(|task| {
            service.backend_count == 0
                || !draining::should_leave(cx, packet, task, cx.tuple.dport_be)
        })
        .filter(|task| !failover::reconsiders(cx, task, service.backend_count));
    let (endpoint, is_new) = match known {
        Some(endpoint) => (endpoint, false),
        None => match create_flow(cx, packet, interface, service) {
            Ok(endpoint) => (endpoint, true),
            Err(reason) => {
                service_stats::no_backend(service.service);
                if service.backend_count == 0 {
                    return reject::send(cx, packet, Sender::Task);
                }
                return Err(reason);
            }
        },
    };
    let backend = service_stats::key(service.service, endpoint.mac);
    service_stats::segment(cx, backend, packet.len(), is_new);
    maps::note_vip_client(packet.ifindex());
    // Each packet of the node itself is checked for its socket.
    (cx.notes.backend, cx.notes.is_untracked) = (backend, interface.flags & ENDPOINT_HOST == 0);
    send_translated(cx, packet, endpoint)
}

/// Translates a client's packet as the flow in the scratch memory says, and sends it.
#[inline(always)]
pub(super) fn send_translated(cx: &mut Context, packet: Packet, backend: &Endpoint) -> Outcome {
    let (vni, node) = (cx.ct.this.value.vni, &backend.node);
    if !backend.is_local() && path_mtu::is_too_long(cx, packet, vni, node)? {
        return path_mtu::reject(cx, packet, vni, node, Sender::Task);
    }
    rewrite::translate(cx, packet)?;
    send(cx, packet, backend)
}

#[inline(always)]
fn send(cx: &mut Context, packet: Packet, backend: &Endpoint) -> Outcome {
    if backend.is_local() {
        return deliver::local(cx, packet, backend, Verdict::VipLocal);
    }
    ends::destination(cx, backend.party, 0);
    encap::to_node(
        cx,
        packet,
        cx.ct.this.value.vni,
        &backend.node,
        &backend.mac,
    )?;
    Ok(Verdict::VipRemote)
}

/// The backend of a tracked flow, unless the connection is reopened or the backend is gone.
#[inline(always)]
fn known_backend(cx: &mut Context, packet: Packet, vni: u32) -> Option<&'static Endpoint> {
    let has_flow = conntrack::lookup_forward(cx, Kind::Vip, vni)
        || (cx.tuple.proto == ipproto::UDP && adopt_socket(cx, packet, vni));
    if !has_flow {
        return None;
    }
    let value = &cx.ct.this.value;
    let endpoint = maps::endpoint(cx, value.vni, &value.dst);
    // If the service was restricted meanwhile, `create_flow` refuses the packet.
    endpoint.filter(|endpoint| !policy::is_restricted(endpoint))
}

/// Makes a flow of the session that a socket has with a stopping backend (`socket_lb::vip`). The
/// backend knows the client by its own port.
#[global]
fn adopt_socket(cx: &mut Context, packet: Packet, vni: u32) -> bool {
    cx.ct.begin(vni);
    if !socket_state::take_session(cx, packet) || conntrack::create(cx, packet, Kind::Vip).is_err()
    {
        return false;
    }
    cx.ct.this.value.state = FLOW_REPLIED;
    if let Some(flow) = conntrack::found(cx) {
        flow.touch(FLOW_REPLIED, cx.now_s());
    }
    true
}

#[inline(always)]
fn create_flow(
    cx: &mut Context,
    packet: Packet,
    interface: &InterfaceValue,
    service: &ServiceValue,
) -> Result<&'static Endpoint, DropReason> {
    policy::check_isolation(cx, interface)?;
    let hash = lb::hash_vip(&cx.tuple, service.flags);
    cx.search
        .for_vip(service, hash, cx.tuple.dport_be, cx.is_v6);
    if service.backend_count != 0 && socket_state::has_chosen_itself(cx, packet) {
        cx.search.prefer(interface.vni, interface.name_be);
    }
    let backend = failover::choose(cx, packet, cx.tcp_flags)?;
    policy::check_vip_backend(backend)?;
    lead_to(cx, interface, backend)?;
    conntrack::create(cx, packet, Kind::Vip)?;
    Ok(backend)
}

/// Begins a flow to the backend that the search has found, with the key in the scratch memory.
#[global(vip_lead_to)]
pub(super) fn lead_to(
    cx: &mut Context,
    client: &InterfaceValue,
    backend: &Endpoint,
) -> Result<(), DropReason> {
    if !backend.has(cx.is_v6) {
        return Err(DropReason::NoBackend);
    }
    cx.ct.begin(cx.search.vni);
    cx.ct.this.value.dst = backend.addr(cx.search.backend_be, cx.is_v6);
    // A client that is the backend itself would drop a packet from its own address.
    if cx.ct.this.value.dst == client.addr {
        cx.ct.this.value.src = client.gateway;
    }
    if !cx.is_echo() {
        cx.ct.this.value.sport_be = flow::vip_client_port(cx.ct.this.value.sport_be);
    }
    Ok(())
}

/// Tracks a packet that the node itself sends to an endpoint.
#[global(vip_from_node)]
pub fn from_node(cx: &mut Context, packet: Packet, vni: u32) -> Result<(), DropReason> {
    if !cx.has_ports() {
        return Ok(());
    }
    if !conntrack::lookup_forward(cx, Kind::Vip, vni) {
        cx.ct.begin(vni);
        conntrack::create(cx, packet, Kind::Vip)?;
    }
    rewrite::translate(cx, packet)
}

/// To a task of this node (`endpoint`), which may be the client of a VIP, or to the node itself.
#[global(vip_deliver)]
pub fn deliver(cx: &mut Context, packet: Packet, vni: u32, endpoint: &Endpoint) -> Outcome {
    let mut is_reply = false;
    if endpoint.flags & ENDPOINT_HOST != 0 {
        // A task may have connected with the node's address (`host_access`).
        if let Some(outcome) = masquerade::reply(cx, packet, vni) {
            return outcome;
        }
        if !translate_reply(cx, packet, vni)? {
            policy::check_unsolicited_to_node(cx)?;
        }
    } else if maps::vip_use(endpoint.ifindex) != 0 {
        is_reply = translate_reply(cx, packet, vni)?;
        if !is_reply && tcp::is_syn_or_rst(cx.tcp_flags) && is_from_left_backend(cx, vni) {
            return Err(DropReason::NoFlow);
        }
    }
    if tcp::is_syn_ack(cx.tcp_flags) {
        service_stats::accepted(cx.acked);
    } else if cx.tuple.proto == ipproto::UDP && !is_reply {
        socket_state::note_reply(cx, packet, endpoint.ifindex);
    }
    deliver::local(
        cx,
        packet,
        endpoint,
        if is_reply {
            Verdict::VipReply
        } else {
            Verdict::DeliverLocal
        },
    )
}

/// Whether a late reply comes from the backend that a socket's connection has left. The socket
/// would take it, and acknowledge it to the new backend.
#[global]
fn is_from_left_backend(cx: &mut Context, vni: u32) -> bool {
    conntrack::find_unconfirmed_of_reply(cx, Kind::Vip, vni) && cx.ct.this.value.dst != cx.tuple.src
}

/// Restores the VIP as the source of a reply. `false`: the packet is not a reply in any flow.
#[global]
fn translate_reply(cx: &mut Context, packet: Packet, vni: u32) -> Result<bool, DropReason> {
    if cx.is_related() {
        return related::translate(cx, packet, Kind::Vip, vni, FLOW_REPLY);
    }
    if !cx.has_ports() {
        return Ok(false);
    }
    if !conntrack::lookup_reply(cx, Kind::Vip, vni) {
        return Ok(false);
    }
    rewrite::translate(cx, packet)?;
    Ok(true)
}

/// A packet to the gateway that is a reply in a connection of a task to itself: back to its sender,
/// from the VIP.
#[global(vip_hairpin_reply)]
pub fn hairpin_reply(cx: &mut Context, packet: Packet, interface: &InterfaceValue) -> Outcome {
    let vni = interface.vni;
    if !translate_reply(cx, packet, vni)? {
        return Err(DropReason::NoEndpoint);
    }
    let endpoint = maps::endpoint(cx, vni, &cx.tuple.dst).ok_or(DropReason::NoEndpoint)?;
    deliver::local(cx, packet, endpoint, Verdict::VipReply)
}

/// Handles a packet from a client to a VIP.
#[inline(always)]
fn related_to_backend(cx: &mut Context, packet: Packet, vni: u32) -> Outcome {
    if !related::translate(cx, packet, Kind::Vip, vni, FLOW_FORWARD)? {
        return Err(related::drop_reason(cx));
    }
    send(
        cx,
        packet,
        maps::endpoint(cx, vni, &cx.tuple.dst).ok_or(DropReason::NoFlow)?,
    )
}
