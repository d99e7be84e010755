//! The path MTU to other nodes, which limits the length of encapsulated packets.
//!
//! The interface determines the MTU of the first hop. Routers on the path report a smaller MTU by
//! ICMP ("fragmentation needed", RFC 1191). It is stored for the destination node, and the senders
//! of packets that are too long receive a message with the length that fits.

use aya_ebpf::bindings::__sk_buff;
use aya_ebpf::btf_maps::LruHashMap;
use aya_ebpf::helpers::bpf_ktime_get_coarse_ns;
use aya_ebpf::macros::btf_map;
use core::hint::black_box;
use swarm_common::Addr;
use swarm_common::hdr::{ENCAP_LEN, WIREGUARD_LEN, ipproto, tcp, udp};
use swarm_common::maps::{PeerKey, is_encrypted};
use swarm_common::verdict::{DropReason, Verdict};

use crate::ip::{Family, Ip, RawNode, Underlay};
use crate::observe::explain::Reason;
use crate::packet::{Packet, Parsed};
use crate::rate_limit::{self, Sender};
use crate::{config, maps, route};

/// The smallest path MTU that is believed. Linux sends no TCP segments that would fit a smaller
/// one: it takes no MTU below 552 (`net.ipv4.route.min_pmtu`), the encapsulation adds 50, and
/// encryption 80.
const MIN_MTU: u32 = 682;
/// Length of an inner packet that fits every path.
pub const ALWAYS_FITS: u16 = MIN_MTU as u16 - ENCAP_LEN as u16 - WIREGUARD_LEN as u16;
/// A reported MTU expires after ten minutes, as in Linux (`net.ipv4.route.mtu_expires`).
const EXPIRY_NS: u64 = 600_000_000_000;

/// An MTU that a router has reported for the path to a node.
#[derive(Clone, Copy)]
struct Learned {
    at_ns: u64,
    /// `u64` like the other field, so that there is no padding, whose bytes would be undefined.
    mtu: u64,
}

/// Only programs use this map, and it is not kept over a restart of the agent: a lost entry costs
/// one packet.
#[btf_map(name = "path_mtus")]
static PATH_MTUS: LruHashMap<PeerKey, Learned, 1_024> = LruHashMap::new();

/// Length of the longest inner packet of a network that reaches a node.
#[inline(always)]
pub fn inner_mtu(packet: Packet, vni: u32, node: Addr) -> Result<u32, DropReason> {
    match inner_mtu_to(packet.skb(), vni, Underlay::narrow(node)) {
        0 => Err(DropReason::NoRoute),
        mtu => Ok(mtu),
    }
}

/// A global BPF function for the reason given at `conntrack::Kind`. Returns 0 if there is no route
/// to the node.
#[unsafe(no_mangle)]
#[inline(never)]
extern "C" fn inner_mtu_to(skb: *mut __sk_buff, vni: u32, node_be: RawNode) -> u32 {
    let (packet, node) = (
        Packet::new(black_box(skb)),
        Underlay::widen(black_box(node_be)),
    );
    let Ok(route) = route::to_node(packet, node) else {
        return 0;
    };
    let mtu = learned(node).map_or(route.mtu, |mtu| mtu.min(route.mtu));
    let encryption = if is_encrypted(black_box(vni)) {
        WIREGUARD_LEN
    } else {
        0
    };
    mtu.max(MIN_MTU) - ENCAP_LEN as u32 - encryption
}

/// The MTU that a router has reported, unless it has expired.
#[inline(always)]
fn learned(node: Addr) -> Option<u32> {
    let learned = PATH_MTUS.get_ptr(&PeerKey { node })?;
    // SAFETY: plain data. Should the element be given to another node meanwhile, then this packet
    // gets that node's limit.
    let learned = unsafe { &*learned };
    // SAFETY: no arguments.
    let age_ns = unsafe { bpf_ktime_get_coarse_ns() }.saturating_sub(learned.at_ns);
    (age_ns < EXPIRY_NS).then_some(learned.mtu as u32)
}

/// Length of the longest IP packet that fits the tunnel to a node.
#[inline(always)]
pub fn inner_mtu_by_route(node: Addr, route: &route::Route) -> u32 {
    let mtu = learned(node).map_or(route.mtu, |learned| learned.min(route.mtu));
    mtu.saturating_sub(ENCAP_LEN as u32)
}

/// Whether a packet, or a segment of a GSO packet, exceeds the path MTU to a node.
#[inline(always)]
pub fn is_too_long(
    packet: Packet,
    parsed: &Parsed,
    vni: u32,
    node: Addr,
) -> Result<bool, DropReason> {
    if (1..=ALWAYS_FITS).contains(&parsed.ip_len) {
        return Ok(false);
    }
    let (length, fits) = (segment_len(packet, parsed)?, inner_mtu(packet, vni, node)?);
    if length > fits {
        Reason::TooLong.note_with(length, fits);
    }
    Ok(length > fits)
}

