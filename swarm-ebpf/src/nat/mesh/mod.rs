//! Published ports, in three places: the node the client speaks to, the backend's node, and the way back.
//!
//! The task sees the client's own address, unless that is also one of the task's network. The node the client speaks to wraps the packet unchanged
//! for the backend's node, naming the backend by the inner hardware address; the backend's node
//! translates and remembers who sent it, and sends the answer back the same way.
//!
//! Connections of a node's own processes and of its tasks to the node are in `host` and `own_node`.
//!
//! A client may use one port towards two nodes, and both choose the same backend: the second connection would look like the first
//! one to the task. The backend's node sees that, and exchanges the client's port.

pub(crate) mod probe;

use swarm_common::Addr;
use swarm_common::flow::FiveTuple;
use swarm_common::hdr::ipv4;
use swarm_common::lb;
use swarm_common::mac;
use swarm_common::maps::{
    BY_CLIENT, BackendValue, DIRECT, ENDPOINT_RETIRED, EndpointKey, EndpointValue, FLOW_ANSWERED,
    FLOW_UNSEEN, FlowValue, INGRESS_FORWARD_VNI, INGRESS_RETURN_VNI, INGRESS_VNI, MASQUERADE_VNI,
    OF_ONE_NODE, PublishedKey, PublishedValue,
};
use swarm_common::verdict::{DropReason, Verdict};

use crate::conntrack::{self, Kind as _, Port, Scratch};
use crate::observe::explain::Reason;
use crate::packet::Packet;
use crate::packet::parsed::Parsed;
use crate::rate_limit::Asker;
use crate::{
    conntrack::{fragments, related, rewrite, unconfirmed},
    forward::{deliver, fragment, path_mtu},
    lb, maps,
    nat::{masquerade, mesh::probe},
    observe::service_stats,
    rate_limit,
    reply::reject,
    route::fib,
};

/// What a port of this cluster leads to.
#[inline(always)]
pub fn lookup(proto: u8, port_be: u16) -> Option<PublishedValue> {
    maps::published(&PublishedKey {
        port_be,
        proto,
        pad: 0,
    })
}

/// Not inlined: the callers' stacks have no room for the key.
#[inline(never)]
pub fn is_published(proto: u8, port_be: u16) -> bool {
    lookup(proto, port_be).is_some()
}

/// A client's packet to a published port of this node. A process of the node that has the port keeps it; flows that
/// the mesh has already are not touched.
#[inline(always)]
pub fn from_client(
    packet: Packet,
    parsed: &mut Parsed,
    published: &PublishedValue,
) -> Result<Verdict, DropReason> {
    let scratch = conntrack::scratch()?;
    let is_doubted =
        published.backend_count != 0 && probe::doubts(scratch, parsed, published.service);
    let mut is_known =
        !is_doubted && conntrack::forward::<Port>(scratch, parsed, INGRESS_FORWARD_VNI);
    if is_known && scratch.this.value.vni == MASQUERADE_VNI {
        if !lb::opens(parsed.tcp_flags) {
            return Ok(Verdict::Pass);
        }
        // A client. Whoever made the entry may have forged its address, to keep it from the port.
        is_known = false;
    }
    if !is_known && lb::opens(parsed.tcp_flags) {
        // The new connection may get no entry, and its next packets must not follow that of an earlier one.
        unconfirmed::remove::<Port>(&scratch.this.key);
    }
    if !is_known && !is_doubted && conntrack::is_for_the_node(packet, parsed)? {
        Reason::OwnSocket.note();
        return Ok(Verdict::Pass);
    }
    if !is_known && lb::accepts(parsed.tcp_flags) {
        leave_to_node(packet, scratch, parsed);
        return Ok(Verdict::Pass);
    }
    check_client(parsed)?;
    check_allowed(parsed, published)?;
    if !is_known && let Some(question) = probe::begin(parsed, published) {
        if path_mtu::is_too_long(packet, parsed, INGRESS_VNI, question.node)? {
            return path_mtu::refuse(packet, parsed, INGRESS_VNI, question.node, Asker::Client);
        }
        return probe::send(packet, parsed, &question);
    }
    serve(packet, scratch, parsed, published, is_known)
}

