//! ICMP messages to the sender of a packet that cannot be delivered: it does not fit the tunnel
//! (RFC 1191), or its port is closed.
//!
//! The packet itself becomes the message: truncated after the first eight bytes of its transport
//! header and sent back where it came from. Without it a datagram would vanish.

use swarm_common::csum;
use swarm_common::hdr::{EthHdr, IcmpHdr, Ipv4Hdr, UdpHdr, eth, icmp, ipproto, ipv4, udp};
use swarm_common::verdict::DropReason;

use crate::ip::{Family, V4};
use crate::packet::{HEAD_LEN, L3, Packet};

/// The whole message.
const LEN: usize = V4::QUOTED + ipv4::LEN + udp::LEN;

/// Returns 0 on success.
#[inline(never)]
pub fn send_unreachable(packet: Packet, code: u8, mtu: u16) -> u32 {
    u32::from(build(packet, code, mtu).is_err())
}

#[inline(always)]
fn build(packet: Packet, code: u8, mtu: u16) -> Result<(), DropReason> {
    let ethernet: EthHdr = packet.load(0)?;
    let quoted: Ipv4Hdr = packet.load(L3)?;
    let transport: UdpHdr = packet.load(V4::L4)?;
    // The kernel does not truncate a packet that has come out of a tunnel. Its payload is not
    // needed, so bytes at the beginning may be removed instead.
    let rest = packet.len().wrapping_sub((LEN + HEAD_LEN) as u32);
    packet
        .resize((LEN + HEAD_LEN) as u32)
        .or_else(|_| packet.remove_payload(rest))?;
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
    packet.store(
        L3,
        &Ipv4Hdr::new(quoted.dst, quoted.src, ipproto::ICMP, len),
    )?;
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
    packet.store(V4::L4, &message)?;
    packet.store(V4::QUOTED, &quoted)?;
    packet.store(V4::QUOTED + ipv4::LEN, &transport)?;
    Packet::redirect(packet.ifindex());
    Ok(())
}
