//! Finds a backend that takes a SYN.
//!
//! A task of this node is asked at once, by a lookup of its listener. For a task of another node
//! the SYN itself asks, in its inner MAC address, and comes back if there is no listener
//! (`nat::handoff`). A SYN that its client retransmits leaves its backend, too. The next backend is
//! the best one in the following slots of the Maglev table.
//!
//! If no backend takes the SYN, the hash's own gets it anyway, and its kernel refuses it.

use swarm_abi::ejection::Rank;
use swarm_abi::hdr::{ipproto, tcp};
use swarm_abi::lb::maglev_slot;
use swarm_abi::mac::{self, Handoff, HandoffStep};
use swarm_abi::maps::{INGRESS_FORWARD_VNI, INGRESS_VNI, MAGLEV_SIZE, NET_ADMIN, fallback_table};
use swarm_abi::verdict::DropReason;

use super::search::{Ask, Origin, Search};
use super::{ejections, maglev};
use crate::global::global;
use crate::ip;
use crate::maps::{self, Endpoint};
use crate::observe::explain::Reason;
use crate::packet::Packet;
use crate::scratch::Context;
use crate::shared::field;

/// How many slots are searched. With nine of ten backends down, one SYN in 850 finds none.
const SLOTS: u64 = 64;

/// The longest SYN that serves as a check. It fits every path, so its length cannot make it lost.
const LONGEST_CHECK: u16 = 512;

/// Whether a packet gets another backend if its own does not take it.
#[inline(always)]
pub fn applies(tcp_flags: u8, backend_count: u32) -> bool {
    tcp::is_syn(tcp_flags) && backend_count > 1
}

/// Whether the SYN of the known flow in the scratch memory is placed anew. Notes why.
#[inline(always)]
pub fn reconsiders(cx: &mut Context, task: &Endpoint, backend_count: u32) -> bool {
    let is_reconsidered = (cx.ct.is_unanswered || cx.ct.may_be_new) && backend_count > 1;
    if is_reconsidered {
        let vni = if cx.ct.this.value.is_forwarded() {
            INGRESS_VNI
        } else {
            cx.ct.this.value.vni
        };
        if cx.ct.is_unanswered {
            cx.search.after_silence(vni, task.name_be());
        } else {
            cx.search.prefer(vni, task.name_be());
        }
    }
    is_reconsidered
}

/// The backend for the current packet, whose [`Search`] was prepared. That has its network and its
/// IPv4 address afterwards.
#[inline(always)]
pub fn choose(
    cx: &mut Context,
    packet: Packet,
    tcp_flags: u8,
) -> Result<&'static Endpoint, DropReason> {
    place(cx, packet, tcp_flags)?;
    maps::endpoint_v4(cx, cx.search.vni, cx.search.backend_be).ok_or(DropReason::NoBackend)
}

#[global(place_flow)]
fn place(cx: &mut Context, packet: Packet, tcp_flags: u8) -> Result<(), DropReason> {
    if !applies(tcp_flags, cx.search.backend_count) {
        (cx.search.is_last, cx.search.has_marks) = (true, false);
        cx.search.ask = Ask::Nothing;
    } else if cx.search.origin == Origin::Unanswered {
        leave(&mut cx.search);
    } else {
        ejections::begin(&mut cx.search);
    }
    if cx.search.origin == Origin::Chosen && offer(cx, packet) {
        return Ok(());
    }
    for _ in 0..=u64::from(Handoff::MAX_HOPS) {
        pick(&mut cx.search)?;
        if offer(cx, packet) {
            return Ok(());
        }
        if cx.search.is_last {
            break;
        }
    }
    Err(DropReason::NoBackend)
}

/// Marks the backend that has not replied, and decides whether it gets the SYN once more.
#[inline(always)]
fn leave(search: &mut Search) {
    Reason::Unanswered.note();
    ejections::mark(search, false);
    if search.is_sticky && !ejections::has_failed(search) {
        search.origin = Origin::Chosen;
    } else {
        (search.left_be, search.hops) = (search.backend_be, 1);
    }
}

/// Writes the backend to ask next into a search, which [`ejections::begin`] has prepared.
#[global(pick_backend)]
pub fn pick(search: &mut Search) -> Result<(), DropReason> {
    if search.backend_count == 0 {
        Reason::NoBackend.note();
        return Err(DropReason::NoBackend);
    }
    if search.hops >= Handoff::MAX_HOPS {
        ejections::close(search, true);
        (search.is_last, search.has_marks) = (true, false);
    }
    search.rank = u32::MAX;
    // Linux 6.1 follows a counter on the stack only if it has 64 bits.
    for step in 0..SLOTS {
        if consider(search, step as u32)? {
            break;
        }
    }
    if search.hops != 0 && search.rank >= Rank::Refused as u32 {
        ejections::close(search, false);
        search.is_last = true;
    }
    Ok(())
}