/// Brings a client's packet to the task of its flow, or to a new one.
#[inline(always)]
fn serve(
    packet: Packet,
    scratch: &mut Scratch,
    parsed: &mut Parsed,
    published: &PublishedValue,
    is_known: bool,
) -> Result<Verdict, DropReason> {
    let known = if is_known {
        backend_of(&scratch.this.value)
    } else {
        None
    };
    let known = known.filter(|task| stays(scratch, parsed, published, task));
    let (endpoint, is_new) = match known {
        Some(endpoint) => (endpoint, false),
        None => match open(packet, scratch, parsed, published) {
            Ok(endpoint) => (endpoint, true),
            Err(reason) => {
                service_stats::refused(published.service);
                if published.backend_count == 0 {
                    return reject::answer(packet, parsed, Asker::Client);
                }
                return Err(reason);
            }
        },
    };
    let backend = service_stats::key(published.service, endpoint.mac);
    scratch.note_segment(parsed);
    service_stats::segment(backend, packet.len(), is_new, &scratch.segment);
    if endpoint.node.is_none() {
        if !scratch.this.value.node.is_none() {
            conntrack::move_to::<Port>(scratch, Addr::NONE);
        }
        rewrite::translate(packet, parsed, &scratch.this.value)?;
        deliver::local(packet, parsed, &endpoint)?;
        return Ok(Verdict::PublishedLocal);
    }
    forward(packet, scratch, parsed, published, &endpoint)
}

/// Sends a client's packet unchanged to the node of its task.
#[inline(always)]
fn forward(
    packet: Packet,
    scratch: &mut Scratch,
    parsed: &mut Parsed,
    published: &PublishedValue,
    endpoint: &EndpointValue,
) -> Result<Verdict, DropReason> {
    if path_mtu::is_too_long(packet, parsed, INGRESS_VNI, endpoint.node)? {
        if parsed.dont_fragment || parsed.tuple.proto == ipv4::TCP {
            return path_mtu::refuse(packet, parsed, INGRESS_VNI, endpoint.node, Asker::Client);
        }
        fragment::first(packet, parsed, endpoint.node)?;
        fragments::lead(scratch, parsed, Port::NUMBER);
    }
    let mut mac = endpoint.mac;
    // Other nodes may not reach a client that came another way, such as a container behind a bridge of this node.
    if published.flags & DIRECT != 0
        && fib::to_node(packet, endpoint.node)?.ifindex == packet.ifindex()
    {
        mac[0] |= mac::DIRECT;
    }
    deliver::remote(packet, parsed, INGRESS_FORWARD_VNI, endpoint.node, mac)?;
    Ok(Verdict::PublishedForward)
}

/// Whether the known flow in the scratch memory keeps its task.
#[inline(always)]
pub fn stays(
    scratch: &Scratch,
    parsed: &Parsed,
    port: &PublishedValue,
    task: &EndpointValue,
) -> bool {
    if lb::is_left(task, scratch) {
        return !lb::has_choice(port);
    }
    keeps(task, &scratch.this.value, parsed)
}

/// Whether a task gets what may be a new connection from the port of one that is closing. It does unless it is about to stop.
#[inline(always)]
fn keeps(task: &EndpointValue, flow: &FlowValue, parsed: &Parsed) -> bool {
    task.flags & ENDPOINT_RETIRED == 0 || !lb::reselect(flow.state, parsed.tcp_flags, false)
}

