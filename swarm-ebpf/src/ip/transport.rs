//! The transport headers, which both families share.

use swarm_abi::hdr::{IcmpHdr, icmp, icmpv6, ipproto, tcp, udp};
use swarm_abi::verdict::DropReason;

use crate::packet::{Bytes, Parsed, Segment};

/// Both ports of a TCP or UDP header as they lie in the packet, and what else conntrack needs.
#[inline(always)]
pub fn peek_transport(bytes: impl Bytes, l4: usize, proto: u8) -> Option<(u32, Segment)> {
    let (ports_be, seq, acked, flags, header_len) = match proto {
        ipproto::TCP => {
            let [ports_be, seq, acked, word, _] = bytes.load_words(l4)?;
            let [data_offset, flags, ..] = word.to_ne_bytes();
            (ports_be, seq, acked, flags, (data_offset >> 4) * 4)
        }
        ipproto::UDP => (bytes.load_words::<2>(l4)?[0], 0, 0, 0, udp::LEN as u8),
        _ => return None,
    };
    let segment = Segment {
        flags: flags & (tcp::FIN | tcp::SYN | tcp::RST | tcp::ACK),
        is_request: proto == ipproto::UDP || flags & tcp::PSH != 0,
        header_len,
        seq: u32::from_be(seq),
        acked: u32::from_be(acked),
    };
    Some((ports_be, segment))
}

/// Completes `parsed`, which has the IP header.
#[inline(always)]
pub fn parse(bytes: impl Bytes, parsed: &mut Parsed) -> Result<(), DropReason> {
    let proto = parsed.tuple.proto;
    (parsed.tuple.sport_be, parsed.tuple.dport_be) = (0, 0);
    (parsed.tcp_flags, parsed.seq, parsed.acked) = (0, 0, 0);
    (parsed.is_request, parsed.icmp_kind) = (proto != ipproto::TCP, 255);
    parsed.header_len = 0;
    if parsed.is_later_fragment || ipproto::is_portless(proto) {
        return Ok(());
    }
    if ipproto::is_icmp(proto) {
        let header: IcmpHdr = bytes.load(parsed.l4())?;
        parsed.icmp_kind = if parsed.is_v6 {
            icmpv6::as_icmp(header.kind)
        } else {
            header.kind
        };
        parsed.header_len = icmp::LEN as u8;
        parsed.is_unreachable = if parsed.is_v6 {
            header.kind == icmpv6::UNREACHABLE
        } else {
            header.kind == icmp::UNREACHABLE && header.code != icmp::FRAG_NEEDED
        };
        if parsed.is_echo() {
            (parsed.tuple.sport_be, parsed.tuple.dport_be) = (header.id_be, header.id_be);
        }
        return Ok(());
    }
    let (ports_be, segment) =
        peek_transport(bytes, parsed.l4(), proto).ok_or(DropReason::Truncated)?;
    let [a, b, c, d] = ports_be.to_ne_bytes();
    (parsed.tuple.sport_be, parsed.tuple.dport_be) =
        (u16::from_ne_bytes([a, b]), u16::from_ne_bytes([c, d]));
    (parsed.tcp_flags, parsed.is_request) = (segment.flags, segment.is_request);
    (parsed.seq, parsed.acked) = (segment.seq, segment.acked);
    parsed.header_len = segment.header_len;
    Ok(())
}

/// Reads the ports of a quoted packet, of whose transport header only eight bytes need be there
/// (RFC 792).
#[inline(always)]
pub fn parse_quoted(bytes: impl Bytes, parsed: &mut Parsed) -> Result<(), DropReason> {
    if parsed.is_later_fragment {
        return Err(DropReason::Fragment);
    }
    let ([sport_be, dport_be], [id_be, _]) = (
        bytes.load(parsed.l4())?,
        bytes.load(parsed.l4() + icmp::ID_OFFSET)?,
    );
    (parsed.tuple.sport_be, parsed.tuple.dport_be) = match parsed.tuple.proto {
        ipproto::TCP | ipproto::UDP => (sport_be, dport_be),
        ipproto::ICMP | ipproto::ICMPV6 => (id_be, id_be),
        _ => (0, 0),
    };
    Ok(())
}

/// Where the checksum is in the header of a protocol with ports, or of ICMP.
#[inline(always)]
pub fn csum_offset(proto: u8) -> usize {
    match proto {
        ipproto::TCP => tcp::CSUM_OFFSET,
        ipproto::UDP => udp::CSUM_OFFSET,
        _ => icmp::CSUM_OFFSET,
    }
}
