//! What arrives from outside of the overlay, through any interface.
//!
//! - VXLAN to this node's data path address: from peers only, through an interface that leads to them, and from a peer only what an
//!   endpoint behind it may have sent; unwrapped and delivered, replies translated back to their virtual address; forwarded and
//!   returned packets of published ports by their reserved network;
//! - to one of this node's addresses: answers to masqueraded flows, then published ports that no process of the node has;
//! - everything else is not ours and passes, unless the host would forward it into the overlay (`transit`).

use aya_ebpf::macros::classifier;
use aya_ebpf::programs::TcContext;
use swarm_common::Addr;
use swarm_common::hdr::{ENCAP_LEN, EthHdr, VxlanHdr, eth, icmp, ipv4, tcp, udp};
use swarm_common::lb;
use swarm_common::mac::Search;
use swarm_common::maps::{
    ENDPOINT_GUARDED, ENDPOINT_HOST, EndpointKey, EndpointValue, INGRESS_FORWARD_VNI,
    INGRESS_RETURN_VNI, MASQUERADE_VNI, is_encrypted,
};
use swarm_common::paths::{Origin, Stamp};
use swarm_common::verdict::{DropReason, Program, Verdict};

use crate::nat::mesh::probe::{self, Next};
use crate::packet::Packet;
use crate::packet::parsed::{self, L4, Parsed};
use crate::{
    config,
    conntrack::{fragments, related},
    forward::{endpoint_cache, fragment},
    maps,
    nat::{masquerade, mesh, vip},
    observe::{counters, trace},
    policy::transit,
    route::fib,
};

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
    fragment::take_rest(packet)?;
    packet.make_linear(parsed::HEADERS);
    let Ok(header) = packet.load::<EthHdr>(0) else {
        return Ok(Verdict::Pass);
    };
    if header.ether_type_be != eth::IPV4_BE {
        return Ok(Verdict::Pass);
    }
    let Ok(parsed) = parsed::ipv4(packet) else {
        return transit::check(packet, true);
    };
    let tuple = &parsed.tuple;
    if tuple.proto == ipv4::UDP
        && tuple.dport_be == config::data_path_port_be()
        && (tuple.dst == config::node_addr() || tuple.dst == config::announced_addr())
        && !parsed.fragment
    {
        // An interface on top of this one (macvlan) may have the frame's hardware address. Its own program comes next.
        if !packet.is_for_host() {
            return Ok(Verdict::Pass);
        }
        return unwrap(packet, tuple.src);
    }
    let parsed = parsed.keep()?;
    if parsed.tuple.proto == ipv4::UDP {
        transit::check(packet, true)?;
    }
    to_address(packet, parsed)
}

/// Handles a packet that is not VXLAN.
#[inline(always)]
fn to_address(packet: Packet, parsed: &mut Parsed) -> Result<Verdict, DropReason> {
    if maps::is_local_address(parsed.tuple.dst) {
        if parsed.is_follower() {
            return related::incoming(packet, parsed);
        }
        if let Some(outcome) = masquerade::incoming(packet, parsed, MASQUERADE_VNI) {
            return outcome;
        }
    } else if !is_for_new_address(packet, parsed) {
        return Ok(Verdict::Pass);
    }
    let outcome = match mesh::lookup(parsed.tuple.proto, parsed.tuple.dport_be) {
        Some(published) => mesh::from_client(packet, parsed, &published),
        None => Ok(Verdict::Pass),
    };
    if parsed.fragment && outcome == Ok(Verdict::Pass) {
        fragments::leave_to_node(parsed);
    }
    outcome
}

/// Whether the interface of a VLAN gets the frame next. A tag that only gives a priority is removed.
#[inline(always)]
fn is_of_vlan(packet: Packet) -> Result<bool, DropReason> {
    if packet.is_tagged() && packet.vlan() == 0 {
        packet.remove_tag()?;
        if packet.is_tagged() && packet.vlan() == 0 {
            // The kernel would remove any number of such tags, and no program would have seen what is behind them.
            return Err(DropReason::Protocol);
        }
    }
    Ok(packet.is_tagged())
}

/// Whether a packet is for a published port at an address that the node has got so lately that the agent's table does not have it. The node's stack
/// would refuse it.
#[inline(always)]
fn is_for_new_address(packet: Packet, parsed: &Parsed) -> bool {
    mesh::is_published(parsed.tuple.proto, parsed.tuple.dport_be)
        && packet.is_for_host()
        && fib::is_own(packet, parsed.tuple.dst)
}

