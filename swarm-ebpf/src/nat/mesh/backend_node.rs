//! The mesh on the backend node: translates a client's packet that the ingress node has forwarded.

use swarm_abi::conntrack::tcp_state;
use swarm_abi::hdr::ipproto;
use swarm_abi::maps::{FIREWALLED, FLOW_CONTINUED, FLOW_FORWARD, INGRESS_FORWARD_VNI, INGRESS_VNI};
use swarm_abi::verdict::{DropReason, Verdict};
use swarm_abi::{Addr, mac};

use super::{accepts_reopen, backend_of, has_wrong_family, prepare_local_flow, to_task};
use crate::conntrack::{self, Kind, related};
use crate::forward::deliver;
use crate::global::{Outcome, global};
use crate::maps::{self, Endpoint};
use crate::packet::Packet;
use crate::policy;
use crate::scratch::Context;

/// A client's packet that another node has forwarded, without its encapsulation.
#[global]
pub fn from_ingress_node(cx: &mut Context, packet: Packet) -> Outcome {
    policy::check_client_source(cx)?;
    // The client may be this node itself, which connects to another one.
    if cx.tunnel.mac[0] & mac::DSR != 0 && !maps::is_local_address(cx, &cx.tuple.src) {
        // Without a node to return through, a reply goes to the client.
        cx.tunnel.node = Addr::NONE;
    }
    cx.tunnel.mac[0] &= !mac::DSR;
    if cx.is_related() {
        if !related::translate(cx, packet, Kind::Port, INGRESS_FORWARD_VNI, FLOW_FORWARD)? {
            return Err(related::drop_reason(cx));
        }
        return deliver::to_task(cx, packet, Verdict::PublishedDeliver);
    }
    policy::check_bans(cx)?;
    let published = maps::published_port(cx, cx.tuple.proto, cx.tuple.dport_be);
    if let Some(published) = published.filter(|port| port.flags & FIREWALLED == 0) {
        policy::check_allow_list(cx, published)?;
    }
    let known = known_task(cx).filter(|task| !has_wrong_family(cx, packet, task));
    let task = known
        .or_else(|| maps::endpoint_named(cx, INGRESS_VNI, cx.tunnel.mac))
        .ok_or(DropReason::NoEndpoint)?;
    if !task.is_local() {
        return Err(DropReason::NotLocal);
    }
    if is_named(task, &cx.tunnel.mac) {
        cx.notes.is_untracked = true;
    }
    if known.is_none() {
        (cx.search.vni, cx.search.backend_be) = (INGRESS_VNI, task.name_be());
        prepare_local_flow(cx, packet, task, published.ok_or(DropReason::NotPublished)?)?;
        cx.ct.this.value.node = cx.tunnel.node;
        conntrack::create(cx, packet, Kind::Port)?;
    } else if cx.ct.this.value.node != cx.tunnel.node {
        cx.ct.this.value.node = cx.tunnel.node;
        conntrack::set_ingress_node(cx);
    }
    to_task(cx, packet, task, None, Verdict::PublishedDeliver)
}

#[inline(always)]
fn is_named(task: &Endpoint, mac: &[u8; 6]) -> bool {
    mac::address(*mac).is_some_and(|name| task.name_be() == u32::from_ne_bytes(name))
}

/// The task that the packet's flow leads to, if that is the named one. An open connection keeps its
/// task, whichever the other node names: that one may have chosen for a spoofed packet.
#[inline(always)]
fn known_task(cx: &mut Context) -> Option<&'static Endpoint> {
    let has_flow = conntrack::lookup_forward(cx, Kind::Port, INGRESS_FORWARD_VNI);
    let flow = &cx.ct.this.value;
    if !has_flow || flow.vni != INGRESS_VNI {
        return None;
    }
    let is_open = cx.tuple.proto == ipproto::TCP
        && flow.state & FLOW_CONTINUED != 0
        && !tcp_state::is_closed(flow.state);
    backend_of(cx, flow).filter(|task| {
        is_named(task, &cx.tunnel.mac) || (is_open && accepts_reopen(cx, task, flow))
    })
}
