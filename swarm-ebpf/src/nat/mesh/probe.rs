//! Probes for the task of a connection that began on another node, because the address that the
//! client connects to has moved here (keepalived) or is on several nodes (ECMP), or that began
//! during a flood and got no entry. The hash names the task only if the service still has the same
//! tasks, and any other task would reset the connection.
//!
//! The backend node has a conntrack entry for it. So a non-SYN segment without one here is sent as
//! a probe to the node that Maglev selects, then to each node in `sites`, and comes back with the
//! result ([`MeshProbe`]). Nothing is stored before the end. If no node has the connection, the
//! hash decides.

use swarm_abi::conntrack::tcp_window;
use swarm_abi::hdr::{ipproto, tcp};
use swarm_abi::mac::MeshProbe;
use swarm_abi::maps::{
    BackendNodeKey, FLOW_CONTINUED, FLOW_FORWARD, FLOW_REPLIED, Flow, INGRESS_FORWARD_VNI,
    INGRESS_VNI, MASQUERADE_VNI, PublishedValue,
};
use swarm_abi::verdict::{DropReason, Verdict};

use super::{backend_of, ingress_node};
use crate::conntrack::{self, Kind};
use crate::forward::encap;
use crate::forward::path_mtu;
use crate::global::{Outcome, global};
use crate::maps::Endpoint;
use crate::packet::Packet;
use crate::rate_limit::{self, Sender};
use crate::scratch::Context;
use crate::shared::Shared;
use crate::{config, lb, maps, policy};

/// Whether a client's packet belongs to a connection that has a task already.
#[inline(always)]
pub fn is_mid_connection(cx: &Context) -> bool {
    cx.tuple.proto == ipproto::TCP && cx.tcp_flags & tcp::SYN == 0 && !cx.fragment
}

/// Whether the flow of a client's segment may be another connection's. That one may have ended while
/// the address was elsewhere, or an off-path sender may have opened it.
#[inline(always)]
pub fn may_be_another_connection(cx: &Context, flow: &Shared<Flow>) -> bool {
    // The node's own address never moves.
    is_mid_connection(cx) && cx.tuple.dst != config::node_addr() && !is_certain(cx, flow)
}

/// The same for the flow that was found, if another node may know better.
#[global]
pub fn is_flow_doubtful(cx: &Context, service: u32) -> bool {
    let first = BackendNodeKey {
        service,
        position: 0,
    };
    conntrack::found(cx).is_some_and(|flow| may_be_another_connection(cx, flow))
        && cx.side().backend_node(&first).is_some()
}

/// Looks up the flow of a client's packet without changing it.
#[inline(always)]
pub(super) fn find(cx: &mut Context) -> bool {
    let key = &mut cx.ct.this.key;
    cx.parsed
        .tuple
        .write_key(key, INGRESS_FORWARD_VNI, FLOW_FORWARD);
    conntrack::find(cx, Kind::Port)
}

/// Whether a flow is that of the packet's connection.
#[inline(always)]
fn is_certain(cx: &Context, flow: &Shared<Flow>) -> bool {
    tcp_window::is_of_flow(&flow.snapshot(), cx.tcp_flags, cx.seq, cx.acked)
}

/// Sends the first probe for a client's packet without a certain flow. `None` if no other node can
/// have its connection.
#[global(start_probe)]
pub fn start(cx: &mut Context, packet: Packet, port: &PublishedValue) -> Option<Outcome> {
    next_request(cx, port, 0)?;
    let task = lb::select_published(cx, port).ok()?;
    if !task.is_local() {
        (cx.tunnel.node, cx.tunnel.mac) = (task.node, MeshProbe::Request(0).mac());
    }
    Some(match send(cx, packet) {
        Err(DropReason::TooBig) => {
            path_mtu::reject(cx, packet, INGRESS_VNI, &cx.tunnel.node, Sender::Client)
        }
        outcome => outcome,
    })
}

