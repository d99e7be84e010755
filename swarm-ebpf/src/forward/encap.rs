//! VXLAN encapsulation of packets to other nodes.

use aya_ebpf::bindings::{
    __sk_buff, bpf_tunnel_key as TunnelKey, bpf_tunnel_key__bindgen_ty_1 as Remote,
    bpf_tunnel_key__bindgen_ty_2 as Extension, bpf_tunnel_key__bindgen_ty_3 as Local,
};
use core::hint::black_box;
use swarm_common::flow::{self, FiveTuple};
use swarm_common::hdr::{ENCAP_LEN, Encap, EthHdr, OuterHdr, eth, ipv4};
use swarm_common::maps::{INGRESS_RETURN_VNI, PEER_GRO, PeerValue, is_encrypted};
use swarm_common::verdict::{DropReason, Verdict};
use swarm_common::{Addr, csum};

use super::flow_notes::{self, Egress};
use super::path_mtu;
use crate::ip::{Family, Ip, RawNode, Underlay};
use crate::packet::{L3, Packet, Parsed};
use crate::rate_limit::Sender;
use crate::{config, maps, route};

/// Encapsulates the packet and sends it to another node.
#[inline(always)]
pub fn to_node(
    packet: Packet,
    parsed: &Parsed,
    vni: u32,
    node: Addr,
    inner_dst: [u8; 6],
) -> Result<(), DropReason> {
    if path_mtu::is_too_long(packet, parsed, vni, node)? {
        return Err(DropReason::TooBig);
    }
    let _cached = route::to_node(packet, node)?;
    let (start, rest) = split_mac(inner_dst);
    match encapsulate_packet(packet.skb(), vni, Underlay::narrow(node), start, rest) {
        0 if is_encrypted(vni) => {}
        0 => flow_notes::egress(Egress::Node, 0),
        _ => via_vxlan_device(packet, vni, node, inner_dst)?,
    }
    Ok(())
}

/// A MAC address as arguments of a global BPF function, which takes only numbers.
#[inline(always)]
fn split_mac([start @ .., fifth, sixth]: [u8; 6]) -> (u32, u32) {
    let rest = u16::from_ne_bytes([fifth, sixth]);
    (u32::from_ne_bytes(start), rest.into())
}

/// The reverse of [`split_mac`].
#[inline(always)]
fn join_mac(start: u32, rest: u32) -> [u8; 6] {
    let (start, rest) = (start.to_ne_bytes(), (rest as u16).to_ne_bytes());
    [start[0], start[1], start[2], start[3], rest[0], rest[1]]
}

/// A global BPF function for the reason given at `conntrack::Kind`, and for a stack frame of its
/// own. It uses the cached route, because a lookup would need more stack than is left here.
#[unsafe(no_mangle)]
#[inline(never)]
extern "C" fn encapsulate_packet(
    skb: *mut __sk_buff,
    vni: u32,
    node_be: RawNode,
    mac: u32,
    rest_of_mac: u32,
) -> u32 {
    let (packet, vni) = (Packet::new(black_box(skb)), black_box(vni));
    let mac = join_mac(black_box(mac), black_box(rest_of_mac));
    let node = Underlay::widen(black_box(node_be));
    let Ok(parsed) = Ip::parse(packet) else {
        return 1;
    };
    u32::from(encapsulate::<false>(packet, &parsed, vni, node, mac).is_err())
}

/// Sends a packet that was not translated to another node, in a network that is not encrypted. If
/// it is too long, the sender gets an ICMP message with the length that fits.
#[inline(always)]
pub fn fast_path(
    packet: Packet,
    parsed: &Parsed,
    vni: u32,
    node: Addr,
    inner_dst: [u8; 6],
) -> Result<Verdict, DropReason> {
    if path_mtu::is_too_long(packet, parsed, vni, node)? {
        return path_mtu::reject(packet, parsed, vni, node, Sender::Task);
    }
    let _cached = route::to_node(packet, node)?;
    if encapsulate::<true>(packet, parsed, vni, node, inner_dst).is_ok() {
        flow_notes::egress(Egress::Node, 0);
    } else {
        via_vxlan_device(packet, vni, node, inner_dst)?;
    }
    Ok(Verdict::Encapsulate)
}

/// Fails if the packet is inside of a tunnel already. `PLAIN`: the network is neither encrypted nor
/// a reserved one.
#[inline(always)]
fn encapsulate<const PLAIN: bool>(
    packet: Packet,
    parsed: &Parsed,
    vni: u32,
    node: Addr,
    inner_dst: [u8; 6],
) -> Result<(), DropReason> {
    let is_encrypted_network = !PLAIN && is_encrypted(vni);
    let peer = if is_encrypted_network || (!PLAIN && vni == INGRESS_RETURN_VNI) {
        maps::peer(node)
    } else {
        PeerValue::default()
    };
    if is_encrypted_network && peer.secure_ifindex == 0 {
        return Err(DropReason::NoTunnel);
    }
    let mut encap = headers(parsed, vni, node, inner_dst);
    encap.inner_type_be = inner_type_be(vni, peer.flags);
    if is_encrypted_network {
        encap.src = Underlay::octets(config::announced_addr());
    }
    let is_ethernet = encap.inner_type_be == Ip::ETHER_TYPE_BE;
    packet.grow_for_encapsulation(is_ethernet)?;
    packet.store(eth::LEN, &OuterHdr::new(&encap))?;
    if is_encrypted_network {
        // The tunnel finds the node by its address.
        let next_hop_be = Underlay::next_hop(Underlay::narrow(node));
        Packet::redirect_to_neighbour(peer.secure_ifindex, Underlay::AF.into(), next_hop_be);
    } else {
        route::send_to_node(packet, node)?;
    }
    Ok(())
}

