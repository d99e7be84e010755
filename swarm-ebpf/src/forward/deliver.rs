//! Sends packets to their next place: an endpoint on this node, another node, or the outside.

use aya_ebpf::bindings::{
    __sk_buff, bpf_tunnel_key as TunnelKey, bpf_tunnel_key__bindgen_ty_1 as Remote,
    bpf_tunnel_key__bindgen_ty_2 as Extension, bpf_tunnel_key__bindgen_ty_3 as Local,
};
use core::hint::black_box;
use swarm_common::Addr;
use swarm_common::flow::{self, FiveTuple};
use swarm_common::hdr::{Encap, EthHdr, OuterHdr, eth, ipv4};
use swarm_common::mac;
use swarm_common::maps::{
    ENDPOINT_HOST, EndpointKey, EndpointValue, INGRESS_RETURN_VNI, PEER_MERGES, PeerValue,
    is_encrypted,
};
use swarm_common::verdict::{DropReason, Verdict};

use crate::packet::Packet;
use crate::packet::parsed::{self, Parsed};
use crate::rate_limit::Asker;
use crate::{config, conntrack, forward::path_mtu, maps, nat::host_access, route::fib};

/// Delivers to an endpoint of this node.
#[inline(always)]
pub fn local(packet: Packet, parsed: &Parsed, endpoint: &EndpointValue) -> Result<(), DropReason> {
    packet.store(
        0,
        &EthHdr {
            dst: endpoint.mac,
            src: mac::of(parsed.tuple.src.v4_octets()),
            ether_type_be: eth::IPV4_BE,
        },
    )?;
    packet.mark_for_host()?;
    if endpoint.flags & ENDPOINT_HOST == 0 {
        Packet::redirect_peer(endpoint.ifindex);
    } else {
        Packet::redirect(endpoint.ifindex);
    }
    Ok(())
}

/// Delivers a translated packet to the task on this node that the flow in the scratch memory leads to, or to the node itself.
#[inline(always)]
pub fn to_task(packet: Packet) -> Result<(), DropReason> {
    match deliver_to_task(packet.skb()) {
        0 => Ok(()),
        1 => Err(DropReason::NoEndpoint),
        2 => Err(DropReason::NotLocal),
        _ => Err(DropReason::Rewrite),
    }
}

/// A global BPF function for the reason given at `conntrack::Kind`, and because it then has a stack frame of its own.
#[unsafe(no_mangle)]
#[inline(never)]
extern "C" fn deliver_to_task(skb: *mut __sk_buff) -> u32 {
    let packet = Packet::new(black_box(skb));
    let (Ok(scratch), Ok(parsed)) = (conntrack::scratch(), parsed::ipv4(packet)) else {
        return 3;
    };
    let value = &scratch.this.value;
    let task = EndpointKey {
        vni: value.vni,
        addr: value.dst,
    };
    let Some(endpoint) = maps::endpoint(&task).or_else(|| host_access::if_own(&task)) else {
        return 1;
    };
    if !endpoint.node.is_none() {
        return 2;
    }
    local(packet, &parsed, &endpoint).map_or(3, |()| 0)
}

/// Encapsulates the packet and sends it to another node.
#[inline(always)]
pub fn remote(
    packet: Packet,
    parsed: &Parsed,
    vni: u32,
    node: Addr,
    inner_dst: [u8; 6],
) -> Result<(), DropReason> {
    if path_mtu::is_too_long(packet, parsed, vni, node)? {
        return Err(DropReason::TooBig);
    }
    let _remembered = fib::to_node(packet, node)?;
    let (start, rest) = halves(inner_dst);
    match send_to_node(packet.skb(), vni, node.to_be32(), start, rest) {
        0 => Ok(()),
        _ => leave_to_kernel(packet, vni, node, inner_dst),
    }
}

/// A hardware address as arguments of a global BPF function, which takes only numbers.
#[inline(always)]
fn halves([start @ .., fifth, sixth]: [u8; 6]) -> (u32, u32) {
    let rest = u16::from_ne_bytes([fifth, sixth]);
    (u32::from_ne_bytes(start), rest.into())
}

