//! VXLAN encapsulation of packets to other nodes.

use aya_ebpf::bindings::bpf_tunnel_key as TunnelKey;
use swarm_abi::Addr;
use swarm_abi::flow::{self, FiveTuple};
use swarm_abi::hdr::{EthHdr, TunnelHdr, UdpHdr, VxlanHdr, ipv4, tcp};
use swarm_abi::maps::{INGRESS_RETURN_VNI, PEER_GRO, is_encrypted};
use swarm_abi::verdict::{DropReason, Verdict};

use super::flow_notes::{self, Egress};
use super::path_mtu;
use crate::global::{Outcome, global};
use crate::ip::{self, Family, by_family};
use crate::lb::failover;
use crate::packet::{Bytes, Packet, Parsed};
use crate::rate_limit::Sender;
use crate::scratch::{self, Slot};
use crate::{config, maps, route};

/// The other end of a VXLAN packet, where no map has it.
#[repr(C)]
pub struct Tunnel {
    /// [`Addr::NONE`] for this node.
    pub node: Addr,
    /// The inner destination.
    pub mac: [u8; 6],
}

impl Tunnel {
    /// The one of the current packet.
    #[inline(always)]
    pub fn current() -> Result<&'static mut Self, DropReason> {
        scratch::get(Slot::Tunnel).ok_or(DropReason::NoRoute)
    }
}

/// Sends a task's packet that was not translated to another node. If it is too long, the sender
/// gets an ICMP message with the length that fits.
#[inline(always)]
pub fn from_task(
    packet: Packet,
    parsed: &Parsed,
    vni: u32,
    node: &Addr,
    inner_dst: &[u8; 6],
) -> Outcome {
    match to_node(packet, parsed, vni, node, inner_dst) {
        Err(DropReason::TooBig) => path_mtu::reject(packet, parsed, vni, node, Sender::Task),
        sent => sent.map(|()| Verdict::Encapsulate),
    }
}

/// Encapsulates the packet and sends it to another node.
#[global(encapsulate_packet)]
pub fn to_node(
    packet: Packet,
    parsed: &Parsed,
    vni: u32,
    node: &Addr,
    inner_dst: &[u8; 6],
) -> Result<(), DropReason> {
    if path_mtu::is_too_long(packet, parsed, vni, node)? {
        return Err(DropReason::TooBig);
    }
    let is_ipsec = route::to_node(packet, node)?.is_ipsec != 0;
    let header: &mut TunnelHdr = scratch::get(Slot::Temporary).ok_or(DropReason::Rewrite)?;
    write_tunnel_header(header, parsed, vni, inner_dst);
    if tcp::is_syn(parsed.tcp_flags) {
        failover::ask(parsed, vni, &mut header.inner.dst);
    }
    // The ingress node forwards a reply to the client. After GRO there, it would leave marked as a
    // tunnel packet, and a NIC would segment it wrongly.
    let is_ethernet = vni != INGRESS_RETURN_VNI || is_ipsec || !maps::peer_has(node, PEER_GRO);
    if !is_ethernet {
        header.inner.ether_type_be = by_family!(parsed.is_v6, F => F::NO_GRO_ETHER_TYPE_BE);
    }
    if is_encrypted(vni) {
        return send_encrypted(packet, parsed, node, header);
    }
    // Growing fails if the packet is inside of a tunnel already.
    if is_ipsec
        || packet
            .grow_for_encapsulation(config::is_underlay_v6(), is_ethernet)
            .is_err()
    {
        return send_to_vxlan_device(packet, vni, node, &header.inner);
    }
    write_headers(packet, [&config::node_addr(), node], header, parsed.ip_len)?;
    flow_notes::egress(Egress::Node, 0);
    route::send_to_node(packet, node)
}

#[global]
fn send_encrypted(
    packet: Packet,
    parsed: &Parsed,
    node: &Addr,
    header: &TunnelHdr,
) -> Result<(), DropReason> {
    let ifindex = maps::peer(node).map_or(0, |peer| peer.secure_ifindex);
    let is_v6 = config::is_underlay_v6();
    if ifindex == 0 || packet.grow_for_encapsulation(is_v6, true).is_err() {
        return Err(DropReason::NoTunnel);
    }
    write_headers(
        packet,
        [&config::announced_addr(), node],
        header,
        parsed.ip_len,
    )?;
    // The tunnel finds the node by its address.
    let mut next_hop_be = [0; 4];
    ip::write_kernel_addr(&mut next_hop_be, node);
    Packet::redirect_to_neighbour(ifindex, by_family!(is_v6, U => U::AF).into(), next_hop_be);
    Ok(())
}

/// Writes what follows the outer IP header, except for the length.
#[global]
pub fn write_tunnel_header(header: &mut TunnelHdr, parsed: &Parsed, vni: u32, inner_dst: &[u8; 6]) {
    let sport_be = flow::outer_sport_be(outer_hash(parsed));
    header.udp = UdpHdr {
        sport_be,
        dport_be: config::data_path_port_be(),
        len_be: 0,
        csum_be: 0,
    };
    header.vxlan = VxlanHdr::new(vni);
    header.inner = EthHdr {
        dst: *inner_dst,
        src: parsed.src_mac,
        ether_type_be: ip::ether_type_be(parsed.is_v6),
    };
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
    bytes: impl Bytes,
    ends: [&Addr; 2],
    header: &TunnelHdr,
    inner_len: u16,
) -> Result<(), DropReason> {
    by_family!(config::is_underlay_v6(), U => {
        U::write_outer(bytes, ends, udp_len(inner_len), header.udp.sport_be)?;
        bytes.store(U::L4, header)?;
        bytes.store(U::L4 + 4, &udp_len(inner_len).to_be())
    })
}

/// The outer headers of a frame, with its Ethernet header, as the caches keep them.
pub type Headers = [u32; (ip::V6::L4 + size_of::<TunnelHdr>()) / 4];

/// Writes such headers, for an inner packet of this length.
#[inline(always)]
pub fn repeat_headers<U: Family>(
    bytes: impl Bytes,
    headers: &Headers,
    inner_len: u16,
) -> Result<(), DropReason> {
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

/// The hash for the outer source port, by which the receiver distributes packets over its queues.
/// All fragments of a packet have the same hash, so that they arrive in order.
#[inline(always)]
fn outer_hash(parsed: &Parsed) -> u32 {
    if !parsed.fragment {
        return parsed.tuple.hash();
    }
    FiveTuple {
        sport_be: (parsed.id_be ^ parsed.id_be >> 16) as u16,
        dport_be: 0,
        ..parsed.tuple
    }
    .hash()
}
