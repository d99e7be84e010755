//! GSO packets in VXLAN that must lose the mark of their tunnel: replies of published ports that GRO
//! has coalesced, and bursts of datagrams (`UDP_SEGMENT`) that have crossed a veth unsegmented.
//!
//! Such a packet stays marked as one of a tunnel when a program removes its outer headers, and a NIC
//! or a UDP socket would segment it wrongly. Only the kernel's own decapsulation clears that mark. So
//! its sender is checked, and it is sent to a VXLAN socket in a namespace of its own, which no rule of
//! the host reaches. The program on that socket's device goes on with it.

use swarm_abi::hdr::{ipproto, tcp};
use swarm_abi::mac;
use swarm_abi::maps::{INGRESS_FORWARD_VNI, INGRESS_RETURN_VNI};
use swarm_abi::verdict::DropReason;

use crate::global::global;
use crate::packet::{Bytes, Inner, Packet};
use crate::scratch::Context;
use crate::{config, ip, maps};

/// For how long the packets of a flow follow a coalesced one, in units of 1.05 ms. They would
/// overtake it otherwise.
const FOLLOW_TICKS: u32 = 16;
/// The offset of the inner source MAC address, which the secret that vouches for a packet replaces.
/// Any process of the node can send through the veth.
const SECRET: usize = 6;

/// Whether a parsed packet of this network goes through the device.
#[inline(always)]
pub(super) fn applies(cx: &mut Context, packet: Packet, vni: u32) -> bool {
    let is_datagram = cx.tuple.proto == ipproto::UDP;
    if !is_datagram && vni != INGRESS_RETURN_VNI {
        return false;
    }

    let now = (cx.now_ns() >> 20) as u32;
    let ports = u16::from_be(cx.tuple.sport_be ^ cx.tuple.dport_be);
    let last = &mut cx.coalesced[usize::from(is_datagram)][usize::from(ports) % 128];
    if packet.gso_size() != 0 {
        *last = now;
    }
    now.wrapping_sub(*last) <= FOLLOW_TICKS && cx.tcp_flags & (tcp::SYN | tcp::RST) == 0
}

#[inline(always)]
fn secret() -> [u16; 3] {
    let bits = config::secret(0);
    [bits as u16, (bits >> 16) as u16, (bits >> 32) as u16]
}

/// Sends a packet whose sender has passed the checks of VXLAN to the device. Returns `false` if there
/// is none, if the inner EtherType is one that prevents GRO, or if a router has forwarded the packet,
/// which only the source MAC address shows.
#[global]
pub(super) fn hand_to_device(cx: &Context, packet: Packet, vni: u32) -> Result<bool, DropReason> {
    let veth = config::decap_veth_ifindex();
    if veth == 0 || ip::is_v6(Inner(packet, ip::encap_len())).is_err() {
        return Ok(false);
    }
    let is_mesh = vni == INGRESS_RETURN_VNI || vni == INGRESS_FORWARD_VNI;
    if !is_mesh && !maps::has_endpoint(cx, vni, &cx.tuple.src) {
        return Ok(false);
    }

    packet.store(ip::encap_len() + SECRET, &secret())?;
    // The namespace drops a decrypted packet unless it has passed the veth, which clears that.
    if packet.is_decrypted() {
        packet.store(0, &mac::of([0; 4]))?;
        Packet::redirect(veth);
    } else {
        Packet::redirect_peer(veth);
    }
    Ok(true)
}

/// Whether the packet has come out of the device.
#[inline(always)]
pub(super) fn is_from_device(packet: Packet) -> bool {
    packet.ifindex() == config::decap_device_ifindex()
}

/// Admits a packet from the device only if [`hand_to_device`] has sent it, and erases the secret,
/// which the record of a drop would show.
#[inline(always)]
pub(super) fn take_secret(packet: Packet) -> Result<(), DropReason> {
    let (expected, found): (_, [u16; 3]) = (secret(), packet.load(SECRET)?);
    if (found[0] ^ expected[0]) | (found[1] ^ expected[1]) | (found[2] ^ expected[2]) != 0 {
        return Err(DropReason::UnknownInterface);
    }
    packet.store(SECRET, &[0_u16; 3])
}
