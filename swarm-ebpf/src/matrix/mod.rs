//! The traffic matrix: counts each packet for the edge from its client's party to its server's.
//!
//! | the two ends | the node that counts |
//! |---|---|
//! | two containers | that of each packet's sender; for the connection, that of the client |
//! | a container and the outside or a node | that of the container |
//! | a client on a node, and a published port that it reaches through the ingress network | that of the client |
//!
//! A drop counts where it happens. Nothing here changes a packet or its verdict.
//!
//! - `parties`: the ends that the slow path has not noted (`observe::ends`);
//! - `direction`: which of them is the server, and what begins a connection;
//! - `edges`: the maps and their limits.

mod direction;
mod edges;
mod parties;

use swarm_abi::hdr::{ipproto, tcp};
use swarm_abi::maps::{EdgeCounts, PARTY_OUTSIDE, is_container_party, is_node_party};
use swarm_abi::verdict::{DropReason, Program, Verdict};

use self::direction::Direction;
use crate::global::{Outcome, global};
use crate::observe::edge_flows;
use crate::observe::ends::{Ends, Tally};
use crate::packet::Packet;
use crate::scratch;
use crate::scratch::Context;
use crate::shared::{Shared, field};
use crate::socket::tcp::TcpSocket;

/// Counts a packet that the slow path has handled, and whose ends it has noted.
#[inline(always)]
pub fn count(cx: &mut Context, packet: Packet, program: Program, outcome: Outcome) {
    let is_from_task = program == Program::TaskIngress;
    match outcome {
        Ok(Verdict::Pass | Verdict::PublishedForward) => {}
        Ok(
            verdict @ (Verdict::Refused
            | Verdict::Unreachable
            | Verdict::PolicyReset
            | Verdict::NoFlowReset),
        ) => {
            count_drop(cx, packet, is_from_task, verdict, DropReason::NoBackend);
        }
        Ok(verdict) => count_sent(cx, packet, is_from_task, verdict),
        Err(reason) => count_drop(cx, packet, is_from_task, Verdict::Drop, reason),
    }
}

/// Counts a packet that has followed the flow cache.
#[inline(always)]
pub fn count_cached(packet: Packet, is_from_task: bool, tally: &Tally, payload: u32, flags: u8) {
    if payload == 0 && flags & (tcp::FIN | tcp::RST) == 0 {
        return;
    }
    // Only TCP has flags.
    let retransmissions = TcpSocket::of(packet, is_from_task && flags != 0).retransmissions;
    let is_reset = flags & tcp::RST != 0;
    if (payload | retransmissions != 0 || is_reset)
        && let Some(counts) = edges::counts(tally, payload)
    {
        add(counts, tally, payload, is_reset, retransmissions);
    }
}

/// Samples the round-trip time for a segment that renews its entry in the flow cache. `None` if the
/// entry's edge does not exist, which only the slow path makes.
#[inline(always)]
pub fn sample_cached(cx: &Context, packet: Packet, tally: &Tally) -> Option<()> {
    if tally.is_counted {
        let counts = edges::find_of(tally)?;
        if tally.is_timed && cx.tcp_flags & tcp::RST == 0 {
            edges::add_rtt(counts, TcpSocket::rtt_us(packet));
        }
    }
    Some(())
}

#[inline(always)]
fn add(
    counts: &Shared<EdgeCounts>,
    tally: &Tally,
    payload: u32,
    is_reset: bool,
    retransmissions: u32,
) {
    if tally.is_reply {
        field!(counts.received_bytes).add(u64::from(payload));
    } else {
        field!(counts.sent_bytes).add(u64::from(payload));
    }
    if is_reset {
        field!(counts.resets).add(1);
    }
    if retransmissions != 0 {
        field!(counts.retransmissions).add(u64::from(retransmissions));
    }
}

#[inline(always)]
fn has_container(ends: &Ends) -> bool {
    is_container_party(ends.source) || is_container_party(ends.destination)
}

/// What a verdict says about the direction of its packet. `None` if that has reached no other
/// party, or counts on another node.
#[inline(always)]
#[expect(clippy::wildcard_enum_match_arm, reason = "those of other paths")]
fn direction_of(verdict: Verdict, is_from_task: bool) -> Option<Direction> {
    match verdict {
        Verdict::DeliverLocal | Verdict::Encapsulate | Verdict::Routed => Some(Direction::Unknown),
        Verdict::VipLocal
        | Verdict::VipRemote
        | Verdict::OwnNode
        | Verdict::MasqueradeOut
        | Verdict::PublishedLocal
        | Verdict::PublishedDeliver => Some(Direction::Request),
        Verdict::VipReply | Verdict::MasqueradeIn => Some(Direction::Reply),
        Verdict::MulticastLocal | Verdict::MulticastRemote => {
            is_from_task.then_some(Direction::Request)
        }
        Verdict::PublishedReply | Verdict::PublishedReturn => {
            is_from_task.then_some(Direction::Reply)
        }
        _ => None,
    }
}

