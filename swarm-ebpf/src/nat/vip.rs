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
use swarm_abi::hdr::tcp;
use swarm_abi::maps::{
    ENDPOINT_HOST, EndpointValue, FLOW_FORWARD, FLOW_REPLY, InterfaceValue, ServiceValue,
};
use swarm_abi::verdict::{DropReason, Verdict};

use super::masquerade;
use crate::conntrack::{self, Scratch, Vip, related, rewrite};
use crate::forward::{deliver, encap, path_mtu};
use crate::global::{Outcome, global};
use crate::lb::{self, Search, failover};
use crate::maps::Endpoint;
use crate::observe::{ends, service_stats};
use crate::packet::{Packet, Parsed};
use crate::rate_limit::Sender;
use crate::reply::reject;
use crate::socket::state as socket_state;
use crate::{maps, policy};

/// A packet from a client to a VIP.
#[global(vip_to_backend)]
pub fn to_backend(
    packet: Packet,
    parsed: &mut Parsed,
    interface: &InterfaceValue,
    service: &ServiceValue,
) -> Outcome {
    if parsed.is_related() {
        return related_to_backend(packet, parsed, interface.vni);
    }
    if !parsed.has_ports() {
        return Err(DropReason::NoFlow);
    }
    let scratch = conntrack::scratch()?;
    let known = known_backend(scratch, parsed, interface.vni)
        .filter(|task| service.backend_count == 0 || !lb::should_leave(task, scratch))
        .filter(|task| !failover::reconsiders(task, scratch, service.backend_count));
    let (endpoint, is_new) = match known {
        Some(endpoint) => (endpoint, false),
        None => match create_flow(packet, scratch, parsed, interface, service) {
            Ok(endpoint) => (endpoint, true),
            Err(reason) => {
                service_stats::no_backend(service.service);
                if service.backend_count == 0 {
                    return reject::send(packet, parsed, Sender::Task);
                }
                return Err(reason);
            }
        },
    };
    let backend = service_stats::key(service.service, endpoint.mac);
    service_stats::segment(backend, packet.len(), is_new, &scratch.segment);
    maps::note_vip_client(packet.ifindex());
    send_translated(packet, parsed, endpoint)
}

/// Translates a client's packet as the flow in the scratch memory says, and sends it.
#[inline(always)]
pub(super) fn send_translated(packet: Packet, parsed: &mut Parsed, backend: &Endpoint) -> Outcome {
    let (vni, node) = (backend.key.vni, &backend.node);
    if !backend.is_local() && path_mtu::is_too_long(packet, parsed, vni, node)? {
        return path_mtu::reject(packet, parsed, vni, node, Sender::Task);
    }
    rewrite::translate(packet, parsed)?;
    send(packet, parsed, backend)
}

#[inline(always)]
fn send(packet: Packet, parsed: &Parsed, backend: &Endpoint) -> Outcome {
    if backend.is_local() {
        return deliver::local(packet, parsed, backend, Verdict::VipLocal);
    }
    ends::destination(backend.party, 0);
    encap::to_node(packet, parsed, backend.key.vni, &backend.node, &backend.mac)?;
    Ok(Verdict::VipRemote)
}

/// The backend of a tracked flow, unless the connection is reopened or the backend is gone.
#[inline(always)]
fn known_backend(scratch: &mut Scratch, parsed: &Parsed, vni: u32) -> Option<&'static Endpoint> {
    if !conntrack::lookup_forward::<Vip>(scratch, parsed, vni) {
        return None;
    }
    let value = &scratch.this.value;
    let endpoint = maps::endpoint(value.vni, &value.dst);
    // If the service was restricted meanwhile, `create_flow` refuses the packet.
    endpoint.filter(|endpoint| !policy::is_restricted(endpoint))
}

#[inline(always)]
fn create_flow(
    packet: Packet,
    scratch: &mut Scratch,
    parsed: &Parsed,
    interface: &InterfaceValue,
    service: &ServiceValue,
) -> Result<&'static Endpoint, DropReason> {
    let (search, hash) = (
        Search::current()?,
        lb::hash_vip(&parsed.tuple, service.flags),
    );
    search.for_vip(service, hash, parsed.tuple.dport_be, parsed.is_v6);
    if service.backend_count != 0 && socket_state::has_chosen_itself(packet, parsed) {
        search.prefer(interface.vni, interface.name_be);
    }
    let backend = failover::choose(packet, parsed.tcp_flags)?;
    policy::check_vip_backend(backend)?;
    lead_to(parsed, interface, backend)?;
    conntrack::create::<Vip>(packet, scratch, parsed)?;
    Ok(backend)
}

