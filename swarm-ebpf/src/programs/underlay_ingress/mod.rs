//! What arrives from outside of the overlay, through any interface.
//!
//! - VXLAN to this node's data path address: from peers only, through an interface that leads to
//!   them, and from a peer only what an endpoint behind it may have sent; decapsulated and
//!   delivered, replies translated back to their VIP; forwarded and returned packets of published
//!   ports by their reserved network;
//! - to one of this node's addresses: replies in masqueraded flows, then published ports that no
//!   process of the node has;
//! - everything else is not ours and passes, unless the host would forward it into the overlay
//!   (`transit`).

use aya_ebpf::macros::classifier;
use aya_ebpf::programs::TcContext;
use swarm_common::Addr;
use swarm_common::endpoint_cache::{Origin, Stamp};
use swarm_common::hdr::{ENCAP_LEN, EthHdr, VxlanHdr, ipproto, udp};
use swarm_common::mac::MeshProbe;
use swarm_common::maps::{
    EndpointKey, EndpointValue, INGRESS_FORWARD_VNI, INGRESS_RETURN_VNI, MASQUERADE_VNI,
};
use swarm_common::verdict::{DropReason, Program, Verdict};

use crate::conntrack::fragments;
use crate::forward::{endpoint_cache, fragment};
use crate::ip::{Family, Ip, RawAddr, Underlay};
use crate::nat::mesh::probe::{self, Next};
use crate::nat::mesh::{self};
use crate::nat::{masquerade, related_dispatch, vip};
use crate::observe::{counters, trace};
use crate::packet::{L3, Packet, Parsed};
use crate::{config, maps, policy, route};

#[classifier]
#[inline(always)]
pub fn tc_underlay_ingress(context: TcContext) -> i32 {
    let packet = Packet::new(context.skb.skb);
    let length = packet.len();
    trace::enter(packet, Program::UnderlayIngress);
    let outcome = handle(packet);
    trace::leave(packet, Program::UnderlayIngress, length, outcome);
    counters::finish(packet, Program::UnderlayIngress, length, outcome)
}

#[inline(always)]
fn handle(packet: Packet) -> Result<Verdict, DropReason> {
    if is_of_vlan(packet)? {
        return Ok(Verdict::Pass);
    }
    fragment::strip_sent(packet)?;
    packet.make_linear(Ip::HEADERS_END);
    let Ok(header) = packet.load::<EthHdr>(0) else {
        return Ok(Verdict::Pass);
    };
    if header.ether_type_be != Ip::ETHER_TYPE_BE {
        return Ok(Verdict::Pass);
    }
    let Ok(parsed) = Ip::parse(packet) else {
        return policy::check_transit(packet, true);
    };
    let tuple = &parsed.tuple;
    if tuple.proto == ipproto::UDP
        && tuple.dport_be == config::data_path_port_be()
        && (tuple.dst == config::node_addr() || tuple.dst == config::announced_addr())
        && !parsed.fragment
    {
        // An interface on top of this one (macvlan) may have the frame's MAC address. Its own
        // program comes next.
        if !packet.is_for_host() {
            return Ok(Verdict::Pass);
        }
        return decapsulate(packet, tuple.src);
    }
    let parsed = parsed.keep()?;
    if parsed.tuple.proto == ipproto::UDP {
        policy::check_transit(packet, true)?;
    }
    to_address(packet, parsed)
}

/// Handles a packet that is not VXLAN.
#[inline(always)]
fn to_address(packet: Packet, parsed: &mut Parsed) -> Result<Verdict, DropReason> {
    if maps::is_local_address(parsed.tuple.dst) {
        if parsed.is_related() {
            return related_dispatch::from_outside(packet, parsed);
        }
        if let Some(outcome) = masquerade::reply(packet, parsed, MASQUERADE_VNI) {
            return outcome;
        }
    } else if !is_for_new_address(packet, parsed) {
        return Ok(Verdict::Pass);
    }
    let outcome = match maps::published_port(parsed.tuple.proto, parsed.tuple.dport_be) {
        Some(published) => mesh::from_client(packet, parsed, &published),
        None => Ok(Verdict::Pass),
    };
    if parsed.fragment && outcome == Ok(Verdict::Pass) {
        fragments::forget(parsed);
    }
    outcome
}

/// Whether the interface of a VLAN gets the frame next. A tag that only gives a priority is
/// removed.
#[inline(always)]
fn is_of_vlan(packet: Packet) -> Result<bool, DropReason> {
    if packet.is_tagged() && packet.vlan() == 0 {
        packet.remove_tag()?;
        if packet.is_tagged() && packet.vlan() == 0 {
            // The kernel would remove any number of such tags, and no program would have seen what
            // is behind them.
            return Err(DropReason::Protocol);
        }
    }
    Ok(packet.is_tagged())
}

/// Whether a packet is for a published port at an address that the node has got so lately that the
/// agent's table does not have it. The node's stack would refuse it.
#[inline(always)]
fn is_for_new_address(packet: Packet, parsed: &Parsed) -> bool {
    maps::is_published(parsed.tuple.proto, parsed.tuple.dport_be)
        && packet.is_for_host()
        && route::is_own(packet, parsed.tuple.dst)
}

#[inline(always)]
fn decapsulate(packet: Packet, node: Addr) -> Result<Verdict, DropReason> {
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