/// Remembers that the node's own network stack gets the packets of a connection. A machine or container behind the node has opened it, and the node has
/// given it its own address and, by chance, the number of a published port.
#[inline(always)]
fn leave_to_node(packet: Packet, scratch: &mut Scratch, parsed: &Parsed) {
    let tuple = &parsed.tuple;
    let ports_be = (tuple.sport_be, tuple.dport_be);
    scratch.translate_to(MASQUERADE_VNI, (tuple.src, tuple.dst), ports_be);
    // Without room for it, the next packet finds no flow and goes to the published port.
    if rate_limit::has_room_for_own() {
        let _crowded = conntrack::open::<Port>(packet, scratch, parsed);
    }
}

/// Where the backend of a known flow is; `None` when it is gone.
#[inline(always)]
pub fn backend_of(value: &FlowValue) -> Option<EndpointValue> {
    let is_elsewhere = value.vni == INGRESS_RETURN_VNI;
    let key = if is_elsewhere {
        EndpointKey {
            vni: INGRESS_VNI,
            addr: Addr::v4(mac::address(value.mac)?),
        }
    } else {
        EndpointKey {
            vni: value.vni,
            addr: value.dst,
        }
    };
    maps::endpoint(&key).filter(|endpoint| endpoint.node.is_none() != is_elsewhere)
}

/// Chooses a backend. One of this node is translated to here; for another node's the packet stays as it is.
#[inline(always)]
fn open(
    packet: Packet,
    scratch: &mut Scratch,
    parsed: &Parsed,
    published: &PublishedValue,
) -> Result<EndpointValue, DropReason> {
    let backend = choose(parsed, published)?;
    let endpoint = lb::locate(&backend)?;
    if endpoint.node.is_none() {
        let client = client_of(parsed, &endpoint);
        translate_to(scratch, parsed, client, &backend, published);
        conntrack::open::<Port>(packet, scratch, parsed)?;
    } else {
        open_remote(packet, scratch, parsed, published, &endpoint)?;
    }
    Ok(endpoint)
}

/// The backend that the hash of a packet names.
#[inline(always)]
pub fn choose(parsed: &Parsed, published: &PublishedValue) -> Result<BackendValue, DropReason> {
    let hash = hash(published, &parsed.tuple);
    lb::choose(published.service, published.backend_count, hash)
}

/// Remembers a flow to a task of another node, unless there is a flood.
#[inline(always)]
pub fn open_remote(
    packet: Packet,
    scratch: &mut Scratch,
    parsed: &Parsed,
    published: &PublishedValue,
    task: &EndpointValue,
) -> Result<(), DropReason> {
    let tuple = &parsed.tuple;
    let ports_be = (tuple.sport_be, tuple.dport_be);
    scratch.translate_to(INGRESS_RETURN_VNI, (tuple.src, tuple.dst), ports_be);
    scratch.this.value.node = task.node;
    scratch.this.value.mac = task.mac;
    if published.flags & DIRECT != 0 {
        scratch.this.value.state = FLOW_UNSEEN;
    }
    if !parsed.fragment && !rate_limit::has_room() {
        Reason::Flood.note();
        return Ok(());
    }
    conntrack::open::<Port>(packet, scratch, parsed)
}

/// The client's address as the task sees it. A client may have an address elsewhere that belongs to one of the task's networks as well: the task would look
/// for it beside itself, and take it for a neighbour or a virtual address.
#[inline(always)]
fn client_of(parsed: &Parsed, task: &EndpointValue) -> Addr {
    Addr::from_be32(maps::seen_from(task.ifindex, parsed.tuple.src.to_be32()))
}

/// What chooses the backend of a new connection.
#[inline(always)]
pub fn hash(published: &PublishedValue, tuple: &FiveTuple) -> u32 {
    if published.flags & BY_CLIENT == 0 {
        tuple.hash_published()
    } else {
        tuple.hash_client()
    }
}

/// What a client's packet becomes for a task of this node.
#[inline(always)]
fn translate_to(
    scratch: &mut Scratch,
    parsed: &Parsed,
    client: Addr,
    backend: &BackendValue,
    published: &PublishedValue,
) {
    let ports_be = (parsed.tuple.sport_be, published.target_port_be);
    scratch.translate_to(backend.vni, (client, backend.addr), ports_be);
}

