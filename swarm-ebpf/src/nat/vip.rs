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

use swarm_common::flow;
use swarm_common::hdr::tcp;
use swarm_common::maps::{
    BackendValue, CLIENT_AFFINITY, ENDPOINT_HOST, EndpointKey, EndpointValue, FLOW_FORWARD,
    FLOW_REPLY, InterfaceValue, ServiceValue,
};
use swarm_common::verdict::{DropReason, Verdict};

use super::masquerade;
use crate::conntrack::{self, Scratch, Vip, related, rewrite};
use crate::forward::{deliver, encap, path_mtu};
use crate::observe::service_stats;
use crate::packet::{Packet, Parsed};
use crate::rate_limit::Sender;
use crate::reply::reject;
use crate::socket::state as socket_state;
use crate::{lb, maps, policy};

/// A packet from a client to a VIP.
#[inline(always)]
pub fn to_backend(
    packet: Packet,
    parsed: &mut Parsed,
    interface: &InterfaceValue,
    service: &ServiceValue,
) -> Result<Verdict, DropReason> {
    if parsed.is_related() {
        return related_to_backend(packet, parsed, interface.vni);
    }
    if !parsed.has_ports() {
        return Err(DropReason::NoFlow);
    }
    let scratch = conntrack::scratch()?;
    let known = known_backend(scratch, parsed, interface.vni)
        .filter(|task| service.backend_count == 0 || !lb::should_leave(task, scratch));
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
    if !endpoint.node.is_none()
        && path_mtu::is_too_long(packet, parsed, interface.vni, endpoint.node)?
    {
        return path_mtu::reject(packet, parsed, interface.vni, endpoint.node, Sender::Task);
    }
    maps::note_vip_client(packet.ifindex());
    let vni = scratch.this.value.vni;
    rewrite::translate(packet, parsed, &scratch.this.value)?;
    if endpoint.node.is_none() {
        deliver::local(packet, parsed, &endpoint)?;
        Ok(Verdict::VipLocal)
    } else {
        encap::to_node(packet, parsed, vni, endpoint.node, endpoint.mac)?;
        Ok(Verdict::VipRemote)
    }
}

/// The backend of a tracked flow, unless the connection is reopened or the backend is gone.
#[inline(always)]
fn known_backend(scratch: &mut Scratch, parsed: &Parsed, vni: u32) -> Option<EndpointValue> {
    if !conntrack::lookup_forward::<Vip>(scratch, parsed, vni) {
        return None;
    }
    let value = &scratch.this.value;
    let endpoint = maps::endpoint(&EndpointKey {
        vni: value.vni,
        addr: value.dst,
    });
    // If the service was restricted meanwhile, `open` refuses the packet.
    endpoint.filter(|endpoint| !policy::is_restricted(endpoint))
}

#[inline(always)]
fn create_flow(
    packet: Packet,
    scratch: &mut Scratch,
    parsed: &Parsed,
    interface: &InterfaceValue,
    service: &ServiceValue,
) -> Result<EndpointValue, DropReason> {
    let hash = if service.flags & CLIENT_AFFINITY == 0 {
        parsed.tuple.hash()
    } else {
        parsed.tuple.hash_client()
    };
    let backend = if service.backend_count != 0 && socket_state::has_chosen_itself(packet) {
        BackendValue {
            vni: interface.vni,
            addr: interface.addr,
            flags: 0,
        }
    } else {
        lb::select(service.service, service.backend_count, hash)?
    };
    let endpoint = lb::endpoint_of(&backend)?;
    policy::check_vip_backend(&endpoint)?;
    // A client that is the backend itself would drop a packet from its own address.
    let src = if backend.addr == interface.addr {
        interface.gateway
    } else {
        parsed.tuple.src
    };
    let sport_be = if parsed.is_echo() {
        parsed.tuple.sport_be
    } else {
        flow::vip_client_port(parsed.tuple.sport_be)
    };
    let ports_be = (sport_be, parsed.tuple.dport_be);
    scratch.translate_to(backend.vni, (src, backend.addr), ports_be);
    conntrack::create::<Vip>(packet, scratch, parsed)?;
    Ok(endpoint)
}

