//! The mesh on the ingress node: selects a backend for a client's packet, and delivers it here or
//! forwards it to the backend node.

use swarm_common::hdr::{ipproto, tcp};
use swarm_common::maps::{
    DSR, EndpointValue, FLOW_DSR, INGRESS_FORWARD_VNI, INGRESS_RETURN_VNI, INGRESS_VNI, IPSEC_OUT,
    MASQUERADE_VNI, PublishedValue,
};
use swarm_common::verdict::{DropReason, Verdict};
use swarm_common::{Addr, mac};

use super::{accepts_reopen, backend_of, prepare_local_flow, probe, to_task};
use crate::conntrack::{self, Kind, Port, Scratch, fragments, unconfirmed};
use crate::forward::{encap, flow_notes, fragment, path_mtu};
use crate::global::{Outcome, global};
use crate::maps::Endpoint;
use crate::observe::explain::Reason;
use crate::observe::service_stats;
use crate::packet::{Packet, Parsed};
use crate::rate_limit::{self, Sender};
use crate::reply::reject;

use crate::{lb, policy, route};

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
    if !is_known && tcp::is_syn(parsed.tcp_flags) {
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
    let known = known.filter(|task| keeps_backend(scratch, parsed, published, task));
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
            conntrack::set_ingress_node::<Port>(scratch, &Addr::NONE);
        }
        return to_task(
            packet,
            parsed,
            endpoint,
            Some(published),
            Verdict::PublishedLocal,
        );
    }
    forward(packet, scratch, parsed, published, endpoint)
}

/// Sends a client's packet unchanged to the node of its task.
#[inline(always)]
fn forward(
    packet: Packet,
    scratch: &mut Scratch,
    parsed: &mut Parsed,
    published: &PublishedValue,
    endpoint: &EndpointValue,
) -> Outcome {
    if path_mtu::is_too_long(packet, parsed, INGRESS_VNI, &endpoint.node)? {
        if parsed.dont_fragment || parsed.tuple.proto == ipproto::TCP {
            return path_mtu::reject(packet, parsed, INGRESS_VNI, &endpoint.node, Sender::Client);
        }
        fragment::send_first(packet, parsed, &endpoint.node)?;
        fragments::store_first(scratch, parsed, Port::NUMBER);
    }
    let mut mac = endpoint.mac;
    // Other nodes may not reach a client that came through another interface, such as a container
    // behind a bridge of this node. Nor do they have this node's IPsec policies.
    if published.flags & DSR != 0
        && !route::ipsec::selects_received(&parsed.tuple, IPSEC_OUT)
        && route::to_node(packet, &endpoint.node)?.ifindex == packet.ifindex()
    {
        mac[0] |= mac::DSR;
    }
    encap::to_node(packet, parsed, INGRESS_FORWARD_VNI, &endpoint.node, &mac)?;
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
    let endpoint = lb::select_published(parsed, published)?;
    if endpoint.is_local() {
        prepare_local_flow(packet, parsed, endpoint, published)?;
        conntrack::create::<Port>(packet, scratch, parsed)?;
    } else {
        create_remote_flow(packet, scratch, parsed, published, endpoint)?;
    }
    Ok(endpoint)
}

/// Creates a flow to a task of another node, unless new flows exceed their rate limit.
#[inline(always)]
pub fn create_remote_flow(
    packet: Packet,
    scratch: &mut Scratch,
    parsed: &Parsed,
    published: &PublishedValue,
    task: &EndpointValue,
) -> Result<(), DropReason> {
    if !prepare_remote_flow(scratch, parsed, published, task) {
        return Ok(());
    }
    conntrack::create::<Port>(packet, scratch, parsed)
}

/// Writes such a flow into the scratch memory. Returns whether it gets an entry.
#[inline(always)]
pub fn prepare_remote_flow(
    scratch: &mut Scratch,
    parsed: &Parsed,
    published: &PublishedValue,
    task: &EndpointValue,
) -> bool {
    scratch.begin(INGRESS_RETURN_VNI);
    scratch.this.value.node = task.node;
    scratch.this.value.mac = task.mac;
    if published.flags & DSR != 0 {
        scratch.this.value.state = FLOW_DSR;
    }
    if !parsed.fragment && !rate_limit::admits_remote_flow() {
        Reason::Flood.note();
        return false;
    }
    true
}
