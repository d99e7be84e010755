//! VXLAN from another node: checks the peer and the inner addresses, removes the outer headers, and
//! passes the packet on to a task or to the routing mesh.

use swarm_common::Addr;
use swarm_common::endpoint_cache::{Origin, Stamp};
use swarm_common::hdr::{ENCAP_LEN, EthHdr, VxlanHdr, udp};
use swarm_common::mac::MeshProbe;
use swarm_common::maps::{EndpointKey, EndpointValue, INGRESS_FORWARD_VNI, INGRESS_RETURN_VNI};
use swarm_common::verdict::{DropReason, Verdict};

use crate::forward::{endpoint_cache, flow_notes};
use crate::ip::{Family, Ip, RawAddr, Underlay};
use crate::nat::mesh::probe::{self, Next};
use crate::nat::{mesh, vip};
use crate::packet::{L3, Packet, Parsed};
use crate::{maps, policy};

#[inline(always)]
pub(super) fn decapsulate(packet: Packet, node: Addr) -> Result<Verdict, DropReason> {
    let from = Origin {
        node,
        ifindex: packet.ifindex(),
    };
    packet.make_linear(ENCAP_LEN + Ip::HEADERS_END);
    let stamp = endpoint_cache::stamp();
    let inner = peek_inner(packet);
    let cached = match &inner {
        Ok(inner) => endpoint_cache::find_in(stamp, from, inner.vni, inner.src(), inner.dst()),
        Err(_) => None,
    };
    // Before anything else is said about what an off-path sender sends.
    if cached.is_none() {
        policy::check_peer(node)?;
        policy::check_peer_interface(packet, node)?;
    }
    let inner = inner?;
    if cached.is_none() {
        policy::check_encryption(inner.vni, from.ifindex)?;
    }
    let (vni, mac) = (inner.vni, inner.mac);
    let endpoint = match cached {
        None if vni == INGRESS_FORWARD_VNI || vni == INGRESS_RETURN_VNI => None,
        None => Some(destination(packet, stamp, from, &inner)?),
        cached => cached,
    };
    packet.shrink_after_decapsulation()?;
    let mut parsed = Ip::parse(packet)?;
    if let Some(endpoint) = endpoint {
        if !policy::is_restricted(&endpoint) {
            flow_notes::untracked();
        }
        return vip::deliver(packet, &mut parsed, vni, &endpoint);
    }
    let parsed = parsed.keep()?;
    if vni == INGRESS_FORWARD_VNI {
        return from_mesh(packet, parsed, Next { node, mac });
    }
    mesh::from_backend_node(packet, parsed)
}

/// Handles a client's packet that another node has sent, for a task or as a probe.
#[inline(always)]
fn from_mesh(packet: Packet, parsed: &mut Parsed, mut next: Next) -> Result<Verdict, DropReason> {
    if let Some(step) = MeshProbe::read(next.mac) {
        next = probe::advance(packet, parsed, step, next.node)?;
        if !next.node.is_none() {
            return probe::send(packet, parsed, &next);
        }
    }
    mesh::from_ingress_node(packet, parsed, next.mac, next.node)
}

/// The VNI and the inner addresses of a VXLAN packet.
struct Inner {
    vni: u32,
    /// Inner destination, MAC address.
    mac: [u8; 6],
    /// Inner source, as its four bytes lie in the packet. [`Addr`] would take more stack than there
    /// is.
    src_be: RawAddr,
    /// Inner destination.
    dst_be: RawAddr,
}

impl Inner {
    #[inline(always)]
    fn src(&self) -> Addr {
        Ip::widen(self.src_be)
    }

    #[inline(always)]
    fn dst(&self) -> Addr {
        Ip::widen(self.dst_be)
    }
}

#[inline(always)]
fn peek_inner(packet: Packet) -> Result<Inner, DropReason> {
    let vxlan: VxlanHdr = packet.load(Underlay::L4 + udp::LEN)?;
    let vni = vxlan.vni().ok_or(DropReason::UnknownVni)?;
    let inner: EthHdr = packet.load(ENCAP_LEN)?;
    if inner.ether_type_be != Ip::ETHER_TYPE_BE && inner.ether_type_be != Ip::NO_GRO_ETHER_TYPE_BE {
        return Err(DropReason::Protocol);
    }
    Ok(Inner {
        vni,
        mac: inner.dst,
        src_be: Ip::load_addr(packet, L3 + ENCAP_LEN + Ip::SRC_OFFSET)?,
        dst_be: Ip::load_addr(packet, L3 + ENCAP_LEN + Ip::DST_OFFSET)?,
    })
}

/// The inner destination must be an endpoint of this node in that network, the inner source one
/// behind the node that sent the packet. Checked while the packet is whole, so that a drop leaves
/// evidence.
#[inline(always)]
fn destination(
    packet: Packet,
    stamp: Stamp,
    from: Origin,
    inner: &Inner,
) -> Result<EndpointValue, DropReason> {
    let (vni, src, dst) = (inner.vni, inner.src(), inner.dst());
    let endpoint = maps::endpoint(&EndpointKey { vni, addr: dst }).ok_or(DropReason::UnknownVni)?;
    if !endpoint.node.is_none() {
        return Err(DropReason::NotLocal);
    }
    let is_node = policy::check_inner_source(vni, src, from.node)?;
    if policy::is_restricted(&endpoint) {
        // Each packet is checked, so the pair is not cached.
        policy::check_peer_to_restricted(packet, is_node)?;
        return Ok(endpoint);
    }
    endpoint_cache::insert_in(stamp, from, (vni, src, dst), &endpoint);
    Ok(endpoint)
}
