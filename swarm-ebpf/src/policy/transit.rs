//! Packets that the host would forward for others: containers of another engine, virtual machines,
//! clients of a VPN. A host usually gives them its own address, and the programs and other nodes
//! would then take them for the node's. So they get neither into the ingress network nor to the
//! port on which a node accepts VXLAN.

use aya_ebpf::bindings::__sk_buff;
use core::hint::black_box;
use swarm_common::Addr;
use swarm_common::hdr::eth;
use swarm_common::maps::{ENDPOINT_HOST, InterfaceValue};
use swarm_common::verdict::{DropReason, Verdict};

use crate::ip::{Family, Underlay};
use crate::packet::Packet;
use crate::{config, maps, route};

/// Lets a packet pass to the host, unless the host could turn it, or the reply to it, into VXLAN of
/// this node.
#[inline(always)]
pub fn check_transit(packet: Packet, has_ethernet: bool) -> Result<Verdict, DropReason> {
    match is_foreign_vxlan(packet.skb(), has_ethernet.into()) {
        0 => Ok(Verdict::Pass),
        _ => Err(DropReason::DataPathPort),
    }
}

/// A global BPF function for the reason given at `conntrack::Kind`.
#[unsafe(no_mangle)]
#[inline(never)]
extern "C" fn is_foreign_vxlan(skb: *mut __sk_buff, has_ethernet: u32) -> u32 {
    let packet = Packet::new(black_box(skb));
    if !packet.is_for_host() {
        0
    } else if black_box(has_ethernet) == 0 {
        is_forbidden(packet, 0).into()
    } else {
        is_forbidden(packet, eth::LEN).into()
    }
}

/// Reads the headers itself, because the host also takes packets that `Family::parse` rejects.
#[inline(always)]
fn is_forbidden(packet: Packet, start: usize) -> bool {
    // A later fragment is useless without the first one.
    let Some(peek) = Underlay::peek_udp(packet, start) else {
        return false;
    };
    let (src, port_be) = (Underlay::widen(peek.src), config::data_path_port_be());
    // IP options hide the ports. No node accepts such a packet as VXLAN, but the reply to it need
    // not have any.
    let may_be_from_port = peek.udp.sport_be == port_be || peek.has_options;
    let concerns_node = (peek.udp.dport_be == port_be && maps::is_peer(Underlay::widen(peek.dst)))
        || (may_be_from_port && maps::is_peer(src));
    concerns_node && !is_from_peer(packet, src)
}

/// Whether the packet has a node's address and arrives through the interface that leads there.
#[inline(always)]
fn is_from_peer(packet: Packet, src: Addr) -> bool {
    maps::is_peer(src)
        && route::to_node(packet, src).is_ok_and(|route| route.ifindex == packet.ifindex())
}

/// Whether a packet from the node's own interface on the ingress network was forwarded by the host,
/// not sent by one of its processes. Only replies to masqueraded flows may then pass.
#[inline(always)]
pub fn is_forwarded_by_host(packet: Packet, interface: &InterfaceValue) -> bool {
    interface.flags & ENDPOINT_HOST != 0 && packet.socket().is_null()
}