/// Begins a flow to a backend, with the key in the scratch memory.
#[global(vip_lead_to)]
pub(super) fn lead_to(
    parsed: &Parsed,
    client: &InterfaceValue,
    backend: &Endpoint,
) -> Result<(), DropReason> {
    if !backend.has(parsed.is_v6) {
        return Err(DropReason::NoBackend);
    }
    let scratch = conntrack::scratch()?;
    scratch.begin(backend.key.vni);
    let value = &mut scratch.this.value;
    value.dst = *backend.addr(parsed.is_v6);
    // A client that is the backend itself would drop a packet from its own address.
    if value.dst == client.addr {
        value.src = client.gateway;
    }
    if !parsed.is_echo() {
        value.sport_be = flow::vip_client_port(value.sport_be);
    }
    Ok(())
}

/// Tracks a packet that the node itself sends to an endpoint.
#[global(vip_from_node)]
pub fn from_node(packet: Packet, parsed: &mut Parsed, vni: u32) -> Result<(), DropReason> {
    if !parsed.has_ports() {
        return Ok(());
    }
    let scratch = conntrack::scratch()?;
    if !conntrack::lookup_forward::<Vip>(scratch, parsed, vni) {
        scratch.begin(vni);
        conntrack::create::<Vip>(packet, scratch, parsed)?;
    }
    rewrite::translate(packet, parsed)
}

/// To a task of this node (`endpoint`), which may be the client of a VIP, or to the node itself.
#[global(vip_deliver)]
pub fn deliver(packet: Packet, parsed: &mut Parsed, vni: u32, endpoint: &EndpointValue) -> Outcome {
    let mut is_reply = false;
    if endpoint.flags & ENDPOINT_HOST != 0 {
        // A task may have connected with the node's address (`host_access`).
        if let Some(outcome) = masquerade::reply(packet, parsed, vni) {
            return outcome;
        }
        if !translate_reply(packet, parsed, vni)? {
            policy::check_unsolicited_to_node(parsed)?;
        }
    } else if maps::vip_use(endpoint.ifindex) != 0 {
        is_reply = translate_reply(packet, parsed, vni)?;
        if !is_reply && tcp::is_syn_or_rst(parsed.tcp_flags) && is_from_left_backend(parsed, vni) {
            return Err(DropReason::NoFlow);
        }
    }
    if tcp::is_syn_ack(parsed.tcp_flags) {
        service_stats::accepted(parsed.acked);
    }
    deliver::local(
        packet,
        parsed,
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
fn is_from_left_backend(parsed: &Parsed, vni: u32) -> bool {
    conntrack::scratch().is_ok_and(|scratch| {
        conntrack::find_unconfirmed_of_reply::<Vip>(scratch, parsed, vni)
            && scratch.this.value.dst != parsed.tuple.src
    })
}

/// Restores the VIP as the source of a reply. `false`: the packet is not a reply in any flow.
#[global]
fn translate_reply(packet: Packet, parsed: &mut Parsed, vni: u32) -> Result<bool, DropReason> {
    if parsed.is_related() {
        return related::translate::<Vip>(packet, parsed, vni, FLOW_REPLY);
    }
    if !parsed.has_ports() {
        return Ok(false);
    }
    let scratch = conntrack::scratch()?;
    if !conntrack::lookup_reply::<Vip>(scratch, parsed, vni) {
        return Ok(false);
    }
    rewrite::translate(packet, parsed)?;
    Ok(true)
}

/// A packet to the gateway that is a reply in a connection of a task to itself: back to its sender,
/// from the VIP.
#[global(vip_hairpin_reply)]
pub fn hairpin_reply(packet: Packet, parsed: &mut Parsed, interface: &InterfaceValue) -> Outcome {
    let vni = interface.vni;
    if !translate_reply(packet, parsed, vni)? {
        return Err(DropReason::NoEndpoint);
    }
    let endpoint = maps::endpoint(vni, &parsed.tuple.dst).ok_or(DropReason::NoEndpoint)?;
    deliver::local(packet, parsed, endpoint, Verdict::VipReply)
}

/// Handles a packet from a client to a VIP.
#[inline(always)]
fn related_to_backend(packet: Packet, parsed: &mut Parsed, vni: u32) -> Outcome {
    if !related::translate::<Vip>(packet, parsed, vni, FLOW_FORWARD)? {
        return Err(related::drop_reason(parsed));
    }
    send(
        packet,
        parsed,
        maps::endpoint(vni, &parsed.tuple.dst).ok_or(DropReason::NoFlow)?,
    )
}
