//! Probes for the task of a connection that began on another node, because the address that the
//! client connects to has moved here (keepalived) or is on several nodes (ECMP), or that began
//! during a flood and got no entry. The hash names the task only if the service still has the same
//! tasks, and any other task would reset the connection.
//!
//! The backend node has a conntrack entry for it. So a non-SYN segment without one here is sent as
//! a probe to the node that Maglev selects, then to each node in `sites`, and comes back with the
//! result ([`MeshProbe`]). Nothing is stored before the end. If no node has the connection, the
//! hash decides.

use swarm_abi::Addr;
use swarm_abi::conntrack::tcp_window;
use swarm_abi::hdr::{ipproto, tcp};
use swarm_abi::mac::MeshProbe;
use swarm_abi::maps::{
    BackendNodeKey, FLOW_CONTINUED, FLOW_FORWARD, INGRESS_FORWARD_VNI, INGRESS_VNI, MASQUERADE_VNI,
    PublishedValue,
};
use swarm_abi::verdict::{DropReason, Verdict};

use super::{backend_of, ingress_node};
use crate::conntrack::{self, Port, Scratch};
use crate::forward::encap::{self, Tunnel};
use crate::forward::path_mtu;
use crate::global::{Outcome, global};
use crate::maps::{Endpoint, Side};
use crate::packet::{Packet, Parsed};
use crate::rate_limit::{self, Sender};
use crate::{config, ip, lb, maps, policy};

/// Whether a client's packet belongs to a connection that has a task already.
#[inline(always)]
pub fn is_mid_connection(parsed: &Parsed) -> bool {
    parsed.tuple.proto == ipproto::TCP && parsed.tcp_flags & tcp::SYN == 0 && !parsed.fragment
}

/// Whether this node has a flow for a client's packet that may be another connection's. That one
/// may have ended while the address was elsewhere, or an off-path sender may have opened it. Not
/// inlined: the callers' stacks have no room.
#[inline(never)]
pub fn is_flow_doubtful(scratch: &mut Scratch, parsed: &Parsed, service: u32) -> bool {
    // The node's own address never moves.
    is_mid_connection(parsed)
        && parsed.tuple.dst != config::node_addr()
        && find(scratch, parsed)
        && !is_certain(scratch, parsed)
        && Side::PACKET
            .backend_node(&BackendNodeKey {
                service,
                position: 0,
            })
            .is_some()
}

/// Looks up the flow of a client's packet without changing it.
#[inline(always)]
pub(super) fn find(scratch: &mut Scratch, parsed: &Parsed) -> bool {
    parsed
        .tuple
        .write_key(&mut scratch.this.key, INGRESS_FORWARD_VNI, FLOW_FORWARD);
    conntrack::find::<Port>(scratch)
}

/// Whether the flow that was found is the packet's.
#[inline(always)]
fn is_certain(scratch: &Scratch, parsed: &Parsed) -> bool {
    tcp_window::is_of_flow(
        &scratch.this.value,
        parsed.tcp_flags,
        parsed.seq,
        parsed.acked,
    )
}

/// Sends the first probe for a client's packet without a certain flow. `None` if no other node can
/// have its connection.
#[global(start_probe)]
pub fn start(packet: Packet, parsed: &Parsed, port: &PublishedValue) -> Option<Outcome> {
    let next = Tunnel::current().ok()?;
    next_request(port, 0, next)?;
    let task = lb::select_published(parsed, port).ok()?;
    if !task.is_local() {
        (next.node, next.mac) = (task.node, MeshProbe::Request(0).mac());
    }
    Some(match send(packet, parsed, next) {
        Err(DropReason::TooBig) => {
            path_mtu::reject(packet, parsed, INGRESS_VNI, &next.node, Sender::Client)
        }
        outcome => outcome,
    })
}

