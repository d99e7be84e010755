//! Finds the entry of a packet, checks that the packet may follow it, and updates conntrack.

use aya_ebpf::bindings::__sk_buff;
use core::hint::black_box;
use core::ptr;
use swarm_common::conntrack::{tcp_state, tcp_window};
use swarm_common::hdr::{ENCAP_LEN, VxlanHdr, ipproto, tcp, udp};
use swarm_common::verdict::Program;

use super::entry::{self, Arrived, Entry, Key, Tracking};
use crate::conntrack::{self, Kind, Nat, Port};
use crate::forward::flow_notes::{self, Egress};
use crate::forward::{endpoint_cache, path_mtu};
use crate::ip::{Family, Ip, IpPeek, RawAddr, Underlay};
use crate::observe::trace;
use crate::packet::{L3, Packet, Segment};
use crate::{config, maps, policy, route};

/// What [`find_cached_flow`] returns: this, or the index of an entry.
const MISS: u32 = u32::MAX;
/// Added to the index if the packet may change the state of its flow, which is then in the scratch
/// memory of conntrack.
const CHANGES_STATE: u32 = 1 << 16;

/// The index of the entry that the packet may follow.
#[inline(always)]
pub fn find(packet: Packet, program: Program) -> Option<u32> {
    let found = if program == Program::TaskIngress {
        find_task_flow(packet.skb())
    } else {
        find_underlay_flow(packet.skb())
    };
    if found < CHANGES_STATE {
        return Some(found);
    }
    if found == MISS {
        return None;
    }
    // Called from here, because the functions above leave no stack for these.
    let entry = entry::at(found - CHANGES_STATE)?;
    let is_known = match entry.tracking {
        Tracking::PortForward => Port::forward(),
        Tracking::PortReply => Port::reply(),
        Tracking::NatForward => Nat::forward(),
        Tracking::NatReply => Nat::reply(),
        Tracking::None => 0,
    };
    let value = &conntrack::scratch().ok()?.this.value;
    (is_known != 0 && entry.translation.is_of(value)).then_some(found - CHANGES_STATE)
}

/// A global BPF function for the reason given at `conntrack::Kind`.
#[unsafe(no_mangle)]
#[inline(never)]
extern "C" fn find_task_flow(skb: *mut __sk_buff) -> u32 {
    find_cached_flow::<true>(Packet::new(black_box(skb))).unwrap_or(MISS)
}

#[unsafe(no_mangle)]
#[inline(never)]
extern "C" fn find_underlay_flow(skb: *mut __sk_buff) -> u32 {
    find_cached_flow::<false>(Packet::new(black_box(skb))).unwrap_or(MISS)
}

#[inline(always)]
fn find_cached_flow<const FROM_TASK: bool>(packet: Packet) -> Option<u32> {
    let arrived = entry::arrived()?;
    arrived.may_be_learned = false;
    if trace::wanted().is_some() || packet.is_tagged() || packet.mark() != 0 {
        return None;
    }
    packet.make_linear(Ip::HEADERS_END);
    if packet.load::<u16>(L3 - 2).ok()? != Ip::ETHER_TYPE_BE {
        return None;
    }
    let header = Ip::peek(packet, L3)?;
    let key = &mut arrived.key;
    key.is_encapsulated = !FROM_TASK && is_vxlan(packet, &header);
    if !key.is_encapsulated {
        (key.node_be, key.vni_be, key.mac) = (Underlay::UNSPECIFIED, 0, (0, 0));
        return look_up::<FROM_TASK, 0>(packet, arrived, &header);
    }
    key.node_be = header.src;
    read_vxlan(packet, key)?;
    let inner = Ip::peek(packet, ENCAP_LEN + L3)?;
    look_up::<FROM_TASK, ENCAP_LEN>(packet, arrived, &inner)
}

/// Whether the slow path would take the packet for VXLAN to this node.
#[inline(always)]
fn is_vxlan(packet: Packet, header: &IpPeek<RawAddr>) -> bool {
    header.proto == ipproto::UDP
        && packet.load(Underlay::L4 + 2) == Ok(config::data_path_port_be())
        && (header.dst == Underlay::narrow(config::node_addr())
            || header.dst == Underlay::narrow(config::announced_addr()))
}

#[inline(always)]
fn read_vxlan(packet: Packet, key: &mut Key) -> Option<()> {
    const START: usize = Underlay::L4 + udp::LEN;
    packet.make_linear(ENCAP_LEN + Ip::HEADERS_END);
    packet.load::<VxlanHdr>(START).ok()?.vni()?;
    let ether_type_be: u16 = packet.load(ENCAP_LEN + L3 - 2).ok()?;
    let is_ip = ether_type_be == Ip::ETHER_TYPE_BE || ether_type_be == Ip::NO_GRO_ETHER_TYPE_BE;
    let ([vni_be], [rest]) = (
        packet.load_words(START + 4)?,
        packet.load_words(ENCAP_LEN + 2)?,
    );
    (key.vni_be, key.mac) = (vni_be, (packet.load(ENCAP_LEN).ok()?, rest));
    (is_ip && packet.is_for_host()).then_some(())
}

