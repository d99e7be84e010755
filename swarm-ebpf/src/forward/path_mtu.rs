//! The path MTU to other nodes, which limits the length of encapsulated packets.
//!
//! The interface determines the MTU of the first hop. Routers on the path report a smaller MTU by ICMP ("fragmentation needed", RFC 1191). It
//! is stored for the destination node, and the senders of packets that are too long receive a message with the length that fits.

use aya_ebpf::bindings::__sk_buff;
use aya_ebpf::btf_maps::LruHashMap;
use aya_ebpf::helpers::bpf_ktime_get_coarse_ns;
use aya_ebpf::macros::btf_map;
use core::hint::black_box;
use swarm_common::Addr;
use swarm_common::hdr::{ENCAP_LEN, IcmpHdr, SECURE_LEN, icmp, ipv4, tcp, udp};
use swarm_common::maps::{PeerKey, is_encrypted};
use swarm_common::verdict::{DropReason, Verdict};

use crate::observe::explain::Reason;
use crate::packet::Packet;
use crate::packet::parsed::{self, L3, L4, Parsed, QUOTED};
use crate::rate_limit::{self, Asker};
use crate::{config, ip::v4::icmp_error, maps, route::fib};

/// The smallest path MTU that is believed. Linux sends no TCP segments that would fit a smaller one: it takes no MTU below 552
/// (`net.ipv4.route.min_pmtu`), the wrapping adds 50, and encryption 80.
const NARROWEST: u32 = 682;
/// Length of an inner packet that fits every path.
const ALWAYS_FITS: u16 = NARROWEST as u16 - ENCAP_LEN as u16 - SECURE_LEN as u16;
/// A reported MTU expires after ten minutes, as in Linux (`net.ipv4.route.mtu_expires`).
const FORGOTTEN_AFTER_NS: u64 = 600_000_000_000;

/// An MTU that a router has reported for the path to a node.
#[derive(Clone, Copy)]
struct Learnt {
    at_ns: u64,
    /// `u64` like the other field, so that there is no padding, whose bytes would be undefined.
    mtu: u64,
}

/// Only programs use this map, and it is not kept over a restart of the agent: a lost entry costs one packet.
#[btf_map(name = "path_mtus")]
static PATH_MTUS: LruHashMap<PeerKey, Learnt, 1_024> = LruHashMap::new();

/// Length of the longest inner packet of a network that reaches a node.
#[inline(always)]
pub fn longest(packet: Packet, vni: u32, node: Addr) -> Result<u32, DropReason> {
    match longest_to(packet.skb(), vni, node.to_be32()) {
        0 => Err(DropReason::NoRoute),
        longest => Ok(longest),
    }
}

/// A global BPF function for the reason given at `flows::Kind`. Returns 0 if there is no route to the node.
#[unsafe(no_mangle)]
#[inline(never)]
extern "C" fn longest_to(skb: *mut __sk_buff, vni: u32, node_be: u32) -> u32 {
    let (packet, node) = (
        Packet::new(black_box(skb)),
        Addr::from_be32(black_box(node_be)),
    );
    let Ok(hop) = fib::to_node(packet, node) else {
        return 0;
    };
    let mtu = learnt(node).map_or(hop.mtu, |mtu| mtu.min(hop.mtu));
    let secure = if is_encrypted(black_box(vni)) {
        SECURE_LEN
    } else {
        0
    };
    mtu.max(NARROWEST) - ENCAP_LEN as u32 - secure
}

/// The MTU that a router has reported, unless it has expired.
#[inline(always)]
fn learnt(node: Addr) -> Option<u32> {
    let learnt = PATH_MTUS.get_ptr(&PeerKey { node })?;
    // SAFETY: plain data. Should the element be given to another node meanwhile, then this packet gets that node's limit.
    let learnt = unsafe { &*learnt };
    // SAFETY: no arguments.
    let age_ns = unsafe { bpf_ktime_get_coarse_ns() }.saturating_sub(learnt.at_ns);
    (age_ns < FORGOTTEN_AFTER_NS).then_some(learnt.mtu as u32)
}

/// Length of the longest IP packet that fits the tunnel to a node.
#[cfg(target_arch = "bpf")]
#[inline(always)]
pub fn fits(node: Addr, hop: &fib::Hop) -> u32 {
    let mtu = learnt(node).map_or(hop.mtu, |learnt| learnt.min(hop.mtu));
    mtu.saturating_sub(ENCAP_LEN as u32)
}

/// Whether a packet, or a segment of a segmentation-offloaded packet, exceeds the path MTU to a node.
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
    let (length, fits) = (segment_len(packet, parsed)?, longest(packet, vni, node)?);
    if length > fits {
        Reason::TooLong.note_with(length, fits);
    }
    Ok(length > fits)
}

