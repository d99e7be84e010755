//! Translation of packets that do not contain the addresses and ports of their flow themselves:
//!
//! - An ICMP error quotes the beginning of the packet that caused it, in the form in which the reporting host received it. The addresses of
//!   the error and the quoted packet are both translated back. Otherwise a task would never learn about closed ports or the path MTU,
//!   and traceroute would not work. The error takes the same way as an answer to the quoted packet, so the flow is looked up as for that
//!   answer.
//! - Only the first fragment of a packet contains ports. Its translation is stored for the later fragments.

use aya_ebpf::bindings::__sk_buff;
use core::hint::black_box;
use swarm_common::Addr;
use swarm_common::flow::FiveTuple;
use swarm_common::hdr::{icmp, ipv4};
use swarm_common::maps::{
    EndpointKey, FLOW_FORWARD, FLOW_REPLY, FlowValue, INGRESS_FORWARD_VNI, INGRESS_RETURN_VNI,
    INGRESS_VNI, MASQUERADE_VNI,
};
use swarm_common::verdict::{DropReason, Verdict};

use crate::conntrack::{self, Kind, Nat, Port, Vip};
use crate::packet::parsed::{self, L3, L4, Parsed, QUOTED};
use crate::packet::{CsumChange, Packet};
use crate::{
    conntrack::{fragments, rewrite},
    forward::{deliver, fragment, path_mtu},
    maps,
    nat::{host_access, mesh},
};

/// Translates an ICMP error about a flow of this kind, or a later fragment. Returns `false` if the flow is unknown.
#[inline(always)]
pub fn translate<K: Kind>(
    packet: Packet,
    parsed: &mut Parsed,
    vni: u32,
    direction: u8,
) -> Result<bool, DropReason> {
    match K::follow(packet.skb(), vni, direction.into()) {
        UNKNOWN => return Ok(false),
        TRANSLATED => {}
        EXPIRED => return Err(DropReason::TtlExpired),
        _ => return Err(DropReason::Rewrite),
    }
    parsed.tuple.src = Addr::v4(packet.load(L3 + ipv4::SRC_OFFSET)?);
    parsed.tuple.dst = Addr::v4(packet.load(L3 + ipv4::DST_OFFSET)?);
    Ok(true)
}

const UNKNOWN: u32 = 0;
const TRANSLATED: u32 = 1;
const FAILED: u32 = 2;
const EXPIRED: u32 = 3;

/// The body of the global functions `*_follow`. It parses the packet again, because a global function cannot take the parsed headers as
/// an argument.
#[inline(always)]
pub fn find_and_rewrite<K: Kind>(packet: Packet, vni: u32, direction: u8) -> u32 {
    let (Ok(scratch), Ok(mut parsed)) = (conntrack::scratch(), parsed::ipv4(packet)) else {
        return UNKNOWN;
    };
    let parsed = &mut parsed;
    if parsed.fragment {
        scratch.this.key = parsed.fragment_key(vni);
        if !fragments::find_first(scratch, K::NUMBER, direction) {
            return UNKNOWN;
        }
        if !rewrite::count_hop(packet, &scratch.this) {
            return EXPIRED;
        }
        let to = &scratch.this.value;
        return code(rewrite::addresses(packet, parsed, to.src, to.dst));
    }
    let Some(quoted) = parsed::quoted(packet, parsed) else {
        return UNKNOWN;
    };
    scratch.this.key = quoted.reversed().key(vni, direction);
    if !conntrack::find::<K>(scratch) {
        return UNKNOWN;
    }
    if !rewrite::count_hop(packet, &scratch.this) {
        return EXPIRED;
    }
    code(change(packet, parsed, &quoted, &scratch.this.value))
}

#[inline(always)]
fn code(rewritten: Result<(), DropReason>) -> u32 {
    match rewritten {
        Ok(()) => TRANSLATED,
        Err(_) => FAILED,
    }
}

