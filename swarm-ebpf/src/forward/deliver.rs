//! Delivers packets to an endpoint on this node, or to the outside.

use aya_ebpf::bindings::__sk_buff;
use core::hint::black_box;
use swarm_common::Addr;
use swarm_common::hdr::EthHdr;
use swarm_common::maps::{ENDPOINT_HOST, EndpointKey, EndpointValue};
use swarm_common::verdict::{DropReason, Verdict};

use super::flow_notes::{self, Egress};
use super::path_mtu;
use crate::ip::{Family, Ip};
use crate::packet::{L3, Packet, Parsed};
use crate::{conntrack, maps, policy, route};

/// Delivers to an endpoint of this node.
#[inline(always)]
pub fn local(packet: Packet, parsed: &Parsed, endpoint: &EndpointValue) -> Result<(), DropReason> {
    local_from(packet, parsed.tuple.src, endpoint)?;
    flow_notes::egress(egress_of(endpoint), endpoint.ifindex);
    Ok(())
}

#[inline(always)]
fn egress_of(endpoint: &EndpointValue) -> Egress {
    if endpoint.flags & ENDPOINT_HOST == 0 {
        Egress::Task
    } else {
        Egress::Other
    }
}

#[inline(always)]
fn local_from(packet: Packet, src: Addr, endpoint: &EndpointValue) -> Result<(), DropReason> {
    packet.store(
        0,
        &EthHdr {
            dst: endpoint.mac,
            src: Ip::mac(src),
            ether_type_be: Ip::ETHER_TYPE_BE,
        },
    )?;
    packet.mark_for_host()?;
    if endpoint.flags & ENDPOINT_HOST == 0 {
        Packet::redirect_peer(endpoint.ifindex);
    } else {
        Packet::redirect(endpoint.ifindex);
    }
    Ok(())
}

/// Delivers a translated packet to the task on this node that the flow in the scratch memory leads
/// to, or to the node itself.
#[inline(always)]
pub fn to_task(packet: Packet) -> Result<(), DropReason> {
    match deliver_to_task(packet.skb()) {
        0 => Ok(()),
        1 => Err(DropReason::NoEndpoint),
        2 => Err(DropReason::NotLocal),
        _ => Err(DropReason::Rewrite),
    }
}

/// A global BPF function for the reason given at `conntrack::Kind`, and because it then has a stack
/// frame of its own.
#[unsafe(no_mangle)]
#[inline(never)]
extern "C" fn deliver_to_task(skb: *mut __sk_buff) -> u32 {
    let packet = Packet::new(black_box(skb));
    let Ok(scratch) = conntrack::scratch() else {
        return 3;
    };
    let value = &scratch.this.value;
    let task = EndpointKey {
        vni: value.vni,
        addr: value.dst,
    };
    let Some(endpoint) = maps::endpoint(&task).or_else(|| maps::host_endpoint_for(&task)) else {
        return 1;
    };
    if !endpoint.node.is_none() {
        return 2;
    }
    // Without a call, for which no stack is left.
    if let Some(notes) = flow_notes::get() {
        (notes.egress, notes.ifindex) = (egress_of(&endpoint), endpoint.ifindex);
    }
    let src_be = Ip::load_addr(packet, L3 + Ip::SRC_OFFSET);
    let delivered = src_be.and_then(|src_be| local_from(packet, Ip::widen(src_be), &endpoint));
    delivered.map_or(3, |()| 0)
}

/// Sends a packet to the outside by the node's routes. Returns `sent`, or that the sender gets an
/// ICMP error because the packet is too long.
#[inline(always)]
pub fn to_outside(packet: Packet, parsed: &Parsed, sent: Verdict) -> Result<Verdict, DropReason> {
    policy::check_egress(parsed)?;
    let length = path_mtu::segment_len(packet, parsed)?;
    let mtu = route::send(packet, &parsed.tuple, length)?;
    if mtu == 0 {
        flow_notes::egress(Egress::Outside, 0);
    } else if path_mtu::reject_on_egress(packet, parsed, length, mtu)? {
        return Ok(Verdict::FragNeeded);
    }
    Ok(sent)
}