/// Handles a probe of another node, or the result of one of this node's. `next` says where the
/// packet has come from, and afterwards where it goes.
#[global(advance_probe)]
pub fn advance(packet: Packet, parsed: &Parsed, next: &mut Tunnel) -> Result<(), DropReason> {
    let port = maps::published_port(parsed.tuple.proto, parsed.tuple.dport_be);
    let (task, port, state) = match (MeshProbe::read(next.mac), port) {
        (Some(MeshProbe::Request(position)), _) => {
            next.mac = own_task(parsed)
                .map_or(MeshProbe::NotFound(position), MeshProbe::Found)
                .mac();
            return Ok(());
        }
        (Some(MeshProbe::NotFound(position)), Some(port)) => {
            if next_request(port, position, next).is_some() {
                let is_admitted = rate_limit::admits_probe(port.service, packet.len());
                return is_admitted.then_some(()).ok_or(DropReason::Suppressed);
            }
            if let Some(task) = known_task(parsed)? {
                (next.node, next.mac) = (task.node, task.mac);
                return Ok(());
            }
            (lb::select_published(parsed, port)?, port, 0)
        }
        (Some(MeshProbe::Found(task_be)), Some(port)) => {
            let task = maps::endpoint(INGRESS_VNI, &Addr::from_be32(task_be));
            (task.ok_or(DropReason::NoBackend)?, port, FLOW_CONTINUED)
        }
        _ => return Err(DropReason::NotPublished),
    };
    (next.node, next.mac) = (task.node, task.mac);
    finish(packet, parsed, port, task, state)
}

#[inline(always)]
fn next_request(port: &PublishedValue, position: u32, next: &mut Tunnel) -> Option<()> {
    next.node = Side::PACKET
        .backend_node(&BackendNodeKey {
            service: port.service,
            position,
        })?
        .node;
    next.mac = MeshProbe::Request(position + 1).mac();
    Some(())
}

/// The IPv4 address of the task of this node that has the packet's connection.
#[inline(always)]
fn own_task(parsed: &Parsed) -> Option<u32> {
    let scratch = conntrack::scratch().ok()?;
    let is_known = find(scratch, parsed)
        && is_certain(scratch, parsed)
        && conntrack::is_replied::<Port>(scratch);
    let flow = Some(&scratch.this.value).filter(|flow| is_known && flow.vni == INGRESS_VNI)?;
    Some(ip::name(backend_of(flow)?.addr(false)))
}

/// The task of the flow that this node has for the packet. It stays if no other node knows better.
#[inline(always)]
fn known_task(parsed: &Parsed) -> Result<Option<&'static Endpoint>, DropReason> {
    let scratch = conntrack::scratch()?;
    if !conntrack::lookup_forward::<Port>(scratch, parsed, INGRESS_FORWARD_VNI) {
        return Ok(None);
    }
    if scratch.this.value.vni == MASQUERADE_VNI {
        return Err(DropReason::NoFlow); // the node's own stack has these ports, with other numbers
    }
    Ok(backend_of(&scratch.this.value))
}

/// Ends the probe, and creates the flow with this state if the task is on another node.
#[inline(always)]
fn finish(
    packet: Packet,
    parsed: &Parsed,
    port: &PublishedValue,
    task: &Endpoint,
    state: u8,
) -> Result<(), DropReason> {
    policy::check_probe_result(packet, parsed)?;
    if task.is_local() {
        return Ok(());
    }
    let scratch = conntrack::scratch()?;
    parsed
        .tuple
        .write_key(&mut scratch.this.key, INGRESS_FORWARD_VNI, FLOW_FORWARD);
    (scratch.was_found, scratch.may_move) = (true, false);
    ingress_node::create_remote_flow(parsed, port, task, state);
    Ok(())
}

/// Sends the packet to another node.
#[inline(always)]
pub fn send(packet: Packet, parsed: &Parsed, next: &Tunnel) -> Outcome {
    encap::to_node(packet, parsed, INGRESS_FORWARD_VNI, &next.node, &next.mac)?;
    Ok(Verdict::PublishedSearch)
}