/// Whether a task may send this packet: no ICMP error, or one about a packet that the task has received. Anything else would end connections of
/// others. Errors are too short to come in fragments.
#[inline(always)]
pub fn is_own_error(packet: Packet, parsed: &Parsed) -> bool {
    !icmp::is_error(parsed.icmp_kind)
        || is_about_sender(packet.skb(), parsed.tuple.src.to_be32()) != 0
}

/// A global BPF function for the reason given at `conntrack::Kind`.
#[unsafe(no_mangle)]
#[inline(never)]
extern "C" fn is_about_sender(skb: *mut __sk_buff, sender_be: u32) -> u32 {
    let packet = Packet::new(black_box(skb));
    let Ok(parsed) = parsed::ipv4(packet) else {
        return 0;
    };
    let quoted = parsed::quoted(packet, &parsed);
    quoted
        .is_some_and(|quoted| quoted.dst.to_be32() == black_box(sender_be))
        .into()
}

/// The reason for dropping a packet of an unknown flow.
#[inline(always)]
fn unknown(parsed: &Parsed) -> DropReason {
    if parsed.fragment {
        DropReason::Fragment
    } else {
        DropReason::NoFlow
    }
}

#[inline(always)]
fn change(
    packet: Packet,
    parsed: &mut Parsed,
    quoted: &FiveTuple,
    to: &FlowValue,
) -> Result<(), DropReason> {
    // The error comes from the flow's other end, or from a router, whose address is not translated.
    let src = if parsed.tuple.src == quoted.dst {
        to.src
    } else {
        parsed.tuple.src
    };
    rewrite::addresses(packet, parsed, src, to.dst)?;
    quoted_address(packet, ipv4::SRC_OFFSET, quoted.src, to.dst)?;
    quoted_address(packet, ipv4::DST_OFFSET, quoted.dst, to.src)?;
    let ports = QUOTED + ipv4::LEN;
    if quoted.proto == ipv4::ICMP {
        return quoted_port(
            packet,
            ports + icmp::ID_OFFSET,
            quoted.sport_be,
            to.dport_be,
        );
    }
    quoted_port(packet, ports, quoted.sport_be, to.dport_be)?;
    quoted_port(packet, ports + 2, quoted.dport_be, to.sport_be)
}

/// Changes an address in the quoted IP header and updates that header's checksum. The two changes cancel each other out in the checksum of the
/// ICMP message.
#[inline(always)]
fn quoted_address(packet: Packet, offset: usize, from: Addr, to: Addr) -> Result<(), DropReason> {
    let (from, to) = (from.to_be32(), to.to_be32());
    if from == to {
        return Ok(());
    }
    packet.replace_l3(QUOTED + ipv4::CSUM_OFFSET, from, to, 4)?;
    packet.store(QUOTED + offset, &to.to_ne_bytes())
}

/// Changes a port in the quoted transport header. The checksum of that header is not updated, because receivers do not verify it and it is
/// often cut off.
#[inline(always)]
fn quoted_port(packet: Packet, offset: usize, from: u16, to: u16) -> Result<(), DropReason> {
    if from == to {
        return Ok(());
    }
    let change = CsumChange::word(false);
    packet.replace_l4(L4 + icmp::CSUM_OFFSET, from.into(), to.into(), change)?;
    packet.store(offset, &to)
}

/// Handles a packet from a client to a virtual address.
#[inline(always)]
pub fn to_backend(packet: Packet, parsed: &mut Parsed, vni: u32) -> Result<Verdict, DropReason> {
    if !translate::<Vip>(packet, parsed, vni, FLOW_FORWARD)? {
        return Err(unknown(parsed));
    }
    let addr = parsed.tuple.dst;
    let endpoint = maps::endpoint(&EndpointKey { vni, addr }).ok_or(DropReason::NoFlow)?;
    if endpoint.node.is_none() {
        deliver::local(packet, parsed, &endpoint)?;
        Ok(Verdict::VipLocal)
    } else {
        deliver::remote(packet, parsed, vni, endpoint.node, endpoint.mac)?;
        Ok(Verdict::VipRemote)
    }
}

