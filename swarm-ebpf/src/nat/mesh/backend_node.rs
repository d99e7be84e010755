//! The mesh on the backend node: translates a client's packet that the ingress node has forwarded.

use swarm_abi::conntrack::tcp_state;
use swarm_abi::hdr::ipproto;
use swarm_abi::maps::{FLOW_FORWARD, FLOW_REPLIED, INGRESS_FORWARD_VNI, INGRESS_VNI};
use swarm_abi::verdict::{DropReason, Verdict};
use swarm_abi::{Addr, mac};

use super::{accepts_reopen, backend_of, prepare_local_flow, to_task};
use crate::conntrack::{self, Port, Scratch, related};
use crate::forward::encap::Tunnel;
use crate::forward::{deliver, flow_notes};
use crate::global::{Outcome, global};
use crate::maps::{self, Endpoint};
use crate::packet::{Packet, Parsed};
use crate::policy;

/// A client's packet that another node has forwarded, without its encapsulation.
#[global]
pub fn from_ingress_node(packet: Packet, parsed: &mut Parsed, from: &mut Tunnel) -> Outcome {
    policy::check_client_source(parsed)?;
    // The client may be this node itself, which connects to another one.
    if from.mac[0] & mac::DSR != 0 && !maps::is_local_address(&parsed.tuple.src) {
        // Without a node to return through, a reply goes to the client.
        from.node = Addr::NONE;
    }
    from.mac[0] &= !mac::DSR;
    if parsed.is_related() {
        if !related::translate::<Port>(packet, parsed, INGRESS_FORWARD_VNI, FLOW_FORWARD)? {
            return Err(related::drop_reason(parsed));
        }
        return deliver::to_task(packet, parsed, Verdict::PublishedDeliver);
    }
    policy::check_bans(parsed)?;
    let published = maps::published_port(parsed.tuple.proto, parsed.tuple.dport_be);
    if let Some(published) = published {
        policy::check_allow_list(parsed, published)?;
    }
    let scratch = conntrack::scratch()?;
    let known = known_task(scratch, parsed, &from.mac);
    let task = known
        .or_else(|| maps::endpoint_named(INGRESS_VNI, from.mac))
        .ok_or(DropReason::NoEndpoint)?;
    if !task.is_local() {
        return Err(DropReason::NotLocal);
    }
    if is_named(task, &from.mac) {
        flow_notes::untracked();
    }
    if known.is_none() {
        prepare_local_flow(
            packet,
            parsed,
            task,
            published.ok_or(DropReason::NotPublished)?,
        )?;
        scratch.this.value.node = from.node;
        conntrack::create::<Port>(packet, scratch, parsed)?;
    } else if scratch.this.value.node != from.node {
        conntrack::set_ingress_node(scratch, &from.node);
    }
    to_task(packet, parsed, task, None, Verdict::PublishedDeliver)
}

#[inline(always)]
fn is_named(task: &Endpoint, mac: &[u8; 6]) -> bool {
    mac::address(*mac).is_some_and(|name| *task.addr(false) == Addr::v4(name))
}

/// The task that the packet's flow leads to, if that is the named one. An open connection keeps its
/// task, whichever the other node names: that one may have chosen for a spoofed packet.
#[inline(always)]
fn known_task(
    scratch: &mut Scratch,
    parsed: &Parsed,
    named: &[u8; 6],
) -> Option<&'static Endpoint> {
    let has_flow = conntrack::lookup_forward::<Port>(scratch, parsed, INGRESS_FORWARD_VNI);
    let flow = &scratch.this.value;
    if !has_flow || flow.vni != INGRESS_VNI {
        return None;
    }
    let is_open = parsed.tuple.proto == ipproto::TCP
        && flow.state & FLOW_REPLIED != 0
        && !tcp_state::is_closed(flow.state);
    backend_of(flow)
        .filter(|task| is_named(task, named) || (is_open && accepts_reopen(task, flow, parsed)))
}
