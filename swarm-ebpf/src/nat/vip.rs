//! Virtual addresses: the client's node chooses, remembers and translates both ways.
//!
//! The client's port becomes another one ([`flow::port_apart`]), because Linux gives the same port to a connection with the backend itself. It is
//! always the same other port (unless two flows of a client to one backend would look alike), so a packet in the middle of a flow that is
//! not remembered can be given the backend its hash stands for: the same, unless the service has changed meanwhile.
//!
//! What the node itself sends on the ingress network is remembered here as well, translated into itself: behind the node's
//! address is the whole host with every listener on 0.0.0.0, past the host's firewall, so nothing comes in but answers, and the notices
//! of other agents.

use swarm_common::hdr::ipv4;
use swarm_common::maps::{
    BY_CLIENT, ENDPOINT_GUARDED, ENDPOINT_HOST, EndpointKey, EndpointValue, FLOW_REPLY,
    InterfaceValue, ServiceValue,
};
use swarm_common::verdict::{DropReason, Verdict};
use swarm_common::{flow, notices};

use crate::conntrack::{self, Scratch, Vip};
use crate::packet::Packet;
use crate::packet::parsed::Parsed;
use crate::rate_limit::Asker;
use crate::{
    conntrack::{related, rewrite},
    forward::{deliver, path_mtu},
    lb, maps,
    nat::masquerade,
    observe::service_stats,
    reply::reject,
};

