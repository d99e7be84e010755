//! VXLAN encapsulation of packets to other nodes.

use aya_ebpf::bindings::bpf_tunnel_key as TunnelKey;
use swarm_abi::Addr;
use swarm_abi::flow::{self, FiveTuple};
use swarm_abi::hdr::{EthHdr, TunnelHdr, VxlanHdr, ipproto, ipv4};
use swarm_abi::verdict::{DropReason, Verdict};

use super::flow_notes::{self, Egress};
use super::path_mtu;
use crate::global::{Outcome, global};
use crate::ip::{self, Family, by_family};
use crate::lb::failover;
use crate::packet::{Bytes, L3, Packet};
use crate::rate_limit::Sender;
use crate::scratch::Context;
use crate::{config, maps, route};

/// Above the 24 bits of a VNI: the packet takes the tunnel.
const IN_TUNNEL: u32 = 1 << 24;

/// Whether a frame is VXLAN to this node. Writes its sender into `node` then.
#[inline(always)]
pub fn is_for_this_node(bytes: impl Bytes, node: &mut Addr) -> bool {
    by_family!(config::is_underlay_v6(), U => {
        // SAFETY: this function calls no helper.
        let Some(bytes) = (unsafe { bytes.head(U::L4 + 4) }) else {
            return false;
        };
        bytes.load(L3 - 2) == Ok(U::ETHER_TYPE_BE)
            && U::peek(bytes).is_some_and(|header| header.proto == ipproto::UDP)
            && bytes.load(U::L4 + 2) == Ok(config::data_path_port_be())
            && U::load_addr(bytes, U::DST_OFFSET, node).is_ok()
            && config::is_data_path_addr(U::FIRST_WORD, node)
            && U::read_addr(bytes, U::SRC_OFFSET, node).is_ok()
    })
}

/// The network of such a frame.
#[inline(always)]
pub fn vni_of(bytes: impl Bytes) -> Result<u32, DropReason> {
    let words = bytes.load_words(ip::encap_len() - size_of::<VxlanHdr>());
    let [flags, vni_be] = words.ok_or(DropReason::Truncated)?;
    let has_vni = flags & ip::word(VxlanHdr::new(0).flags_be, 0) != 0;
    has_vni
        .then_some(u32::from_be(vni_be) >> 8)
        .ok_or(DropReason::UnknownVni)
}

/// Sends a task's packet that was not translated to another node. If it is too long, the sender
/// gets an ICMP message with the length that fits.
#[inline(always)]
pub fn from_task(
    cx: &Context,
    packet: Packet,
    vni: u32,
    node: &Addr,
    inner_dst: &[u8; 6],
) -> Outcome {
    match to_node(cx, packet, vni, node, inner_dst) {
        Err(DropReason::TooBig) => path_mtu::reject(cx, packet, vni, node, Sender::Task),
        sent => sent.map(|()| Verdict::Encapsulate),
    }
}

/// Encapsulates the packet and sends it to another node.
#[global(encapsulate_packet)]
pub fn to_node(
    cx: &Context,
    packet: Packet,
    vni: u32,
    node: &Addr,
    inner_dst: &[u8; 6],
) -> Result<(), DropReason> {
    if path_mtu::is_too_long(cx, packet, vni, node)? {
        return Err(DropReason::TooBig);
    }
    let route = &mut route::to_node(cx, packet, node)?.route;
    let inner: &mut EthHdr = &mut *cx.inner.borrow().ok_or(DropReason::Rewrite)?;
    (inner.dst, inner.src) = (*inner_dst, cx.src_mac);
    inner.ether_type_be = ip::ether_type_be(cx.is_v6);
    failover::ask(cx, vni, &mut inner.dst);
    if route.needs_tunnel(vni) {
        return send_encrypted(cx, packet, vni, node, inner);
    }
    // Growing fails if the packet is inside of a tunnel already. One that was just decapsulated, such as a
    // probe or a returned SYN, gets its room back: through the VXLAN device it would pass the host's firewall.
    let is_v6 = config::is_underlay_v6();
    if route.is_ipsec != 0
        || (packet.grow_for_encapsulation(is_v6).is_err()
            && !(cx.notes.is_encapsulated && insert_room(cx, packet)?))
    {
        return send_to_vxlan_device(packet, vni, node, inner);
    }
    write_to(cx, packet, vni, node, inner)?;
    flow_notes::egress(cx, Egress::Node, 0);
    route.take_directly(packet)
}

/// Makes room for the outer headers of a packet that the kernel already takes for a tunnel's. Its
/// offsets for segmentation stay as they are. Returns `false` if that is not possible.
#[global]
fn insert_room(cx: &Context, packet: Packet) -> Result<bool, DropReason> {
    let is_outer_v6 = config::is_underlay_v6();
    // A change of the family would also change the GSO type of the inner packet.
    if is_outer_v6 != cx.is_v6 && packet.gso_size() != 0 {
        return Ok(false);
    }
    packet.insert_head(by_family!(cx.is_v6, F => F::ENCAP_LEN))?;
    if is_outer_v6 != cx.is_v6 {
        packet.change_family(is_outer_v6)?;
    }
    Ok(true)
}