/// Length of the IP packet, or of each segment of a segmentation-offloaded one.
#[inline(always)]
pub fn segment_len(packet: Packet, parsed: &Parsed) -> Result<u32, DropReason> {
    let content = packet.gso_size();
    if content == 0 {
        return Ok(parsed.ip_len.into());
    }
    let header = if parsed.tuple.proto == ipv4::TCP {
        let data_offset: u8 = packet.load(L4 + tcp::DATA_OFFSET)?;
        u32::from(data_offset >> 4) * 4
    } else {
        udp::LEN as u32
    };
    Ok((L4 - L3) as u32 + header + content)
}

/// Replaces a packet that is too long by an ICMP message with the length that fits, to its sender. The packet must not be translated yet.
#[inline(always)]
pub fn refuse(
    packet: Packet,
    parsed: &Parsed,
    vni: u32,
    node: Addr,
    asker: Asker,
) -> Result<Verdict, DropReason> {
    // A sender ignores errors about later fragments. The first fragment, which is as long, causes an error too.
    if parsed.is_later_fragment {
        return Err(DropReason::TooBig);
    }
    rate_limit::take(asker, parsed.tuple.src)?;
    let longest = longest(packet, vni, node)?;
    if icmp_error::answer(packet, longest) != 0 {
        return Err(DropReason::TooBig);
    }
    Ok(Verdict::FragNeeded)
}

/// Has this node treat a packet that is too long for the way out as a router there would: the error goes to the packet's source, which is this
/// node. It comes in through the interface by which the packet would have left, and is translated like any other error from outside.
///
/// Returns `false` if the packet leaves as it is: it has no DF, so its sender may ignore errors, and the interface takes it. The route's length
/// need not be true, because anybody can make the kernel believe that a path is narrow.
#[inline(always)]
pub fn report(
    packet: Packet,
    parsed: &Parsed,
    length: u32,
    longest: u32,
) -> Result<bool, DropReason> {
    let may_be_cut = !parsed.dont_fragment && parsed.tuple.proto != ipv4::TCP;
    let may_leave = may_be_cut && length <= fib::interface_mtu();
    if !may_leave && parsed.is_later_fragment {
        return Err(DropReason::TooBig); // the first fragment has caused an error
    }
    if may_leave || icmp_error::answer(packet, longest) != 0 {
        fib::go_on()?;
        return Ok(false);
    }
    rate_limit::take(Asker::Task, parsed.tuple.dst)?;
    fib::turn_back()?;
    Ok(true)
}

/// Stores the MTU from an ICMP error about a VXLAN packet of this node. Returns `false` if the error is about another packet.
///
/// Anybody can forge such an error. It is ignored if it arrives through an interface by which no node speaks, or if it does not quote the
/// identification that this node's packets have.
#[inline(always)]
pub fn learn(packet: Packet, parsed: &Parsed) -> bool {
    parsed.is_error() && learn_from_error(packet.skb()) != 0
}

/// A global BPF function for the same reason.
#[unsafe(no_mangle)]
#[inline(never)]
extern "C" fn learn_from_error(skb: *mut __sk_buff) -> u32 {
    let packet = Packet::new(black_box(skb));
    let Ok(parsed) = parsed::ipv4(packet) else {
        return 0;
    };
    let Some(wrapped) = parsed::quoted(packet, &parsed) else {
        return 0;
    };
    let is_ours = wrapped.proto == ipv4::UDP
        && wrapped.dport_be == config::data_path_port_be()
        && wrapped.src == config::node_addr();
    if !is_ours {
        return 0;
    }
    if let Ok(message) = packet.load::<IcmpHdr>(L4)
        && message.kind == icmp::UNREACHABLE
        && message.code == icmp::FRAG_NEEDED
        && quotes_own_id(packet)
        && fib::leads_to(packet, wrapped.dst).unwrap_or(false)
    {
        let learnt = Learnt {
            mtu: u64::from(u16::from_be(message.seq_be)).max(NARROWEST.into()),
            // SAFETY: no arguments.
            at_ns: unsafe { bpf_ktime_get_coarse_ns() },
        };
        let key = PeerKey { node: wrapped.dst };
        // A full map evicts.
        let _full = maps::remember(&PATH_MTUS, &key, &learnt, 0);
    }
    1
}

/// Whether the identification of the quoted packet is this node's. The segments of a segmentation-offloaded packet are numbered from there.
#[inline(always)]
fn quotes_own_id(packet: Packet) -> bool {
    const SEGMENTS: u16 = 64;
    packet
        .load::<u16>(QUOTED + ipv4::ID_OFFSET)
        .is_ok_and(|id_be| u16::from_be(id_be).wrapping_sub(config::packet_id()) < SEGMENTS)
}