/// Handles a probe of another node, or the result of one of this node's. The tunnel says where
/// the packet has come from, and afterwards where it goes.
#[global(advance_probe)]
pub fn advance(cx: &mut Context, packet: Packet) -> Result<(), DropReason> {
    let port = maps::published_port(cx, cx.tuple.proto, cx.tuple.dport_be);
    let (task, port, state) = match (MeshProbe::read(cx.tunnel.mac), port) {
        (Some(MeshProbe::Request(position)), _) => {
            cx.tunnel.mac = own_task(cx)
                .map_or(MeshProbe::NotFound(position), MeshProbe::Found)
                .mac();
            return Ok(());
        }
        (Some(MeshProbe::NotFound(position)), Some(port)) => {
            if next_request(cx, port, position).is_some() {
                let is_admitted = rate_limit::admits_probe(cx, port.service, packet.len());
                return is_admitted.then_some(()).ok_or(DropReason::Suppressed);
            }
            if let Some(task) = known_task(cx)? {
                (cx.tunnel.node, cx.tunnel.mac) = (task.node, task.mac);
                return Ok(());
            }
            (lb::select_published(cx, port)?, port, 0)
        }
        (Some(MeshProbe::Found(task_be)), Some(port)) => {
            let task = maps::endpoint_v4(cx, INGRESS_VNI, task_be);
            (task.ok_or(DropReason::NoBackend)?, port, FLOW_CONTINUED)
        }
        _ => return Err(DropReason::NotPublished),
    };
    (cx.tunnel.node, cx.tunnel.mac) = (task.node, task.mac);
    finish(cx, packet, port, task, state)
}

#[inline(always)]
fn next_request(cx: &mut Context, port: &PublishedValue, position: u32) -> Option<()> {
    cx.tunnel.node = cx
        .side()
        .backend_node(&BackendNodeKey {
            service: port.service,
            position,
        })?
        .node;
    cx.tunnel.mac = MeshProbe::Request(position + 1).mac();
    Some(())
}

/// The IPv4 address of the task of this node that has the packet's connection.
#[inline(always)]
fn own_task(cx: &mut Context) -> Option<u32> {
    let is_known = find(cx) && is_certain(cx, conntrack::found(cx)?);
    let flow = Some(&cx.ct.this.value)
        .filter(|flow| is_known && flow.state & FLOW_REPLIED != 0 && flow.vni == INGRESS_VNI)?;
    Some(backend_of(cx, flow)?.name_be())
}

/// The task of the flow that this node has for the packet. It stays if no other node knows better.
#[inline(always)]
fn known_task(cx: &mut Context) -> Result<Option<&'static Endpoint>, DropReason> {
    if !conntrack::lookup_forward(cx, Kind::Port, INGRESS_FORWARD_VNI) {
        return Ok(None);
    }
    if cx.ct.this.value.vni == MASQUERADE_VNI {
        return Err(DropReason::NoFlow); // the node's own stack has these ports, with other numbers
    }
    Ok(backend_of(cx, &cx.ct.this.value))
}

/// Ends the probe, and creates the flow with this state if the task is on another node.
#[inline(always)]
fn finish(
    cx: &mut Context,
    packet: Packet,
    port: &PublishedValue,
    task: &Endpoint,
    state: u8,
) -> Result<(), DropReason> {
    policy::check_probe_result(cx, packet)?;
    if task.is_local() {
        return Ok(());
    }
    conntrack::locate(cx, Kind::Port, INGRESS_FORWARD_VNI);
    ingress_node::create_remote_flow(cx, port, task, state);
    Ok(())
}

/// Sends the packet to another node.
#[inline(always)]
pub fn send(cx: &Context, packet: Packet) -> Outcome {
    encap::to_node(
        cx,
        packet,
        INGRESS_FORWARD_VNI,
        &cx.tunnel.node,
        &cx.tunnel.mac,
    )?;
    Ok(Verdict::PublishedSearch)
}
