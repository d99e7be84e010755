//! The mesh on the ingress node: selects a backend for a client's packet, and delivers it here or
//! forwards it to the backend node.

use swarm_abi::hdr::{ipproto, tcp};
use swarm_abi::maps::{
    DSR, EndpointValue, FLOW_DSR, FLOW_REPLIED, INGRESS_FORWARD_VNI, INGRESS_RETURN_VNI,
    INGRESS_VNI, IPSEC_OUT, MASQUERADE_VNI, PublishedValue,
};
use swarm_abi::verdict::{DropReason, Verdict};
use swarm_abi::{Addr, mac};

use super::{accepts_reopen, backend_of, prepare_local_flow, probe, to_task};
use crate::conntrack::{self, Kind, Port, Scratch, forwarded, fragments, unconfirmed};
use crate::forward::encap::{self, Tunnel};
use crate::forward::{flow_notes, fragment, path_mtu};
use crate::global::{Outcome, global};
use crate::lb::{self, Search, failover};
use crate::maps::{self, Endpoint};
use crate::observe::explain::Reason;
use crate::observe::service_stats;
use crate::packet::{Packet, Parsed};
use crate::rate_limit::{self, Sender};
use crate::reply::reject;
use crate::{policy, route};

/// A client's packet to a published port of this node. A process of the node that has the port
/// keeps it; flows that the mesh has already are not touched.
#[global]
pub fn from_client(packet: Packet, parsed: &mut Parsed, published: &PublishedValue) -> Outcome {
    let scratch = conntrack::scratch()?;
    let is_doubtful =
        published.backend_count != 0 && probe::is_flow_doubtful(scratch, parsed, published.service);
    let mut is_known =
        !is_doubtful && conntrack::lookup_forward::<Port>(scratch, parsed, INGRESS_FORWARD_VNI);
    if is_known && scratch.this.value.vni == MASQUERADE_VNI {
        if !tcp::is_syn(parsed.tcp_flags) {
            return Ok(Verdict::Pass);
        }
        // A client's SYN. The entry may come from a sender that has spoofed the client's address,
        // to keep it from the port.
        is_known = false;
    }
    if !is_known && scratch.was_found && tcp::is_syn(parsed.tcp_flags) {
        // The new connection may get no entry, and its next packets must not follow that of an
        // earlier one.
        unconfirmed::remove::<Port>(&scratch.this.key);
    }
    if !is_known && !is_doubtful && conntrack::has_host_socket(packet, &parsed.tuple) {
        Reason::OwnSocket.note();
        return Ok(Verdict::Pass);
    }
    if !is_known && tcp::is_syn_ack(parsed.tcp_flags) {
        leave_to_host(packet, scratch, parsed);
        return Ok(Verdict::Pass);
    }
    policy::check_client_source(parsed)?;
    policy::check_bans(parsed)?;
    policy::check_allow_list(parsed, published)?;
    if !is_known
        && probe::is_mid_connection(parsed)
        && let Some(outcome) = probe::start(packet, parsed, published)
    {
        return outcome;
    }
    serve(packet, parsed, published, is_known)
}

/// Brings a client's packet to the task of its flow, or to a new one.
#[global(serve_client)]
fn serve(
    packet: Packet,
    parsed: &mut Parsed,
    published: &PublishedValue,
    is_known: bool,
) -> Outcome {
    let scratch = conntrack::scratch()?;
    let known = if is_known {
        backend_of(&scratch.this.value)
    } else {
        None
    };
    let known = known
        .filter(|task| keeps_backend(scratch, parsed, published, task))
        .filter(|task| !failover::reconsiders(task, scratch, published.backend_count));
    let (endpoint, is_new) = match known {
        Some(endpoint) => (endpoint, false),
        None => match create_flow(packet, scratch, parsed, published) {
            Ok(endpoint) => (endpoint, true),
            Err(reason) => {
                service_stats::no_backend(published.service);
                if published.backend_count == 0 {
                    return reject::send(packet, parsed, Sender::Client);
                }
                return Err(reason);
            }
        },
    };
    let backend = service_stats::key(published.service, endpoint.mac);
    scratch.note_segment(parsed);
    service_stats::segment(backend, packet.len(), is_new, &scratch.segment);
    flow_notes::counted(backend);
    if endpoint.is_local() {
        if !scratch.this.value.node.is_none() {
            conntrack::set_ingress_node(scratch, &Addr::NONE);
        }
        return to_task(
            packet,
            parsed,
            endpoint,
            Some(published),
            Verdict::PublishedLocal,
        );
    }
    if !is_new {
        record_decision(scratch, parsed, published, endpoint);
    }
    let is_dsr = published.flags & DSR != 0;
    forward(packet, parsed, is_dsr, &endpoint.node, endpoint.mac)
}