/// A client's packet that another node has forwarded, without its wrapping.
#[inline(always)]
pub fn forwarded(
    packet: Packet,
    parsed: &mut Parsed,
    mut backend_mac: [u8; 6],
    node: Addr,
) -> Result<Verdict, DropReason> {
    check_client(parsed)?;
    // The client may be this node itself, which asks another one.
    let is_direct = backend_mac[0] & mac::DIRECT != 0 && !maps::is_local_address(parsed.tuple.src);
    backend_mac[0] &= !mac::DIRECT;
    if parsed.is_follower() {
        return related::forwarded(packet, parsed);
    }
    let published = lookup(parsed.tuple.proto, parsed.tuple.dport_be);
    if let Some(published) = &published {
        check_allowed(parsed, published)?;
    }
    let scratch = conntrack::scratch()?;
    let (backend, is_known) = named_or_known(scratch, parsed, backend_mac)?;
    let endpoint = lb::locate(&backend).map_err(|_| DropReason::NoEndpoint)?;
    if !endpoint.node.is_none() {
        return Err(DropReason::NotLocal);
    }
    // Without a node to return through, an answer goes to the client.
    let node = if is_direct { Addr::NONE } else { node };
    if !is_known {
        let published = published.ok_or(DropReason::NotPublished)?;
        let client = client_of(parsed, &endpoint);
        translate_to(scratch, parsed, client, &backend, &published);
        scratch.this.value.node = node;
        conntrack::open::<Port>(packet, scratch, parsed)?;
    } else if scratch.this.value.node != node {
        conntrack::move_to::<Port>(scratch, node);
    }
    rewrite::translate(packet, parsed, &scratch.this.value)?;
    deliver::local(packet, parsed, &endpoint)?;
    Ok(Verdict::PublishedDeliver)
}

/// The task for a forwarded packet, and whether the packet's flow leads to it. An open connection keeps its task, whichever the other node names: that one
/// may have chosen for a forged packet.
#[inline(always)]
fn named_or_known(
    scratch: &mut Scratch,
    parsed: &Parsed,
    named: [u8; 6],
) -> Result<(BackendValue, bool), DropReason> {
    let named = Addr::v4(mac::address(named).ok_or(DropReason::NoEndpoint)?);
    let has_flow = conntrack::forward::<Port>(scratch, parsed, INGRESS_FORWARD_VNI);
    let flow = &scratch.this.value;
    let is_open = parsed.tuple.proto == ipv4::TCP
        && flow.state & FLOW_ANSWERED != 0
        && !lb::is_closed(flow.state);
    let is_known = has_flow
        && flow.vni == INGRESS_VNI
        && (flow.dst == named
            || (is_open && backend_of(flow).is_some_and(|task| keeps(&task, flow, parsed))));
    let addr = if is_known { flow.dst } else { named };
    Ok((
        BackendValue {
            vni: INGRESS_VNI,
            addr,
            flags: 0,
        },
        is_known,
    ))
}

/// A client is outside. One that gives an address of the ingress network would speak for an endpoint, or make a service answer itself.
#[inline(always)]
pub fn check_client(parsed: &Parsed) -> Result<(), DropReason> {
    let src_be = parsed.tuple.src.to_be32();
    let is_datagram = parsed.tuple.proto == ipv4::UDP;
    if maps::is_on_ingress_network(src_be)
        || (is_datagram && is_service(src_be, parsed.tuple.sport_be))
    {
        return Err(DropReason::SourceSpoofed);
    }
    Ok(())
}

/// Whether a datagram gives a published port of another node as its source. Two services that answer every datagram would go on for ever. Not
/// inlined: the callers' stacks have no room for the keys.
#[inline(never)]
fn is_service(src_be: u32, sport_be: u16) -> bool {
    let port = lookup(ipv4::UDP, sport_be);
    // Another node may have given a port of this node alone to a masqueraded flow.
    port.is_some_and(|port| port.flags & OF_ONE_NODE == 0 || !masquerade::is_in_range(sport_be))
        && maps::is_peer(Addr::from_be32(src_be))
}

