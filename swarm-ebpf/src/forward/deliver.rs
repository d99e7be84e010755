//! Delivers packets to an endpoint on this node, or to the outside.

use swarm_abi::hdr::{EthHdr, tcp};
use swarm_abi::maps::{
    ENDPOINT_HOST, ENDPOINT_PROTECTED, ENDPOINT_PUBLISHED_ONLY, ENDPOINT_WAKING,
};
use swarm_abi::verdict::{DropReason, Verdict};

use super::flow_notes::{self, Egress};
use super::path_mtu;
use crate::global::{Outcome, global};
use crate::lb::failover;
use crate::maps::Endpoint;
use crate::observe::ends;
use crate::packet::{Bytes, Packet};
use crate::reply::reject;
use crate::scratch::Context;
use crate::{ip, maps, policy, route};

/// Delivers to an endpoint of this node, if its policy admits the packet. Returns `sent` then.
#[global(deliver_local)]
pub fn local(cx: &mut Context, packet: Packet, endpoint: &Endpoint, sent: Verdict) -> Outcome {
    let header = EthHdr {
        dst: endpoint.mac,
        src: cx.src_mac,
        ether_type_be: ip::ether_type_be(cx.is_v6),
    };
    packet.store(0, &header)?;
    ends::destination(cx, endpoint.party, endpoint.ifindex);
    if endpoint.flags & ENDPOINT_PUBLISHED_ONLY != 0
        && matches!(sent, Verdict::DeliverLocal | Verdict::VipLocal)
    {
        policy::check_ingress_peer(cx, endpoint)?;
    }
    if endpoint.flags & ENDPOINT_PROTECTED != 0
        && let Err(reason) = policy::check_incoming(cx, packet, endpoint.ifindex)
    {
        if reason != DropReason::EgressPolicy {
            let reset = reject::forbidden(cx, packet, reason)?;
            // As the task's own reset, it takes the way of the task's replies.
            Packet::enter(endpoint.ifindex);
            return Ok(reset);
        }
        reject::withhold(cx, packet, reason)?;
    }
    if is_early(cx, packet, endpoint) {
        return Ok(Verdict::Wake);
    }
    packet.mark_for_host()?;
    // The task's kernel drops a decrypted packet unless it has passed the veth, which clears that.
    if endpoint.flags & ENDPOINT_HOST == 0 && !packet.is_decrypted() {
        Packet::redirect_peer(endpoint.ifindex);
        flow_notes::egress(cx, Egress::Task, endpoint.ifindex);
    } else {
        Packet::redirect(endpoint.ifindex);
    }
    Ok(sent)
}

/// Whether a woken task would refuse this packet only because it has yet to open the port again.
#[inline(always)]
fn is_early(cx: &mut Context, packet: Packet, task: &Endpoint) -> bool {
    task.flags & ENDPOINT_WAKING != 0
        && tcp::is_syn(cx.tcp_flags)
        && policy::is_held_port(cx, task)
        && !failover::has_listener(cx, packet, task, cx.tuple.dport_be, cx.is_v6)
}

/// Delivers a translated packet to the task on this node that the flow in the scratch memory leads
/// to, or to the node itself.
#[global(deliver_to_task)]
pub fn to_task(cx: &mut Context, packet: Packet, sent: Verdict) -> Outcome {
    let to = &cx.ct.this.value;
    let endpoint = maps::endpoint(cx, to.vni, &to.dst)
        .or_else(|| maps::host_endpoint_for(cx, to.vni, &to.dst));
    let endpoint = endpoint.ok_or(DropReason::NoEndpoint)?;
    if !endpoint.is_local() {
        return Err(DropReason::NotLocal);
    }
    if sent == Verdict::MasqueradeIn
        && let Err(reason) = policy::check_masqueraded_reply(cx, endpoint)
    {
        reject::withhold(cx, packet, reason)?;
    }
    local(cx, packet, endpoint, sent)
}

/// Sends a packet to the outside by the node's routes. Returns `sent`, or that the sender gets an
/// ICMP error because the packet is too long.
#[global(deliver_to_outside)]
pub fn to_outside(cx: &mut Context, packet: Packet, sent: Verdict) -> Outcome {
    policy::check_egress(cx)?;
    let length = path_mtu::segment_len(cx, packet);
    let mtu = route::send(cx, packet, sent == Verdict::MasqueradeOut, length)?;
    if mtu == 0 {
        flow_notes::egress(cx, Egress::Outside, 0);
    } else if path_mtu::reject_on_egress(cx, packet, length, mtu)? {
        return Ok(Verdict::FragNeeded);
    }
    Ok(sent)
}
