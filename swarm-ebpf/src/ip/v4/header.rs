//! Reads and writes the IPv4 header.

use swarm_common::flow::FiveTuple;
use swarm_common::hdr::{IcmpHdr, Ipv4Hdr, TcpHdr, UdpHdr, icmp, ipproto, ipv4, tcp, udp};
use swarm_common::verdict::DropReason;
use swarm_common::{Addr, csum};

use crate::ip::{Family, IpPeek, UdpPeek, V4};
use crate::packet::{Bytes, CsumChange, L3, Packet, Parsed};

/// `version_ihl` of a header without options.
const WITHOUT_OPTIONS: u8 = 0x45;

#[inline(always)]
pub fn parse(packet: impl Bytes) -> Result<Parsed, DropReason> {
    let ip: Ipv4Hdr = packet.load(L3)?;
    if ip.version_ihl != WITHOUT_OPTIONS {
        return Err(if ip.version_ihl >> 4 == 4 && ip.version_ihl & 15 > 5 {
            DropReason::IpOptions
        } else {
            DropReason::Truncated
        });
    }
    let mut parsed = Parsed {
        tuple: FiveTuple {
            src: Addr::v4(ip.src),
            dst: Addr::v4(ip.dst),
            sport_be: 0,
            dport_be: 0,
            proto: ip.proto,
        },
        ip_len: u16::from_be(ip.len_be),
        id_be: ip.id_be,
        ttl: ip.ttl,
        tcp_flags: 0,
        is_request: ip.proto != ipproto::TCP,
        seq: 0,
        acked: 0,
        icmp_kind: 255,
        fragment: ip.fragment_be & ipv4::FRAGMENT_BE != 0,
        is_later_fragment: ip.fragment_be & ipv4::OFFSET_BE != 0,
        dont_fragment: ip.fragment_be & ipv4::DF_BE != 0,
    };
    if !parsed.is_later_fragment {
        transport(packet, &mut parsed)?;
    }
    Ok(parsed)
}

#[inline(always)]
fn transport(packet: impl Bytes, parsed: &mut Parsed) -> Result<(), DropReason> {
    if parsed.tuple.proto == ipproto::TCP {
        let header: TcpHdr = packet.load(V4::L4)?;
        parsed.tuple.sport_be = header.sport_be;
        parsed.tuple.dport_be = header.dport_be;
        parsed.tcp_flags = header.flags & (tcp::FIN | tcp::SYN | tcp::RST | tcp::ACK);
        parsed.is_request = header.flags & tcp::PSH != 0;
        parsed.seq = u32::from_be_bytes(header.seq);
        parsed.acked = u32::from_be_bytes(header.ack);
    } else if parsed.tuple.proto == ipproto::UDP {
        let header: UdpHdr = packet.load(V4::L4)?;
        parsed.tuple.sport_be = header.sport_be;
        parsed.tuple.dport_be = header.dport_be;
    } else if parsed.tuple.proto == ipproto::ICMP {
        let header: IcmpHdr = packet.load(V4::L4)?;
        parsed.icmp_kind = header.kind;
        if parsed.is_echo() {
            parsed.tuple.sport_be = header.id_be;
            parsed.tuple.dport_be = header.id_be;
        }
    }
    Ok(())
}

#[inline(always)]
pub fn parse_quoted(packet: Packet, parsed: &Parsed) -> Option<FiveTuple> {
    if !parsed.is_error() {
        return None;
    }
    packet.make_linear(V4::QUOTED + ipv4::LEN + icmp::LEN);
    let ip: Ipv4Hdr = packet.load(V4::QUOTED).ok()?;
    if ip.version_ihl != WITHOUT_OPTIONS || ip.fragment_be & ipv4::OFFSET_BE != 0 {
        return None;
    }
    let mut tuple = FiveTuple {
        src: Addr::v4(ip.src),
        dst: Addr::v4(ip.dst),
        sport_be: 0,
        dport_be: 0,
        proto: ip.proto,
    };
    if ip.proto == ipproto::ICMP {
        let header: IcmpHdr = packet.load(V4::QUOTED + ipv4::LEN).ok()?;
        tuple.sport_be = header.id_be;
        tuple.dport_be = header.id_be;
    } else {
        // TCP and UDP begin with their ports; eight bytes at least are quoted (RFC 792).
        let header: UdpHdr = packet.load(V4::QUOTED + ipv4::LEN).ok()?;
        tuple.sport_be = header.sport_be;
        tuple.dport_be = header.dport_be;
    }
    Some(tuple)
}

#[inline(always)]
pub fn peek_is_reply(packet: Packet, start: usize) -> Result<bool, DropReason> {
    let proto: u8 = packet.load(start + ipv4::PROTO_OFFSET)?;
    let fragment_be: u16 = packet.load(start + ipv4::FRAGMENT_OFFSET)?;
    if fragment_be & ipv4::OFFSET_BE != 0 {
        return Ok(false);
    }
    if proto == ipproto::TCP {
        return Ok(!tcp::is_syn(
            packet.load(start + ipv4::LEN + tcp::FLAGS_OFFSET)?,
        ));
    }
    Ok(proto == ipproto::ICMP && icmp::is_error(packet.load(start + ipv4::LEN)?))
}

