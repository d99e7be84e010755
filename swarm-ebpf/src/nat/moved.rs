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
use crate::conntrack::{self, Kind, Nat, Scratch, Vip};
use crate::global::{Outcome, global};
use crate::lb::{self, Search, failover};
use crate::maps::{self, Endpoint};
use crate::observe::{ends, service_stats};
use crate::packet::{Packet, Parsed};
use crate::rate_limit::Sender;
use crate::reply::reject;
use crate::scratch::{self, Slot};
use crate::socket::state;
use crate::{ip, policy};

/// Whether [`from_task`] has to see a packet.
#[inline(always)]
pub fn concerns(packet: Packet, parsed: &Parsed) -> bool {
    tcp::is_syn(parsed.tcp_flags)
        || (parsed.tuple.proto == ipproto::TCP && maps::has_moved_sockets(packet.ifindex()))
}

/// Handles a TCP segment to an address of the sender's network. `None` if it goes to that address.
#[inline(always)]
pub fn from_task(packet: Packet, parsed: &mut Parsed, sender: &InterfaceValue) -> Option<Outcome> {
    if parsed.fragment {
        return None;
    }
    if !tcp::is_syn(parsed.tcp_flags) {
        return follow(packet, parsed, sender);
    }
    prepare_socket(packet, parsed, sender.vni)?;
    let backend = failover::choose(packet, parsed.tcp_flags).ok()?;
    if *backend.addr(parsed.is_v6) == parsed.tuple.dst {
        return None;
    }
    Some(redirect(packet, parsed, sender, backend, true))
}

#[inline(always)]
fn is_vip(parsed: &Parsed, vni: u32) -> bool {
    maps::service_at(vni, &parsed.tuple.dst, &mut ServiceValue::default())
}

#[inline(always)]
fn is_moved(scratch: &Scratch) -> bool {
    scratch.this.value.dst != scratch.this.key.dst
}

