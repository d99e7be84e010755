//! Moves the connection of a client on this node to another backend, during its handshake.
//!
//! A socket that has got its backend at `connect` cannot be given another address. So its connection
//! gets a flow, in which the first backend stands for the VIP, and each packet is translated as in
//! `vip`. The task's other connections stay as they are.

use swarm_abi::hdr::{ipproto, tcp};
use swarm_abi::maps::{
    ENDPOINT_HOST, FLOW_FORWARD, INGRESS_VNI, InterfaceValue, ServiceValue, SocketLbState,
};
use swarm_abi::verdict::{DropReason, Verdict};

use super::{host_access, vip};
use crate::conntrack::{self, Kind, Scratch};
use crate::global::{Outcome, global};
use crate::lb::{self, draining, failover};
use crate::maps::{self, Endpoint};
use crate::observe::{ends, service_stats};
use crate::packet::Packet;
use crate::rate_limit::Sender;
use crate::reply::reject;
use crate::scratch;
use crate::scratch::Context;
use crate::shared::{Shared, load, store};
use crate::socket::state;
use crate::{ip, policy};

/// Whether [`from_task`] has to see a packet.
#[inline(always)]
pub fn concerns(cx: &Context, packet: Packet) -> bool {
    tcp::is_syn(cx.tcp_flags)
        || (cx.tuple.proto == ipproto::TCP && maps::has_moved_sockets(packet.ifindex()))
}

/// Handles a TCP segment to an address of the sender's network. `None` if it goes to that address.
#[inline(always)]
pub fn from_task(cx: &mut Context, packet: Packet, sender: &InterfaceValue) -> Option<Outcome> {
    if cx.fragment {
        return None;
    }
    if !tcp::is_syn(cx.tcp_flags) {
        return follow(cx, packet, sender);
    }
    prepare_socket(cx, packet, sender.vni)?;
    let backend = failover::choose(cx, packet, cx.tcp_flags).ok()?;
    if is_destination(cx, backend) {
        return None;
    }
    Some(redirect(cx, packet, sender, backend, true))
}

/// Whether the packet is addressed to the backend that the search has found.
#[global(is_for_found_backend)]
fn is_destination(cx: &Context, backend: &Endpoint) -> bool {
    backend.addr(cx.search.backend_be, cx.is_v6) == cx.tuple.dst
}

#[inline(always)]
fn is_vip(cx: &Context, vni: u32) -> bool {
    maps::service_at(cx, vni, &cx.tuple.dst, &mut ServiceValue::default())
}

#[inline(always)]
fn is_moved(scratch: &Scratch) -> bool {
    scratch.this.value.dst != scratch.this.key.dst
}

/// Sends a segment of a connection that was moved.
#[global(follow_moved_socket)]
fn follow(cx: &mut Context, packet: Packet, sender: &InterfaceValue) -> Option<Outcome> {
    let vni = sender.vni;
    if is_vip(cx, vni) || !conntrack::lookup_forward(cx, Kind::Vip, vni) || !is_moved(&cx.ct) {
        return None;
    }
    let backend = maps::endpoint(cx, vni, &cx.ct.this.value.dst);
    let Some(backend) = backend.filter(|backend| check_backend(sender, backend).is_ok()) else {
        return Some(reject::send(cx, packet, Sender::Task));
    };
    state::note_backend(packet, backend.name_be());
    Some(vip::send_translated(cx, packet, backend))
}

/// The node itself reaches restricted tasks.
#[inline(always)]
fn check_backend(client: &InterfaceValue, backend: &Endpoint) -> Result<(), DropReason> {
    if client.flags & ENDPOINT_HOST != 0 {
        return Ok(());
    }
    policy::check_vip_backend(backend)
}

/// Prepares the search for a socket's SYN, and leaves its key in the scratch memory. `None` if the
/// socket has named its destination itself.
#[global(prepare_socket_syn)]
fn prepare_socket(cx: &mut Context, packet: Packet, vni: u32) -> Option<()> {
    cx.parsed
        .tuple
        .write_key(&mut cx.ct.this.key, vni, FLOW_FORWARD);
    // A flow is that of this SYN's last attempt, or of an earlier connection with the same ports.
    let mut moved_to_be = 0;
    if maps::has_moved_sockets(packet.ifindex())
        && !is_vip(cx, vni)
        && conntrack::find(cx, Kind::Vip)
        && is_moved(&cx.ct)
    {
        moved_to_be = maps::endpoint(cx, vni, &cx.ct.this.value.dst).map_or(0, Endpoint::name_be);
        conntrack::forget(cx, Kind::Vip);
    }
    let state = state::of_syn(cx, packet)?;
    let backend_be = if load!(state.has_sent) != 0 && moved_to_be != 0 {
        moved_to_be
    } else {
        load!(state.backend_be)
    };
    let had_data = load!(state.has_sent) == SocketLbState::SENT_DATA;
    if load!(state.has_sent) != 0 && !had_data && load!(state.opened_s) != cx.now_s() {
        cx.search.after_silence(vni, backend_be);
    } else {
        cx.search.prefer(vni, backend_be);
    }
    store!(
        state.has_sent,
        if had_data || cx.has_payload() {
            SocketLbState::SENT_DATA
        } else {
            1
        }
    );
    search_for_socket(cx, state)?;
    if had_data {
        cx.search.pin();
    }
    Some(())
}