/// Length of the IP packet, or of each segment of a GSO one.
#[inline(always)]
pub fn segment_len(packet: Packet, parsed: &Parsed) -> Result<u32, DropReason> {
    segment_len_at(packet, Ip::L4, parsed.tuple.proto, parsed.ip_len)
}

/// The same for a packet whose transport header is at `l4`.
#[inline(always)]
pub fn segment_len_at(
    packet: Packet,
    l4: usize,
    proto: u8,
    ip_len: u16,
) -> Result<u32, DropReason> {
    let payload = packet.gso_size();
    if payload == 0 {
        return Ok(ip_len.into());
    }
    let header = if proto == ipproto::TCP {
        let data_offset: u8 = packet.load(l4 + tcp::DATA_OFFSET)?;
        u32::from(data_offset >> 4) * 4
    } else {
        udp::LEN as u32
    };
    Ok(Ip::HEADER_LEN as u32 + header + payload)
}

/// Replaces a packet that is too long by an ICMP message with the length that fits, to its sender.
/// The packet must not be translated yet.
#[inline(always)]
pub fn reject(
    packet: Packet,
    parsed: &Parsed,
    vni: u32,
    node: Addr,
    sender: Sender,
) -> Result<Verdict, DropReason> {
    // A sender ignores errors about later fragments. The first fragment, which is as long, causes
    // an error too.
    if parsed.is_later_fragment {
        return Err(DropReason::TooBig);
    }
    rate_limit::check_reply(sender, parsed.tuple.src)?;
    let mtu = inner_mtu(packet, vni, node)?;
    if Ip::send_too_big(packet, mtu) != 0 {
        return Err(DropReason::TooBig);
    }
    Ok(Verdict::FragNeeded)
}

/// Has this node treat a packet that is too long for the egress route as a router there would: the
/// error goes to the packet's source, which is this node. It comes in through the interface by
/// which the packet would have left, and is translated like any other error from outside.
///
/// Returns `false` if the packet leaves as it is: it has no DF, so its sender may ignore errors,
/// and the interface takes it. The route's MTU need not be true, because a spoofed ICMP error can
/// lower it.
#[inline(always)]
pub fn reject_on_egress(
    packet: Packet,
    parsed: &Parsed,
    length: u32,
    mtu: u32,
) -> Result<bool, DropReason> {
    let may_be_fragmented = !parsed.dont_fragment && parsed.tuple.proto != ipproto::TCP;
    let may_leave = may_be_fragmented && length <= route::interface_mtu();
    if !may_leave && parsed.is_later_fragment {
        return Err(DropReason::TooBig); // the first fragment has caused an error
    }
    if may_leave || Ip::send_too_big(packet, mtu) != 0 {
        route::send_anyway()?;
        return Ok(false);
    }
    rate_limit::check_reply(Sender::Task, parsed.tuple.dst)?;
    route::loop_back()?;
    Ok(true)
}

/// Stores the MTU from an ICMP error about a VXLAN packet of this node. Returns `false` if the
/// error is about another packet.
///
/// Such an error can be spoofed. It is ignored if it arrives through an interface behind which
/// there is no node, or if it does not quote the identification that this node's packets have.
#[inline(always)]
pub fn learn(packet: Packet, parsed: &Parsed) -> bool {
    parsed.is_error() && learn_from_error(packet.skb()) != 0
}

/// A global BPF function for the same reason.
#[unsafe(no_mangle)]
#[inline(never)]
extern "C" fn learn_from_error(skb: *mut __sk_buff) -> u32 {
    let packet = Packet::new(black_box(skb));
    let Ok(parsed) = Underlay::parse(packet) else {
        return 0;
    };
    let Some(outer) = Underlay::parse_quoted(packet, &parsed) else {
        return 0;
    };
    let is_ours = outer.proto == ipproto::UDP
        && outer.dport_be == config::data_path_port_be()
        && outer.src == config::node_addr();
    if !is_ours {
        return 0;
    }
    if let Some(mtu) = Underlay::reported_mtu(packet)
        && quotes_own_id(packet)
        && route::leads_to(packet, outer.dst).unwrap_or(false)
    {
        let learned = Learned {
            mtu: u64::from(mtu).max(MIN_MTU.into()),
            // SAFETY: no arguments.
            at_ns: unsafe { bpf_ktime_get_coarse_ns() },
        };
        let key = PeerKey { node: outer.dst };
        // A full map evicts.
        let _full = maps::insert_lru(&PATH_MTUS, &key, &learned, 0);
    }
    1
}

/// Whether the identification of the quoted packet is this node's. The segments of a GSO packet are
/// numbered from there.
#[inline(always)]
fn quotes_own_id(packet: Packet) -> bool {
    const SEGMENTS: u16 = 64;
    Underlay::quoted_id(packet).is_some_and(|id| id.wrapping_sub(config::packet_id()) < SEGMENTS)
}