/// Lets the next packets of the known flow in the scratch memory go where this one goes, without
/// checks, until the tables change.
#[inline(always)]
pub fn record_decision(
    scratch: &Scratch,
    parsed: &Parsed,
    port: &PublishedValue,
    task: &EndpointValue,
) {
    let flow = &scratch.this.value;
    if forwarded::is_mid_flow(parsed)
        && flow.node == task.node
        && (flow.state & FLOW_DSR == 0) == (port.flags & DSR == 0)
    {
        forwarded::decide(port.service);
    }
}

/// Forwards a client's packet by the decision in its conntrack entry. `None` if there is none.
#[global(forward_by_decision)]
pub fn follow_decision(packet: Packet, parsed: &mut Parsed) -> Option<Outcome> {
    let is_decided = forwarded::is_mid_flow(parsed)
        && maps::is_published(parsed.tuple.proto, parsed.tuple.dport_be)
        && forwarded::follow(parsed);
    let scratch = conntrack::scratch().ok().filter(|_| is_decided)?;
    let flow = &scratch.this.value;
    let backend = service_stats::key(scratch.service, flow.mac);
    service_stats::packet(backend, packet.len(), false, parsed.is_request);
    flow_notes::counted(backend);
    let is_dsr = flow.state & FLOW_DSR != 0;
    Some(forward(packet, parsed, is_dsr, &flow.node, flow.mac))
}

/// Sends a client's packet unchanged to the node of its task.
#[inline(always)]
fn forward(
    packet: Packet,
    parsed: &mut Parsed,
    is_dsr: bool,
    node: &Addr,
    mut mac: [u8; 6],
) -> Outcome {
    if path_mtu::is_too_long(packet, parsed, INGRESS_VNI, node)? {
        if parsed.dont_fragment || parsed.tuple.proto == ipproto::TCP {
            return path_mtu::reject(packet, parsed, INGRESS_VNI, node, Sender::Client);
        }
        fragment::send_first(packet, parsed, node)?;
        fragments::store_first(parsed, Port::NUMBER);
    }
    // Other nodes may not reach a client that came through another interface, such as a container
    // behind a bridge of this node. Nor do they have this node's IPsec policies.
    if is_dsr
        && !route::ipsec::selects_received(&parsed.tuple, IPSEC_OUT)
        && route::to_node(packet, node)?.ifindex == packet.ifindex()
    {
        mac[0] |= mac::DSR;
    }
    encap::to_node(packet, parsed, INGRESS_FORWARD_VNI, node, &mac)?;
    Ok(Verdict::PublishedForward)
}

/// Whether the known flow in the scratch memory keeps its task.
#[inline(always)]
pub fn keeps_backend(
    scratch: &Scratch,
    parsed: &Parsed,
    port: &PublishedValue,
    task: &EndpointValue,
) -> bool {
    if lb::should_leave(task, scratch) {
        return !lb::has_choice(port);
    }
    accepts_reopen(task, &scratch.this.value, parsed)
}

