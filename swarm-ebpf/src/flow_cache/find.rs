//! Finds the entry of a packet, checks that the packet may follow it, and updates conntrack.

use swarm_abi::conntrack::{tcp_state, tcp_window};
use swarm_abi::hdr::{ipproto, tcp};
use swarm_abi::verdict::Program;

use super::entry::{self, Arrived, Entry, Tracking};
use crate::conntrack::{self, Kind, Nat, Port, forwarded};
use crate::forward::flow_notes::{self, Egress};
use crate::forward::{endpoint_cache, path_mtu};
use crate::global::global;
use crate::ip::{self, Family, IpPeek, V4, V6, by_family};
use crate::observe::trace;
use crate::packet::{Bytes, Inner, Packet, Segment};
use crate::{config, policy, route, scratch};

/// Added to the index of an entry if the packet may change the state of its flow, which is then in
/// the scratch memory of conntrack.
const CHANGES_STATE: u32 = 1 << 16;

/// The index of the entry that the packet may follow.
#[inline(always)]
pub fn find(packet: Packet, program: Program) -> Option<u32> {
    let found = if program == Program::TaskIngress {
        find_task_flow(packet)?
    } else {
        find_underlay_flow(packet)?
    };
    if found < CHANGES_STATE {
        return Some(found);
    }
    // Called from here, because the functions above leave no stack for this.
    track_change(found - CHANGES_STATE).then_some(found - CHANGES_STATE)
}

/// Has conntrack see the packet. Returns whether its flow is still that of the entry.
#[global]
fn track_change(index: u32) -> bool {
    let (Some(entry), Ok(scratch)) = (entry::at(index), conntrack::scratch()) else {
        return false;
    };
    let is_known = match entry.tracking {
        Tracking::PortForward | Tracking::Forwarded => Port::forward(),
        Tracking::Returned => forwarded::track_reply(),
        Tracking::PortReply => Port::reply(),
        Tracking::NatForward => Nat::forward(),
        Tracking::NatReply => Nat::reply(),
        Tracking::None => false,
    };
    is_known && entry.translation.is_of::<V6>(&scratch.this.value)
}

/// `None` if no packet like this one follows an entry.
#[inline(always)]
fn begin(packet: Packet) -> Option<&'static mut Arrived> {
    let arrived = entry::arrived()?;
    arrived.may_be_learned = false;
    (trace::wanted().is_none() && !packet.is_tagged() && packet.mark() == 0).then_some(arrived)
}

#[global]
fn find_task_flow(packet: Packet) -> Option<u32> {
    let arrived = begin(packet)?;
    arrived.key.is_encapsulated = false;
    by_family!(ip::is_v6(packet).ok()?, F => look_up::<F, true>(packet, 0, arrived))
}

#[global]
fn find_underlay_flow(packet: Packet) -> Option<u32> {
    let arrived = begin(packet)?;
    let is_v6 = ip::is_v6(packet).ok()?;
    by_family!(config::is_underlay_v6(), U => {
        arrived.key.is_encapsulated = is_v6 == U::IS_V6 && is_vxlan::<U>(packet, arrived).is_some();
        if arrived.key.is_encapsulated {
            return find_encapsulated::<U>(packet, arrived);
        }
    });
    by_family!(is_v6, F => look_up::<F, false>(packet, 0, arrived))
}

/// Whether the slow path would take the packet for VXLAN to this node.
#[inline(always)]
fn is_vxlan<U: Family>(packet: Packet, arrived: &mut Arrived) -> Option<()> {
    packet.make_linear(U::L4 + tcp::LEN);
    if U::peek(packet)?.proto != ipproto::UDP
        || packet.load(U::L4 + 2) != Ok(config::data_path_port_be())
    {
        return None;
    }
    let dst = &mut arrived.key.node;
    U::read_addr(packet, U::DST_OFFSET, dst).ok()?;
    config::is_data_path_addr(U::FIRST_WORD, dst).then_some(())
}

