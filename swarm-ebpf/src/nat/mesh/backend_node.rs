//! The mesh on the backend node: translates a client's packet that the ingress node has forwarded.

use swarm_common::conntrack::tcp_state;
use swarm_common::hdr::ipproto;
use swarm_common::maps::{
    BackendValue, FLOW_FORWARD, FLOW_REPLIED, INGRESS_FORWARD_VNI, INGRESS_VNI,
};
use swarm_common::verdict::{DropReason, Verdict};
use swarm_common::{Addr, mac};

use super::{accepts_reopen, backend_of, client_of, translate_to};
use crate::conntrack::{self, Port, Scratch, related, rewrite};
use crate::forward::deliver;
use crate::ip::{Family, Ip};
use crate::packet::{Packet, Parsed};
use crate::{lb, maps, policy};

/// Handles a packet from a client of a published port that another node has forwarded.
#[inline(always)]
pub fn related_forwarded(packet: Packet, parsed: &mut Parsed) -> Result<Verdict, DropReason> {
    if !related::translate::<Port>(packet, parsed, INGRESS_FORWARD_VNI, FLOW_FORWARD)? {
        return Err(related::drop_reason(parsed));
    }
    deliver::to_task(packet)?;
    Ok(Verdict::PublishedDeliver)
}

/// A client's packet that another node has forwarded, without its encapsulation.
#[inline(always)]
pub fn from_ingress_node(
    packet: Packet,
    parsed: &mut Parsed,
    mut backend_mac: [u8; 6],
    node: Addr,
) -> Result<Verdict, DropReason> {
    policy::check_client_source(parsed)?;
    // The client may be this node itself, which connects to another one.
    let is_dsr = backend_mac[0] & mac::DSR != 0 && !maps::is_local_address(parsed.tuple.src);
    backend_mac[0] &= !mac::DSR;
    if parsed.is_related() {
        return related_forwarded(packet, parsed);
    }
    let published = maps::published_port(parsed.tuple.proto, parsed.tuple.dport_be);
    if let Some(published) = &published {
        policy::check_allow_list(parsed, published)?;
    }
    let scratch = conntrack::scratch()?;
    let (backend, is_known) = named_or_known(scratch, parsed, backend_mac)?;
    let endpoint = lb::endpoint_of(&backend).map_err(|_| DropReason::NoEndpoint)?;
    if !endpoint.node.is_none() {
        return Err(DropReason::NotLocal);
    }
    // Without a node to return through, a reply goes to the client.
    let node = if is_dsr { Addr::NONE } else { node };
    if !is_known {
        let published = published.ok_or(DropReason::NotPublished)?;
        let client = client_of(parsed, &endpoint);
        translate_to(scratch, parsed, client, &backend, &published);
        scratch.this.value.node = node;
        conntrack::create::<Port>(packet, scratch, parsed)?;
    } else if scratch.this.value.node != node {
        conntrack::set_ingress_node::<Port>(scratch, node);
    }
    rewrite::translate(packet, parsed, &scratch.this.value)?;
    deliver::local(packet, parsed, &endpoint)?;
    Ok(Verdict::PublishedDeliver)
}

/// The task for a forwarded packet, and whether the packet's flow leads to it. An open connection
/// keeps its task, whichever the other node names: that one may have chosen for a spoofed packet.
#[inline(always)]
fn named_or_known(
    scratch: &mut Scratch,
    parsed: &Parsed,
    named: [u8; 6],
) -> Result<(BackendValue, bool), DropReason> {
    let named = Ip::addr_of_mac(named).ok_or(DropReason::NoEndpoint)?;
    let has_flow = conntrack::lookup_forward::<Port>(scratch, parsed, INGRESS_FORWARD_VNI);
    let flow = &scratch.this.value;
    let is_open = parsed.tuple.proto == ipproto::TCP
        && flow.state & FLOW_REPLIED != 0
        && !tcp_state::is_closed(flow.state);
    let is_known = has_flow
        && flow.vni == INGRESS_VNI
        && (flow.dst == named
            || (is_open
                && backend_of(flow).is_some_and(|task| accepts_reopen(&task, flow, parsed))));
    let addr = if is_known { flow.dst } else { named };
    Ok((
        BackendValue {
            vni: INGRESS_VNI,
            addr,
            flags: 0,
        },
        is_known,
    ))
}
