//! Finds the entry of a packet, checks that the packet may follow it, updates conntrack, and does
//! what the entry says.

use swarm_abi::conntrack::tcp_window;
use swarm_abi::hdr::{ipproto, tcp};
use swarm_abi::verdict::DropReason;

use super::entry::{self, Entry, Tracking};
use super::renew::renew;
use crate::conntrack::{table, track};
use crate::forward::flow_notes::Egress;
use crate::forward::{encap, path_mtu};
use crate::global::{Outcome, global};
use crate::ip::{self, Family, by_family};
use crate::nat::mesh::probe;
use crate::observe::{ends, service_stats};
use crate::packet::{Bytes, CsumChange, Inner, Packet};
use crate::scratch::Context;
use crate::shared::{field, load};
use crate::{config, matrix};

/// Sends and counts a packet of a cached flow. `None`: the packet is unchanged, and takes the slow
/// path.
#[inline(always)]
pub fn forward(cx: &mut Context, packet: Packet, is_from_task: bool) -> Option<Outcome> {
    if !cx.is_whole_tcp_or_udp() || cx.is_traced() || packet.mark() != 0 {
        return None;
    }
    let ifindex = packet.ifindex();
    cx.notes.index = entry::index(cx, ifindex);
    if cx.tcp_flags & tcp::SYN != 0 {
        // It may get another backend than the last connection had, and may ask for one. Its entry is
        // read later, so that a forwarded SYN does not wait for that memory.
        cx.notes.may_be_learned = true;
        return None;
    }
    let entry = &mut *entry::at(cx.notes.index)?;
    let (is_current, is_theirs) = (entry.stamp == cx.stamp(), entry.is_of(cx, ifindex));
    if is_theirs
        && (is_current || (cx.tuple.proto == ipproto::TCP && entry.table_stamp == cx.table_stamp()))
    {
        cx.notes.may_be_learned = true;
        if !is_current || entry.is_opening {
            renew(cx, packet, entry)?;
        }
        return if is_from_task {
            follow_from_task(cx, packet, entry)
        } else {
            follow_from_underlay(cx, packet, entry)
        };
    }
    if is_theirs && !entry.was_used {
        // A flow with rare packets would only pay for writing entries. It gets one if its next packet
        // comes while that would last.
        (entry.stamp, entry.table_stamp) = (cx.stamp(), cx.table_stamp());
        entry.egress = Egress::Other;
    } else {
        // A SYN flood keeps no connection from its entry.
        cx.notes.may_be_learned = entry.is_free(cx) || entry.is_opening;
    }
    None
}

#[global]
fn follow_from_task(cx: &mut Context, packet: Packet, entry: &mut Entry) -> Option<Outcome> {
    follow(cx, packet, true, entry)
}

#[global]
fn follow_from_underlay(cx: &mut Context, packet: Packet, entry: &mut Entry) -> Option<Outcome> {
    follow(cx, packet, false, entry)
}

#[inline(always)]
fn follow(
    cx: &mut Context,
    packet: Packet,
    is_from_task: bool,
    entry: &mut Entry,
) -> Option<Outcome> {
    let may_leave = match entry.egress {
        Egress::Task => true,
        Egress::Node => path_mtu::fits(cx, packet, path_mtu::inner_mtu_by_route(&entry.route)),
        Egress::Outside => path_mtu::fits(cx, packet, entry.route.mtu),
        Egress::Other => false,
    };
    if !may_leave || (entry.hops != 0 && cx.ttl <= 1) {
        return None;
    }
    update_flow(cx, entry)?;
    let length = packet.len();
    if entry.egress == Egress::Node {
        let grown = packet.grow_for_encapsulation(config::is_underlay_v6());
        grown.ok()?;
    }
    (entry.was_used, cx.notes.may_be_learned) = (true, false);
    if send(cx, packet, entry).is_err() {
        return Some(Err(DropReason::Rewrite));
    }
    if entry.backend.service != 0 {
        service_stats::packet(entry.backend, length, false, cx.is_request);
    }
    if entry.tally.is_counted {
        let outer_len = u32::from(!is_from_task && entry.is_encapsulated) * ip::encap_len() as u32;
        let payload = ends::payload(cx, length.wrapping_sub(outer_len));
        matrix::count_cached(packet, is_from_task, &entry.tally, payload, cx.tcp_flags);
    }
    Some(Ok(entry.verdict))
}

