//! The source port that an outbound flow gets before any of the SNAT range (`snat_ports`) is tried.
//!
//! - UDP keeps the task's own port where that is safe, because SIP, RTP and TURN announce it.
//! - Other flows get a port above the node's ephemeral range while one is free, because stateless
//!   firewalls admit replies only to ports from 32768 up.

use swarm_abi::config::FIRST_UNPRIVILEGED_PORT;
use swarm_abi::conntrack::port_reuse::Rank;
use swarm_abi::conntrack::timeout;
use swarm_abi::flow::FlowEntry;
use swarm_abi::hdr::ipproto;
use swarm_abi::maps::{FLOW_FORWARD, Flow, INGRESS_FORWARD_VNI, MASQUERADE_VNI, QuotaKey};
use swarm_abi::reserved_port::AZURE_RESERVED_PORT;

use super::snat_ports::{self, Pool};
use super::{Kind, collision, port_search, quota, table};
use crate::global::global;
use crate::packet::Packet;
use crate::scratch::Context;
use crate::shared::{Shared, load};
use crate::{config, maps};

/// How many high ports are tried for one flow.
const HIGH_ATTEMPTS: u64 = 12;
/// Seconds for which a server keeps a closed connection (`TCP_TIMEWAIT_LEN`, net/tcp.h).
const TIME_WAIT_S: u32 = 60;

/// Gives the new flow a preferred source port. Returns `false` if there is none.
#[global(prepare_snat)]
pub fn prepare(cx: &mut Context, packet: Packet) -> bool {
    let proto = cx.ct.this.key.proto;
    if ipproto::is_portless(proto) {
        return true;
    }
    let is_over_limit = proto == ipproto::TCP
        && !quota::charge(
            &cx.ct.this.key,
            QuotaKey::HALF_OPEN,
            0,
            snat_ports::half_open_limit(),
        );
    cx.ct.pool = if is_over_limit {
        Pool::HalfOpen
    } else {
        Pool::Normal
    };
    if is_over_limit || !leaves_swarm(cx) {
        return false;
    }
    (proto == ipproto::UDP && keep_source_port(cx, packet))
        || (config::prefers_high_ports()
            && (0..HIGH_ATTEMPTS).any(|attempt| try_high_port(cx, packet, attempt as u32)))
}

/// Whether the new flow leads out of the swarm. Another node drops datagrams that come from a node
/// and from a port that it publishes (`policy::check_client_source`), except from the SNAT range.
#[inline(always)]
fn leaves_swarm(cx: &Context) -> bool {
    cx.ct.this.value.vni == MASQUERADE_VNI && !maps::is_peer(cx, &cx.ct.this.key.dst)
}

#[global]
fn keep_source_port(cx: &mut Context, packet: Packet) -> bool {
    may_keep(cx, packet.ifindex(), &cx.ct.this)
        && !collision::is_host_port(cx, packet, false)
        && !has_client(cx)
        && free_reply_direction(cx)
}

/// Whether the task behind an interface may send from this UDP port of the node: the port is
/// published and leads to the same port of that task, or nothing else gets it by chance.
#[inline(always)]
fn may_keep(cx: &Context, ifindex: u32, FlowEntry { key, value }: &FlowEntry) -> bool {
    let port_be = key.sport_be;
    let port = maps::published_at(cx, &value.src, ipproto::UDP, port_be);
    let Some(port) = port.or_else(|| maps::published_port(cx, ipproto::UDP, port_be)) else {
        let kept = u32::from(FIRST_UNPRIVILEGED_PORT)..config::kept_ports_end();
        return kept.contains(&u16::from_be(port_be).into());
    };
    let task = maps::interface(cx, ifindex, !key.src.is_v4());
    port.target_port_be == port_be
        && task.is_some_and(|task| {
            port.service == task.ingress_ports || port.service == task.host_ports
        })
}

/// Whether the peer is a client of this published port, and another task serves it.
#[inline(always)]
fn has_client(cx: &mut Context) -> bool {
    cx.ct.write_reply_key();
    let key = &mut cx.ct.other.key;
    (key.vni, key.direction) = (INGRESS_FORWARD_VNI, FLOW_FORWARD);
    table::find(key, Kind::Port, &mut cx.ct.rival);
    (cx.ct.rival.flow()).is_some_and(|flow| {
        is_live(cx, flow)
            && (flow.is_forwarded()
                || maps::has_endpoint(cx, load!(flow.to.vni), &load!(flow.to.dst)))
    })
}

/// Returns `false` if another task gets the peer's datagrams to this port. The flow of a task that
/// is gone is removed, so that its successor gets the port at once.
#[inline(always)]
fn free_reply_direction(cx: &mut Context) -> bool {
    collision::rival(cx, Kind::Nat).is_none_or(|rival| {
        !is_live(cx, rival)
            || rival.has_key(&cx.ct.this.key)
            || (!maps::has_endpoint(cx, load!(rival.vni), &load!(rival.src))
                && table::remove(&mut cx.ct.rival))
    })
}

/// Whether a UDP flow has not timed out.
#[inline(always)]
fn is_live(cx: &Context, flow: &Shared<Flow>) -> bool {
    flow.is_established() || !timeout::is_stale(&flow.snapshot(), cx.now_s())
}

/// There are few high ports. One that the server may still have is left alone, so a high rate of
/// connections to one server spills over into the SNAT range and does not meet TIME_WAIT.
#[global]
fn try_high_port(cx: &mut Context, packet: Packet, attempt: u32) -> bool {
    let port_be = snat_ports::high(cx, attempt);
    if port_be == AZURE_RESERVED_PORT.to_be() {
        return false;
    }
    cx.ct.set_source_port(port_be);
    let is_used = Rank(port_search::rank(cx, Kind::Nat, 0)) < Rank::FREE
        || cx.ct.rival.flow().is_some_and(|rival| {
            load!(rival.proto) == ipproto::TCP
                && timeout::idle_s(load!(rival.seen_s), cx.now_s()) <= TIME_WAIT_S
        });
    let is_free = !is_used && !collision::is_host_port(cx, packet, true);
    if is_free && attempt != 0 && cx.ct.this.key.proto == ipproto::UDP {
        snat_ports::skip(cx, attempt);
    }
    is_free
}

/// Whether the flow in the scratch memory has kept its port, and a datagram from outside is no
/// longer for it: its task is gone, and the port may be published for a successor, or a process of
/// the node has bound the port since.
#[global]
pub fn is_kept_port_superseded(cx: &mut Context, packet: Packet) -> bool {
    let (key, value) = (&cx.ct.this.key, &cx.ct.this.value);
    if key.dport_be != value.dport_be {
        return false;
    }
    if !maps::has_endpoint(cx, value.vni, &value.dst) {
        return true;
    }
    cx.query
        .set([&key.src, &key.dst], (key.sport_be, key.dport_be))
        .is_received(packet.context(), ipproto::UDP)
}
