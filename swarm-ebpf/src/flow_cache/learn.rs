//! Makes an entry from a packet that the slow path has sent.

use swarm_abi::flow::FlowEntry;
use swarm_abi::hdr::{ipproto, tcp};
use swarm_abi::maps::VipClient;
use swarm_abi::verdict::{Program, Verdict};
use swarm_abi::{csum, mac};

use super::entry::{self, Entry, Tracking};
use super::renew;
use crate::conntrack::rewrite;
use crate::forward::encap::{self, Headers};
use crate::forward::flow_notes::Egress;
use crate::global::{Outcome, global};
use crate::ip::{self, Family, by_family};
use crate::packet::{Bytes, L3, Packet};
use crate::scratch::{self, Ask, Context};
use crate::{config, maps, matrix};

/// Counts a packet of the slow path in the traffic matrix, and caches what has become of it if the
/// next ones of its flow can follow it.
#[inline(always)]
pub fn finish(cx: &mut Context, packet: Packet, program: Program, outcome: Outcome) {
    if !cx.ends.is_noted {
        return;
    }
    // The key comes from the notes of the ends, which counting changes.
    let is_learned = cx.notes.may_be_learned
        && cx.notes.egress.get() != Egress::Other
        // A reset passes every policy, and other segments must not follow it.
        && cx.tcp_flags & tcp::RST == 0
        // The key does not say that a packet has come through IPsec. A veth clears that.
        && (program == Program::TaskIngress || !packet.is_decrypted())
        && outcome.is_ok_and(|verdict| insert(cx, packet, verdict).is_some());
    cx.notes.may_be_learned = is_learned;
    matrix::count(cx, packet, program, outcome);
    if is_learned && let Some(mut entry) = entry::at(cx.notes.index) {
        scratch::copy(&mut entry.tally, &cx.ends.tally);
    }
}

#[global(learn_flow)]
fn insert(cx: &Context, packet: Packet, verdict: Verdict) -> Option<()> {
    let tracking = tracking(cx, verdict)?;
    // A probe's result arrives from one node and leaves for another.
    if cx.notes.is_encapsulated && cx.notes.egress.get() == Egress::Node {
        return None;
    }
    // The ingress node forwards the replies of a remote backend as they are.
    let is_returned = verdict == Verdict::PublishedReply && cx.notes.is_encapsulated;
    let is_translated = tracking != Tracking::None && !is_returned;
    if (tracking != Tracking::None && cx.ct.found.flow()?.is_forwarded() != is_returned)
        || (is_translated && cx.ct.this.changes_family())
    {
        return None;
    }
    let entry = &mut *entry::at(cx.notes.index)?;
    // A SYN replaces only the entry of the last connection with its ports.
    let (old, new) = (&entry.tuple, &cx.ends.tuple);
    if cx.tcp_flags & tcp::SYN != 0
        && !entry.is_free(cx)
        && (old.sport_be, old.dport_be) != (new.sport_be, new.dport_be)
    {
        return None;
    }
    entry.egress = Egress::Other; // until the entry is complete
    scratch::copy(&mut entry.tuple, &cx.ends.tuple);
    entry.is_v6 = cx.is_v6;
    if cx.notes.is_encapsulated {
        scratch::copy(&mut entry.outer, &cx.notes.outer);
    }
    (entry.stamp, entry.ifindex, entry.is_encapsulated) =
        (cx.stamp(), packet.ifindex(), cx.notes.is_encapsulated);
    (entry.is_closing, entry.was_used, entry.may_have_moved) = (false, false, false);
    (entry.verdict, entry.tracking, entry.table_stamp) = (verdict, tracking, cx.table_stamp());
    (entry.receiver, entry.backend) = (cx.notes.ifindex.get(), cx.notes.backend);
    (entry.slot, entry.serial) = (cx.ct.found.slot, cx.ct.found.serial);
    entry.is_opening = cx.tcp_flags & tcp::SYN != 0;
    (entry.is_translated, entry.hops) = (is_translated, 0);
    if tracking == Tracking::None {
        entry.known_vip_use = entry.vip_use(cx.notes.egress.get());
    } else if is_translated {
        set_translation(entry, &cx.ct.this);
    }
    set_egress(cx, packet, entry, cx.notes.egress.get())
}

