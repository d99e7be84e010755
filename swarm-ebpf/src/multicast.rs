//! Multicast and broadcast within a network. Every endpoint of the sender's node gets a copy, as on
//! a bridge, and so does each other node with a member of the group, for its own endpoints. On a
//! local network the host takes part too.
//!
//! A program can send a copy only as it is, and each node needs other outer headers. So the packet
//! goes to one node, and a copy passes the sender's interface again for the next one. Its mark has
//! the position of that node in the group's list. A task cannot set it: the kernel clears the mark
//! of a packet that leaves a network namespace.

use swarm_abi::hdr::EthHdr;
use swarm_abi::maps::{
    ENDPOINT_PROTECTED, HOST_ROUTED, InterfaceValue, LOCAL_MEMBERS, PARTY_MULTICAST,
};
use swarm_abi::verdict::{DropReason, Verdict};
use swarm_abi::{Addr, mac};

use crate::forward::encap::{self};
use crate::global::{Outcome, global};
use crate::observe::ends;
use crate::packet::{Bytes, Packet};
use crate::scratch::Context;
use crate::{ip, maps, policy, rate_limit};

/// The upper half of a copy's mark. The lower half is the position.
const MARK: u32 = 0x5358_0000;

/// Whether a task's packet is for a group, or for all of its subnet.
#[inline(always)]
pub fn is_for_group(cx: &Context, sender: &InterfaceValue) -> bool {
    let dst = &cx.tuple.dst;
    let is_broadcast =
        !cx.is_v6 && ip::name(dst) == ip::name(&sender.addr) | !ip::name(&sender.netmask);
    is_broadcast || dst.is_multicast()
}

/// Whether every host gets the packets with this destination without joining a group.
#[inline(always)]
fn is_for_all(dst: &Addr) -> bool {
    const ALL_HOSTS: Addr = Addr::v4([224, 0, 0, 1]);
    const ALL_NODES: Addr =
        Addr::from_octets(0xff02_0000_0000_0000_0000_0000_0000_0001_u128.to_be_bytes());
    *dst == ALL_HOSTS || *dst == ALL_NODES || mac::of_group(dst) == [0xff; 6]
}

/// Handles such a packet, or its copy for a further node.
#[global(multicast_from_task)]
pub fn from_task(cx: &mut Context, packet: Packet, sender: &InterfaceValue) -> Outcome {
    let (vni, ifindex) = (sender.vni, packet.ifindex());
    policy::check_multicast(vni, sender.flags)?;
    let position = if packet.mark() & 0xffff_0000 == MARK {
        packet.mark() & 0xffff
    } else {
        0
    };
    packet.set_mark(0);
    if position == 0 {
        ends::destination(cx, PARTY_MULTICAST, 0);
    } else {
        ends::clear(cx); // the first copy was counted
    }
    // A packet that has begun its way reaches all nodes.
    if !rate_limit::admits_multicast(cx, ifindex, 1) && position == 0 {
        return Err(DropReason::MulticastRate);
    }
    if position == 0 {
        if !policy::is_isolated(sender) {
            let copies = to_local(cx, packet, vni)?;
            rate_limit::admits_multicast(cx, ifindex, copies);
        }
        if sender.flags & HOST_ROUTED != 0
            && let Some(host) = maps::gateway_endpoint(cx)
        {
            packet.copy_to(host.ifindex)?;
        }
    }
    let dst = &cx.tuple.dst;
    let group = if is_for_all(dst) {
        Addr::BROADCAST
    } else {
        *dst
    };
    if maps::member(cx, vni, &group, position + 1).is_some() {
        packet.set_mark(MARK | (position + 1));
        let repeated = packet.repeat();
        packet.set_mark(0);
        repeated?;
    }
    let Some(node) = maps::member(cx, vni, &group, position) else {
        return Ok(Verdict::MulticastLocal);
    };
    // The kernel looks up no neighbour for a frame that is addressed to a group.
    packet.store(0, &[0_u8; 6])?;
    encap::to_node(cx, packet, vni, node, &mac::of_group(dst))?;
    Ok(Verdict::MulticastRemote)
}

/// Copies a frame of the host for a group to the local network whose gateway is its source. Returns
/// `false` if it is another frame.
#[inline(always)]
pub fn from_host(cx: &mut Context, packet: Packet) -> bool {
    // The lowest bit of the first byte marks a group (IEEE 802).
    packet.load::<[u8; 6]>(0).is_ok_and(|mac| mac[0] & 1 != 0)
        && maps::source(cx, packet.ifindex(), &cx.tuple.src)
            .is_some_and(|vni| to_local(cx, packet, vni).is_ok())
}

/// Sends a copy to each endpoint of a network on this node. Returns how many there are.
#[global(multicast_to_local)]
pub fn to_local(cx: &mut Context, packet: Packet, vni: u32) -> Result<u32, DropReason> {
    let header = EthHdr {
        dst: mac::of_group(&cx.tuple.dst),
        src: cx.src_mac,
        ether_type_be: ip::ether_type_be(cx.is_v6),
    };
    packet.store(0, &header)?;
    let end = (0..LOCAL_MEMBERS).find(|position| !copy_to_member(cx, packet, vni, *position));
    Ok(end.unwrap_or(LOCAL_MEMBERS))
}

/// Returns `false` at the end of the list.
#[global]
fn copy_to_member(cx: &mut Context, packet: Packet, vni: u32, position: u32) -> bool {
    cx.other.tuple.src = Addr::NONE;
    let Some(name) = maps::member(cx, vni, &cx.other.tuple.src, position) else {
        return false;
    };
    if let Some(member) = maps::endpoint(cx, vni, name)
        && member.is_local()
        && member.ifindex != packet.ifindex()
        && member.has(cx.is_v6)
        && !policy::is_restricted(member)
        && (member.flags & ENDPOINT_PROTECTED == 0
            || policy::check_incoming(cx, packet, member.ifindex).is_ok())
    {
        // The others still get theirs.
        let _no_memory = packet.copy_to(member.ifindex);
    }
    true
}
