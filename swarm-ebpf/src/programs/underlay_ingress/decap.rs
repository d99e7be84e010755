//! VXLAN from another node: checks the peer and the inner addresses, removes the outer headers, and
//! passes the packet on to a task or to the routing mesh.

use swarm_common::endpoint_cache::Stamp;
use swarm_common::hdr::{TunnelHdr, VxlanHdr, udp};
use swarm_common::mac::MeshProbe;
use swarm_common::maps::{
    ENDPOINT_HOST, EndpointValue, INGRESS_FORWARD_VNI, INGRESS_RETURN_VNI, ROUTER,
};
use swarm_common::verdict::{DropReason, Verdict};

use crate::forward::encap::Tunnel;
use crate::forward::{endpoint_cache, flow_notes};
use crate::global::{Outcome, global};
use crate::nat::mesh::probe;
use crate::nat::{mesh, vip};
use crate::packet::{Bytes, L3, Packet, Parsed};

use crate::{config, ip, maps, multicast, policy};

/// `parsed` has the outer headers, and afterwards the inner ones.
#[inline(always)]
pub(super) fn decapsulate(packet: Packet, parsed: &mut Parsed) -> Outcome {
    let from = Tunnel::current()?;
    from.node = parsed.tuple.src;
    let stamp = endpoint_cache::stamp();
    let inner = parse_tunnel(packet, parsed, from);
    if let Ok(vni) = inner
        && let Some(path) = endpoint_cache::slot_in(vni, &parsed.tuple)
        && path.is_of(
            stamp,
            (&from.node, packet.ifindex()),
            vni,
            &parsed.tuple.src,
            &parsed.tuple.dst,
        )
    {
        flow_notes::untracked();
        parsed.peer = path.peer;
        return to_endpoint(packet, parsed, vni, &path.endpoint);
    }
    // Before anything else is said about what an off-path sender sends.
    policy::check_peer(&from.node)?;
    policy::check_peer_interface(packet, &from.node)?;
    let vni = inner?;
    policy::check_encryption(vni, packet.ifindex())?;
    if vni == INGRESS_FORWARD_VNI {
        shrink(packet, parsed)?;
        return from_mesh(packet, parsed, from);
    }
    if vni == INGRESS_RETURN_VNI {
        shrink(packet, parsed)?;
        return mesh::from_backend_node(packet, parsed);
    }
    // The lowest bit of the first byte marks a group (IEEE 802).
    if from.mac[0] & 1 != 0 {
        policy::check_multicast(vni, policy::check_inner_source(vni, parsed, &from.node)?)?;
        shrink(packet, parsed)?;
        multicast::to_local(packet, parsed, vni)?;
        return Ok(Verdict::MulticastLocal);
    }
    find_destination(packet, parsed, &stamp, from, vni)?;
    let endpoint = maps::last_endpoint().ok_or(DropReason::UnknownVni)?;
    to_endpoint(packet, parsed, vni, endpoint)
}

/// Parses what follows the outer UDP header, and returns the VNI.
#[global]
fn parse_tunnel(packet: Packet, parsed: &mut Parsed, from: &mut Tunnel) -> Result<u32, DropReason> {
    let inner = ip::encap_len();
    packet.make_linear(inner + L3);
    let vxlan: VxlanHdr = packet.load(inner + L3 - size_of::<TunnelHdr>() + udp::LEN)?;
    let vni = vxlan.vni().ok_or(DropReason::UnknownVni)?;
    ip::parse_inner(packet, parsed)?;
    from.mac = packet.load(inner)?;
    parsed.src_mac = packet.load(inner + 6)?;
    Ok(vni)
}

#[inline(always)]
fn shrink(packet: Packet, parsed: &Parsed) -> Result<(), DropReason> {
    packet.shrink_after_decapsulation(config::is_underlay_v6(), parsed.is_v6)
}

#[inline(always)]
fn to_endpoint(packet: Packet, parsed: &mut Parsed, vni: u32, endpoint: &EndpointValue) -> Outcome {
    shrink(packet, parsed)?;
    vip::deliver(packet, parsed, vni, endpoint)
}

/// Handles a client's packet that another node has sent, for a task or as a probe.
#[inline(always)]
fn from_mesh(packet: Packet, parsed: &mut Parsed, next: &mut Tunnel) -> Outcome {
    if MeshProbe::read(next.mac).is_some() {
        probe::advance(packet, parsed, next)?;
        if !next.node.is_none() {
            return probe::send(packet, parsed, next);
        }
    }
    mesh::from_ingress_node(packet, parsed, next)
}

/// Looks up the inner destination. It must be an endpoint of this node in that network, or a router
/// that the frame names, and the inner source one behind the node that sent the packet. Checked
/// while the packet is whole, so that a drop leaves evidence.
#[global]
fn find_destination(
    packet: Packet,
    parsed: &mut Parsed,
    stamp: &Stamp,
    from: &Tunnel,
    vni: u32,
) -> Result<(), DropReason> {
    let source = policy::check_inner_source(vni, parsed, &from.node);
    let addressed = maps::endpoint(vni, &parsed.tuple.dst);
    let endpoint = addressed
        .or_else(|| maps::endpoint_named(vni, from.mac).filter(|it| it.flags & ROUTER != 0));
    let endpoint = endpoint.ok_or(DropReason::UnknownVni)?;
    if !endpoint.is_local() {
        return Err(DropReason::NotLocal);
    }
    let source = source?;
    if policy::is_restricted(endpoint) {
        // Each packet is checked, so nothing is cached. A node may send anything.
        return if source & ENDPOINT_HOST == 0 {
            policy::check_task_to_endpoint(parsed, endpoint)
        } else {
            Ok(())
        };
    }
    // The keys of the caches lack the MAC addresses that name a router.
    if addressed.is_some() && source & ROUTER == 0 {
        flow_notes::untracked();
        endpoint_cache::insert_in(stamp, (&from.node, packet.ifindex()), vni, parsed, endpoint);
    }
    Ok(())
}