/// Records that the host's network stack gets the packets of a connection. A machine or container
/// behind the node has opened it, and the node has given it its own address and, by chance, the
/// number of a published port.
#[inline(always)]
fn leave_to_host(packet: Packet, scratch: &mut Scratch, parsed: &Parsed) {
    scratch.begin(MASQUERADE_VNI);
    // Above the rate limit, the next packet finds no flow and goes to the published port.
    if rate_limit::admits_host_flow() {
        let _no_port = conntrack::create::<Port>(packet, scratch, parsed);
    }
}

/// Chooses a backend. One of this node is translated to here; for another node's the packet stays
/// as it is.
#[inline(always)]
fn create_flow(
    packet: Packet,
    scratch: &mut Scratch,
    parsed: &Parsed,
    published: &PublishedValue,
) -> Result<&'static Endpoint, DropReason> {
    let hash = lb::hash_published(published, &parsed.tuple);
    Search::current()?.for_port(published, hash, parsed.is_v6);
    let endpoint = failover::choose(packet, parsed.tcp_flags)?;
    if endpoint.is_local() {
        prepare_local_flow(packet, parsed, endpoint, published)?;
        conntrack::create::<Port>(packet, scratch, parsed)?;
    } else {
        create_remote_flow(parsed, published, endpoint, 0);
    }
    Ok(endpoint)
}

/// Creates a flow with the key in the scratch memory to a task of another node, unless new flows
/// exceed their rate limit. `state`: what is known of it besides this packet.
#[global]
pub fn create_remote_flow(
    parsed: &Parsed,
    published: &PublishedValue,
    task: &EndpointValue,
    state: u8,
) {
    let Ok(scratch) = conntrack::scratch() else {
        return;
    };
    scratch.begin(INGRESS_RETURN_VNI);
    scratch.this.value.node = task.node;
    scratch.this.value.mac = task.mac;
    scratch.this.value.state = state;
    if published.flags & DSR != 0 {
        scratch.this.value.state |= FLOW_DSR;
    }
    if parsed.fragment || rate_limit::admits_remote_flow() {
        return forwarded::create(parsed);
    }
    Reason::Flood.note();
    if scratch.was_found && tcp::is_syn(parsed.tcp_flags) {
        // Its next packets must not follow the entry of an earlier connection or attempt.
        unconfirmed::remove::<Port>(&scratch.this.key);
    }
}

/// Sends a client's SYN that a backend has refused to the next one. `None` if that is a task of this
/// node, which `next` then names.
#[global(mesh_syn_refused)]
pub fn after_refusal(packet: Packet, parsed: &mut Parsed, next: &mut Tunnel) -> Option<Outcome> {
    let (port, task) = match next_backend(packet, parsed) {
        Ok(found) => found,
        Err(reason) => return Some(Err(reason)),
    };
    let backend = service_stats::key(port.service, task.mac);
    service_stats::segment(backend, packet.len(), true, &parsed.segment());
    if task.is_local() {
        (next.node, next.mac) = (Addr::NONE, task.mac);
        return None;
    }
    create_remote_flow(parsed, port, task, 0);
    // Without DSR: it is no longer known through which interface the client has come.
    let sent = encap::to_node(packet, parsed, INGRESS_FORWARD_VNI, &task.node, &task.mac);
    Some(sent.map(|()| Verdict::SynResent))
}

#[inline(always)]
fn next_backend(
    packet: Packet,
    parsed: &Parsed,
) -> Result<(&'static PublishedValue, &'static Endpoint), DropReason> {
    policy::check_probe_result(packet, parsed)?;
    let port = maps::published_port(ipproto::TCP, parsed.tuple.dport_be);
    let (scratch, refused_be) = (conntrack::scratch()?, Search::current()?.backend_be);
    // During a flood the SYN has no flow. One with another backend has gone on meanwhile.
    if probe::find(scratch, parsed) {
        let flow = &scratch.this.value;
        if !flow.is_forwarded() || flow.backend_be() != refused_be || flow.state & FLOW_REPLIED != 0
        {
            return Err(DropReason::NoFlow);
        }
    }
    scratch.may_move = false;
    let port = port.ok_or(DropReason::NotPublished)?;
    Ok((port, failover::choose(packet, parsed.tcp_flags)?))
}
