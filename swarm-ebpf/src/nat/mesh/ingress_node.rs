//! The mesh on the ingress node: selects a backend for a client's packet, and delivers it here or
//! forwards it to the backend node.

use core::ffi::c_void;

use swarm_abi::hdr::{ipproto, tcp};
use swarm_abi::maps::{
    DSR, FLOW_DSR, FLOW_REPLIED, INGRESS_FORWARD_VNI, INGRESS_RETURN_VNI, INGRESS_VNI, IPSEC_OUT,
    MASQUERADE_VNI, PublishedValue,
};
use swarm_abi::verdict::{DropReason, Verdict};
use swarm_abi::{Addr, mac};

use super::port::Port;
use super::relay::{self, Backend, Hook};
use super::{accepts_reopen, backend_of, has_wrong_family, prepare_local_flow, probe, to_task};
use crate::conntrack::{self, Kind, fragments, table};
use crate::forward::encap;
use crate::forward::{fragment, path_mtu};
use crate::global::{Outcome, global};
use crate::lb::{self, draining, failover};
use crate::maps::{self, Endpoint};
use crate::nat::wake;
use crate::observe::explain::Reason;
use crate::observe::service_stats;
use crate::packet::Packet;
use crate::rate_limit::{self, Sender};
use crate::reply::reject;
use crate::scratch::Context;
use crate::{config, policy, route};

impl Hook for Packet {
    #[inline(always)]
    fn context(self) -> *mut c_void {
        self.context()
    }

    #[inline(always)]
    fn ifindex(self) -> u32 {
        self.ifindex()
    }

    #[inline(always)]
    fn len(self) -> u32 {
        self.len()
    }

    #[inline(always)]
    fn describe(self, cx: &Context, backend: &mut Backend) {
        describe_backend(cx, self, backend);
    }

    #[inline(always)]
    fn can_send(self, cx: &Context, backend: &Backend) -> bool {
        path_mtu::fits(cx, self, backend.mtu)
    }
}

#[global]
fn describe_backend(cx: &Context, packet: Packet, backend: &mut Backend) {
    relay::describe(cx, backend, |node| route::to_node(cx, packet, node));
}

/// Looks for the flow of a client's packet, and forwards the packet if it takes the lean path.
#[global]
pub fn relay_packet(cx: &mut Context, packet: Packet, port: &Port) -> Option<Outcome> {
    conntrack::locate(cx, Kind::Port, INGRESS_FORWARD_VNI);
    let mut relayed = relay::relay(cx, packet, port)?;
    // Growing fails if the packet is inside of a tunnel already. The general path counts it again.
    packet
        .grow_for_encapsulation(config::is_underlay_v6())
        .ok()?;
    let sent = relayed
        .write_headers(cx, packet)
        .and_then(|()| relayed.backend.route.take_directly(packet));
    Some(sent.map(|()| Verdict::PublishedForward))
}

/// A client's packet to a published port of this node, whose flow [`conntrack::locate`] has looked
/// for. A process of the node that has the port keeps it; flows that the mesh has already are not
/// touched.
#[global]
pub fn from_client(cx: &mut Context, packet: Packet, published: &PublishedValue) -> Outcome {
    let is_doubtful =
        published.backend_count != 0 && probe::is_flow_doubtful(cx, published.service);
    let mut is_known = !is_doubtful && conntrack::track_found(cx, Kind::Port);
    if is_known && cx.ct.this.value.vni == MASQUERADE_VNI {
        if !tcp::is_syn(cx.tcp_flags) {
            return Ok(Verdict::Pass);
        }
        // A client's SYN. The entry may come from a sender that has spoofed the client's address,
        // to keep it from the port.
        is_known = false;
    }
    if !is_known && tcp::is_syn(cx.tcp_flags) && !cx.ct.found.way.is_established() {
        // The new connection may get no entry, and its next packets must not follow that of an
        // earlier one.
        table::remove(&mut cx.ct.found);
    }
    if !is_known && !is_doubtful && conntrack::has_host_socket(cx, packet) {
        Reason::OwnSocket.note();
        return Ok(Verdict::Pass);
    }
    if !is_known && tcp::is_syn_ack(cx.tcp_flags) {
        leave_to_host(cx, packet);
        return Ok(Verdict::Pass);
    }
    policy::check_client_source(cx)?;
    policy::check_bans(cx)?;
    policy::check_allow_list(cx, published)?;
    if wake::is_due(cx, published.flags, published.backend_count) {
        return wake::by_mesh(cx, published);
    }
    if !is_known
        && probe::is_mid_connection(cx)
        && let Some(outcome) = probe::start(cx, packet, published)
    {
        return outcome;
    }
    serve(cx, packet, published, is_known)
}