#[inline(always)]
pub fn peek_udp(packet: Packet, start: usize) -> Option<UdpPeek<u32>> {
    packet.make_linear(start + ipv4::LEN + udp::LEN);
    let header: Ipv4Hdr = packet.load(start).ok()?;
    if header.proto != ipproto::UDP || header.fragment_be & ipv4::OFFSET_BE != 0 {
        return None;
    }
    Some(UdpPeek {
        src: u32::from_ne_bytes(header.src),
        dst: u32::from_ne_bytes(header.dst),
        udp: packet.load(start + ipv4::LEN).ok()?,
        has_options: header.version_ihl != WITHOUT_OPTIONS,
    })
}

#[inline(always)]
pub fn peek(packet: Packet, start: usize) -> Option<IpPeek<u32>> {
    let [first, second, third, src, dst] = packet.load_words(start)?;
    let [version_ihl, _, len @ ..] = first.to_ne_bytes();
    let [_, _, fragment @ ..] = second.to_ne_bytes();
    let [ttl, proto, ..] = third.to_ne_bytes();
    let is_whole = u16::from_ne_bytes(fragment) & ipv4::FRAGMENT_BE == 0;
    (version_ihl == WITHOUT_OPTIONS && is_whole).then_some(IpPeek {
        src,
        dst,
        len: u16::from_be_bytes(len),
        ttl,
        proto,
    })
}

#[inline(always)]
pub fn write_addrs(
    packet: Packet,
    start: usize,
    [src, dst]: [u32; 2],
    diff: u16,
    hops: u8,
) -> Result<(), DropReason> {
    let at = start + ipv4::TTL_OFFSET;
    let [word] = packet.load_words(at).ok_or(DropReason::Truncated)?;
    let [ttl, proto, sum @ ..] = word.to_ne_bytes();
    let sum = csum::replace(u16::from_ne_bytes(sum), u16::from_ne_bytes([hops, 0]), diff);
    let [first, second] = sum.to_ne_bytes();
    let word = u32::from_ne_bytes([ttl.wrapping_sub(hops), proto, first, second]);
    packet.store_words(at, &[word, src, dst])
}

#[inline(always)]
pub fn rewrite_addr(
    packet: Packet,
    proto: u8,
    offset: usize,
    from: Addr,
    to: Addr,
) -> Result<(), DropReason> {
    let (from, to) = (from.to_be32(), to.to_be32());
    if from == to {
        return Ok(());
    }
    if proto == ipproto::TCP {
        packet.replace_l4(
            V4::L4 + tcp::CSUM_OFFSET,
            from,
            to,
            CsumChange::address(false),
        )?;
    } else if proto == ipproto::UDP {
        packet.replace_l4(
            V4::L4 + udp::CSUM_OFFSET,
            from,
            to,
            CsumChange::address(true),
        )?;
    }
    packet.replace_l3(L3 + ipv4::CSUM_OFFSET, from, to, 4)?;
    packet.store(offset, &to.to_ne_bytes())
}

/// Changes an address in the quoted IP header and updates that header's checksum. The two changes
/// cancel each other out in the checksum of the ICMP message.
#[inline(always)]
pub fn rewrite_quoted_addr(
    packet: Packet,
    offset: usize,
    from: Addr,
    to: Addr,
) -> Result<(), DropReason> {
    let (from, to) = (from.to_be32(), to.to_be32());
    if from == to {
        return Ok(());
    }
    packet.replace_l3(V4::QUOTED + ipv4::CSUM_OFFSET, from, to, 4)?;
    packet.store(V4::QUOTED + offset, &to.to_ne_bytes())
}

#[inline(always)]
pub fn decrement_ttl(packet: Packet) -> Result<(), DropReason> {
    // The checksum is over 16-bit words, and the protocol follows the TTL.
    let from: u16 = packet.load(L3 + ipv4::TTL_OFFSET)?;
    let [ttl, proto] = from.to_ne_bytes();
    if ttl <= 1 {
        return Err(DropReason::TtlExpired);
    }
    let to = u16::from_ne_bytes([ttl - 1, proto]);
    packet.replace_l3(L3 + ipv4::CSUM_OFFSET, from.into(), to.into(), 2)?;
    packet.store(L3 + ipv4::TTL_OFFSET, &to)
}

#[inline(always)]
pub fn write_reply(packet: Packet, proto: u8, payload_len: u16) -> Result<u32, DropReason> {
    let ip: Ipv4Hdr = packet.load(L3)?;
    let len = ipv4::LEN as u16 + payload_len;
    packet.store(L3, &Ipv4Hdr::new(ip.dst, ip.src, proto, len))?;
    // The sum of the addresses is the same in both directions.
    let [s0, s1, s2, s3] = ip.src;
    let [d0, d1, d2, d3] = ip.dst;
    Ok(u32::from(u16::from_ne_bytes([s0, s1]))
        + u32::from(u16::from_ne_bytes([s2, s3]))
        + u32::from(u16::from_ne_bytes([d0, d1]))
        + u32::from(u16::from_ne_bytes([d2, d3]))
        + u32::from(u16::from_ne_bytes([0, proto]))
        + u32::from(payload_len.to_be()))
}