/// Corrects outer headers that were copied from another packet, for an inner one of this length.
#[inline(always)]
pub fn set_lengths(packet: Packet, inner_len: u16) -> Result<(), DropReason> {
    const IP_LEN: usize = L3 + 2;
    const UDP_LEN: usize = Underlay::L4 + 4;
    const CSUM: usize = L3 + ipv4::CSUM_OFFSET;
    let len = inner_len.wrapping_add(ENCAP_LEN as u16);
    let sum = csum::replace(packet.load(CSUM)?, packet.load(IP_LEN)?, len.to_be());
    packet.store(UDP_LEN, &len.wrapping_sub(ipv4::LEN as u16).to_be())?;
    packet.store(IP_LEN, &len.to_be())?;
    packet.store(CSUM, &sum)
}

/// What the headers around a packet to another node say.
#[inline(always)]
pub fn headers(parsed: &Parsed, vni: u32, node: Addr, inner_dst: [u8; 6]) -> Encap {
    Encap {
        src: Underlay::octets(config::node_addr()),
        dst: Underlay::octets(node),
        id: config::packet_id(),
        sport_be: flow::outer_sport_be(outer_hash(parsed)),
        dport_be: config::data_path_port_be(),
        vni,
        inner_dst,
        inner_src: Ip::mac(parsed.tuple.src),
        inner_len: parsed.ip_len,
        inner_type_be: Ip::ETHER_TYPE_BE,
    }
}

/// Has the node's own VXLAN interface encapsulate the packet, because the programs cannot: a task
/// has a tunnel of its own, or forwards a packet that this node's kernel has coalesced (GRO). That
/// interface encrypts nothing.
#[inline(always)]
fn via_vxlan_device(
    packet: Packet,
    vni: u32,
    node: Addr,
    inner_dst: [u8; 6],
) -> Result<(), DropReason> {
    if is_encrypted(vni) {
        return Err(DropReason::NoTunnel);
    }
    let (start, rest) = split_mac(inner_dst);
    match send_to_vxlan_device(packet.skb(), vni, Underlay::narrow(node), start, rest) {
        0 => Ok(()),
        _ => Err(DropReason::Rewrite),
    }
}

/// A global BPF function, so that its body has a stack frame of its own.
#[unsafe(no_mangle)]
#[inline(never)]
extern "C" fn send_to_vxlan_device(
    skb: *mut __sk_buff,
    vni: u32,
    node_be: RawNode,
    mac: u32,
    rest_of_mac: u32,
) -> u32 {
    let packet = Packet::new(black_box(skb));
    let (vni, node_be) = (black_box(vni), black_box(node_be));
    let Ok(source) = Ip::load_addr(packet, L3 + Ip::SRC_OFFSET) else {
        return 1;
    };
    let inner = EthHdr {
        dst: join_mac(black_box(mac), black_box(rest_of_mac)),
        src: Ip::mac(Ip::widen(source)),
        ether_type_be: inner_type_be(vni, maps::peer(Underlay::widen(node_be)).flags),
    };
    if packet.store(0, &inner).is_err() {
        return 1;
    }
    let mut key = TunnelKey {
        tunnel_id: vni,
        __bindgen_anon_1: Remote {
            remote_ipv6: Underlay::tunnel_key_addr(node_be),
        },
        tunnel_tos: 0,
        tunnel_ttl: ipv4::TTL,
        __bindgen_anon_2: Extension { tunnel_ext: 0 },
        tunnel_label: 0,
        __bindgen_anon_3: Local {
            local_ipv6: Underlay::tunnel_key_addr(Underlay::narrow(config::node_addr())),
        },
    };
    let ifindex = config::tunnel_ifindex();
    u32::from(ifindex == 0 || packet.send_through_tunnel(ifindex, &mut key).is_err())
}

/// The ingress node forwards a reply to the client. After GRO there, it would leave marked as a
/// tunnel packet, and a NIC would segment it wrongly.
#[inline(always)]
fn inner_type_be(vni: u32, peer_flags: u32) -> u16 {
    if vni == INGRESS_RETURN_VNI && peer_flags & PEER_GRO != 0 {
        Ip::NO_GRO_ETHER_TYPE_BE
    } else {
        Ip::ETHER_TYPE_BE
    }
}

/// The hash for the outer source port, by which the receiver distributes packets over its queues.
/// All fragments of a packet have the same hash, so that they arrive in order.
#[inline(always)]
fn outer_hash(parsed: &Parsed) -> u32 {
    if !parsed.fragment {
        return parsed.tuple.hash();
    }
    FiveTuple {
        sport_be: parsed.id_be,
        dport_be: 0,
        ..parsed.tuple
    }
    .hash()
}