#[inline(always)]
fn unwrap(packet: Packet, node: Addr) -> Result<Verdict, DropReason> {
    let from = Origin {
        node,
        ifindex: packet.ifindex(),
    };
    packet.make_linear(ENCAP_LEN + parsed::HEADERS);
    let stamp = endpoint_cache::stamp();
    let wrapped = wrapped(packet);
    let known = match &wrapped {
        Ok(wrapped) => {
            endpoint_cache::arriving(stamp, from, wrapped.vni, wrapped.src(), wrapped.dst())
        }
        Err(_) => None,
    };
    // Before anything else is said about what a stranger sends.
    if known.is_none() && !(maps::is_peer(node) && fib::leads_to(packet, node)?) {
        return Err(DropReason::UnknownPeer);
    }
    let wrapped = wrapped?;
    if known.is_none() && is_encrypted(wrapped.vni) != maps::is_secure(from.ifindex) {
        return Err(DropReason::Cleartext);
    }
    let (vni, mac) = (wrapped.vni, wrapped.mac);
    let endpoint = match known {
        None if vni == INGRESS_FORWARD_VNI || vni == INGRESS_RETURN_VNI => None,
        None => Some(destination(packet, stamp, from, &wrapped)?),
        known => known,
    };
    packet.shrink_after_decapsulation()?;
    let mut parsed = parsed::ipv4(packet)?;
    if let Some(endpoint) = endpoint {
        return vip::deliver(packet, &mut parsed, vni, &endpoint);
    }
    let parsed = parsed.keep()?;
    if vni == INGRESS_FORWARD_VNI {
        return of_client(packet, parsed, Next { node, mac });
    }
    mesh::returned(packet, parsed)
}

/// Handles a client's packet that another node has sent, for a task or in search of one.
#[inline(always)]
fn of_client(packet: Packet, parsed: &mut Parsed, mut way: Next) -> Result<Verdict, DropReason> {
    if let Some(step) = Search::read(way.mac) {
        way = probe::go_on(packet, parsed, step, way.node)?;
        if !way.node.is_none() {
            return probe::send(packet, parsed, &way);
        }
    }
    mesh::forwarded(packet, parsed, way.mac, way.node)
}

/// What a wrapping says about its content.
struct Wrapped {
    vni: u32,
    /// Inner destination, hardware address.
    mac: [u8; 6],
    /// Inner source, as its four bytes lie in the packet. [`Addr`] would take more stack than there is.
    src_be: u32,
    /// Inner destination.
    dst_be: u32,
}

impl Wrapped {
    #[inline(always)]
    fn src(&self) -> Addr {
        Addr::from_be32(self.src_be)
    }

    #[inline(always)]
    fn dst(&self) -> Addr {
        Addr::from_be32(self.dst_be)
    }
}

#[inline(always)]
fn wrapped(packet: Packet) -> Result<Wrapped, DropReason> {
    let vxlan: VxlanHdr = packet.load(L4 + udp::LEN)?;
    let vni = vxlan.vni().ok_or(DropReason::UnknownVni)?;
    let inner: EthHdr = packet.load(ENCAP_LEN)?;
    if inner.ether_type_be != eth::IPV4_BE && inner.ether_type_be != eth::IPV4_UNMERGED_BE {
        return Err(DropReason::Protocol);
    }
    let src: [u8; 4] = packet.load(eth::LEN + ENCAP_LEN + ipv4::SRC_OFFSET)?;
    let dst: [u8; 4] = packet.load(eth::LEN + ENCAP_LEN + ipv4::DST_OFFSET)?;
    Ok(Wrapped {
        vni,
        mac: inner.dst,
        src_be: u32::from_ne_bytes(src),
        dst_be: u32::from_ne_bytes(dst),
    })
}

/// [`Parsed::is_answer`] of the inner packet.
#[inline(always)]
fn wraps_answer(packet: Packet) -> Result<bool, DropReason> {
    const INNER: usize = eth::LEN + ENCAP_LEN;
    let proto: u8 = packet.load(INNER + ipv4::PROTO_OFFSET)?;
    let fragment_be: u16 = packet.load(INNER + ipv4::FRAGMENT_OFFSET)?;
    if fragment_be & ipv4::OFFSET_BE != 0 {
        return Ok(false);
    }
    if proto == ipv4::TCP {
        return Ok(!lb::opens(
            packet.load(INNER + ipv4::LEN + tcp::FLAGS_OFFSET)?,
        ));
    }
    Ok(proto == ipv4::ICMP && icmp::is_error(packet.load(INNER + ipv4::LEN)?))
}

/// The inner destination must be an endpoint of this node in that network, the inner source one behind the
/// node that sent the packet. Checked while the packet is whole, so that a drop leaves evidence.
#[inline(always)]
fn destination(
    packet: Packet,
    stamp: Stamp,
    from: Origin,
    wrapped: &Wrapped,
) -> Result<EndpointValue, DropReason> {
    let (vni, src, dst) = (wrapped.vni, wrapped.src(), wrapped.dst());
    let endpoint = maps::endpoint(&EndpointKey { vni, addr: dst }).ok_or(DropReason::UnknownVni)?;
    if !endpoint.node.is_none() {
        return Err(DropReason::NotLocal);
    }
    let source = maps::endpoint(&EndpointKey { vni, addr: src });
    let source = source.filter(|source| source.node == from.node);
    let is_node = source.ok_or(DropReason::ForeignSource)?.flags & ENDPOINT_HOST != 0;
    if endpoint.flags & ENDPOINT_GUARDED != 0 {
        // Each packet is checked, so the pair is not remembered.
        return if is_node || wraps_answer(packet)? {
            Ok(endpoint)
        } else {
            Err(DropReason::NotAllowed)
        };
    }
    endpoint_cache::remember_arriving(stamp, from, (vni, src, dst), &endpoint);
    Ok(endpoint)
}