/// `None` if the flow is not cached.
#[inline(always)]
#[expect(clippy::wildcard_enum_match_arm, reason = "new paths are not cached")]
fn tracking(cx: &Context, verdict: Verdict) -> Option<Tracking> {
    let notes = &cx.notes;
    let is_tcp = cx.tuple.proto == ipproto::TCP;
    let (is_cached, tracking) = match verdict {
        Verdict::Encapsulate => (notes.is_untracked, Tracking::None),
        Verdict::DeliverLocal => (
            notes.is_untracked && maps::vip_use(notes.ifindex.get()) & VipClient::TRANSLATES == 0,
            Tracking::None,
        ),
        // Each datagram may leave a draining backend.
        Verdict::VipLocal | Verdict::VipRemote => (is_tcp && notes.is_untracked, Tracking::Forward),
        Verdict::VipReply => (is_tcp && notes.is_untracked, Tracking::Reply),
        Verdict::PublishedLocal => (true, Tracking::Client),
        // Another task than the one that the ingress node names is a matter of the flow's state.
        Verdict::PublishedDeliver => (notes.is_untracked, Tracking::Client),
        Verdict::PublishedReply | Verdict::PublishedReturn => (true, Tracking::Reply),
        // Each datagram follows changes of routes, and sockets of the host.
        Verdict::MasqueradeOut => (is_tcp, Tracking::Forward),
        Verdict::MasqueradeIn => (is_tcp, Tracking::Reply),
        _ => return None,
    };
    is_cached.then_some(tracking)
}

#[inline(always)]
fn set_translation(entry: &mut Entry, flow: &FlowEntry) {
    let FlowEntry { key, value } = flow;
    scratch::copy(&mut entry.to[0], &value.src);
    scratch::copy(&mut entry.to[1], &value.dst);
    entry.to_ports_be = ip::word(value.sport_be, value.dport_be);
    entry.may_have_moved = entry.tracking == Tracking::Client
        && !entry.is_encapsulated
        && key.dst != config::node_addr();
    entry.hops = rewrite::hops(flow);
    entry.csum_diffs = [
        ip::csum_gain(&key.src, &key.dst, &value.src, &value.dst),
        csum::diff(ip::word(key.sport_be, key.dport_be), entry.to_ports_be),
    ];
}

#[inline(always)]
fn set_egress(cx: &Context, packet: Packet, entry: &mut Entry, egress: Egress) -> Option<()> {
    match egress {
        Egress::Task => {
            packet.read_words(0, &mut entry.headers[..3]).ok()?;
            entry.egress = egress;
            return Some(());
        }
        Egress::Node => by_family!(config::is_underlay_v6(), U => {
            packet.read_words(0, &mut entry.headers[..(L3 + U::ENCAP_LEN) / 4]).ok()?;
            U::load_addr(packet, U::DST_OFFSET, &mut entry.outer.node).ok()?;
            entry.outer.vni = encap::vni_of(packet).ok()?;
            if tcp::is_syn(cx.tcp_flags) && cx.search.ask != Ask::Nothing {
                name_backend::<U>(&mut entry.headers, cx.search.backend_be);
            }
            renew::route_to_node(cx, packet, entry)?;
        }),
        Egress::Outside | Egress::Other => scratch::copy(&mut entry.route, &cx.egress),
    }
    (entry.route.is_ipsec == 0).then(|| entry.egress = egress)
}

/// Replaces the request in the inner destination of a SYN (`failover::ask`) by the backend's address.
#[inline(always)]
fn name_backend<U: Family>(headers: &mut Headers, backend_be: u32) {
    const { assert!(U::ENCAP_LEN % 4 == 2) }
    let at = U::ENCAP_LEN / 4;
    let ([a, b, ..], [c, d, ..]) = (headers[at].to_ne_bytes(), mac::of([0; 4]));
    (headers[at], headers[at + 1]) = (u32::from_ne_bytes([a, b, c, d]), backend_be);
}
