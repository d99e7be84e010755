//! Which end of a packet is the server, and which packets begin a connection.
//!
//! A translation knows the direction. Between endpoints, TCP keeps nothing for a connection: its
//! SYN+ACK makes the edge, and later segments find it by either port. The flows of other protocols
//! are in `edge_flows`. Without both, as after an upgrade, the listeners and the ports decide.

use aya_ebpf::btf_maps::Array;
use aya_ebpf::macros::btf_map;
use swarm_abi::config::FIRST_UNPRIVILEGED_PORT;
use swarm_abi::hdr::{icmp, ipproto, tcp};
use swarm_abi::maps::{ENDPOINT_HOST, EdgeCounts, EdgeFlow, EdgeKey};

use super::edges;
use crate::global::{Argument, global};
use crate::maps::{self, EDGE_FLOWS};
use crate::observe::edge_flows::{GOLDEN, flow, flow_key, hash, hashes};
use crate::observe::ends::Ends;
use crate::packet::Packet;
use crate::scratch::Context;
use crate::shared::{Shared, SharedMap, load};

/// The lowest source port that Linux gives to a connection by default.
const FIRST_EPHEMERAL_PORT: u16 = 32_768;

/// Slots for accepted connections (a power of two).
const SLOTS: usize = 16_384;

/// The clients and sequence numbers of the latest SYN+ACKs. All CPUs share it.
#[btf_map(name = "accepted")]
static ACCEPTED: Array<u64, SLOTS> = Array::new();

/// What is known about the direction of a packet.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Direction {
    Unknown,
    /// From the client.
    Request,
    /// From the server.
    Reply,
}

impl Argument for Direction {
    type Raw = u32;

    #[inline(always)]
    fn into_raw(self) -> u32 {
        self as u32
    }

    #[inline(always)]
    unsafe fn from_raw(raw: u32) -> Option<Self> {
        Some(match raw {
            0 => Self::Unknown,
            1 => Self::Request,
            _ => Self::Reply,
        })
    }
}

/// Keeps the ports of a first fragment, or gives them to a later one. A fragment that overtakes the
/// first has port 0.
#[global(share_fragment_ports)]
pub fn share_ports(cx: &mut Context) {
    let key = flow_key([
        hash(&cx.ends.tuple.src, cx.ends.source, cx.id_be),
        hash(
            &cx.ends.tuple.dst,
            cx.ends.destination,
            !u32::from(cx.ends.tuple.proto),
        ),
    ]);
    if !cx.is_later_fragment {
        let first = EdgeFlow {
            sport_be: cx.ends.tuple.sport_be,
            dport_be: cx.ends.tuple.dport_be,
            ..EdgeFlow::default()
        };
        // A full map evicts.
        let _full = maps::insert_lru(&EDGE_FLOWS, &key, &first, 0);
    } else if let Some(first) = flow(key) {
        (cx.ends.tuple.sport_be, cx.ends.tuple.dport_be) =
            (load!(first.sport_be), load!(first.dport_be));
    }
}

/// Writes the edge of a packet in one direction into its notes.
#[inline(always)]
pub fn set_edge(ends: &mut Ends, is_reply: bool) {
    let tuple = &ends.tuple;
    let (source, destination, port_be) = if is_reply {
        (ends.destination, ends.source, tuple.sport_be)
    } else {
        (ends.source, ends.destination, tuple.dport_be)
    };
    let is_icmp = ipproto::is_icmp(tuple.proto);
    ends.tally.is_reply = is_reply;
    ends.tally.edge = EdgeKey {
        source,
        destination,
        port_be: if is_icmp { 0 } else { port_be },
        proto: if is_icmp { ipproto::ICMP } else { tuple.proto },
        is_other_ports: 0,
    };
}

/// What a packet's own headers say.
#[inline(always)]
fn by_headers(cx: &Context) -> Direction {
    // Only the refusal of a SYN has no sequence number (RFC 9293 section 3.10.7.1).
    let is_refusal = cx.tcp_flags == tcp::RST | tcp::ACK && cx.seq == 0;
    if tcp::is_syn(cx.tcp_flags) || cx.icmp_kind == icmp::ECHO_REQUEST {
        Direction::Request
    } else if cx.tcp_flags & tcp::SYN != 0 || is_refusal || cx.icmp_kind == icmp::ECHO_REPLY {
        Direction::Reply
    } else {
        Direction::Unknown
    }
}

