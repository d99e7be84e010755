//! Makes an entry from a packet that the slow path has sent.

use aya_ebpf::bindings::__sk_buff;
use core::hint::black_box;
use core::ptr;
use swarm_common::csum;
use swarm_common::flow::FlowEntry;
use swarm_common::hdr::{ENCAP_LEN, ipproto};
use swarm_common::maps::{INGRESS_RETURN_VNI, is_outside};
use swarm_common::verdict::{DropReason, Verdict};

use super::entry::{self, Entry, Key, Tracking, Translation};
use crate::forward::flow_notes::{self, Egress, Notes};
use crate::ip::{Family, Ip, Underlay};
use crate::packet::{L3, Packet};
use crate::{config, conntrack, maps, route};

/// Caches what has become of the current packet, if the next ones of its flow can follow it.
#[inline(always)]
pub fn learn(packet: Packet, outcome: Result<Verdict, DropReason>) {
    if let Ok(verdict) = outcome {
        black_box(learn_flow(packet.skb(), verdict.index()));
    }
}

/// A global BPF function for the reason given at `conntrack::Kind`.
#[unsafe(no_mangle)]
#[inline(never)]
extern "C" fn learn_flow(skb: *mut __sk_buff, verdict: u32) -> u32 {
    let learned = insert(Packet::new(black_box(skb)), black_box(verdict));
    learned.is_some().into()
}

#[inline(always)]
fn insert(packet: Packet, verdict: u32) -> Option<()> {
    let arrived = entry::arrived().filter(|arrived| arrived.may_be_learned)?;
    let notes = flow_notes::get().filter(|notes| notes.egress != Egress::Other)?;
    let (key, flow) = (&arrived.key, &conntrack::scratch().ok()?.this);
    let verdict = Verdict::from_index(verdict)?;
    let tracking = tracking(verdict, key, notes, flow)?;
    // A probe's result arrives from one node and leaves for another.
    if key.is_encapsulated && notes.egress == Egress::Node {
        return None;
    }
    let entry = entry::at(key.index())?;
    entry.egress = Egress::Other; // until the entry is complete
    // SAFETY: plain data in two maps. An assignment would call a function that allows for overlaps.
    unsafe { ptr::copy_nonoverlapping(key, &raw mut entry.key, 1) };
    (entry.stamp, entry.is_closing) = (arrived.stamp, false);
    (entry.verdict, entry.tracking) = (verdict, tracking);
    (entry.ifindex, entry.backend) = (notes.ifindex, notes.backend);
    (entry.is_translated, entry.hops) = (false, 0);
    if tracking != Tracking::None {
        set_flow(entry, flow);
    }
    set_egress(packet, entry, notes.egress)
}

/// `None` if the flow is not cached.
#[inline(always)]
#[expect(clippy::wildcard_enum_match_arm, reason = "new paths are not cached")]
fn tracking(verdict: Verdict, key: &Key, notes: &Notes, flow: &FlowEntry) -> Option<Tracking> {
    let is_tcp = key.proto == ipproto::TCP;
    let (is_cached, tracking) = match verdict {
        Verdict::Encapsulate => (notes.is_untracked, Tracking::None),
        Verdict::DeliverLocal => (
            notes.is_untracked && !maps::is_vip_client(notes.ifindex),
            Tracking::None,
        ),
        Verdict::PublishedLocal | Verdict::PublishedForward => (true, Tracking::PortForward),
        // Another task than the one that the ingress node names is a matter of the flow's state.
        Verdict::PublishedDeliver => (names_backend(key, flow), Tracking::PortForward),
        Verdict::PublishedReply | Verdict::PublishedReturn => (true, Tracking::PortReply),
        // Each datagram follows changes of routes, and sockets of the host.
        Verdict::MasqueradeOut => (is_tcp, Tracking::NatForward),
        Verdict::MasqueradeIn => (is_tcp, Tracking::NatReply),
        _ => return None,
    };
    is_cached.then_some(tracking)
}

#[inline(always)]
fn names_backend(key: &Key, flow: &FlowEntry) -> bool {
    let [_, second, rest @ ..] = Ip::mac(flow.value.dst);
    key.mac.0.to_ne_bytes()[1] == second && key.mac.1 == u32::from_ne_bytes(rest)
}

#[inline(always)]
fn set_flow(entry: &mut Entry, FlowEntry { key, value }: &FlowEntry) {
    // SAFETY: as in `insert`.
    unsafe { ptr::copy_nonoverlapping(key, &raw mut entry.flow, 1) };
    entry.translation = Translation::of(value);
    entry.may_have_moved = entry.tracking == Tracking::PortForward
        && !entry.key.is_encapsulated
        && entry.key.addrs_be[1] != Ip::narrow(config::node_addr());
    // The ingress node forwards packets of a remote backend as they are.
    entry.is_translated = key.vni != INGRESS_RETURN_VNI && value.vni != INGRESS_RETURN_VNI;
    entry.hops = (is_outside(key.vni) != is_outside(value.vni)).into();
    let (from, to) = (&entry.key, &entry.translation);
    entry.csum_diffs = [
        Ip::csum_diff(from.addrs_be, to.addrs_be),
        csum::diff(from.ports_be, to.ports_be),
    ];
}

#[inline(always)]
fn set_egress(packet: Packet, entry: &mut Entry, egress: Egress) -> Option<()> {
    match egress {
        Egress::Task => {
            let [first, second, third, ..] = &mut entry.headers;
            [*first, *second, *third] = packet.load_words(0)?;
        }
        Egress::Node => {
            for (index, word) in entry.headers.iter_mut().enumerate() {
                [*word] = packet.load_words(4 * index)?;
            }
            entry.node_be = Underlay::load_addr(packet, L3 + Underlay::DST_OFFSET).ok()?;
            entry.is_ethernet = packet.load(ENCAP_LEN + L3 - 2) == Ok(Ip::ETHER_TYPE_BE);
        }
        // SAFETY: as in `insert`.
        Egress::Outside => unsafe {
            ptr::copy_nonoverlapping(route::found().ok()?, &raw mut entry.route, 1);
        },
        Egress::Other => {}
    }
    entry.egress = egress;
    Some(())
}
