//! VXLAN from another node: checks the peer and the inner addresses, removes the outer headers, and
//! passes the packet on to a task or to the routing mesh.

use swarm_abi::Addr;

use swarm_abi::mac::{Handoff, HandoffStep, MeshProbe};
use swarm_abi::maps::{ENDPOINT_HOST, INGRESS_FORWARD_VNI, INGRESS_RETURN_VNI, ROUTER};
use swarm_abi::verdict::{DropReason, Verdict};

use super::coalesced;
use crate::forward::{encap, flow_notes};
use crate::global::{Outcome, global};
use crate::lb::Search;
use crate::maps::Endpoint;
use crate::nat::mesh::probe;
use crate::nat::{handoff, mesh, vip};
use crate::observe::ends;
use crate::packet::{Bytes, Inner, Packet};
use crate::scratch::{self, Context};
use crate::{config, flow_cache, ip, maps, multicast, policy};

/// The outer headers' sender is in the flow's notes, unless the VXLAN device has removed them.
#[inline(always)]
pub(super) fn decapsulate(cx: &mut Context, packet: Packet) -> Outcome {
    let (inner, mut is_coalesced) = (ip::encap_len(), false);
    let parsed = if packet.is_from_vxlan_device() {
        Ok(parse_decapsulated(cx, packet)?)
    } else {
        let parsed = parse_tunnel(cx, packet);
        is_coalesced = parsed.is_ok_and(|vni| coalesced::applies(cx, packet, vni));
        if parsed.is_ok()
            && !is_coalesced
            && let Some(outcome) = flow_cache::forward(cx, packet, false)
        {
            return outcome;
        }
        scratch::copy(&mut cx.tunnel.node, &cx.notes.outer.node);
        if let Ok(vni) = parsed {
            (cx.tunnel.mac, cx.parsed.src_mac) = (packet.load(inner)?, packet.load(inner + 6)?);
            ends::from_underlay(cx, packet.len().wrapping_sub(inner as u32), vni);
        }
        parsed
    };
    Search::reset(cx);
    let step = Handoff::read(cx.tunnel.mac).map(|handoff| handoff.step);
    let vni = check_sender(cx, packet, parsed)?;
    if is_coalesced && coalesced::hand_to_device(cx, packet, vni)? {
        return Ok(Verdict::PublishedCoalesced);
    }
    if matches!(step, Some(HandoffStep::Refused | HandoffStep::Listening)) {
        cx.notes.may_be_learned = false;
        shrink(cx, packet)?;
        return handoff::resend(cx, packet, vni)
            .unwrap_or_else(|| mesh::from_ingress_node(cx, packet));
    }
    if step.is_some() && !handoff::accept(cx, packet, vni)? {
        shrink(cx, packet)?;
        encap::to_node(cx, packet, vni, &cx.tunnel.node, &cx.tunnel.mac)?;
        return Ok(Verdict::SynReturned);
    }
    if step.is_some() {
        flow_notes::set_inner_destination(cx);
    }
    if vni == INGRESS_FORWARD_VNI {
        shrink(cx, packet)?;
        return from_mesh(cx, packet);
    }
    if vni == INGRESS_RETURN_VNI {
        shrink(cx, packet)?;
        return mesh::from_backend_node(cx, packet);
    }
    // The lowest bit of the first byte marks a group (IEEE 802).
    if cx.tunnel.mac[0] & 1 != 0 {
        policy::check_multicast(vni, policy::check_inner_source(cx, vni)?)?;
        shrink(cx, packet)?;
        multicast::to_local(cx, packet, vni)?;
        return Ok(Verdict::MulticastLocal);
    }
    to_endpoint(cx, packet, vni)
}

/// Checks the node that has sent the packet, and the interface of its arrival. Returns the VNI.
#[inline(always)]
fn check_sender(
    cx: &Context,
    packet: Packet,
    parsed: Result<u32, DropReason>,
) -> Result<u32, DropReason> {
    if coalesced::is_from_device(packet) {
        return parsed;
    }

    // Before anything else is said about what an off-path sender sends.
    policy::check_peer(cx, &cx.tunnel.node)?;
    policy::check_peer_interface(cx, packet, &cx.tunnel.node)?;
    let vni = parsed?;
    policy::check_encryption(cx, packet, vni, &cx.tunnel.node)?;
    Ok(vni)
}

