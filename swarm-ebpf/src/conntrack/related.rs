//! Translation of related packets, which do not contain the addresses and ports of their flow
//! themselves:
//!
//! - An ICMP error quotes the beginning of the packet that caused it, in the form in which the
//!   reporting host received it. The addresses of the error and the quoted packet are both
//!   translated back. Otherwise a task would never learn about closed ports or the path MTU, and
//!   traceroute would not work. The error takes the same path as a reply to the quoted packet, so
//!   the flow is looked up as for that reply.
//! - Only the first fragment of a packet contains ports. Its translation is stored for the later
//!   fragments.

use swarm_abi::hdr::{icmp, ipproto, ipv4};
use swarm_abi::maps::{FLOW_FORWARD, FlowValue, INGRESS_FORWARD_VNI, INGRESS_RETURN_VNI};
use swarm_abi::verdict::DropReason;

use super::Kind;
use super::{fragments, lookup, rewrite};
use crate::global::global;
use crate::ip::{self, Family, by_family};
use crate::packet::{Bytes, CsumChange, L3, Packet, Parsed};
use crate::scratch::Context;

/// Translates an ICMP error about a flow of this kind, or a later fragment. Returns `false` if the
/// flow is unknown, or changes the IP family.
#[global(translate_related)]
pub fn translate(
    cx: &mut Context,
    packet: Packet,
    kind: Kind,
    vni: u32,
    direction: u8,
) -> Result<bool, DropReason> {
    if cx.fragment {
        if !fragments::find_first(cx, kind, vni, direction) || cx.ct.this.changes_family() {
            return Ok(false);
        }
        rewrite::addresses(cx, packet)?;
        return Ok(true);
    }
    if !ip::parse_quoted(cx, packet) {
        return Ok(false);
    }
    if kind == Kind::Port && vni == INGRESS_RETURN_VNI {
        // A forwarded flow has the client's direction only, and translates nothing.
        (cx.other.tuple).write_key(&mut cx.ct.this.key, INGRESS_FORWARD_VNI, FLOW_FORWARD);
        return Ok(lookup::find(cx, kind) && cx.ct.this.value.is_forwarded());
    }
    cx.other
        .tuple
        .write_reversed_key(&mut cx.ct.this.key, vni, direction);
    if !lookup::find(cx, kind) || cx.ct.this.changes_family() {
        return Ok(false);
    }
    rewrite_quote(cx, packet, &cx.other, &cx.ct.this.value)?;
    // The error comes from the flow's other end, or from a router, whose address is not translated.
    if cx.tuple.src != cx.other.tuple.dst {
        crate::scratch::copy(&mut cx.ct.this.value.src, &cx.parsed.tuple.src);
    }
    rewrite::addresses(cx, packet)?;
    Ok(true)
}

/// The reason for dropping a packet of an unknown flow.
#[inline(always)]
pub fn drop_reason(cx: &Context) -> DropReason {
    if cx.fragment {
        DropReason::Fragment
    } else {
        DropReason::NoFlow
    }
}

#[global]
fn rewrite_quote(
    cx: &Context,
    packet: Packet,
    quoted: &Parsed,
    to: &FlowValue,
) -> Result<(), DropReason> {
    let from = &quoted.tuple;
    let inner = ip::quoted(cx, packet);
    let csum = cx.l4() + icmp::CSUM_OFFSET;
    let gain = ip::csum_gain(&from.src, &from.dst, &to.dst, &to.src);
    by_family!(cx.is_v6, F => F::store_addrs(inner, [&to.dst, &to.src]))?;
    if cx.is_v6 {
        packet.replace_l4(csum, 0, gain.into(), CsumChange::word(false))?;
    } else {
        // This makes up for the addresses in the checksum of the message, too.
        packet.add_to_l3(inner.1 + L3 + ipv4::CSUM_OFFSET, gain)?;
    }
    // The checksum of the quoted transport header is not updated, because receivers do not verify
    // it and it is often truncated.
    let ports = inner.1 + quoted.l4();
    let replace = |offset, from: u16, to: u16| {
        if from == to {
            return Ok(());
        }
        packet.replace_l4(csum, from.into(), to.into(), CsumChange::word(false))?;
        packet.store(ports + offset, &to)
    };
    if ipproto::is_icmp(from.proto) {
        return replace(icmp::ID_OFFSET, from.sport_be, to.dport_be);
    }
    replace(0, from.sport_be, to.dport_be)?;
    replace(2, from.dport_be, to.sport_be)
}
