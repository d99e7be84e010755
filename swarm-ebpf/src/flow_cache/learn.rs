//! Makes an entry from a packet that the slow path has sent.

use swarm_abi::csum;
use swarm_abi::flow::FlowEntry;
use swarm_abi::hdr::ipproto;
use swarm_abi::maps::VipClient;
use swarm_abi::verdict::Verdict;

use super::entry::{self, Entry, Tracking};
use crate::conntrack::rewrite;
use crate::forward::flow_notes::{self, Egress, Notes};
use crate::forward::packet_key::PacketKey;
use crate::global::{Outcome, global};
use crate::ip::{self, Family, by_family};
use crate::observe::ends;
use crate::packet::{Bytes, Inner, L3, Packet};
use crate::{config, conntrack, maps, route, scratch};

/// Caches what has become of the current packet, if the next ones of its flow can follow it.
#[inline(always)]
pub fn learn(packet: Packet, outcome: Outcome) {
    if let Ok(verdict) = outcome {
        insert(packet, verdict);
    }
}

#[global(learn_flow)]
fn insert(packet: Packet, verdict: Verdict) -> Option<()> {
    let arrived = entry::arrived().filter(|arrived| arrived.may_be_learned)?;
    let notes = flow_notes::get().filter(|notes| notes.egress != Egress::Other)?;
    // The key does not say that a packet has come through IPsec.
    if packet.is_from_vxlan_device() || packet.is_decrypted() {
        return None;
    }
    let (key, flow) = (&arrived.key, &conntrack::scratch().ok()?.this);
    let tracking = tracking(verdict, key, notes)?;
    // A probe's result arrives from one node and leaves for another.
    if (key.is_encapsulated && notes.egress == Egress::Node)
        || (tracking != Tracking::None && flow.changes_family())
    {
        return None;
    }
    let entry = entry::at(by_family!(key.is_v6, F => entry::index::<F>(key)))?;
    entry.egress = Egress::Other; // until the entry is complete
    scratch::copy(&mut entry.key, key);
    (entry.stamp, entry.is_closing) = (arrived.stamp, false);
    (entry.verdict, entry.tracking) = (verdict, tracking);
    (entry.ifindex, entry.backend) = (notes.ifindex, notes.backend);
    scratch::copy(&mut entry.tally, &ends::get()?.tally);
    (entry.is_translated, entry.hops) = (false, 0);
    if tracking == Tracking::None {
        entry.known_vip_use = entry.vip_use(notes.egress);
    } else {
        set_flow(entry, flow);
    }
    set_egress(packet, entry, notes.egress)
}

/// `None` if the flow is not cached.
#[inline(always)]
#[expect(clippy::wildcard_enum_match_arm, reason = "new paths are not cached")]
fn tracking(verdict: Verdict, key: &PacketKey, notes: &Notes) -> Option<Tracking> {
    let is_tcp = key.proto == ipproto::TCP;
    let (is_cached, tracking) = match verdict {
        Verdict::Encapsulate => (notes.is_untracked, Tracking::None),
        Verdict::DeliverLocal => (
            notes.is_untracked && maps::vip_use(notes.ifindex) & VipClient::TRANSLATES == 0,
            Tracking::None,
        ),
        Verdict::PublishedLocal => (true, Tracking::PortForward),
        Verdict::PublishedForward => (true, Tracking::Forwarded),
        Verdict::PublishedReply if key.is_encapsulated => (true, Tracking::Returned),
        // Another task than the one that the ingress node names is a matter of the flow's state.
        Verdict::PublishedDeliver => (notes.is_untracked, Tracking::PortForward),
        Verdict::PublishedReply | Verdict::PublishedReturn => (true, Tracking::PortReply),
        // Each datagram follows changes of routes, and sockets of the host.
        Verdict::MasqueradeOut => (is_tcp, Tracking::NatForward),
        Verdict::MasqueradeIn => (is_tcp, Tracking::NatReply),
        _ => return None,
    };
    is_cached.then_some(tracking)
}

#[inline(always)]
fn set_flow(entry: &mut Entry, flow: &FlowEntry) {
    let FlowEntry { key, value } = flow;
    scratch::copy(&mut entry.flow, key);
    entry.translation.set(value);
    entry.may_have_moved = matches!(entry.tracking, Tracking::PortForward | Tracking::Forwarded)
        && !entry.key.is_encapsulated
        && key.dst != config::node_addr();
    // The ingress node forwards packets of a remote backend as they are.
    entry.is_translated = !matches!(entry.tracking, Tracking::Forwarded | Tracking::Returned);
    entry.hops = u8::from(entry.is_translated) * rewrite::hops(flow);
    entry.csum_diffs = [
        ip::csum_gain(&key.src, &key.dst, &value.src, &value.dst),
        csum::diff(entry.key.ports_be, entry.translation.ports_be),
    ];
}

#[inline(always)]
fn set_egress(packet: Packet, entry: &mut Entry, egress: Egress) -> Option<()> {
    match egress {
        Egress::Task => packet.read_words(0, &mut entry.headers[..3]).ok()?,
        Egress::Node => by_family!(config::is_underlay_v6(), U => {
            packet.read_words(0, &mut entry.headers[..(L3 + U::ENCAP_LEN) / 4]).ok()?;
            U::load_addr(packet, U::DST_OFFSET, &mut entry.node).ok()?;
            entry.is_ethernet = ip::is_v6(Inner(packet, U::ENCAP_LEN)).is_ok();
        }),
        Egress::Outside => {
            let route = route::found().ok().filter(|route| route.is_ipsec == 0)?;
            scratch::copy(&mut entry.route, route);
        }
        Egress::Other => {}
    }
    entry.egress = egress;
    Some(())
}
