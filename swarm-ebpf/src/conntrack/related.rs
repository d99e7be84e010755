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

use swarm_common::flow::FiveTuple;
use swarm_common::hdr::icmp;
use swarm_common::maps::FlowValue;
use swarm_common::verdict::DropReason;

use super::ct_scratch::scratch;
use super::table::Kind;
use super::{fragments, lookup, rewrite};
use crate::ip::{Family, Ip};
use crate::packet::{CsumChange, L3, Packet, Parsed};

/// Translates an ICMP error about a flow of this kind, or a later fragment. Returns `false` if the
/// flow is unknown.
#[inline(always)]
pub fn translate<K: Kind>(
    packet: Packet,
    parsed: &mut Parsed,
    vni: u32,
    direction: u8,
) -> Result<bool, DropReason> {
    match K::related(packet.skb(), vni, direction.into()) {
        UNKNOWN => return Ok(false),
        TRANSLATED => {}
        EXPIRED => return Err(DropReason::TtlExpired),
        _ => return Err(DropReason::Rewrite),
    }
    parsed.tuple.src = Ip::widen(Ip::load_addr(packet, L3 + Ip::SRC_OFFSET)?);
    parsed.tuple.dst = Ip::widen(Ip::load_addr(packet, L3 + Ip::DST_OFFSET)?);
    Ok(true)
}

const UNKNOWN: u32 = 0;
const TRANSLATED: u32 = 1;
const FAILED: u32 = 2;
const EXPIRED: u32 = 3;

/// The body of the global functions `*_follow`. It parses the packet again, because a global
/// function cannot take the parsed headers as an argument.
#[inline(always)]
pub fn find_and_rewrite<K: Kind>(packet: Packet, vni: u32, direction: u8) -> u32 {
    let (Ok(scratch), Ok(mut parsed)) = (scratch(), Ip::parse(packet)) else {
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
    let Some(quoted) = Ip::parse_quoted(packet, parsed) else {
        return UNKNOWN;
    };
    scratch.this.key = quoted.reversed().key(vni, direction);
    if !lookup::find::<K>(scratch) {
        return UNKNOWN;
    }
    if !rewrite::count_hop(packet, &scratch.this) {
        return EXPIRED;
    }
    code(rewrite_error(packet, parsed, &quoted, &scratch.this.value))
}

#[inline(always)]
fn code(rewritten: Result<(), DropReason>) -> u32 {
    match rewritten {
        Ok(()) => TRANSLATED,
        Err(_) => FAILED,
    }
}

/// The reason for dropping a packet of an unknown flow.
#[inline(always)]
pub fn drop_reason(parsed: &Parsed) -> DropReason {
    if parsed.fragment {
        DropReason::Fragment
    } else {
        DropReason::NoFlow
    }
}

#[inline(always)]
fn rewrite_error(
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
    Ip::rewrite_quoted_addr(packet, Ip::SRC_OFFSET, quoted.src, to.dst)?;
    Ip::rewrite_quoted_addr(packet, Ip::DST_OFFSET, quoted.dst, to.src)?;
    let ports = Ip::QUOTED + Ip::HEADER_LEN;
    if quoted.proto == Ip::ICMP {
        return rewrite_quoted_port(
            packet,
            ports + icmp::ID_OFFSET,
            quoted.sport_be,
            to.dport_be,
        );
    }
    rewrite_quoted_port(packet, ports, quoted.sport_be, to.dport_be)?;
    rewrite_quoted_port(packet, ports + 2, quoted.dport_be, to.sport_be)
}

/// Changes a port in the quoted transport header. The checksum of that header is not updated,
/// because receivers do not verify it and it is often truncated.
#[inline(always)]
fn rewrite_quoted_port(
    packet: Packet,
    offset: usize,
    from: u16,
    to: u16,
) -> Result<(), DropReason> {
    if from == to {
        return Ok(());
    }
    let change = CsumChange::word(false);
    packet.replace_l4(Ip::L4 + icmp::CSUM_OFFSET, from.into(), to.into(), change)?;
    packet.store(offset, &to)
}