/// The reverse of [`halves`].
#[inline(always)]
fn whole(start: u32, rest: u32) -> [u8; 6] {
    let (start, rest) = (start.to_ne_bytes(), (rest as u16).to_ne_bytes());
    [start[0], start[1], start[2], start[3], rest[0], rest[1]]
}

/// A global BPF function for the same reasons. It uses the cached route, because a look-up would need more stack than is left here.
#[unsafe(no_mangle)]
#[inline(never)]
extern "C" fn send_to_node(
    skb: *mut __sk_buff,
    vni: u32,
    node_be: u32,
    mac: u32,
    rest_of_mac: u32,
) -> u32 {
    let (packet, vni) = (Packet::new(black_box(skb)), black_box(vni));
    let mac = whole(black_box(mac), black_box(rest_of_mac));
    let node = Addr::from_be32(black_box(node_be));
    let Ok(parsed) = parsed::ipv4(packet) else {
        return 1;
    };
    u32::from(wrap_and_send::<false>(packet, &parsed, vni, node, mac).is_err())
}

/// Sends a packet that was not translated to another node, in a network that is not encrypted. If it is too long, the sender gets an ICMP message with the length that fits.
#[inline(always)]
pub fn at_once(
    packet: Packet,
    parsed: &Parsed,
    vni: u32,
    node: Addr,
    inner_dst: [u8; 6],
) -> Result<Verdict, DropReason> {
    if path_mtu::is_too_long(packet, parsed, vni, node)? {
        return path_mtu::refuse(packet, parsed, vni, node, Asker::Task);
    }
    let _remembered = fib::to_node(packet, node)?;
    if wrap_and_send::<true>(packet, parsed, vni, node, inner_dst).is_err() {
        leave_to_kernel(packet, vni, node, inner_dst)?;
    }
    Ok(Verdict::Encapsulate)
}

/// Fails if the packet is inside of a tunnel already. `PLAIN`: the network is neither encrypted nor a reserved one.
#[inline(always)]
fn wrap_and_send<const PLAIN: bool>(
    packet: Packet,
    parsed: &Parsed,
    vni: u32,
    node: Addr,
    inner_dst: [u8; 6],
) -> Result<(), DropReason> {
    let secure = !PLAIN && is_encrypted(vni);
    let peer = if secure || (!PLAIN && vni == INGRESS_RETURN_VNI) {
        maps::peer(node)
    } else {
        PeerValue::default()
    };
    if secure && peer.secure_ifindex == 0 {
        return Err(DropReason::NoTunnel);
    }
    let mut encap = encap(parsed, vni, node, inner_dst);
    encap.inner_type_be = inner_type_be(vni, peer.flags);
    if secure {
        encap.src = config::announced_addr().v4_octets();
    }
    let is_ethernet = encap.inner_type_be == eth::IPV4_BE;
    packet.grow_for_encapsulation(is_ethernet)?;
    packet.store(eth::LEN, &OuterHdr::new(&encap))?;
    if secure {
        // The tunnel finds the node by its address.
        let next_hop_be = [node.to_be32(), 0, 0, 0];
        Packet::redirect_to_neighbour(peer.secure_ifindex, fib::AF_INET.into(), next_hop_be);
    } else {
        fib::send_to_node(packet, node)?;
    }
    Ok(())
}

/// What the headers around a packet to another node say.
#[inline(always)]
pub fn encap(parsed: &Parsed, vni: u32, node: Addr, inner_dst: [u8; 6]) -> Encap {
    Encap {
        src: config::node_addr().v4_octets(),
        dst: node.v4_octets(),
        id: config::packet_id(),
        sport_be: flow::outer_sport_be(spread(parsed)),
        dport_be: config::data_path_port_be(),
        vni,
        inner_dst,
        inner_src: mac::of(parsed.tuple.src.v4_octets()),
        inner_len: parsed.ip_len,
        inner_type_be: eth::IPV4_BE,
    }
}