/// Tracks a packet that the node itself sends to an endpoint.
#[inline(always)]
pub fn from_node(packet: Packet, parsed: &mut Parsed, vni: u32) -> Result<(), DropReason> {
    if !parsed.has_ports() {
        return Ok(());
    }
    let scratch = conntrack::scratch()?;
    if !conntrack::lookup_forward::<Vip>(scratch, parsed, vni) {
        let tuple = &parsed.tuple;
        let ports_be = (tuple.sport_be, tuple.dport_be);
        scratch.translate_to(vni, (tuple.src, tuple.dst), ports_be);
        conntrack::create::<Vip>(packet, scratch, parsed)?;
    }
    rewrite::translate(packet, parsed, &scratch.this.value)
}

/// To a task of this node (`endpoint`), which may be the client of a VIP, or to the node itself.
#[inline(always)]
pub fn deliver(
    packet: Packet,
    parsed: &mut Parsed,
    vni: u32,
    endpoint: &EndpointValue,
) -> Result<Verdict, DropReason> {
    let addr = parsed.tuple.src;
    if endpoint.flags & ENDPOINT_HOST != 0 {
        // A task may have connected with the node's address (`host_access`).
        if let Some(outcome) = masquerade::reply(packet, parsed, vni) {
            return outcome;
        }
        if !translate_reply(packet, parsed, vni)? {
            policy::check_unsolicited_to_node(parsed)?;
        }
    } else if maps::is_vip_client(endpoint.ifindex) {
        translate_reply(packet, parsed, vni)?;
    }
    if tcp::is_syn_ack(parsed.tcp_flags) {
        service_stats::accepted_socket(parsed.acked);
    }
    deliver::local(packet, parsed, endpoint)?;
    Ok(if parsed.tuple.src == addr {
        Verdict::DeliverLocal
    } else {
        Verdict::VipReply
    })
}

/// Restores the VIP as the source of a reply. `false`: the packet is not a reply in any flow.
#[inline(always)]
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
    rewrite::translate(packet, parsed, &scratch.this.value)?;
    Ok(true)
}

/// A packet to the gateway that is a reply in a connection of a task to itself: back to its sender,
/// from the VIP.
#[inline(always)]
pub fn hairpin_reply(
    packet: Packet,
    parsed: &mut Parsed,
    interface: &InterfaceValue,
) -> Result<Verdict, DropReason> {
    let vni = interface.vni;
    if !translate_reply(packet, parsed, vni)? {
        return Err(DropReason::NoEndpoint);
    }
    let addr = parsed.tuple.dst;
    let endpoint = maps::endpoint(&EndpointKey { vni, addr }).ok_or(DropReason::NoEndpoint)?;
    deliver::local(packet, parsed, &endpoint)?;
    Ok(Verdict::VipReply)
}

/// Handles a packet from a client to a VIP.
#[inline(always)]
pub fn related_to_backend(
    packet: Packet,
    parsed: &mut Parsed,
    vni: u32,
) -> Result<Verdict, DropReason> {
    if !related::translate::<Vip>(packet, parsed, vni, FLOW_FORWARD)? {
        return Err(related::drop_reason(parsed));
    }
    let addr = parsed.tuple.dst;
    let endpoint = maps::endpoint(&EndpointKey { vni, addr }).ok_or(DropReason::NoFlow)?;
    if endpoint.node.is_none() {
        deliver::local(packet, parsed, &endpoint)?;
        Ok(Verdict::VipLocal)
    } else {
        encap::to_node(packet, parsed, vni, endpoint.node, endpoint.mac)?;
        Ok(Verdict::VipRemote)
    }
}