/// The ports of a TCP or UDP header at `l4`, and what else conntrack needs of it.
#[inline(always)]
fn read_transport(packet: Packet, l4: usize, proto: u8) -> Option<(u32, Segment)> {
    let (ports_be, seq, acked, flags) = match proto {
        ipproto::TCP => {
            let [ports_be, seq, acked, word, _] = packet.load_words(l4)?;
            (ports_be, seq, acked, word.to_ne_bytes()[1])
        }
        ipproto::UDP => (packet.load_words::<2>(l4)?[0], 0, 0, 0),
        _ => return None,
    };
    let segment = Segment {
        flags: flags & (tcp::FIN | tcp::SYN | tcp::RST | tcp::ACK),
        is_request: proto == ipproto::UDP || flags & tcp::PSH != 0,
        seq: u32::from_be(seq),
        acked: u32::from_be(acked),
    };
    Some((ports_be, segment))
}

/// `START`: the length of the outer headers.
#[inline(always)]
fn look_up<const FROM_TASK: bool, const START: usize>(
    packet: Packet,
    arrived: &mut Arrived,
    header: &IpPeek<RawAddr>,
) -> Option<u32> {
    let (ports_be, segment) = read_transport(packet, START + Ip::L4, header.proto)?;
    let key = &mut arrived.key;
    (key.addrs_be, key.ports_be) = ([header.src, header.dst], ports_be);
    (key.ifindex, key.proto) = (packet.ifindex(), header.proto);
    (arrived.ip_len, arrived.is_request) = (header.len, segment.is_request);
    arrived.stamp = endpoint_cache::flow_stamp();
    let index = key.index();
    let entry = entry::at(index)?;
    let (is_current, is_theirs) = (entry.stamp.is(arrived.stamp), entry.key.is(key));
    let is_hit = is_current && is_theirs && segment.flags & tcp::SYN == 0;
    if is_hit
        && (entry.hops == 0 || header.ttl > 1)
        && may_leave(packet, START + Ip::L4, entry, header)
        && (!FROM_TASK || policy::check_csum_offload_of(packet, header.proto).is_ok())
        && let Some(found) = track(entry, &segment)
    {
        return Some(index + found);
    }
    // With more flows than entries, those that have one keep it, and the others do not pay for
    // writing entries that no packet uses.
    arrived.may_be_learned = !is_current || is_theirs || entry.is_closing;
    flow_notes::get()?.clear();
    None
}

/// Whether the packet fits its way out, and needs nothing else there.
#[inline(always)]
fn may_leave(packet: Packet, l4: usize, entry: &Entry, header: &IpPeek<RawAddr>) -> bool {
    let fits = |mtu: u32| {
        path_mtu::segment_len_at(packet, l4, header.proto, header.len).is_ok_and(|len| len <= mtu)
    };
    match entry.egress {
        // A task's packet may be the reply of a flow to a VIP.
        Egress::Task => entry.tracking != Tracking::None || !maps::is_vip_client(entry.ifindex),
        Egress::Node => route::cached_to_node(entry.node_be).is_some_and(|route| {
            (1..=path_mtu::ALWAYS_FITS).contains(&header.len)
                || fits(path_mtu::inner_mtu_by_route(
                    Underlay::widen(entry.node_be),
                    route,
                ))
        }),
        Egress::Outside => fits(entry.route.mtu),
        Egress::Other => false,
    }
}

/// Updates the conntrack entry of an established flow whose state the packet leaves as it is, and
/// returns 0. Returns [`CHANGES_STATE`] for other packets.
///
/// The flow's timestamp stays: the slow path sets it whenever the cache entry has expired.
#[inline(always)]
fn track(entry: &mut Entry, segment: &Segment) -> Option<u32> {
    let is_last = segment.flags & (tcp::FIN | tcp::RST) != 0;
    entry.is_closing |= is_last;
    let found = match entry.tracking {
        Tracking::None => return Some(0),
        _ if is_last => None,
        Tracking::PortForward | Tracking::PortReply => Port::established().get_ptr_mut(&entry.flow),
        Tracking::NatForward | Tracking::NatReply => Nat::established().get_ptr_mut(&entry.flow),
    };
    if let Some(value) = found {
        // SAFETY: plain data. An element that is given to another key meanwhile has another
        // translation.
        let value = unsafe { &mut *value };
        let is_plausible = entry.tracking != Tracking::PortForward
            || tcp_window::continues(value, segment.flags, segment.seq, segment.acked);
        if !is_plausible || !entry.translation.is_of(value) {
            return None;
        }
        // An established flow has had a reply, so this holds for both directions.
        if tcp_state::after_reply(value.state, segment.flags) == value.state {
            conntrack::acknowledge(value, segment);
            return Some(0);
        }
    }
    if entry.may_have_moved {
        return None; // the slow path may have to probe for it
    }
    let scratch = conntrack::scratch().ok()?;
    // SAFETY: plain data in two maps. An assignment would call a function that allows for overlaps.
    unsafe { ptr::copy_nonoverlapping(&raw const entry.flow, &raw mut scratch.this.key, 1) };
    scratch.segment = *segment;
    Some(CHANGES_STATE)
}