/// A packet from a client to a virtual address.
#[inline(always)]
pub fn to_backend(
    packet: Packet,
    parsed: &mut Parsed,
    interface: &InterfaceValue,
    service: &ServiceValue,
) -> Result<Verdict, DropReason> {
    if parsed.is_follower() {
        return related::to_backend(packet, parsed, interface.vni);
    }
    if !parsed.has_ends() {
        return Err(DropReason::NoFlow);
    }
    let scratch = conntrack::scratch()?;
    let known = known(scratch, parsed, interface.vni)
        .filter(|task| service.backend_count == 0 || !lb::is_left(task, scratch));
    let (endpoint, is_new) = match known {
        Some(endpoint) => (endpoint, false),
        None => match open(packet, scratch, parsed, interface, service) {
            Ok(endpoint) => (endpoint, true),
            Err(reason) => {
                service_stats::refused(service.service);
                if service.backend_count == 0 {
                    return reject::answer(packet, parsed, Asker::Task);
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
        return path_mtu::refuse(packet, parsed, interface.vni, endpoint.node, Asker::Task);
    }
    maps::note_vip_client(packet.ifindex());
    let vni = scratch.this.value.vni;
    rewrite::translate(packet, parsed, &scratch.this.value)?;
    if endpoint.node.is_none() {
        deliver::local(packet, parsed, &endpoint)?;
        Ok(Verdict::VipLocal)
    } else {
        deliver::remote(packet, parsed, vni, endpoint.node, endpoint.mac)?;
        Ok(Verdict::VipRemote)
    }
}

/// The remembered backend, unless the flow starts anew or the backend is gone.
#[inline(always)]
fn known(scratch: &mut Scratch, parsed: &Parsed, vni: u32) -> Option<EndpointValue> {
    if !conntrack::forward::<Vip>(scratch, parsed, vni) {
        return None;
    }
    let value = &scratch.this.value;
    let endpoint = maps::endpoint(&EndpointKey {
        vni: value.vni,
        addr: value.dst,
    });
    // If the service was restricted meanwhile, `open` refuses the packet.
    endpoint.filter(|endpoint| endpoint.flags & ENDPOINT_GUARDED == 0)
}

#[inline(always)]
fn open(
    packet: Packet,
    scratch: &mut Scratch,
    parsed: &Parsed,
    interface: &InterfaceValue,
    service: &ServiceValue,
) -> Result<EndpointValue, DropReason> {
    let hash = if service.flags & BY_CLIENT == 0 {
        parsed.tuple.hash()
    } else {
        parsed.tuple.hash_client()
    };
    let backend = lb::choose(service.service, service.backend_count, hash)?;
    let endpoint = lb::locate(&backend)?;
    if endpoint.flags & ENDPOINT_GUARDED != 0 {
        return Err(DropReason::NotAllowed);
    }
    // A client that is the backend itself would drop a packet from its own address.
    let src = if backend.addr == interface.addr {
        interface.gateway
    } else {
        parsed.tuple.src
    };
    let sport_be = if parsed.is_echo() {
        parsed.tuple.sport_be
    } else {
        flow::port_apart(parsed.tuple.sport_be)
    };
    let ports_be = (sport_be, parsed.tuple.dport_be);
    scratch.translate_to(backend.vni, (src, backend.addr), ports_be);
    conntrack::open::<Vip>(packet, scratch, parsed)?;
    Ok(endpoint)
}

/// Remembers a packet that the node itself sends to an endpoint.
#[inline(always)]
pub fn from_node(packet: Packet, parsed: &mut Parsed, vni: u32) -> Result<(), DropReason> {
    if !parsed.has_ends() {
        return Ok(());
    }
    let scratch = conntrack::scratch()?;
    if !conntrack::forward::<Vip>(scratch, parsed, vni) {
        let tuple = &parsed.tuple;
        let ports_be = (tuple.sport_be, tuple.dport_be);
        scratch.translate_to(vni, (tuple.src, tuple.dst), ports_be);
        conntrack::open::<Vip>(packet, scratch, parsed)?;
    }
    rewrite::translate(packet, parsed, &scratch.this.value)
}

/// To a task of this node (`endpoint`), which may be the client of a virtual address, or to the node itself.
#[inline(always)]
pub fn deliver(
    packet: Packet,
    parsed: &mut Parsed,
    vni: u32,
    endpoint: &EndpointValue,
) -> Result<Verdict, DropReason> {
    let addr = parsed.tuple.src;
    if endpoint.flags & ENDPOINT_HOST != 0 {
        // A task may have asked in the node's name (`own_node`).
        if let Some(outcome) = masquerade::incoming(packet, parsed, vni) {
            return outcome;
        }
        to_node(packet, parsed, vni)?;
    } else if maps::is_vip_client(endpoint.ifindex) {
        translate_reply(packet, parsed, vni)?;
    }
    deliver::local(packet, parsed, endpoint)?;
    Ok(if parsed.tuple.src == addr {
        Verdict::DeliverLocal
    } else {
        Verdict::VipReply
    })
}

/// Lets only answers to the node itself pass, errors about what it has sent, and notices.
#[inline(always)]
fn to_node(packet: Packet, parsed: &mut Parsed, vni: u32) -> Result<(), DropReason> {
    // A later fragment is worth nothing without the first one.
    if translate_reply(packet, parsed, vni)? || parsed.is_later_fragment || is_notice(parsed) {
        Ok(())
    } else {
        Err(DropReason::Unasked)
    }
}

/// Whether the agent of another node sends this packet to the agent of this one.
#[inline(always)]
fn is_notice(parsed: &Parsed) -> bool {
    let tuple = &parsed.tuple;
    tuple.proto == ipv4::UDP
        && tuple.sport_be == notices::PORT.to_be()
        && tuple.dport_be == notices::PORT.to_be()
        && maps::is_node(tuple.src.to_be32())
}

/// Gives an answer its virtual source address back. `false`: the packet answers no flow.
#[inline(always)]
fn translate_reply(packet: Packet, parsed: &mut Parsed, vni: u32) -> Result<bool, DropReason> {
    if parsed.is_follower() {
        return related::translate::<Vip>(packet, parsed, vni, FLOW_REPLY);
    }
    if !parsed.has_ends() {
        return Ok(false);
    }
    let scratch = conntrack::scratch()?;
    if !conntrack::reply::<Vip>(scratch, parsed, vni) {
        return Ok(false);
    }
    rewrite::translate(packet, parsed, &scratch.this.value)?;
    Ok(true)
}

/// A packet to the gateway that answers a connection of a task to itself: back to its sender, from the virtual address.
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