/// Brings a client's packet to the task of its flow, or to a new one.
#[global(serve_client)]
fn serve(cx: &mut Context, packet: Packet, published: &PublishedValue, is_known: bool) -> Outcome {
    let known = if is_known {
        backend_of(cx, &cx.ct.this.value)
    } else {
        None
    };
    let known = known
        .filter(|task| keeps_backend(cx, packet, published, task))
        .filter(|task| !has_wrong_family(cx, packet, task))
        .filter(|task| !failover::reconsiders(cx, task, published.backend_count));
    let (endpoint, is_new) = match known {
        Some(endpoint) => (endpoint, false),
        None => match create_flow(cx, packet, published) {
            Ok(endpoint) => (endpoint, true),
            Err(reason) => {
                service_stats::no_backend(published.service);
                if published.backend_count == 0 {
                    return reject::send(cx, packet, Sender::Client);
                }
                return Err(reason);
            }
        },
    };
    let backend = service_stats::key(published.service, endpoint.mac);
    service_stats::segment(cx, backend, packet.len(), is_new);
    cx.notes.backend = backend;
    if endpoint.is_local() {
        if !cx.ct.this.value.node.is_none() {
            cx.ct.this.value.node = Addr::NONE;
            conntrack::set_ingress_node(cx);
        }
        return to_task(
            cx,
            packet,
            endpoint,
            Some(published),
            Verdict::PublishedLocal,
        );
    }

    let is_dsr = published.flags & DSR != 0;
    forward(cx, packet, is_dsr, &endpoint.node, endpoint.mac)
}

/// Sends a client's packet unchanged to the node of its task.
#[inline(always)]
fn forward(
    cx: &mut Context,
    packet: Packet,
    is_dsr: bool,
    node: &Addr,
    mut mac: [u8; 6],
) -> Outcome {
    if path_mtu::is_too_long(cx, packet, INGRESS_VNI, node)? {
        // The fragments of a burst would make one datagram of all its segments.
        if cx.dont_fragment || cx.tuple.proto == ipproto::TCP || packet.gso_size() != 0 {
            return path_mtu::reject(cx, packet, INGRESS_VNI, node, Sender::Client);
        }
        fragment::send_first(cx, packet, node)?;
        fragments::store_first(cx, Kind::Port);
    }
    // Other nodes may not reach a client that came through another interface, such as a container
    // behind a bridge of this node. Nor do they have this node's IPsec policies.
    if is_dsr
        && !route::ipsec::selects_received(cx, &cx.tuple, IPSEC_OUT)
        && route::to_node(cx, packet, node)?.route.ifindex == packet.ifindex()
    {
        mac[0] |= mac::DSR;
    }
    encap::to_node(cx, packet, INGRESS_FORWARD_VNI, node, &mac)?;
    Ok(Verdict::PublishedForward)
}

/// Whether the known flow in the scratch memory keeps its task.
#[inline(always)]
fn keeps_backend(cx: &mut Context, packet: Packet, port: &PublishedValue, task: &Endpoint) -> bool {
    if cx.ct.may_move && !lb::has_choice(port) {
        return true;
    }
    !draining::should_leave(cx, packet, task, port.target_port_be)
        && accepts_reopen(cx, task, &cx.ct.this.value)
}

