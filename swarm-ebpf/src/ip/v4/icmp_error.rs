//! ICMP messages to the sender of a packet that cannot be delivered: it does not fit the tunnel (RFC 1191), or nobody has its port.
//!
//! The packet itself becomes the message: cut after the first eight bytes of its transport header and
//! sent back where it came from. Without it a datagram would vanish.

use swarm_common::csum;
use swarm_common::hdr::{EthHdr, IcmpHdr, Ipv4Hdr, UdpHdr, eth, icmp, ipv4, udp};
use swarm_common::verdict::DropReason;

use crate::packet::parsed::{L3, L4, QUOTED};
use crate::packet::{HEAD_LEN, Packet};

/// The whole message.
const LEN: usize = QUOTED + ipv4::LEN + udp::LEN;

/// Sends "fragmentation needed", which names the longest packet that fits, instead of the packet.
#[inline(always)]
pub fn answer(packet: Packet, longest: u32) -> u32 {
    unreachable(packet, icmp::FRAG_NEEDED, longest as u16)
}

/// Sends "port unreachable" instead of the packet.
#[inline(always)]
pub fn port_unreachable(packet: Packet) -> u32 {
    unreachable(packet, icmp::PORT_UNREACHABLE, 0)
}

#[inline(never)]
fn unreachable(packet: Packet, code: u8, mtu: u16) -> u32 {
    u32::from(build(packet, code, mtu).is_err())
}

#[inline(always)]
fn build(packet: Packet, code: u8, mtu: u16) -> Result<(), DropReason> {
    let ethernet: EthHdr = packet.load(0)?;
    let quoted: Ipv4Hdr = packet.load(L3)?;
    let transport: UdpHdr = packet.load(L4)?;
    // The kernel does not cut the end off what has come out of a tunnel. Its content is not needed, so bytes at the beginning may go.
    let rest = packet.len().wrapping_sub((LEN + HEAD_LEN) as u32);
    packet
        .resize((LEN + HEAD_LEN) as u32)
        .or_else(|_| packet.remove_content(rest))?;
    packet.remove_head()?;
    packet.make_linear(LEN);
    packet.store(
        0,
        &EthHdr {
            dst: ethernet.src,
            src: ethernet.dst,
            ether_type_be: eth::IPV4_BE,
        },
    )?;
    let len = (LEN - L3) as u16;
    packet.store(L3, &Ipv4Hdr::new(quoted.dst, quoted.src, ipv4::ICMP, len))?;
    let mut message = IcmpHdr {
        kind: icmp::UNREACHABLE,
        code,
        csum_be: 0,
        id_be: 0,
        seq_be: mtu.to_be(),
    };
    // A correct IPv4 header sums to zero, so the quoted one does not count.
    let sum = u32::from(u16::from_ne_bytes([message.kind, message.code]))
        + u32::from(message.seq_be)
        + u32::from(transport.sport_be)
        + u32::from(transport.dport_be)
        + u32::from(transport.len_be)
        + u32::from(transport.csum_be);
    message.csum_be = !csum::fold(sum);
    packet.store(L4, &message)?;
    packet.store(QUOTED, &quoted)?;
    packet.store(QUOTED + ipv4::LEN, &transport)?;
    Packet::redirect(packet.ifindex());
    Ok(())
}
