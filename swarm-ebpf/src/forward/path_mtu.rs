//! The path MTU to other nodes, which limits the length of encapsulated packets.
//!
//! The interface determines the MTU of the first hop. Routers on the path report a smaller MTU by
//! ICMP ("fragmentation needed", RFC 1191). It is stored for the destination node, and the senders
//! of packets that are too long receive a message with the length that fits.

use aya_ebpf::btf_maps::LruHashMap;
use aya_ebpf::helpers::bpf_ktime_get_coarse_ns;
use aya_ebpf::macros::btf_map;

use swarm_abi::Addr;
use swarm_abi::hdr::{ENCAP_LEN, WIREGUARD_LEN, icmp, ipproto, ipv6, tcp, udp};
use swarm_abi::maps::{PeerKey, is_encrypted};
use swarm_abi::verdict::{DropReason, Verdict};

use crate::global::{Outcome, global};
use crate::ip::{self, Family, by_family, icmp_error};
use crate::observe::explain::Reason;
use crate::packet::{Bytes, L3, Packet, Parsed};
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
#[global]
pub fn inner_mtu(packet: Packet, vni: u32, node: &Addr) -> Result<u32, DropReason> {
    let route = route::to_node(packet, node)?;
    let mtu = learned(node).map_or(route.mtu, |mtu| mtu.min(route.mtu));
    let encryption = if is_encrypted(vni) { WIREGUARD_LEN } else { 0 };
    Ok(mtu.max(min_mtu()) - ip::encap_len() as u32 - encryption)
}

/// The smallest path MTU between nodes. Every link of IPv6 has more than [`MIN_MTU`].
#[inline(always)]
fn min_mtu() -> u32 {
    if config::is_underlay_v6() {
        ipv6::MIN_MTU
    } else {
        MIN_MTU
    }
}

/// The MTU that a router has reported, unless it has expired.
#[inline(always)]
fn learned(node: &Addr) -> Option<u32> {
    let learned = PATH_MTUS.get_ptr(&PeerKey { node: *node })?;
    // SAFETY: plain data. Should the element be given to another node meanwhile, then this packet
    // gets that node's limit.
    let learned = unsafe { &*learned };
    // SAFETY: no arguments.
    let age_ns = unsafe { bpf_ktime_get_coarse_ns() }.saturating_sub(learned.at_ns);
    (age_ns < EXPIRY_NS).then_some(learned.mtu as u32)
}

/// Length of the longest IP packet that fits the tunnel to a node.
#[inline(always)]
pub fn inner_mtu_by_route(node: &Addr, route: &route::Route) -> u32 {
    let mtu = learned(node).map_or(route.mtu, |learned| learned.min(route.mtu));
    mtu.saturating_sub(ip::encap_len() as u32)
}

/// Whether a packet, or a segment of a GSO packet, exceeds the path MTU to a node.
#[inline(always)]
pub fn is_too_long(
    packet: Packet,
    parsed: &Parsed,
    vni: u32,
    node: &Addr,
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
    segment_len_at(packet, 0, parsed.l4(), parsed.tuple.proto, parsed.ip_len)
}

/// The same for a packet with so many bytes of outer headers, and its transport header at `l4` behind them.
#[inline(always)]
pub fn segment_len_at(
    packet: Packet,
    start: usize,
    l4: usize,
    proto: u8,
    ip_len: u16,
) -> Result<u32, DropReason> {
    let payload = packet.gso_size();
    if payload == 0 {
        return Ok(ip_len.into());
    }
    let header = if proto == ipproto::TCP {
        let data_offset: u8 = packet.load(start + l4 + tcp::DATA_OFFSET)?;
        u32::from(data_offset >> 4) * 4
    } else {
        udp::LEN as u32
    };
    Ok((l4 - L3) as u32 + header + payload)
}

/// Replaces a packet that is too long by an ICMP message with the length that fits, to its sender.
/// The packet must not be translated yet.
#[inline(always)]
pub fn reject(packet: Packet, parsed: &Parsed, vni: u32, node: &Addr, sender: Sender) -> Outcome {
    reject_too_long(packet, parsed, vni, node, sender == Sender::Client)
}

#[global]
fn reject_too_long(
    packet: Packet,
    parsed: &Parsed,
    vni: u32,
    node: &Addr,
    is_client: bool,
) -> Outcome {
    // A sender ignores errors about later fragments. The first fragment, which is as long, causes
    // an error too.
    if parsed.is_later_fragment {
        return Err(DropReason::TooBig);
    }
    let sender = if is_client {
        Sender::Client
    } else {
        Sender::Task
    };
    rate_limit::check_reply(sender, &parsed.tuple.src)?;
    let mtu = inner_mtu(packet, vni, node)?;
    icmp_error::send(packet, parsed, icmp::FRAG_NEEDED, mtu as u16)
        .map_err(|_| DropReason::TooBig)?;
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
    let route = route::found()?;
    let may_leave = may_be_fragmented && length <= route::mtu_of(route.ifindex);
    if !may_leave && parsed.is_later_fragment {
        return Err(DropReason::TooBig); // the first fragment has caused an error
    }
    if may_leave || icmp_error::send(packet, parsed, icmp::FRAG_NEEDED, mtu as u16).is_err() {
        route.send(packet)?;
        return Ok(false);
    }
    rate_limit::check_reply(Sender::Task, &parsed.tuple.dst)?;
    Packet::enter(route.ifindex);
    Ok(true)
}

/// Stores the MTU from an ICMP error about a VXLAN packet of this node. Returns `false` if the
/// error is about another packet.
///
/// Such an error can be spoofed. It is ignored if it arrives through an interface behind which
/// there is no node, or if it does not quote the identification that this node's packets have.
#[global(learn_from_error)]
pub fn learn(packet: Packet, parsed: &Parsed) -> bool {
    let Some(outer) = ip::parse_quoted(packet, parsed).map(|quoted| &quoted.tuple) else {
        return false;
    };
    if outer.proto != ipproto::UDP
        || outer.dport_be != config::data_path_port_be()
        || outer.src != config::node_addr()
    {
        return false;
    }
    if let Some(mtu) = icmp_error::reported_mtu(packet, parsed)
        && by_family!(config::is_underlay_v6(), U => U::is_own_outer(ip::quoted(packet, parsed), outer.sport_be))
        && route::leads_to(packet, &outer.dst).unwrap_or(false)
    {
        let learned = Learned {
            mtu: u32::from(mtu).max(min_mtu()).into(),
            // SAFETY: no arguments.
            at_ns: unsafe { bpf_ktime_get_coarse_ns() },
        };
        // A full map evicts.
        let _full = maps::insert_lru(&PATH_MTUS, &PeerKey { node: outer.dst }, &learned, 0);
    }
    true
}