/// Parses what follows the outer UDP header, and returns the VNI.
#[global]
fn parse_tunnel(cx: &mut Context, packet: Packet) -> Result<u32, DropReason> {
    let vni = encap::vni_of(packet)?;
    packet.read_words(ip::encap_len(), &mut cx.notes.outer.macs)?;
    (cx.notes.is_encapsulated, cx.notes.outer.vni) = (true, vni);
    if ip::parse_segment(Inner(packet, ip::encap_len()), &mut cx.parsed).is_none() {
        ip::parse_inner(packet, &mut cx.parsed)?;
    }
    Ok(vni)
}

/// The same for a packet that a VXLAN device has taken. `swtunnel` also gets what the programs have
/// not checked, such as fragments, so only IPsec vouches for the sender there.
#[global]
fn parse_decapsulated(cx: &mut Context, packet: Packet) -> Result<u32, DropReason> {
    if coalesced::is_from_device(packet) {
        coalesced::take_secret(packet)?;
    }

    let key = &mut cx.tunnel_key;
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
    let local = &mut cx.parsed.tuple.dst;
    // SAFETY: every content is valid.
    read(&mut cx.tunnel.node, unsafe {
        &key.__bindgen_anon_1.remote_ipv6
    });
    // SAFETY: as above.
    read(local, unsafe { &key.__bindgen_anon_3.local_ipv6 });
    let vni = key.tunnel_id & 0x00ff_ffff;
    if coalesced::is_from_device(packet) {
        ip::parse(packet, &mut cx.parsed)?;
    } else {
        policy::check_decapsulated(cx, packet, &cx.tunnel.node, &cx.tuple.dst)?;
        ip::parse(packet, &mut cx.parsed)?;
        cx.parsed.src_mac = packet.load(6)?;
    }
    cx.tunnel.mac = packet.load(0)?;
    ends::from_underlay(cx, packet.len(), vni);
    Ok(vni)
}

#[inline(always)]
fn shrink(cx: &Context, packet: Packet) -> Result<(), DropReason> {
    if packet.is_from_vxlan_device() {
        return Ok(());
    }
    packet.shrink_after_decapsulation(config::is_underlay_v6(), cx.is_v6)
}

/// Handles a client's packet that another node has sent, for a task or as a probe.
#[inline(always)]
fn from_mesh(cx: &mut Context, packet: Packet) -> Outcome {
    if MeshProbe::read(cx.tunnel.mac).is_some() {
        probe::advance(cx, packet)?;
        if !cx.tunnel.node.is_none() {
            return probe::send(cx, packet);
        }
    }
    mesh::from_ingress_node(cx, packet)
}

/// Delivers a packet to its inner destination, or to the router that its frame names.
#[inline(always)]
fn to_endpoint(cx: &mut Context, packet: Packet, vni: u32) -> Outcome {
    let source = policy::check_inner_source(cx, vni);
    let addressed = maps::endpoint(cx, vni, &cx.tuple.dst);
    let endpoint = addressed.or_else(|| {
        maps::endpoint_named(cx, vni, cx.tunnel.mac).filter(|it| it.flags & ROUTER != 0)
    });
    let endpoint = endpoint.ok_or(DropReason::UnknownVni)?;
    check_destination(cx, endpoint, source, addressed.is_some())?;
    shrink(cx, packet)?;
    vip::deliver(cx, packet, vni, endpoint)
}

/// The destination must be an endpoint of this node, and the inner source one behind the node that
/// sent the packet. Checked while the packet is whole, so that a drop leaves evidence.
#[inline(always)]
fn check_destination(
    cx: &mut Context,
    endpoint: &Endpoint,
    source: Result<u32, DropReason>,
    is_addressed: bool,
) -> Result<(), DropReason> {
    if !endpoint.is_local() {
        return Err(DropReason::NotLocal);
    }
    let source = source?;
    if policy::is_restricted(endpoint) {
        // Each packet is checked, so nothing is cached. A node may send anything.
        return if source & ENDPOINT_HOST == 0 {
            policy::check_task_to_endpoint(cx, endpoint)
        } else {
            Ok(())
        };
    }
    // The flow cache's key lacks the MAC addresses that name a router.
    cx.notes.is_untracked = is_addressed && source & ROUTER == 0;
    Ok(())
}