/// Has conntrack see the packet. `None` unless its flow is still that of the entry.
#[inline(always)]
fn update_flow(cx: &mut Context, entry: &mut Entry) -> Option<()> {
    entry.is_closing |= cx.tcp_flags & (tcp::FIN | tcp::RST) != 0;
    if entry.tracking == Tracking::None {
        return (entry.vip_use(entry.egress) == entry.known_vip_use).then_some(());
    }
    let flow = table::flow(entry.slot).filter(|flow| load!(flow.serial) == entry.serial)?;
    let is_reply = entry.tracking == Tracking::Reply;
    if track::is_mid_flow(cx, flow) {
        let is_plausible = entry.tracking != Tracking::Client
            || tcp_window::continues(&flow.snapshot(), cx.tcp_flags, cx.seq, cx.acked);
        return is_plausible.then(|| {
            field!(flow.seen_s).update(cx.now_s());
            track::acknowledge(cx, flow, is_reply);
        });
    }
    if entry.may_have_moved
        && (cx.tuple.proto != ipproto::TCP || probe::may_be_another_connection(cx, flow))
    {
        return None; // the slow path may have to probe for it
    }
    let found = &mut cx.ct.found;
    (found.slot, found.serial) = (entry.slot, entry.serial);
    table::reopen(found)?;
    track::update(cx, is_reply).then_some(())
}

#[inline(always)]
fn send(cx: &Context, packet: Packet, entry: &mut Entry) -> Result<(), DropReason> {
    let is_underlay_v6 = config::is_underlay_v6();
    if entry.egress == Egress::Node {
        by_family!(is_underlay_v6, U => {
            translate(cx, packet, U::ENCAP_LEN, entry)?;
            encap::repeat_headers::<U>(packet, &entry.headers, cx.ip_len)?;
        });
        return entry.route.take_directly(packet);
    }
    if entry.is_encapsulated {
        packet.shrink_after_decapsulation(is_underlay_v6, cx.is_v6)?;
    }
    translate(cx, packet, 0, entry)?;
    if entry.egress == Egress::Outside {
        entry.route.take();
        return Ok(());
    }
    packet.store_words(0, &entry.headers[..3])?; // both MAC addresses
    packet.mark_for_host()?;
    Packet::redirect_peer(entry.receiver);
    Ok(())
}

/// `start`: the length of the outer headers.
#[inline(always)]
fn translate(cx: &Context, packet: Packet, start: usize, entry: &Entry) -> Result<(), DropReason> {
    if !entry.is_translated {
        return Ok(());
    }
    let [of_addrs, of_ports] = entry.csum_diffs;
    let is_udp = cx.tuple.proto == ipproto::UDP;
    by_family!(cx.is_v6, F => {
        let csum = start + F::L4 + ip::csum_offset(if is_udp { ipproto::UDP } else { ipproto::TCP });
        packet.replace_l4(csum, 0, of_addrs.into(), CsumChange::address(is_udp))?;
        if entry.to_ports_be != cx.ports_be() {
            packet.replace_l4(csum, 0, of_ports.into(), CsumChange::word(is_udp))?;
            packet.store_words(start + F::L4, &[entry.to_ports_be])?;
        }
        F::store_addrs(Inner(packet, start), [&entry.to[0], &entry.to[1]])?;
        F::update_header(packet, start, of_addrs, entry.hops)
    })
}
