//! Replies of published ports that GRO has coalesced, on the ingress node.
//!
//! Such a packet stays marked as one of a tunnel when a program removes its outer headers, and a NIC
//! would segment it wrongly on its way to the client. Only the kernel's own decapsulation clears that
//! mark. So the packet is checked, and then sent to the node's VXLAN device through the loopback
//! interface, which host firewalls admit. The program on that device forwards it.

use swarm_abi::hdr::{ipproto, tcp};
use swarm_abi::verdict::DropReason;

use crate::config;
use crate::global::global;
use crate::ip::{self, Family, by_family};
use crate::packet::{Bytes, Inner, Packet};
use crate::scratch::Context;

/// For how long the replies of a flow follow a coalesced one, in units of 1.05 ms. They would
/// overtake it otherwise.
const FOLLOW_TICKS: u32 = 16;
/// The offset in the inner Ethernet header of the secret that vouches for a packet. Any process of the
/// node can send to the device, and firewalls overwrite marks.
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

/// Sends a reply that has passed the checks of VXLAN to the device. Returns `false` if that is down,
/// or if a node of an earlier release has sent a frame that is not standard.
#[global]
pub(super) fn hand_to_device(cx: &mut Context, packet: Packet) -> Result<bool, DropReason> {
    let (own, port_be) = (&mut cx.other.tuple.dst, config::data_path_port_be());
    *own = config::node_addr();
    let query = cx.query.set([own, own], (port_be, port_be));
    if config::tunnel_ifindex() == 0
        || ip::is_v6(Inner(packet, ip::encap_len())).is_err()
        || !query.is_received(packet.context(), ipproto::UDP)
    {
        return Ok(false);
    }
    packet.store_words(ip::encap_len() + SECRET, &secret())?;
    // A strict reverse-path filter drops any other source. One pair of ports keeps the host's
    // conntrack at one entry.
    by_family!(config::is_underlay_v6(), U => {
        let [_, lengths] = packet.load_words(U::L4).ok_or(DropReason::Truncated)?;
        let [high, low, ..] = lengths.to_ne_bytes();
        let udp_len = u16::from_be_bytes([high, low]);
        packet.store_words(U::L4, &[ip::word(port_be, port_be), ip::word(udp_len.to_be(), 0)])?;
        U::write_outer(packet, [own, own], udp_len, port_be)?;
    });
    packet.enter_stack()?;
    Ok(true)
}

/// Whether a packet from the device is one that [`hand_to_device`] has sent.
#[inline(always)]
pub(super) fn has_returned(packet: Packet) -> bool {
    let [first, second] = secret();
    (packet.load_words(SECRET)).is_some_and(|[one, other]| (one ^ first) | (other ^ second) == 0)
}
