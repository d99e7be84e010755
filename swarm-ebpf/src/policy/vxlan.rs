//! Which VXLAN packets a node accepts, and who may send to the port on which it accepts them. A
//! node trusts the VNI in a packet of a peer, so any sender that can send from a peer's address to
//! that port reaches every network.

use swarm_abi::Addr;
use swarm_abi::hdr::ipproto;
use swarm_abi::maps::{PeerKey, ROUTER, is_encrypted};
use swarm_abi::verdict::DropReason;

use crate::global::global;
use crate::observe::ends;
use crate::packet::Packet;
use crate::scratch::Context;
use crate::socket::SockAddr;
use crate::{config, maps, route};

/// VXLAN is accepted only from the nodes of the swarm.
#[inline(always)]
pub fn check_peer(cx: &Context, node: &Addr) -> Result<(), DropReason> {
    if !maps::is_peer(cx, node) {
        return Err(DropReason::UnknownPeer);
    }
    Ok(())
}

/// VXLAN is accepted only through an interface behind which its sender can be.
#[inline(always)]
pub fn check_peer_interface(cx: &Context, packet: Packet, node: &Addr) -> Result<(), DropReason> {
    if !route::leads_to(cx, packet, node)? {
        return Err(DropReason::UnknownPeer);
    }
    Ok(())
}

/// What the node's VXLAN device has decapsulated is accepted only if the kernel has demanded IPsec
/// for it.
#[inline(always)]
pub fn check_decapsulated(
    cx: &Context,
    packet: Packet,
    node: &Addr,
    local: &Addr,
) -> Result<(), DropReason> {
    if packet.is_tagged() || !route::ipsec::protects_vxlan_from(cx, node, local) {
        return Err(DropReason::UnknownInterface);
    }
    Ok(())
}

/// The packets of encrypted networks arrive through WireGuard, and so do all of a node across a public
/// network.
#[global]
pub fn check_encryption(
    cx: &Context,
    packet: Packet,
    vni: u32,
    node: &Addr,
) -> Result<(), DropReason> {
    let refuses_cleartext = route::to_node(cx, packet, node)?.route.refuses_cleartext();
    if (refuses_cleartext || is_encrypted(vni)) && !maps::is_wireguard(cx, packet.ifindex()) {
        return Err(DropReason::Cleartext);
    }
    Ok(())
}

/// The inner source must be an endpoint behind the node that has sent the packet, or else come in
/// the frame of a router there. Notes who that is, and returns its flags, with [`ROUTER`] only in
/// the second case.
#[global]
pub fn check_inner_source(cx: &mut Context, vni: u32) -> Result<u32, DropReason> {
    let (source, flags) = if let Some(source) = maps::endpoint(cx, vni, &cx.tuple.src) {
        (source, source.flags & !ROUTER)
    } else {
        let router = maps::endpoint_named(cx, vni, cx.src_mac).filter(|it| it.flags & ROUTER != 0);
        (router.ok_or(DropReason::ForeignSource)?, ROUTER)
    };
    if source.node != cx.tunnel.node {
        return Err(DropReason::ForeignSource);
    }
    cx.parsed.peer = source.identity;
    ends::source(cx, source.party);
    Ok(flags)
}

/// Whether this is the port on which nodes accept VXLAN. Outside a swarm that is 0, which is also
/// the port of every later fragment.
#[inline(always)]
pub fn is_data_path_port(proto: u8, port_be: u16) -> bool {
    proto == ipproto::UDP && port_be != 0 && port_be == config::data_path_port_be()
}

/// Every packet that a task sends with this node's address as source passes this check. Another
/// node would accept one to the data path port as encapsulated by this node, and the task could
/// send into any network.
#[inline(always)]
pub fn check_egress(cx: &Context) -> Result<(), DropReason> {
    if is_data_path_port(cx.tuple.proto, cx.tuple.dport_be) {
        return Err(DropReason::DataPathPort);
    }
    Ok(())
}

/// Whether a datagram would reach the port at which another node accepts the traffic between tasks.
/// That node trusts everything that this one sends there, so a process could send into any network.
/// What the data path itself sends comes from no socket.
#[inline(always)]
pub fn is_socket_to_data_path(side: maps::Side, sock: SockAddr) -> bool {
    sock.proto() == ipproto::UDP
        && sock.port_be() == config::data_path_port_be()
        && side.peer(&PeerKey { node: sock.addr() }).is_some()
}