/// Has the node's own VXLAN interface wrap the packet, because the programs cannot: a task has a tunnel of its own, or forwards a packet
/// that this node's kernel has merged. That interface encrypts nothing.
#[inline(always)]
fn leave_to_kernel(
    packet: Packet,
    vni: u32,
    node: Addr,
    inner_dst: [u8; 6],
) -> Result<(), DropReason> {
    if is_encrypted(vni) {
        return Err(DropReason::NoTunnel);
    }
    let (start, rest) = halves(inner_dst);
    match send_through_tunnel(packet.skb(), vni, node.to_be32(), start, rest) {
        0 => Ok(()),
        _ => Err(DropReason::Rewrite),
    }
}

/// A global BPF function, so that its content has a stack frame of its own.
#[unsafe(no_mangle)]
#[inline(never)]
extern "C" fn send_through_tunnel(
    skb: *mut __sk_buff,
    vni: u32,
    node_be: u32,
    mac: u32,
    rest_of_mac: u32,
) -> u32 {
    let packet = Packet::new(black_box(skb));
    let (vni, node_be) = (black_box(vni), black_box(node_be));
    let Ok(source) = packet.load::<[u8; 4]>(eth::LEN + ipv4::SRC_OFFSET) else {
        return 1;
    };
    let inner = EthHdr {
        dst: whole(black_box(mac), black_box(rest_of_mac)),
        src: mac::of(source),
        ether_type_be: inner_type_be(vni, maps::peer(Addr::from_be32(node_be)).flags),
    };
    if packet.store(0, &inner).is_err() {
        return 1;
    }
    let mut way = TunnelKey {
        tunnel_id: vni,
        __bindgen_anon_1: Remote {
            remote_ipv6: [u32::from_be(node_be), 0, 0, 0],
        },
        tunnel_tos: 0,
        tunnel_ttl: ipv4::TTL,
        __bindgen_anon_2: Extension { tunnel_ext: 0 },
        tunnel_label: 0,
        __bindgen_anon_3: Local {
            local_ipv6: [u32::from_be(config::node_addr().to_be32()), 0, 0, 0],
        },
    };
    let ifindex = config::tunnel_ifindex();
    u32::from(ifindex == 0 || packet.send_through_tunnel(ifindex, &mut way).is_err())
}

/// The other node sends an answer to a client on. Were it merged there, it would leave marked as a tunnel's, and a network card
/// would cut it in the wrong places.
#[inline(always)]
fn inner_type_be(vni: u32, peer_flags: u32) -> u16 {
    if vni == INGRESS_RETURN_VNI && peer_flags & PEER_MERGES != 0 {
        eth::IPV4_UNMERGED_BE
    } else {
        eth::IPV4_BE
    }
}

/// The hash for the outer source port, by which the receiver distributes packets over its queues. All fragments of a packet have the same
/// hash, so that they arrive in order.
#[inline(always)]
fn spread(parsed: &Parsed) -> u32 {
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

/// Sends a packet to the outside by the node's routes. Returns `sent`, or that the sender was told that the packet is too long.
///
/// All packets that tasks send with this node's address as source pass this function. It drops packets to the port on which nodes accept
/// VXLAN. Another node would accept such a packet as encapsulated by this node, and a task could send into any network.
#[inline(always)]
pub fn out(packet: Packet, parsed: &Parsed, sent: Verdict) -> Result<Verdict, DropReason> {
    if parsed.tuple.proto == ipv4::UDP && parsed.tuple.dport_be == config::data_path_port_be() {
        return Err(DropReason::DataPathPort);
    }
    let length = path_mtu::segment_len(packet, parsed)?;
    let longest = fib::send(packet, &parsed.tuple, length)?;
    if longest != 0 && path_mtu::report(packet, parsed, length, longest)? {
        return Ok(Verdict::FragNeeded);
    }
    Ok(sent)
}
