//! VXLAN from another node: checks the peer and the inner addresses, removes the outer headers, and
//! passes the packet on to a task or to the routing mesh.

use aya_ebpf::bindings::bpf_tunnel_key as TunnelKey;
use swarm_abi::Addr;
use swarm_abi::endpoint_cache::Stamp;
use swarm_abi::hdr::{TunnelHdr, VxlanHdr, udp};
use swarm_abi::mac::{Handoff, HandoffStep, MeshProbe};
use swarm_abi::maps::{
    ENDPOINT_HOST, EndpointValue, INGRESS_FORWARD_VNI, INGRESS_RETURN_VNI, ROUTER,
};
use swarm_abi::verdict::{DropReason, Verdict};

use crate::forward::encap::{self, Tunnel};
use crate::forward::{endpoint_cache, flow_notes};
use crate::global::{Outcome, global};
use crate::nat::mesh::probe;
use crate::nat::{handoff, mesh, vip};
use crate::observe::ends;
use crate::packet::{Bytes, L3, Packet, Parsed};
use crate::scratch::{self, Slot};
use crate::{config, ip, maps, multicast, policy};

/// `parsed` has the outer headers, and afterwards the inner ones.
#[inline(always)]
pub(super) fn decapsulate(packet: Packet, parsed: &mut Parsed) -> Outcome {
    let from = Tunnel::current()?;
    let stamp = endpoint_cache::stamp();
    let inner = if packet.is_from_vxlan_device() {
        Ok(parse_decapsulated(packet, parsed, from)?)
    } else {
        from.node = parsed.tuple.src;
        parse_tunnel(packet, parsed, from)
    };
    let step = Handoff::read(from.mac).map(|handoff| handoff.step);
    if let (Ok(vni), None) = (inner, step)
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
        ends::source(path.party);
        return to_endpoint(packet, parsed, vni, &path.endpoint);
    }
    // Before anything else is said about what an off-path sender sends.
    policy::check_peer(&from.node)?;
    policy::check_peer_interface(packet, &from.node)?;
    let vni = inner?;
    policy::check_encryption(vni, packet.ifindex())?;
    if matches!(step, Some(HandoffStep::Refused | HandoffStep::Listening)) {
        shrink(packet, parsed)?;
        return handoff::resend(packet, parsed, from, vni)
            .unwrap_or_else(|| mesh::from_ingress_node(packet, parsed, from));
    }
    if step.is_some() && !handoff::accept(packet, parsed, from, vni)? {
        shrink(packet, parsed)?;
        encap::to_node(packet, parsed, vni, &from.node, &from.mac)?;
        return Ok(Verdict::SynReturned);
    }
    if vni == INGRESS_FORWARD_VNI {
        shrink(packet, parsed)?;
        return from_mesh(packet, parsed, from);
    }
    if vni == INGRESS_RETURN_VNI {
        shrink(packet, parsed)?;
        return mesh::from_backend_node(packet, parsed, &from.node);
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
    ends::from_underlay(packet.len().wrapping_sub(inner as u32), parsed, vni);
    Ok(vni)
}

/// The same for a packet that the node's VXLAN device has taken. The device also gets what the
/// programs have not checked, such as fragments, so only IPsec vouches for the sender.
#[global]
fn parse_decapsulated(
    packet: Packet,
    parsed: &mut Parsed,
    from: &mut Tunnel,
) -> Result<u32, DropReason> {
    let key: &mut TunnelKey = scratch::get(Slot::Temporary).ok_or(DropReason::UnknownPeer)?;
    let is_v6 = config::is_underlay_v6();
    (packet.read_tunnel_key(key, is_v6)).map_err(|_| DropReason::UnknownInterface)?;
    // The kernel gives an IPv4 address in native byte order here.
    let read = |place: &mut Addr, words: &[u32; 4]| {
        *place = if is_v6 {
            Addr { words_be: *words }
        } else {
            Addr::from_be32(words[0].to_be())
        };
    };
    let local = &mut parsed.tuple.dst;
    // SAFETY: every content is valid.
    read(&mut from.node, unsafe { &key.__bindgen_anon_1.remote_ipv6 });
    // SAFETY: as above.
    read(local, unsafe { &key.__bindgen_anon_3.local_ipv6 });
    let vni = key.tunnel_id & 0x00ff_ffff;
    policy::check_decapsulated(packet, &from.node, local)?;
    ip::parse(packet, parsed)?;
    (from.mac, parsed.src_mac) = (packet.load(0)?, packet.load(6)?);
    ends::from_underlay(packet.len(), parsed, vni);
    Ok(vni)
}

#[inline(always)]
fn shrink(packet: Packet, parsed: &Parsed) -> Result<(), DropReason> {
    if packet.is_from_vxlan_device() {
        return Ok(());
    }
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