#[inline(always)]
fn send_encrypted(
    cx: &Context,
    packet: Packet,
    vni: u32,
    node: &Addr,
    inner: &EthHdr,
) -> Result<(), DropReason> {
    let (ifindex, is_v6) = (maps::secure_interface(cx, node), config::is_underlay_v6());
    if ifindex == 0 && !maps::is_peer(cx, node) {
        return Err(DropReason::UnknownPeer);
    }
    if ifindex == 0 {
        return Err(DropReason::NoTunnel);
    }
    // The kernel cannot segment a tunnel inside of another. A task's veth has segmented its own.
    let is_segmentable = cx.notes.is_encapsulated || packet.gso_size() == 0;
    if packet.grow_for_encapsulation(is_v6).is_err()
        && !(is_segmentable && insert_room(cx, packet)?)
    {
        return Err(DropReason::NoTunnel);
    }
    write_to(cx, packet, vni | IN_TUNNEL, node, inner)?;
    flow_notes::egress(cx, Egress::Node, 0);
    // The tunnel finds the node by its address.
    let mut next_hop_be = [0; 4];
    ip::write_kernel_addr(&mut next_hop_be, node);
    Packet::redirect_to_neighbour(ifindex, by_family!(is_v6, U => U::AF).into(), next_hop_be);
    Ok(())
}

/// `vni` may have [`IN_TUNNEL`].
#[global(write_outer_headers)]
fn write_to(
    cx: &Context,
    packet: Packet,
    vni: u32,
    node: &Addr,
    inner: &EthHdr,
) -> Result<(), DropReason> {
    let src = if vni & IN_TUNNEL == 0 {
        config::node_addr()
    } else {
        config::announced_addr()
    };
    let vni = vni & !IN_TUNNEL;
    write_headers(cx, packet, [&src, node], (vni, outer_sport_be(cx)), inner)
}

/// The UDP length for an inner packet. A GSO packet may be 64 KiB long; the kernel writes the real
/// lengths into every segment.
#[inline(always)]
fn udp_len(inner_len: u16) -> u16 {
    inner_len.wrapping_add(size_of::<TunnelHdr>() as u16)
}

/// Writes all headers between the outer Ethernet header and the inner IP packet.
#[inline(always)]
pub fn write_headers(
    cx: &Context,
    bytes: impl Bytes,
    ends: [&Addr; 2],
    (vni, sport_be): (u32, u16),
    inner: &EthHdr,
) -> Result<(), DropReason> {
    let (udp_len, vxlan) = (udp_len(cx.ip_len), VxlanHdr::new(vni));
    let words = [
        ip::word(sport_be, config::data_path_port_be()),
        ip::word(udp_len.to_be(), 0),
        ip::word(vxlan.flags_be, 0),
        ip::word(vxlan.vni_be[0], vxlan.vni_be[1]),
    ];
    by_family!(config::is_underlay_v6(), U => {
        // SAFETY: this function calls no helper.
        let bytes = unsafe { bytes.head(U::ENCAP_LEN + L3) }.ok_or(DropReason::Rewrite)?;
        bytes.store(U::ENCAP_LEN, inner)?;
        bytes.store_words(U::L4, &words)?;
        U::write_outer(bytes, ends, udp_len, sport_be)
    })
}

/// The outer headers of a frame, with its Ethernet header, as the flow cache keeps them.
pub type Headers = [u32; (ip::V6::L4 + size_of::<TunnelHdr>()) / 4];

/// Writes such headers, for an inner packet of this length.
#[inline(always)]
pub fn repeat_headers<U: Family>(
    bytes: impl Bytes,
    headers: &Headers,
    inner_len: u16,
) -> Result<(), DropReason> {
    // SAFETY: this function calls no helper.
    let bytes = unsafe { bytes.head(U::ENCAP_LEN + L3) }.ok_or(DropReason::Rewrite)?;
    bytes.store_words(0, &headers[..(U::L4 + size_of::<TunnelHdr>()) / 4])?;
    U::set_outer_len(bytes, udp_len(inner_len))?;
    bytes.store(U::L4 + 4, &udp_len(inner_len).to_be())
}

/// Has the node's own VXLAN interface encapsulate the packet, because the programs cannot: a task
/// has a tunnel of its own, or forwards a packet that this node's kernel has coalesced (GRO), or an
/// IPsec policy selects the packet. That interface does not use WireGuard.
#[global]
fn send_to_vxlan_device(
    packet: Packet,
    vni: u32,
    node: &Addr,
    inner: &EthHdr,
) -> Result<(), DropReason> {
    let (ifindex, is_v6) = (config::tunnel_ifindex(), config::is_underlay_v6());
    if ifindex == 0 {
        return Err(DropReason::Rewrite);
    }
    packet.store(0, inner)?;
    // The kernel wants an IPv4 address in native byte order here.
    let words = |addr: &Addr| {
        if is_v6 {
            addr.words_be
        } else {
            [u32::from_be(ip::name(addr)), 0, 0, 0]
        }
    };
    // SAFETY: integers only.
    let mut key: TunnelKey = unsafe { core::mem::zeroed() };
    (key.tunnel_id, key.tunnel_ttl) = (vni, ipv4::TTL);
    key.__bindgen_anon_1.remote_ipv6 = words(node);
    key.__bindgen_anon_3.local_ipv6 = words(&config::node_addr());
    packet.send_through_tunnel(ifindex, &mut key, is_v6)
}

/// The outer source port of the packet's flow, by which the receiver distributes packets over its
/// queues.
#[global]
pub fn flow_sport_be(cx: &Context) -> u16 {
    flow::outer_sport_be(cx.tuple.hash())
}

/// That of the packet. All fragments of a packet have the same one, so that they arrive in order.
#[inline(always)]
fn outer_sport_be(cx: &Context) -> u16 {
    if cx.fragment {
        fragment_sport_be(cx)
    } else {
        flow_sport_be(cx)
    }
}

#[global]
fn fragment_sport_be(cx: &Context) -> u16 {
    let sport_be = (cx.id_be ^ cx.id_be >> 16) as u16;
    flow::outer_sport_be(
        FiveTuple {
            sport_be,
            dport_be: 0,
            ..cx.tuple
        }
        .hash(),
    )
}