/// Handles a packet from a task to the outside.
#[inline(always)]
pub fn outgoing(packet: Packet, parsed: &mut Parsed, vni: u32) -> Result<Verdict, DropReason> {
    if translate::<Port>(packet, parsed, vni, FLOW_REPLY)? {
        return mesh::to_client(packet, parsed, &conntrack::scratch()?.this.value);
    }
    if translate::<Nat>(packet, parsed, vni, FLOW_FORWARD)? {
        let value = &conntrack::scratch()?.this.value;
        if value.vni != MASQUERADE_VNI {
            let to = host_access::destination(value)?;
            return host_access::deliver(packet, parsed, value.vni, &to);
        }
        return deliver::out(packet, parsed, Verdict::MasqueradeOut);
    }
    masqueraded(packet, parsed, vni).unwrap_or_else(|| Err(unknown(parsed)))
}

/// Translates an ICMP error or a later fragment that belongs to the answers of a masqueraded flow, and delivers it to the task. Returns `None`
/// if the flow is unknown.
#[inline(always)]
pub fn masqueraded(
    packet: Packet,
    parsed: &mut Parsed,
    vni: u32,
) -> Option<Result<Verdict, DropReason>> {
    match translate::<Nat>(packet, parsed, vni, FLOW_REPLY) {
        Ok(false) => None,
        Ok(true) => Some(deliver::to_task(packet).map(|()| Verdict::MasqueradeIn)),
        Err(reason) => Some(Err(reason)),
    }
}

/// Handles a packet from the outside to an address of this node. Packets that belong to no translated flow are left to the node's stack.
#[inline(always)]
pub fn incoming(packet: Packet, parsed: &mut Parsed) -> Result<Verdict, DropReason> {
    if path_mtu::learn(packet, parsed) {
        return Ok(Verdict::Pass);
    }
    if let Some(outcome) = masqueraded(packet, parsed, MASQUERADE_VNI) {
        return outcome;
    }
    if !translate::<Port>(packet, parsed, INGRESS_FORWARD_VNI, FLOW_FORWARD)? {
        return Ok(Verdict::Pass);
    }
    let value = &conntrack::scratch()?.this.value;
    if value.vni == MASQUERADE_VNI {
        return Ok(Verdict::Pass); // of a connection that the node's own stack has
    }
    if value.vni == INGRESS_RETURN_VNI {
        let (node, mac) = (value.node, value.mac);
        if parsed.fragment && path_mtu::is_too_long(packet, parsed, INGRESS_VNI, node)? {
            fragment::first(packet, parsed, node)?;
        }
        deliver::remote(packet, parsed, INGRESS_FORWARD_VNI, node, mac)?;
        return Ok(Verdict::PublishedForward);
    }
    deliver::to_task(packet)?;
    Ok(Verdict::PublishedLocal)
}

/// Handles a packet from a client of a published port that another node has forwarded.
#[inline(always)]
pub fn forwarded(packet: Packet, parsed: &mut Parsed) -> Result<Verdict, DropReason> {
    if !translate::<Port>(packet, parsed, INGRESS_FORWARD_VNI, FLOW_FORWARD)? {
        return Err(unknown(parsed));
    }
    deliver::to_task(packet)?;
    Ok(Verdict::PublishedDeliver)
}

/// Whether a packet that another node has returned belongs to a flow that this node has forwarded there.
#[inline(always)]
pub fn is_of_forwarded(packet: Packet, parsed: &mut Parsed) -> Result<bool, DropReason> {
    translate::<Port>(packet, parsed, INGRESS_RETURN_VNI, FLOW_REPLY)
}
