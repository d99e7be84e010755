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
use super::ct_scratch::scratch;
use super::{fragments, lookup, rewrite};
use crate::global::global;
use crate::ip::{self, Family, by_family};
use crate::packet::{Bytes, CsumChange, L3, Packet, Parsed};
use crate::scratch::Context;

/// Translates an ICMP error about a flow of this kind, or a later fragment. Returns `false` if the
/// flow is unknown, or changes the IP family.
#[global(translate_related)]
pub fn translate(
    cx: Context,
    packet: Packet,
    kind: Kind,
    vni: u32,
    direction: u8,
) -> Result<bool, DropReason> {
    let scratch = scratch(cx);
    if cx.fragment {
        if !fragments::find_first(cx, kind, vni, direction) || scratch.this.changes_family() {
            return Ok(false);
        }
        let to = &scratch.this.value;
        rewrite::addresses(cx, packet, &to.src, &to.dst, rewrite::hops(&scratch.this))?;
        return Ok(true);
    }
    let Some(quoted) = ip::parse_quoted(cx, packet) else {
        return Ok(false);
    };
    if kind == Kind::Port && vni == INGRESS_RETURN_VNI {
        // A forwarded flow has the client's direction only, and translates nothing.
        (quoted.tuple).write_key(&mut scratch.this.key, INGRESS_FORWARD_VNI, FLOW_FORWARD);
        return Ok(lookup::find(cx, kind) && scratch.this.value.is_forwarded());
    }
    quoted
        .tuple
        .write_reversed_key(&mut scratch.this.key, vni, direction);
    if !lookup::find(cx, kind) || scratch.this.changes_family() {
        return Ok(false);
    }
    rewrite_quote(cx, packet, quoted, &scratch.this.value)?;
    // The error comes from the flow's other end, or from a router, whose address is not translated.
    if cx.tuple.src != quoted.tuple.dst {
        crate::scratch::copy(&mut scratch.this.value.src, &cx.tuple.src);
    }
    let to = &scratch.this.value;
    rewrite::addresses(cx, packet, &to.src, &to.dst, rewrite::hops(&scratch.this))?;
    Ok(true)
}

/// The reason for dropping a packet of an unknown flow.
#[inline(always)]
pub fn drop_reason(cx: Context) -> DropReason {
    if cx.fragment {
        DropReason::Fragment
    } else {
        DropReason::NoFlow
    }
}

#[global]
fn rewrite_quote(
    cx: Context,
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
