//! Probes for the task of a connection that began on another node, because the address that the
//! client connects to has moved here (keepalived) or is on several nodes (ECMP), or that began
//! during a flood and got no entry. The hash names the task only if the service still has the same
//! tasks, and any other task would reset the connection.
//!
//! The backend node has a conntrack entry for it. So a non-SYN segment without one here is sent as
//! a probe to the node that Maglev selects, then to each node in `sites`, and comes back with the
//! result ([`MeshProbe`]). Nothing is stored before the end. If no node has the connection, the
//! hash decides.

use swarm_common::Addr;
use swarm_common::conntrack::tcp_window;
use swarm_common::hdr::{ipproto, tcp};
use swarm_common::mac::MeshProbe;
use swarm_common::maps::{
    BackendNodeKey, BackendValue, INGRESS_FORWARD_VNI, INGRESS_VNI, MASQUERADE_VNI, PublishedValue,
};
use swarm_common::verdict::{DropReason, Verdict};

use super::{backend_of, ingress_node};
use crate::conntrack::{self, Port, Scratch};
use crate::forward::encap;
use crate::ip::{Family, Ip, RawAddr};
use crate::packet::{Packet, Parsed};
use crate::{config, lb, maps, policy, rate_limit};

/// Where a packet goes next.
#[derive(Clone, Copy)]
pub struct Next {
    /// [`Addr::NONE`] for a task of this node.
    pub node: Addr,
    /// The task's MAC address, or a step of the probe.
    pub mac: [u8; 6],
}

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
        && maps::BACKEND_NODES
            .get_ptr(&BackendNodeKey {
                service,
                position: 0,
            })
            .is_some()
}

#[inline(always)]
fn find(scratch: &mut Scratch, parsed: &Parsed) -> bool {
    scratch.this.key = parsed.tuple.forward_key(INGRESS_FORWARD_VNI);
    conntrack::find::<Port>(scratch)
}

/// Whether the flow that was found is the packet's.
#[inline(always)]
fn is_certain(scratch: &Scratch, parsed: &Parsed) -> bool {
    tcp_window::continues(
        &scratch.this.value,
        parsed.tcp_flags,
        parsed.seq,
        parsed.acked,
    )
}

/// The first probe for a client's packet without a certain flow. `None` if no other node can have
/// its connection.
#[inline(always)]
pub fn start(parsed: &Parsed, port: &PublishedValue) -> Option<Next> {
    if !is_mid_connection(parsed) {
        return None;
    }
    let listed = next_request(port, 0)?;
    let node = lb::endpoint_of(&lb::select_published(parsed, port).ok()?)
        .ok()?
        .node;
    let mac = MeshProbe::Request(0).mac();
    Some(if node.is_none() {
        listed
    } else {
        Next { node, mac }
    })
}

/// Handles a probe of another node, or the result of one of this node's.
#[inline(always)]
pub fn advance(
    packet: Packet,
    parsed: &Parsed,
    step: MeshProbe,
    sender: Addr,
) -> Result<Next, DropReason> {
    let port = maps::published_port(parsed.tuple.proto, parsed.tuple.dport_be);
    let backend = match (step, &port) {
        (MeshProbe::Request(position), _) => {
            let mac = own_task(parsed)
                .map_or(MeshProbe::NotFound(position), MeshProbe::Found)
                .mac();
            return Ok(Next { node: sender, mac });
        }
        (_, None) => return Err(DropReason::NotPublished),
        (MeshProbe::NotFound(position), Some(port)) => match next_request(port, position) {
            Some(next) if rate_limit::admits_probe(port.service, packet.len()) => return Ok(next),
            Some(_) => return Err(DropReason::Suppressed),
            None => match known_task(parsed)? {
                Some(task) => return Ok(task),
                None => lb::select_published(parsed, port)?,
            },
        },
        (MeshProbe::Found(task_be), Some(_)) => BackendValue {
            vni: INGRESS_VNI,
            addr: Ip::widen(task_be),
            flags: 0,
        },
    };
    finish(packet, parsed, &port.unwrap_or_default(), &backend)
}

#[inline(always)]
fn next_request(port: &PublishedValue, position: u32) -> Option<Next> {
    let node = maps::backend_node(&BackendNodeKey {
        service: port.service,
        position,
    })?
    .node;
    Some(Next {
        node,
        mac: MeshProbe::Request(position + 1).mac(),
    })
}

/// The address of the task of this node that has the packet's connection.
#[inline(always)]
fn own_task(parsed: &Parsed) -> Option<RawAddr> {
    let scratch = conntrack::scratch().ok()?;
    let is_known = find(scratch, parsed)
        && is_certain(scratch, parsed)
        && conntrack::is_replied::<Port>(scratch);
    let flow = &scratch.this.value;
    (is_known && flow.vni == INGRESS_VNI && backend_of(flow).is_some())
        .then(|| Ip::narrow(flow.dst))
}

/// The task of the flow that this node has for the packet. It stays if no other node knows better.
#[inline(always)]
fn known_task(parsed: &Parsed) -> Result<Option<Next>, DropReason> {
    let scratch = conntrack::scratch()?;
    if !conntrack::lookup_forward::<Port>(scratch, parsed, INGRESS_FORWARD_VNI) {
        return Ok(None);
    }
    if scratch.this.value.vni == MASQUERADE_VNI {
        return Err(DropReason::NoFlow); // the node's own stack has these ports, with other numbers
    }
    Ok(backend_of(&scratch.this.value).map(|task| Next {
        node: task.node,
        mac: task.mac,
    }))
}

/// Ends the probe, and creates the flow if the task is on another node.
#[inline(always)]
fn finish(
    packet: Packet,
    parsed: &Parsed,
    port: &PublishedValue,
    backend: &BackendValue,
) -> Result<Next, DropReason> {
    policy::check_probe_result(packet, parsed)?;
    let (task, scratch) = (lb::endpoint_of(backend)?, conntrack::scratch()?);
    if !task.node.is_none() {
        scratch.this.key = parsed.tuple.forward_key(INGRESS_FORWARD_VNI);
        ingress_node::create_remote_flow(packet, scratch, parsed, port, &task)?;
    }
    Ok(Next {
        node: task.node,
        mac: task.mac,
    })
}

/// Sends the packet to another node.
#[inline(always)]
pub fn send(packet: Packet, parsed: &Parsed, next: &Next) -> Result<Verdict, DropReason> {
    encap::to_node(packet, parsed, INGRESS_FORWARD_VNI, next.node, next.mac)?;
    Ok(Verdict::PublishedSearch)
}
