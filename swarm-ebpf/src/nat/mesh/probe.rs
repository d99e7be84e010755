//! Finds the task of a connection that began on another node, because the address that the client speaks to has moved here (keepalived) or is
//! on several nodes (ECMP), or that began during a flood and got no entry. The hash names the task only if the service still has the same tasks, and any other task would reset the connection.
//!
//! The task's node knows the connection. So the client's packet goes as a question to the node that the hash names, then to each node in `sites`, and comes
//! back with the answer ([`Search`]). Nothing is stored before the end. If no node knows the connection, the hash decides.

use swarm_common::hdr::{ipv4, tcp};
use swarm_common::mac::Search;
use swarm_common::maps::{
    BackendValue, INGRESS_FORWARD_VNI, INGRESS_VNI, MASQUERADE_VNI, PublishedValue, SiteKey,
};
use swarm_common::verdict::{DropReason, Verdict};
use swarm_common::{Addr, lb};

use crate::conntrack::{self, Port, Scratch};
use crate::packet::Packet;
use crate::packet::parsed::Parsed;
use crate::rate_limit;
use crate::{config, forward::deliver, lb, maps, nat::mesh, route::fib};

/// Where a packet goes next.
#[derive(Clone, Copy)]
pub struct Next {
    /// [`Addr::NONE`] for a task of this node.
    pub node: Addr,
    /// The task's hardware address, or a step of the search.
    pub mac: [u8; 6],
}

/// Whether a client's packet belongs to a connection that has a task already.
#[inline(always)]
pub fn is_under_way(parsed: &Parsed) -> bool {
    parsed.tuple.proto == ipv4::TCP && parsed.tcp_flags & tcp::SYN == 0 && !parsed.fragment
}

/// Whether this node has a flow for a client's packet that may be another connection's. That one may have ended while the address was elsewhere, or a stranger
/// may have begun it. Not inlined: the callers' stacks have no room.
#[inline(never)]
pub fn doubts(scratch: &mut Scratch, parsed: &Parsed, service: u32) -> bool {
    // The node's own address never moves.
    is_under_way(parsed)
        && parsed.tuple.dst != config::node_addr()
        && find(scratch, parsed)
        && !is_certain(scratch, parsed)
        && maps::SITES
            .get_ptr(&SiteKey {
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
    lb::continues(
        &scratch.this.value,
        parsed.tcp_flags,
        parsed.seq,
        parsed.acked,
    )
}

/// The first question for a client's packet without a certain flow. `None` if no other node can have its connection.
#[inline(always)]
pub fn begin(parsed: &Parsed, port: &PublishedValue) -> Option<Next> {
    if !is_under_way(parsed) {
        return None;
    }
    let listed = question(port, 0)?;
    let node = lb::locate(&mesh::choose(parsed, port).ok()?).ok()?.node;
    let mac = Search::Question(0).mac();
    Some(if node.is_none() {
        listed
    } else {
        Next { node, mac }
    })
}

/// Takes a question or an answer of another node.
#[inline(always)]
pub fn go_on(
    packet: Packet,
    parsed: &Parsed,
    step: Search,
    sender: Addr,
) -> Result<Next, DropReason> {
    let port = mesh::lookup(parsed.tuple.proto, parsed.tuple.dport_be);
    let backend = match (step, &port) {
        (Search::Question(position), _) => {
            let mac = own_task(parsed)
                .map_or(Search::Unknown(position), Search::Found)
                .mac();
            return Ok(Next { node: sender, mac });
        }
        (_, None) => return Err(DropReason::NotPublished),
        (Search::Unknown(position), Some(port)) => match question(port, position) {
            Some(next) if rate_limit::may_ask(port.service, packet.len()) => return Ok(next),
            Some(_) => return Err(DropReason::Suppressed),
            None => match known_task(parsed)? {
                Some(task) => return Ok(task),
                None => mesh::choose(parsed, port)?,
            },
        },
        (Search::Found(task_be), Some(_)) => BackendValue {
            vni: INGRESS_VNI,
            addr: Addr::from_be32(task_be),
            flags: 0,
        },
    };
    end(packet, parsed, &port.unwrap_or_default(), &backend)
}

#[inline(always)]
fn question(port: &PublishedValue, position: u32) -> Option<Next> {
    let node = maps::site(&SiteKey {
        service: port.service,
        position,
    })?
    .node;
    Some(Next {
        node,
        mac: Search::Question(position + 1).mac(),
    })
}

/// The address of the task of this node that has the packet's connection.
#[inline(always)]
fn own_task(parsed: &Parsed) -> Option<u32> {
    let scratch = conntrack::scratch().ok()?;
    let is_known = find(scratch, parsed)
        && is_certain(scratch, parsed)
        && conntrack::is_answered::<Port>(scratch);
    let flow = &scratch.this.value;
    (is_known && flow.vni == INGRESS_VNI && mesh::backend_of(flow).is_some())
        .then(|| flow.dst.to_be32())
}

/// The task of the flow that this node has for the packet. It stays if no other node knows better.
#[inline(always)]
fn known_task(parsed: &Parsed) -> Result<Option<Next>, DropReason> {
    let scratch = conntrack::scratch()?;
    if !conntrack::forward::<Port>(scratch, parsed, INGRESS_FORWARD_VNI) {
        return Ok(None);
    }
    if scratch.this.value.vni == MASQUERADE_VNI {
        return Err(DropReason::NoFlow); // the node's own stack has these ports, with other numbers
    }
    Ok(mesh::backend_of(&scratch.this.value).map(|task| Next {
        node: task.node,
        mac: task.mac,
    }))
}

/// Remembers the task.
#[inline(always)]
fn end(
    packet: Packet,
    parsed: &Parsed,
    port: &PublishedValue,
    backend: &BackendValue,
) -> Result<Next, DropReason> {
    // With the flow, the other node could send anything from this packet's destination.
    if !fib::is_own(packet, parsed.tuple.dst) {
        return Err(DropReason::NoFlow);
    }
    let (task, scratch) = (lb::locate(backend)?, conntrack::scratch()?);
    if !task.node.is_none() {
        scratch.this.key = parsed.tuple.forward_key(INGRESS_FORWARD_VNI);
        mesh::open_remote(packet, scratch, parsed, port, &task)?;
    }
    Ok(Next {
        node: task.node,
        mac: task.mac,
    })
}

/// Sends the packet to another node.
#[inline(always)]
pub fn send(packet: Packet, parsed: &Parsed, next: &Next) -> Result<Verdict, DropReason> {
    deliver::remote(packet, parsed, INGRESS_FORWARD_VNI, next.node, next.mac)?;
    Ok(Verdict::PublishedSearch)
}