/// Has the search cover the backends of what a socket has named.
#[global]
fn search_for_socket(cx: &mut Context, state: &Shared<SocketLbState>) -> Option<()> {
    if load!(state.is_host) != 0 {
        let port = maps::published_port(cx, ipproto::TCP, load!(state.slot))?;
        cx.search
            .for_port(port, host_access::hash_of_host(cx, port), false);
    } else {
        let mut service = ServiceValue::default();
        maps::service_at(cx, load!(state.vni), &load!(state.vip), &mut service).then_some(())?;
        let hash = lb::hash_vip(&cx.tuple, service.flags);
        cx.search
            .for_vip(&service, hash, load!(state.port_be), cx.is_v6);
    }
    // The address may be another service's by now.
    (cx.search.key.service == load!(state.service)).then_some(())
}

/// Leads the connection whose key is in the scratch memory to a backend, and sends its SYN there.
/// `is_socket`: the key's destination is a backend, not a VIP.
#[global(redirect_syn)]
fn redirect(
    cx: &mut Context,
    packet: Packet,
    client: &InterfaceValue,
    backend: &Endpoint,
    is_socket: bool,
) -> Outcome {
    check_backend(client, backend)?;
    conntrack::forget(cx, Kind::Vip);
    vip::lead_to(cx, client, backend)?;
    let is_host = client.flags & ENDPOINT_HOST != 0;
    // All connections of the node have flows, so their ports cannot collide unnoticed.
    if is_socket && (is_host || !is_moved(&cx.ct)) {
        cx.ct.this.value.sport_be = cx.ct.this.key.sport_be;
    }
    if is_host || is_moved(&cx.ct) {
        conntrack::create(cx, packet, Kind::Vip)?;
    }
    if is_socket {
        let own = maps::endpoint_v4(cx, client.vni, client.name_be);
        maps::note_moved_socket(own.ok_or(DropReason::NoEndpoint)?.ifindex);
    }
    let counted = service_stats::key(cx.search.key.service, backend.mac);
    service_stats::segment(cx, counted, packet.len(), true);
    vip::send_translated(cx, packet, backend)
}

/// Sends a SYN or datagram that a backend has refused to the next one. It is as this node has sent it.
#[inline(always)]
pub fn after_refusal(cx: &mut Context, packet: Packet, vni: u32) -> Outcome {
    if vni == INGRESS_VNI && conntrack::find_opening(cx, Kind::Nat, vni) {
        return host_access::after_refusal(cx, packet).map(as_resent);
    }
    let has_flow = find_returned(cx, vni);
    let client = maps::endpoint(cx, vni, &cx.ct.this.key.src).filter(|client| client.is_local());
    let client = client.and_then(|client| maps::interface(cx, client.ifindex, cx.is_v6));
    let client = client.ok_or(DropReason::NoFlow)?;
    let is_socket = prepare_returned(cx, packet, vni, client, has_flow)?;
    if draining::has_left(cx, Kind::Vip) {
        let backend =
            maps::endpoint(cx, vni, &cx.ct.this.value.dst).ok_or(DropReason::NoBackend)?;
        return vip::send_translated(cx, packet, backend).map(as_resent);
    }
    let backend = failover::choose(cx, packet, cx.tcp_flags)?;
    redirect(cx, packet, client, backend, is_socket).map(as_resent)
}

#[inline(always)]
fn as_resent(_: Verdict) -> Verdict {
    Verdict::SynResent
}

/// Writes the key of a returned SYN as its client has sent it. Returns whether it has a flow.
#[global(find_returned_syn)]
fn find_returned(cx: &mut Context, vni: u32) -> bool {
    let has_flow = conntrack::find_opening(cx, Kind::Vip, vni);
    if !has_flow {
        cx.parsed
            .tuple
            .write_key(&mut cx.ct.this.key, vni, FLOW_FORWARD);
    }
    has_flow
}

/// Prepares the search for a client's returned SYN. Only a SYN that this node has sent
/// has a flow or a connecting socket. Returns whether it is a socket's that has got a backend.
#[global(prepare_returned_syn)]
fn prepare_returned(
    cx: &mut Context,
    packet: Packet,
    vni: u32,
    client: &InterfaceValue,
    has_flow: bool,
) -> Result<bool, DropReason> {
    cx.parsed.peer = client.identity;
    ends::source(cx, client.party);
    let key = &cx.ct.this.key;
    let mut service = ServiceValue::default();
    if has_flow && maps::service_at(cx, vni, &key.dst, &mut service) {
        let hash = lb::hash_vip(&cx.tuple, service.flags);
        cx.search.for_vip(&service, hash, key.dport_be, cx.is_v6);
        return Ok(false);
    }
    let record = scratch::keys().and_then(|keys| keys.socket.borrow());
    let socket = &mut record.ok_or(DropReason::NoFlow)?.state;
    let query = cx
        .query
        .set([&key.dst, &key.src], (key.dport_be, key.sport_be));
    let netns_id = (client.flags & ENDPOINT_HOST == 0).then_some(client.netns_id);
    if key.proto != ipproto::TCP
        || !state::copy_of_connecting(packet, query, netns_id, socket)
        || ip::name(&socket.backend) != ip::name(&key.dst)
    {
        return Err(DropReason::NoFlow);
    }
    search_for_socket(cx, Shared::from_mut(socket)).ok_or(DropReason::NoBackend)?;
    Ok(true)
}
