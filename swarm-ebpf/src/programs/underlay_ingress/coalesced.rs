//! Replies of published ports that GRO has coalesced, on the ingress node.
//!
//! Such a packet stays marked as one of a tunnel when a program removes its outer headers, and a NIC
//! would segment it wrongly on its way to the client. Only the kernel's own decapsulation clears that
//! mark. So the packet is checked, and then sent to a VXLAN socket in a namespace of its own, which
//! no rule of the host reaches. The program on that socket's device forwards it.

use swarm_abi::hdr::tcp;
use swarm_abi::mac;
use swarm_abi::verdict::DropReason;

use crate::global::{Outcome, global};
use crate::nat::mesh;
use crate::packet::{Bytes, Inner, Packet};
use crate::scratch::Context;
use crate::{config, ip};

/// For how long the replies of a flow follow a coalesced one, in units of 1.05 ms. They would
/// overtake it otherwise.
const FOLLOW_TICKS: u32 = 16;
/// The offset in the inner Ethernet header of the secret that vouches for a packet. Any process of the
/// node can send through the veth.
const SECRET: usize = 4;

/// Whether a returned reply goes through the device.
#[inline(always)]
pub(super) fn applies(cx: &mut Context, packet: Packet) -> bool {
    let now = (cx.now_ns() >> 20) as u32;
    let last = &mut cx.coalesced[usize::from(u16::from_be(cx.parsed.tuple.dport_be)) % 128];
    if packet.gso_size() != 0 {
        *last = now;
    }
    now.wrapping_sub(*last) <= FOLLOW_TICKS && cx.tcp_flags & (tcp::SYN | tcp::RST) == 0
}

#[inline(always)]
fn secret() -> [u32; 2] {
    [config::secret(0) as u32, (config::secret(0) >> 32) as u32]
}

/// Sends a reply that has passed the checks of VXLAN to the device. Returns `false` if there is none,
/// or if the inner EtherType is one that prevents GRO.
#[global]
pub(super) fn hand_to_device(packet: Packet) -> Result<bool, DropReason> {
    let veth = config::decap_veth_ifindex();
    if veth == 0 || ip::is_v6(Inner(packet, ip::encap_len())).is_err() {
        return Ok(false);
    }
    packet.store_words(ip::encap_len() + SECRET, &secret())?;
    // The namespace drops a decrypted packet unless it has passed the veth, which clears that.
    if packet.is_decrypted() {
        packet.store(0, &mac::of([0; 4]))?;
        Packet::redirect(veth);
    } else {
        Packet::redirect_peer(veth);
    }
    Ok(true)
}

/// Forwards a packet from the device, if [`hand_to_device`] has sent it.
#[inline(always)]
pub(super) fn from_device(cx: &mut Context, packet: Packet) -> Outcome {
    let [first, second] = secret();
    let [one, other] = packet.load_words(SECRET).ok_or(DropReason::Truncated)?;
    if (one ^ first) | (other ^ second) != 0 {
        return Err(DropReason::UnknownInterface);
    }
    ip::parse(packet, &mut cx.parsed)?;
    mesh::from_backend_node(cx, packet)
}
