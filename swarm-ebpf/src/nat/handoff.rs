//! SYNs that ask another node whether their task listens, and come back with the reply
//! ([`Handoff`]).
//!
//! ```text
//! balancing node                   node of task A          node of task B
//!       │ ── Offer ──────────────────► no listener
//!       │ ◄────────────────── Refused ──┘
//!       │ ── Check ──────────────────────────────────────────► listener
//!       │ ◄───────────────────────────────────────── Listening ──┘      A is ejected
//!       │ ── the plain SYN ──────────────────────────────────► task B
//! ```
//!
//! A node replies before it checks anything about the client, and the balancing node notes the
//! reply before it looks for the client's flow. Otherwise a client could make a backend seem silent.
//!
//! A datagram for a stopping task is an offer too (`lb::draining`). Its refusal moves its own flow,
//! and marks no backend.

use swarm_abi::hdr::ipproto;
use swarm_abi::mac::{self, Handoff, HandoffStep};
use swarm_abi::maps::{FLOW_FORWARD, FLOW_REPLIED, INGRESS_FORWARD_VNI, INGRESS_VNI};
use swarm_abi::verdict::{DropReason, Verdict};

use super::{mesh, moved};
use crate::conntrack::{self, Kind};
use crate::forward::encap;
use crate::global::{Outcome, global};
use crate::lb::{self, draining, ejections, failover};
use crate::maps::{self, Endpoint};
use crate::packet::Packet;
use crate::scratch::Context;
use crate::scratch::Tunnel;

/// The step in a packet from another node.
#[inline(always)]
fn step_of(cx: &Context) -> Result<Handoff, DropReason> {
    let handoff = Handoff::read(cx.tunnel.mac);
    (handoff.filter(|_| failover::may_ask(cx))).ok_or(DropReason::Protocol)
}

/// The task that a step is about.
#[inline(always)]
fn task_of(cx: &Context, handoff: Handoff, vni: u32) -> Option<&'static Endpoint> {
    if vni == INGRESS_FORWARD_VNI {
        maps::endpoint_v4(cx, INGRESS_VNI, handoff.subject)
    } else {
        maps::endpoint(cx, vni, &cx.tuple.dst)
    }
}

/// Names the task in the tunnel, as a plain SYN does.
#[inline(always)]
fn name(tunnel: &mut Tunnel, task: &Endpoint, handoff: Handoff) {
    tunnel.mac = mac::of(task.name_be().to_ne_bytes());
    tunnel.mac[0] |= handoff.dsr;
}

/// Handles an offer or a check. Returns `true` if the packet goes on to its task. Otherwise the
/// tunnel has the reply with which it returns.
#[global(accept_handoff)]
pub fn accept(cx: &mut Context, packet: Packet, vni: u32) -> Result<bool, DropReason> {
    let handoff = step_of(cx)?;
    let task = task_of(cx, handoff, vni).filter(|task| task.is_local());
    let task = task.filter(|task| {
        if cx.tuple.proto == ipproto::UDP {
            takes_datagram(cx, packet, task, vni)
        } else {
            takes_syn(cx, packet, task, vni == INGRESS_FORWARD_VNI)
        }
    });
    let step = match task {
        Some(task) if handoff.step == HandoffStep::Offer => {
            name(&mut cx.tunnel, task, handoff);
            return Ok(true);
        }
        Some(_) => HandoffStep::Listening,
        None => HandoffStep::Refused,
    };
    cx.tunnel.mac = Handoff { step, ..handoff }.mac();
    Ok(false)
}

#[inline(always)]
fn takes_syn(cx: &mut Context, packet: Packet, task: &Endpoint, is_mesh: bool) -> bool {
    let port_be = if is_mesh {
        let port = maps::published_port(cx, ipproto::TCP, cx.tuple.dport_be);
        let target_be = port.map_or(0, |port| port.target_port_be);
        maps::target_of(cx, task, cx.tuple.dport_be, target_be)
    } else {
        cx.tuple.dport_be
    };
    failover::listens(cx, packet, task, port_be, cx.is_v6, is_mesh)
}

/// On the mesh this node's flow says what the task would see, and whether it has replied.
#[global]
fn takes_datagram(cx: &mut Context, packet: Packet, task: &Endpoint, vni: u32) -> bool {
    cx.parsed
        .tuple
        .write_key(&mut cx.ct.this.key, vni, FLOW_FORWARD);
    if vni != INGRESS_FORWARD_VNI {
        cx.ct.begin(vni);
    } else if !conntrack::find(cx, Kind::Port) || cx.ct.this.value.state & FLOW_REPLIED == 0 {
        return false;
    }
    draining::has_socket(cx, packet, task)
}

/// A result of [`note`] that is no number of backends.
const SAME_BACKEND: u32 = u32::MAX >> 4;

/// Notes what a returned SYN says about its backend. Returns [`SAME_BACKEND`] if the tunnel now leads
/// there, and otherwise how many backends it had left before.
#[global(note_handoff)]
fn note(cx: &mut Context, vni: u32) -> Result<u32, DropReason> {
    let handoff = step_of(cx)?;
    if vni == INGRESS_FORWARD_VNI {
        let port = maps::published_port(cx, cx.tuple.proto, cx.tuple.dport_be);
        let port = port.ok_or(DropReason::NotPublished)?;
        cx.search
            .for_port(port, lb::hash_published(port, &cx.tuple), cx.is_v6);
        cx.search.backend_be = handoff.subject;
    } else {
        cx.search
            .set_key(handoff.subject, cx.tuple.dport_be, cx.is_v6);
    }
    // A backend that is gone by now needs no mark.
    let Some(task) = task_of(cx, handoff, vni) else {
        return Ok(handoff.hops.into());
    };
    if task.node != cx.tunnel.node {
        return Err(DropReason::ForeignSource);
    }
    cx.search.backend_be = task.name_be();
    if cx.tuple.proto == ipproto::UDP {
        return Ok(0);
    }
    if handoff.step == HandoffStep::Refused {
        ejections::mark(&mut cx.search, true);
        return Ok(handoff.hops.into());
    }
    ejections::listens(&cx.search);
    name(&mut cx.tunnel, task, handoff);
    Ok(SAME_BACKEND)
}

/// Sends a SYN that has come back to its backend once more, or to the next one. `None` if that is a
/// task of this node behind a published port, which the tunnel then names.
#[inline(always)]
pub fn resend(cx: &mut Context, packet: Packet, vni: u32) -> Option<Outcome> {
    let resent = |()| Verdict::SynResent;
    let hops = match note(cx, vni) {
        Err(reason) => return Some(Err(reason)),
        Ok(SAME_BACKEND) => {
            return Some(
                encap::to_node(cx, packet, vni, &cx.tunnel.node, &cx.tunnel.mac).map(resent),
            );
        }
        Ok(hops) => hops as u8,
    };
    cx.search.after_refusal(hops);
    if vni == INGRESS_FORWARD_VNI {
        return mesh::after_refusal(cx, packet);
    }
    Some(moved::after_refusal(cx, packet, vni))
}