/// Sends a segment of a connection that was moved.
#[global(follow_moved_socket)]
fn follow(packet: Packet, parsed: &mut Parsed, sender: &InterfaceValue) -> Option<Outcome> {
    let (scratch, vni) = (conntrack::scratch().ok()?, sender.vni);
    if is_vip(parsed, vni)
        || !conntrack::lookup_forward::<Vip>(scratch, parsed, vni)
        || !is_moved(scratch)
    {
        return None;
    }
    let backend = maps::endpoint(vni, &scratch.this.value.dst);
    let Some(backend) = backend.filter(|backend| check_backend(sender, backend).is_ok()) else {
        return Some(reject::send(packet, parsed, Sender::Task));
    };
    if let Some(state) = state::of_packet(packet) {
        state.backend_be = backend.name_be(); // for the statistics
    }
    Some(vip::send_translated(packet, parsed, backend))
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
fn prepare_socket(packet: Packet, parsed: &Parsed, vni: u32) -> Option<()> {
    let (scratch, search) = (conntrack::scratch().ok()?, Search::current().ok()?);
    (parsed.tuple).write_key(&mut scratch.this.key, vni, FLOW_FORWARD);
    // A flow is that of this SYN's last attempt, or of an earlier connection with the same ports.
    let mut moved_to_be = 0;
    if maps::has_moved_sockets(packet.ifindex())
        && !is_vip(parsed, vni)
        && conntrack::find::<Vip>(scratch)
        && is_moved(scratch)
    {
        moved_to_be = maps::endpoint(vni, &scratch.this.value.dst).map_or(0, Endpoint::name_be);
        Vip::forget();
    }
    let state = state::of_syn(packet, parsed)?;
    let backend_be = if state.has_sent != 0 && moved_to_be != 0 {
        moved_to_be
    } else {
        state.backend_be
    };
    if state.has_sent != 0 && state.opened_s != conntrack::now_s() {
        search.after_silence(vni, backend_be);
    } else {
        search.prefer(vni, backend_be);
    }
    state.has_sent = 1;
    search_for_socket(parsed, state)
}

/// Has the search cover the backends of what a socket has named.
#[global]
fn search_for_socket(parsed: &Parsed, state: &SocketLbState) -> Option<()> {
    let search = Search::current().ok()?;
    if state.is_host != 0 {
        let port = maps::published_port(ipproto::TCP, state.slot)?;
        search.for_port(port, host_access::hash_of_host(port), false);
    } else {
        let mut service = ServiceValue::default();
        maps::service_at(state.vni, &state.vip, &mut service).then_some(())?;
        let hash = lb::hash_vip(&parsed.tuple, service.flags);
        search.for_vip(&service, hash, state.port_be, parsed.is_v6);
    }
    // The address may be another service's by now.
    (search.key.service == state.service).then_some(())
}

/// Leads the connection whose key is in the scratch memory to a backend, and sends its SYN there.
/// `is_socket`: the key's destination is a backend, not a VIP.
#[global(redirect_syn)]
fn redirect(
    packet: Packet,
    parsed: &mut Parsed,
    client: &InterfaceValue,
    backend: &Endpoint,
    is_socket: bool,
) -> Outcome {
    let (scratch, search) = (conntrack::scratch()?, Search::current()?);
    check_backend(client, backend)?;
    Vip::forget();
    vip::lead_to(parsed, client, backend)?;
    let is_host = client.flags & ENDPOINT_HOST != 0;
    // All connections of the node have flows, so their ports cannot collide unnoticed.
    if is_socket && (is_host || !is_moved(scratch)) {
        scratch.this.value.sport_be = scratch.this.key.sport_be;
    }
    if is_host || is_moved(scratch) {
        conntrack::create::<Vip>(packet, scratch, parsed)?;
    }
    if is_socket {
        let own = maps::endpoint_interface(client.vni, client.name_be);
        maps::note_moved_socket(own.ok_or(DropReason::NoEndpoint)?);
    }
    let counted = service_stats::key(search.key.service, backend.mac);
    service_stats::segment(counted, packet.len(), true, &parsed.segment());
    vip::send_translated(packet, parsed, backend)
}

/// Sends a client's SYN that a backend has refused to the next one. It is as this node has sent it.
#[inline(always)]
pub fn after_refusal(packet: Packet, parsed: &mut Parsed, vni: u32) -> Outcome {
    let scratch = conntrack::scratch()?;
    if vni == INGRESS_VNI && conntrack::find_opening::<Nat>(scratch, parsed, vni) {
        return host_access::after_refusal(packet, parsed).map(as_resent);
    }
    let is_socket = prepare_returned(packet, parsed, vni)?;
    let client = maps::last_sender().ok_or(DropReason::NoFlow)?;
    let backend = failover::choose(packet, parsed.tcp_flags)?;
    redirect(packet, parsed, client, backend, is_socket).map(as_resent)
}

#[inline(always)]
fn as_resent(_: Verdict) -> Verdict {
    Verdict::SynResent
}

/// Finds the client of a returned SYN, and prepares its search. Only a SYN that this node has sent
/// has a flow or a connecting socket. Returns whether it is a socket's that has got a backend.
#[global(prepare_returned_syn)]
fn prepare_returned(packet: Packet, parsed: &mut Parsed, vni: u32) -> Result<bool, DropReason> {
    let (scratch, search) = (conntrack::scratch()?, Search::current()?);
    let has_flow = conntrack::find_opening::<Vip>(scratch, parsed, vni);
    if !has_flow {
        (parsed.tuple).write_key(&mut scratch.this.key, vni, FLOW_FORWARD);
    }
    let key = &scratch.this.key;
    let client = maps::endpoint(vni, &key.src).filter(|client| client.is_local());
    let client = client.and_then(|client| maps::sender(client.ifindex, parsed.is_v6));
    let client = client.ok_or(DropReason::NoFlow)?;
    parsed.peer = client.identity;
    ends::source(client.party);
    let mut service = ServiceValue::default();
    if has_flow && maps::service_at(vni, &key.dst, &mut service) {
        let hash = lb::hash_vip(&parsed.tuple, service.flags);
        search.for_vip(&service, hash, key.dport_be, parsed.is_v6);
        return Ok(false);
    }
    let socket: &mut SocketLbState = scratch::get(Slot::Temporary).ok_or(DropReason::NoFlow)?;
    let query = (scratch.query).set([&key.dst, &key.src], (key.dport_be, key.sport_be));
    let netns_id = (client.flags & ENDPOINT_HOST == 0).then_some(client.netns_id);
    if !state::copy_of_connecting(packet, query, netns_id, socket)
        || ip::name(&socket.backend) != ip::name(&key.dst)
    {
        return Err(DropReason::NoFlow);
    }
    search_for_socket(parsed, socket).ok_or(DropReason::NoBackend)?;
    Ok(true)
}