/// Records that the host's network stack gets the packets of a connection. A machine or container
/// behind the node has opened it, and the node has given it its own address and, by chance, the
/// number of a published port.
#[inline(always)]
fn leave_to_host(cx: &mut Context, packet: Packet) {
    cx.ct.begin(MASQUERADE_VNI);
    // Above the rate limit, the next packet finds no flow and goes to the published port.
    if rate_limit::admits_host_flow(cx) {
        let _no_port = conntrack::create(cx, packet, Kind::Port);
    }
}

/// Chooses a backend. One of this node is translated to here; for another node's the packet stays
/// as it is.
#[inline(always)]
fn create_flow(
    cx: &mut Context,
    packet: Packet,
    published: &PublishedValue,
) -> Result<&'static Endpoint, DropReason> {
    let hash = lb::hash_published(published, &cx.tuple);
    cx.search.for_port(published, hash, cx.is_v6);
    let endpoint = failover::choose(cx, packet, cx.tcp_flags)?;
    if endpoint.is_local() {
        prepare_local_flow(cx, packet, endpoint, published)?;
        conntrack::create(cx, packet, Kind::Port)?;
    } else {
        create_remote_flow(cx, published, endpoint, 0);
    }
    Ok(endpoint)
}

/// Creates a flow with the key in the scratch memory to a task of another node, unless new flows
/// exceed their rate limit. `state`: what is known of it besides this packet.
#[global]
pub(super) fn create_remote_flow(
    cx: &mut Context,
    published: &PublishedValue,
    task: &Endpoint,
    state: u8,
) {
    cx.ct.begin(INGRESS_RETURN_VNI);
    cx.ct.this.value.mac = task.mac;
    if !cx.fragment && !rate_limit::admits_remote_flow(cx) {
        Reason::Flood.note();
        if tcp::is_syn(cx.tcp_flags) && !cx.ct.found.way.is_established() {
            // Its next packets must not follow the flow of an earlier connection or attempt.
            table::remove(&mut cx.ct.found);
        }
        return;
    }
    let state = state
        | if published.flags & DSR == 0 {
            0
        } else {
            FLOW_DSR
        };
    conntrack::create_forwarded(
        cx,
        cx.ct.this.value.backend_be(),
        state,
        encap::flow_sport_be(cx),
    );
    if cx.fragment {
        fragments::store_first(cx, Kind::Port);
    }
}

/// Sends a client's packet that a backend has refused to the next one. `None` if that is a task of
/// this node, which the tunnel then names.
#[global(mesh_syn_refused)]
pub fn after_refusal(cx: &mut Context, packet: Packet) -> Option<Outcome> {
    let (port, task) = match next_backend(cx, packet) {
        Ok(found) => found,
        Err(reason) => return Some(Err(reason)),
    };
    let backend = service_stats::key(port.service, task.mac);
    service_stats::segment(cx, backend, packet.len(), true);
    if task.is_local() {
        (cx.tunnel.node, cx.tunnel.mac) = (Addr::NONE, task.mac);
        return None;
    }
    create_remote_flow(cx, port, task, 0);
    // Without DSR: it is no longer known through which interface the client has come.
    let sent = encap::to_node(cx, packet, INGRESS_FORWARD_VNI, &task.node, &task.mac);
    Some(sent.map(|()| Verdict::SynResent))
}

#[inline(always)]
fn next_backend(
    cx: &mut Context,
    packet: Packet,
) -> Result<(&'static PublishedValue, &'static Endpoint), DropReason> {
    policy::check_probe_result(cx, packet)?;
    let port = maps::published_port(cx, cx.tuple.proto, cx.tuple.dport_be);
    let refused_be = cx.search.backend_be;
    // During a flood the SYN has no flow. One with another backend has gone on meanwhile. All
    // datagrams that come back have the same hash, and so the same next backend.
    if probe::find(cx) && cx.tuple.proto == ipproto::TCP {
        let flow = &cx.ct.this.value;
        if !flow.is_forwarded() || flow.backend_be() != refused_be || flow.state & FLOW_REPLIED != 0
        {
            return Err(DropReason::NoFlow);
        }
    }
    cx.ct.may_move = false;
    let port = port.ok_or(DropReason::NotPublished)?;
    Ok((port, failover::choose(cx, packet, cx.tcp_flags)?))
}