/// A scan may have left an edge to the client's port, so the likelier edge is looked up first.
#[inline(always)]
fn is_likely_reply(ends: &Ends) -> bool {
    u16::from_be(ends.tuple.sport_be) < u16::from_be(ends.tuple.dport_be)
}

/// Does what [`orient`] does for most packets, with one lookup. `None` unless that finds the edge.
#[inline(always)]
pub fn orient_at_once(
    cx: &mut Context,
    direction: Direction,
) -> Option<&'static Shared<EdgeCounts>> {
    let is_reply = match direction {
        Direction::Unknown if cx.tcp_flags & (tcp::ACK | tcp::RST) != tcp::ACK => return None,
        Direction::Unknown => cx.tcp_flags & tcp::SYN != 0 || is_likely_reply(&cx.ends),
        Direction::Request | Direction::Reply => direction == Direction::Reply,
    };
    set_edge(&mut cx.ends, is_reply);
    edges::find_of(&cx.ends.tally)
}

/// Writes the edge of a packet into its notes.
#[global(find_packet_edge)]
pub fn orient(cx: &mut Context, packet: Packet, direction: Direction, is_from_task: bool) {
    let direction = match direction {
        Direction::Unknown => by_headers(cx),
        Direction::Request | Direction::Reply => direction,
    };
    if direction != Direction::Unknown {
        return set_edge(&mut cx.ends, direction == Direction::Reply);
    }
    if cx.ends.tuple.proto != ipproto::TCP
        && let [src, dst] = hashes(&cx.ends)
        && let Some(flow) = flow(flow_key([src, dst]))
    {
        return set_edge(&mut cx.ends, load!(flow.client) != src);
    }
    let is_likely_reply = is_likely_reply(&cx.ends);
    for is_reply in [is_likely_reply, !is_likely_reply] {
        set_edge(&mut cx.ends, is_reply);
        if edges::exists(&cx.ends.tally) {
            return;
        }
    }
    let is_reply = cx.is_error() || seems_reply(cx, packet, is_from_task);
    set_edge(&mut cx.ends, is_reply);
}

/// Judges a packet of an unknown flow on an unknown edge.
#[global]
fn seems_reply(cx: &mut Context, packet: Packet, is_from_task: bool) -> bool {
    let tuple = &cx.ends.tuple;
    let is_tcp = tuple.proto == ipproto::TCP;
    let [sport, dport] = [tuple.sport_be, tuple.dport_be].map(u16::from_be);
    if is_from_task {
        if is_tcp && listens(cx, packet, packet.ifindex(), true) {
            return true;
        }
    } else if (is_tcp || sport >= FIRST_UNPRIVILEGED_PORT)
        && listens(cx, packet, cx.ends.receiver, false)
    {
        // The clients of a VIP on other nodes have ports below the ephemeral ones.
        return false;
    }
    let divides = |limit| sport < limit && limit <= dport;
    divides(FIRST_UNPRIVILEGED_PORT) || divides(FIRST_EPHEMERAL_PORT)
}

/// Whether a socket behind a veth has the port of one of the packet's ends, and is not connected.
#[global(has_unconnected_socket)]
fn listens(cx: &mut Context, packet: Packet, ifindex: u32, is_source: bool) -> bool {
    let (tuple, proto) = (&cx.ends.tuple, cx.ends.tuple.proto);
    let (addr, port_be) = if is_source {
        (&tuple.src, tuple.sport_be)
    } else {
        (&tuple.dst, tuple.dport_be)
    };
    let owner = maps::interface(cx, ifindex, !addr.is_v4()).filter(|_| ifindex != 0);
    let Some(owner) = owner else {
        return false;
    };
    let query = cx.query.set([addr, addr], (0, port_be));
    if owner.flags & ENDPOINT_HOST != 0 {
        return query.is_received(packet.context(), proto);
    }
    query.is_received_in(packet.context(), proto, owner.netns_id)
}

/// Whether a SYN+ACK is the first one of its connection. A repeated one acknowledges the
/// same number, also if it comes from another backend.
#[inline(always)]
pub fn accepts(cx: &Context) -> bool {
    let client = hash(
        &cx.ends.tuple.dst,
        cx.ends.destination,
        cx.ends.tuple.dport_be.into(),
    );
    let connection = u64::from(client) << 32 | u64::from(cx.acked);
    let index = connection.wrapping_mul(GOLDEN) >> (64 - SLOTS.ilog2());
    // Of two CPUs that write at once, one connection is remembered.
    (ACCEPTED.shared(index as u32)).is_some_and(|slot| slot.replace(connection) != connection)
}