/// The packets of TCP and UDP take no further call where they can, because each costs as much as the
/// work that it does.
#[global(count_sent_for_edge)]
fn count_sent(cx: &mut Context, packet: Packet, is_from_task: bool, verdict: Verdict) {
    let Some((direction, is_counted)) = part_of_node(&cx.ends, is_from_task, verdict) else {
        return;
    };
    let (is_tcp, flags) = (cx.tuple.proto == ipproto::TCP, cx.tcp_flags);
    let may_begin = tcp::is_syn_ack(flags) || !(is_tcp || cx.is_related());
    if !is_counted && !may_begin {
        return;
    }
    let socket = TcpSocket::of(packet, is_from_task && is_tcp);
    // The reply to a SYN counts for the connection, and makes its edge.
    let is_bare_syn = tcp::is_syn(flags) && cx.ends.payload | socket.retransmissions == 0;
    if is_bare_syn && !cx.notes.may_be_learned {
        return;
    }
    let is_for_outside = cx.ends.destination == PARTY_OUTSIDE;
    if !set_ends(cx, direction != Direction::Unknown)
        || !parties::complete(cx, direction)
        || !has_container(&cx.ends)
    {
        return;
    }
    if is_bare_syn {
        direction::set_edge(&mut cx.ends, false);
        (cx.ends.tally.is_counted, cx.ends.tally.is_timed) = (true, is_from_task);
        return;
    }
    let known = direction::orient_at_once(cx, direction).or_else(|| {
        direction::orient(cx, packet, direction, is_from_task);
        None
    });
    let is_new = if is_tcp {
        // A SYN+ACK for a container counts where it is delivered.
        may_begin && (is_for_outside || cx.ends.receiver != 0) && direction::accepts(cx)
    } else {
        may_begin && edge_flows::note(cx)
    };
    if !is_counted && !is_tcp {
        return;
    }
    let is_reset = flags & tcp::RST != 0 || cx.is_error();
    let payload = cx.ends.payload * u32::from(is_counted);
    let is_answered = cx.ends.tally.is_reply && !is_reset;
    let counts = known.or_else(|| edges::open(&mut cx.ends.tally, is_answered, payload));
    // A server's measurements include the delayed acknowledgements of its client.
    cx.ends.tally.is_timed = is_from_task && (is_for_outside || !cx.ends.tally.is_reply);
    cx.ends.tally.is_counted = is_counted;
    if let Some(counts) = counts {
        field!(counts.connections).add(u64::from(is_new));
        add(
            counts,
            &cx.ends.tally,
            payload,
            is_reset,
            socket.retransmissions,
        );
        if cx.ends.tally.is_timed && !tcp::is_syn_or_rst(flags) {
            edges::add_rtt(counts, socket.rtt_us);
        }
    }
}

/// The direction of a packet, and whether this node counts it. If not, it may begin a connection
/// here. `None` if this node has no part in its edge.
#[inline(always)]
fn part_of_node(ends: &Ends, is_from_task: bool, verdict: Verdict) -> Option<(Direction, bool)> {
    let direction = direction_of(verdict, is_from_task)?;
    // A node counts what passes its own address on the ingress network, because only it knows for
    // whom it has translated that.
    if is_from_task {
        let is_encapsulated = ends.receiver == 0 && direction == Direction::Unknown;
        return (!is_encapsulated || !is_node_party(ends.destination)).then_some((direction, true));
    }
    if is_node_party(ends.source) {
        return None;
    }
    if is_node_party(ends.destination) || verdict == Verdict::MasqueradeIn {
        return Some((Direction::Reply, true));
    }
    Some((direction, ends.source == PARTY_OUTSIDE))
}

/// Leaves in the notes each end as it sees itself: the source before any translation, and the
/// destination after it. Returns `false` for an ICMP error that is not counted.
#[inline(always)]
fn set_ends(cx: &mut Context, is_translated: bool) -> bool {
    scratch::copy(&mut cx.ends.tuple.dst, &cx.parsed.tuple.dst);
    if cx.is_error() {
        set_ends_of_error(cx, is_translated);
        return cx.is_unreachable;
    }
    cx.ends.tuple.dport_be = cx.tuple.dport_be;
    if cx.fragment {
        direction::share_ports(cx);
    }
    true
}

/// Gives an ICMP error the ends of the flow that it is about. Its sender may be a router on the way.
#[global]
fn set_ends_of_error(cx: &mut Context, is_translated: bool) {
    cx.ends.payload = 0;
    if is_translated {
        let (tuple, flow) = (&mut cx.ends.tuple, &cx.ct.this);
        scratch::copy(&mut tuple.src, &flow.key.src);
        (tuple.proto, tuple.sport_be) = (flow.key.proto, flow.key.sport_be);
        tuple.dport_be = flow.value.dport_be;
    }
}

/// `verdict`: whether the sender has got a reply instead. The notes have the reason then.
#[global(count_drop_for_edge)]
fn count_drop(
    cx: &mut Context,
    packet: Packet,
    is_from_task: bool,
    verdict: Verdict,
    reason: DropReason,
) {
    if cx.is_error() {
        return;
    }
    // A translation counts only if it has led to an endpoint.
    if cx.ends.destination != PARTY_OUTSIDE {
        set_ends(cx, false);
    }
    let direction = if cx.ends.source == PARTY_OUTSIDE {
        Direction::Request
    } else {
        Direction::Unknown
    };
    let is_counted = parties::complete_dropped(cx, packet, is_from_task);
    if !has_container(&cx.ends) {
        return;
    }
    direction::orient(cx, packet, direction, is_from_task);
    let Some(counts) = edges::open(&mut cx.ends.tally, false, cx.ends.payload) else {
        return;
    };
    // The reset for a packet that was being delivered passes the receiver's veth, and counts there.
    let has_reset = verdict != Verdict::Drop && cx.ends.receiver == 0;
    field!(counts.resets).add(u64::from(has_reset && is_counted));
    let socket = TcpSocket::of(packet, is_from_task && cx.tuple.proto == ipproto::TCP);
    field!(counts.retransmissions).add(u64::from(socket.retransmissions));
    edges::add_drop(
        &cx.ends.tally,
        cx.ends.rejected.unwrap_or(reason),
        cx.ends.payload,
    );
}
