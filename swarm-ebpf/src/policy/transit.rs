//! Packets that the host would forward for others: containers of another engine, virtual machines, clients of a VPN. A host usually gives them its own
//! address, and the programs and other nodes would then take them for the node's. So they get neither into the ingress network nor to the
//! port on which a node accepts VXLAN.

use aya_ebpf::bindings::__sk_buff;
use core::hint::black_box;
use swarm_common::Addr;
use swarm_common::hdr::{Ipv4Hdr, UdpHdr, eth, ipv4, udp};
use swarm_common::verdict::{DropReason, Verdict};

use crate::packet::Packet;
use crate::packet::parsed::Parsed;
use crate::{config, maps, nat::masquerade, route::fib};

/// Handles what the host has forwarded into the ingress network. Only answers pass: the host may have passed a task's connection on to their sender.
#[inline(always)]
pub fn into_overlay(packet: Packet, parsed: &mut Parsed, vni: u32) -> Result<Verdict, DropReason> {
    masquerade::incoming(packet, parsed, vni).unwrap_or(Err(DropReason::NotAllowed))
}

/// Lets a packet pass to the host, unless the host could turn it, or the answer to it, into VXLAN of this node.
#[inline(always)]
pub fn check(packet: Packet, has_ethernet: bool) -> Result<Verdict, DropReason> {
    match is_foreign_vxlan(packet.skb(), has_ethernet.into()) {
        0 => Ok(Verdict::Pass),
        _ => Err(DropReason::DataPathPort),
    }
}

/// A global BPF function for the reason given at `flows::Kind`.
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

/// Reads the headers itself, because the host also takes packets that `parse` refuses.
#[inline(always)]
fn is_forbidden(packet: Packet, start: usize) -> bool {
    const WITHOUT_OPTIONS: u8 = 0x45;
    packet.make_linear(start + ipv4::LEN + udp::LEN);
    let Ok(header) = packet.load::<Ipv4Hdr>(start) else {
        return false;
    };
    // A later fragment is worth nothing without the first one.
    if header.proto != ipv4::UDP || header.fragment_be & ipv4::OFFSET_BE != 0 {
        return false;
    }
    let Ok(ports) = packet.load::<UdpHdr>(start + ipv4::LEN) else {
        return false;
    };
    let (src, port_be) = (Addr::v4(header.src), config::data_path_port_be());
    // IP options hide the ports. No node accepts such a packet as VXLAN, but the answer to it need not have any.
    let may_be_from_port = ports.sport_be == port_be || header.version_ihl != WITHOUT_OPTIONS;
    let concerns_node = (ports.dport_be == port_be && maps::is_peer(Addr::v4(header.dst)))
        || (may_be_from_port && maps::is_peer(src));
    concerns_node && !is_from_peer(packet, src)
}

/// Whether the packet has a node's address and comes the way that leads there.
#[inline(always)]
fn is_from_peer(packet: Packet, src: Addr) -> bool {
    maps::is_peer(src) && fib::to_node(packet, src).is_ok_and(|hop| hop.ifindex == packet.ifindex())
}