/// Lets only the allowed sources of a restricted port pass. Every packet is checked, so that a changed list also counts for connections
/// that exist. The node the client speaks to checks it, and the backend's node again, whose own list may be shorter.
#[inline(always)]
fn check_allowed(parsed: &Parsed, published: &PublishedValue) -> Result<(), DropReason> {
    if is_allowed(published, parsed.tuple.src) {
        Ok(())
    } else {
        Err(DropReason::NotAllowed)
    }
}

/// Whether a source may reach a published port.
#[inline(always)]
pub fn is_allowed(published: &PublishedValue, source: Addr) -> bool {
    published.allow_list == 0 || maps::is_allowed(published.allow_list, source.to_be32())
}

/// An answer that the backend's node has sent back, without its wrapping: out to the client. Never up
/// the stack, which would take a packet from its own address for a forgery. Only what can be an answer: of a flow that this node
/// has forwarded, even if the address has moved to another node since, or at least from a published port of this node.
#[inline(always)]
pub fn returned(packet: Packet, parsed: &mut Parsed) -> Result<Verdict, DropReason> {
    if !is_of_forwarded(packet, parsed)? {
        if !fib::is_own(packet, parsed.tuple.src) {
            return Err(DropReason::NoFlow);
        }
        if parsed.is_follower() || lookup(parsed.tuple.proto, parsed.tuple.sport_be).is_none() {
            return Err(DropReason::NotPublished);
        }
    }
    deliver::out(packet, parsed, Verdict::PublishedReply)
}

#[inline(always)]
fn is_of_forwarded(packet: Packet, parsed: &mut Parsed) -> Result<bool, DropReason> {
    if parsed.is_follower() {
        return related::is_of_forwarded(packet, parsed);
    }
    let scratch = conntrack::scratch()?;
    Ok(conntrack::reply::<Port>(
        scratch,
        parsed,
        INGRESS_RETURN_VNI,
    ))
}

/// An answer of a backend of this node; `None` when the packet belongs to no published flow.
#[inline(always)]
pub fn reply(packet: Packet, parsed: &mut Parsed, vni: u32) -> Option<Result<Verdict, DropReason>> {
    if !parsed.has_ends() {
        return None;
    }
    let scratch = match conntrack::scratch() {
        Ok(scratch) => scratch,
        Err(reason) => return Some(Err(reason)),
    };
    if !conntrack::reply::<Port>(scratch, parsed, vni) {
        return None;
    }
    let value = &mut scratch.this.value;
    if !value.node.is_none() && !maps::is_peer(value.node) {
        // That node is lost. Another one may have its address by now, and will tell when the client answers.
        value.node = Addr::NONE;
    }
    Some(send_reply(packet, parsed, &scratch.this.value))
}

#[inline(always)]
fn send_reply(
    packet: Packet,
    parsed: &mut Parsed,
    value: &FlowValue,
) -> Result<Verdict, DropReason> {
    let node = value.node;
    if !node.is_none() && path_mtu::is_too_long(packet, parsed, INGRESS_VNI, node)? {
        return path_mtu::refuse(packet, parsed, INGRESS_VNI, node, Asker::Task);
    }
    rewrite::translate(packet, parsed, value)?;
    to_client(packet, parsed, value)
}

/// Sends a translated answer on: to the client, or to the node that the client speaks to.
#[inline(always)]
pub fn to_client(
    packet: Packet,
    parsed: &Parsed,
    value: &FlowValue,
) -> Result<Verdict, DropReason> {
    let node = value.node;
    if node.is_none() {
        return deliver::out(packet, parsed, Verdict::PublishedReply);
    }
    let client_mac = mac::of(parsed.tuple.dst.v4_octets());
    deliver::remote(packet, parsed, INGRESS_RETURN_VNI, node, client_mac)?;
    Ok(Verdict::PublishedReturn)
}