/// Takes the backend so many slots after the hash's, if it is the best so far. Returns whether none
/// can be better.
#[global(consider_backend)]
fn consider(search: &mut Search, step: u32) -> Result<bool, DropReason> {
    let slot = (maglev_slot(search.hash) as usize + step as usize) % MAGLEV_SIZE;
    let table = if search.has_fallback && u64::from(step) >= SLOTS / 2 {
        fallback_table(search.key.service)
    } else {
        search.key.service
    };
    let found = maglev::backend_in(search.side, table, slot);
    let backend = found.ok_or(DropReason::NoBackend)?.1;
    let rank = if search.has_marks {
        ejections::rank(search, ip::name(&backend.addr))
    } else {
        Rank::Free as u32
    };
    if rank < search.rank {
        (search.rank, search.vni, search.backend_be) = (rank, backend.vni, ip::name(&backend.addr));
    }
    Ok(rank == Rank::Free as u32)
}

/// Looks up the backend of the current search. Returns whether the packet goes there.
#[global(offer_to_backend)]
fn offer(cx: &mut Context, packet: Packet) -> bool {
    match maps::endpoint_v4(cx, cx.search.vni, cx.search.backend_be) {
        found if cx.search.is_last => return found.is_some(),
        Some(task) if !task.is_local() => {
            // A listener there also shows that the port is not closed everywhere.
            let is_check =
                cx.search.hops != 0 || cx.search.has_marks && ejections::is_marked(&cx.search);
            cx.search.ask = if is_check { Ask::Check } else { Ask::Offer };
            return true;
        }
        Some(task) => {
            let port_be = maps::target_of(cx, task, cx.tuple.dport_be, cx.search.key.port_be);
            let is_v6 = cx.search.key.is_v6 != 0;
            if listens(cx, packet, task, port_be, is_v6, cx.search.may_translate) {
                if cx.search.has_marks {
                    ejections::listens(&cx.search);
                }
                return true;
            }
        }
        None => {}
    }
    Reason::NoListener.note_with(u16::from_be(cx.search.key.port_be).into(), 0);
    ejections::mark(&mut cx.search, true);
    cx.search.hops += 1;
    false
}

/// Whether a task of this node would accept a SYN of this family, or of the other one that a
/// published port translates it to.
#[inline(always)]
pub fn listens(
    cx: &mut Context,
    packet: Packet,
    task: &Endpoint,
    port_be: u16,
    is_v6: bool,
    may_translate: bool,
) -> bool {
    let (tries_v4, tries_v6) = if may_translate {
        (true, is_v6 || !task.has(false))
    } else {
        (!is_v6, is_v6)
    };
    (tries_v4 && has_listener(cx, packet, task, port_be, false))
        || (tries_v6 && has_listener(cx, packet, task, port_be, true))
}

/// A task whose sockets cannot be looked up counts as listening. So does one that may have NAT of its
/// own, and needs no listener on the port, and one with a listener that a lookup would miss.
#[global]
pub fn has_listener(
    cx: &mut Context,
    packet: Packet,
    task: &Endpoint,
    port_be: u16,
    is_v6: bool,
) -> bool {
    if !task.has(is_v6) {
        return false;
    }
    let own = maps::interface(cx, task.ifindex, is_v6)
        .filter(|own| own.netns_id.cast_signed() >= 0 && own.flags & NET_ADMIN == 0);
    let Some(own) = own.filter(|own| !has_bound_listener(own.netns_cookie)) else {
        return true;
    };
    // Without a source port only a listener is found.
    let query = cx.query.set([&own.addr, &own.addr], (0, port_be));
    query.is_received_in(packet.context(), ipproto::TCP, own.netns_id)
}

/// See [`swarm_abi::maps::Hints::bound_listeners`].
#[inline(always)]
fn has_bound_listener(cookie: u32) -> bool {
    let slot = cookie as usize;
    cookie != 0
        && maps::hints().is_some_and(|hints| field!(hints.bound_listeners).at(slot).get() == cookie)
}

/// Writes what the current packet asks of the backend's node into its inner MAC address. It is about
/// to leave, so whatever its client has put into it has passed this node's checks.
#[inline(always)]
pub fn ask(cx: &Context, vni: u32, inner_dst: &mut [u8; 6]) {
    if cx.search.ask != Ask::Nothing && may_ask(cx) {
        write_handoff(cx, vni, inner_dst);
    }
}

/// Whether a packet can carry a [`Handoff`]: a whole SYN, or a datagram with its ports.
#[inline(always)]
pub fn may_ask(cx: &Context) -> bool {
    (tcp::is_syn(cx.tcp_flags) && !cx.fragment)
        || (cx.tuple.proto == ipproto::UDP && !cx.is_later_fragment)
}

#[global(ask_backend_node)]
fn write_handoff(cx: &Context, vni: u32, inner_dst: &mut [u8; 6]) {
    let is_check = cx.search.ask == Ask::Check && (1..=LONGEST_CHECK).contains(&cx.ip_len);
    let handoff = Handoff {
        step: if is_check {
            HandoffStep::Check
        } else {
            HandoffStep::Offer
        },
        hops: cx.search.hops,
        dsr: inner_dst[0] & mac::DSR,
        subject: if vni == INGRESS_FORWARD_VNI {
            cx.search.backend_be
        } else {
            cx.search.key.service
        },
    };
    *inner_dst = handoff.mac();
    if is_check {
        ejections::checked(&cx.search);
    }
}
