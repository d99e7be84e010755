//! The search for a new flow's source port. It remembers the best port so far, and takes that from its
//! flow when enough attempts have found no better one (`swarm_abi::conntrack::port_reuse`).

use swarm_abi::conntrack::port_reuse::{ATTEMPTS, Rank};
use swarm_abi::conntrack::table::{Way, tick};
use swarm_abi::conntrack::{tcp_state, timeout};
use swarm_abi::hdr::ipproto;

use super::snat_ports::{self, SEQUENTIAL_ATTEMPTS};
use super::{Kind, collision, quota, table};
use crate::global::global;
use crate::packet::Packet;
use crate::scratch::Context;
use crate::shared::load;

/// The attempts that may take a published port, because a published range may cover all SNAT ports.
const FIRST_FOR_PUBLISHED: u32 = 24;
/// Only the last attempts ask whose an established flow is, because that is a hash lookup.
const FIRST_FOR_HOARDED: u32 = ATTEMPTS - 32;
/// Seconds for which a closed outbound connection keeps its port while others are free, because the
/// server may repeat its FIN (`nf_conntrack_tcp_timeout_close`).
const CLOSED_S: u32 = 10;

/// Makes one attempt. Returns `true` if the flow in `this` now has a port whose reply key is free.
/// `has_port`: the first attempt is for the port that the flow has.
#[global]
pub fn try_port(
    cx: &mut Context,
    packet: Packet,
    kind: Kind,
    attempt: u32,
    has_port: bool,
) -> bool {
    let (is_snat, is_candidate) = (kind == Kind::Nat, attempt > 0 || !has_port);
    if is_candidate {
        if ipproto::is_portless(cx.ct.this.key.proto) {
            return false;
        }
        let port_be = snat_ports::candidate(cx, attempt, is_snat);
        cx.ct.set_source_port(port_be);
    }
    let rank = Rank(rank(cx, kind, attempt));
    if rank > cx.ct.best_rank && !(is_snat && is_candidate && is_reserved(cx, packet, attempt)) {
        (cx.ct.best_rank, cx.ct.best_port_be) = (rank, cx.ct.this.value.sport_be);
        cx.ct.best_rival = cx.ct.rival;
    }
    // A flood from outside must not make every packet's search long.
    let haste = if kind == Kind::Port { 4 } else { 1 };
    if !cx.ct.best_rank.suffices(attempt * haste) {
        return false;
    }
    cx.ct.best_rank = Rank::TAKEN;
    cx.ct.set_source_port(cx.ct.best_port_be);
    if is_snat && is_candidate && !snat_ports::may_be_allocated(cx.ct.best_port_be) {
        table::note_spill();
    }
    !cx.ct.best_rival.way.is_live() || table::remove(&mut cx.ct.best_rival)
}

#[inline(always)]
fn is_reserved(cx: &mut Context, packet: Packet, attempt: u32) -> bool {
    let spares_published =
        attempt < FIRST_FOR_PUBLISHED || !snat_ports::is_in_range(cx.ct.this.value.sport_be);
    collision::is_host_port(cx, packet, spares_published)
}

/// The [`Rank`] of the port in `this`. The flow that would have to go is in `rival` afterwards.
#[global(rank_port)]
pub fn rank(cx: &mut Context, kind: Kind, attempt: u32) -> u32 {
    let Some(rival) = collision::rival(cx, kind) else {
        return Rank::FREE.0;
    };
    let way = cx.ct.rival.way;
    if rival.has_key(&cx.ct.this.key) {
        if way.is_current() {
            cx.ct.rival.way = Way::FREE; // another CPU has just made this flow
        }
        return Rank::FREE.0;
    }
    if way.is_established() && kind == Kind::Nat && attempt >= FIRST_FOR_HOARDED {
        rival.write_key(&mut cx.ct.other.key);
        return if is_hoarded(cx) {
            Rank::HOARDED.0
        } else {
            Rank::TAKEN.0
        };
    }
    let rank = Rank::of(&rival.snapshot(), way, cx.now_s(), tick(cx.now_ns()));
    if rank < Rank::ANSWERED || !tcp_state::is_closed(load!(rival.state)) {
        return rank.0;
    }
    let is_fresh = timeout::idle_s(load!(rival.seen_s), cx.now_s()) < CLOSED_S;
    if kind == Kind::Nat && (is_fresh || rank < Rank::IDLE) {
        return Rank::ANSWERED.0 | way.age(tick(cx.now_ns())) as u32;
    }
    // A port whose turn it is has rested longest, and a client that uses its port again is done with it.
    if attempt < SEQUENTIAL_ATTEMPTS {
        return Rank::FREE.0;
    }
    rank.0
}

/// Whether the established flow with the key in `other` is UDP of another task that has most ports.
/// Such a flow outlasts its socket by minutes, so one task could keep all others from a server.
#[inline(always)]
fn is_hoarded(cx: &Context) -> bool {
    let (own, other) = (&cx.ct.this.key, &cx.ct.other.key);
    other.proto == ipproto::UDP
        && (other.vni != own.vni || other.src != own.src)
        && !quota::is_below(other, Kind::Nat as u32, 0, snat_ports::hoarding_limit())
}