#[inline(always)]
fn find_encapsulated<U: Family>(packet: Packet, arrived: &mut Arrived) -> Option<u32> {
    packet.make_linear(U::ENCAP_LEN + V4::L4 + tcp::LEN);
    arrived
        .key
        .read_outer::<U>(packet)
        .filter(|_| packet.is_for_host())?;
    let is_v6 = ip::is_inner_v6(Inner(packet, U::ENCAP_LEN)).ok()?;
    by_family!(is_v6, F => look_up::<F, false>(packet, U::ENCAP_LEN, arrived))
}

/// `start`: the length of the outer headers.
#[inline(always)]
fn look_up<F: Family, const FROM_TASK: bool>(
    packet: Packet,
    start: usize,
    arrived: &mut Arrived,
) -> Option<u32> {
    packet.make_linear(start + F::L4 + tcp::LEN);
    let header = F::peek(Inner(packet, start))?;
    let key = &mut arrived.key;
    let segment = key.read::<F>(Inner(packet, start), header, packet.ifindex())?;
    // A SYN may get another backend than the last connection had, and may ask for one.
    if segment.flags & tcp::SYN != 0 {
        return None;
    }
    (arrived.ip_len, arrived.is_request) = (header.len, segment.is_request);
    arrived.tcp_flags = segment.flags;
    arrived.headers_len = F::HEADER_LEN as u8 + segment.header_len;
    arrived.stamp = endpoint_cache::flow_stamp();
    let index = entry::index::<F>(key);
    let entry = entry::at(index)?;
    let (is_current, is_theirs) = (entry.stamp.is(arrived.stamp), entry.key.is::<F>(key));
    if is_current
        && is_theirs
        && (entry.hops == 0 || header.ttl > 1)
        && may_leave::<F>(packet, start, entry, header)
        && (!FROM_TASK || policy::check_csum_offload_of(packet, header.proto, F::L4 as u8).is_ok())
        && let Some(found) = track::<F>(entry, &segment)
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
fn may_leave<F: Family>(packet: Packet, start: usize, entry: &Entry, header: IpPeek) -> bool {
    let fits = |mtu: u32| {
        path_mtu::segment_len_at(packet, start, F::L4, header.proto, header.len)
            .is_ok_and(|len| len <= mtu)
    };
    match entry.egress {
        Egress::Task => true,
        Egress::Node => route::cached_to_node(&entry.node).is_some_and(|route| {
            (1..=path_mtu::ALWAYS_FITS).contains(&header.len)
                || fits(path_mtu::inner_mtu_by_route(&entry.node, route))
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
fn track<F: Family>(entry: &mut Entry, segment: &Segment) -> Option<u32> {
    let is_last = segment.flags & (tcp::FIN | tcp::RST) != 0;
    entry.is_closing |= is_last;
    let found = match entry.tracking {
        Tracking::None => return (entry.vip_use(entry.egress) == entry.known_vip_use).then_some(0),
        _ if is_last => None,
        Tracking::NatForward | Tracking::NatReply => Nat::established().get_ptr_mut(&entry.flow),
        Tracking::PortForward | Tracking::PortReply | Tracking::Forwarded | Tracking::Returned => {
            Port::established().get_ptr_mut(&entry.flow)
        }
    };
    if let Some(value) = found {
        // SAFETY: plain data. An element that is given to another key meanwhile has another
        // translation.
        let value = unsafe { &mut *value };
        let is_plausible = !matches!(entry.tracking, Tracking::PortForward | Tracking::Forwarded)
            || tcp_window::continues(value, segment.flags, segment.seq, segment.acked);
        let is_same = if entry.is_translated {
            entry.translation.is_of::<F>(value)
        } else {
            entry.translation.is_of_forwarded::<F>(value)
        };
        if !is_plausible || !is_same {
            return None;
        }
        // An established flow has had a reply, so this holds for both directions.
        if tcp_state::after_reply(value.state, segment.flags) == value.state {
            forwarded::acknowledge(value, segment, entry.tracking == Tracking::Returned);
            return Some(0);
        }
    }
    if entry.may_have_moved {
        return None; // the slow path may have to probe for it
    }
    let scratch = conntrack::scratch().ok()?;
    scratch::copy(&mut scratch.this.key, &entry.flow);
    scratch.segment = *segment;
    Some(CHANGES_STATE)
}
