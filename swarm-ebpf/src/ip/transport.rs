//! The transport headers, which both families share.

use swarm_abi::hdr::{IcmpHdr, icmp, icmpv6, ipproto, tcp, udp};
use swarm_abi::verdict::DropReason;

use crate::packet::{Bytes, Parsed};

/// Completes `parsed`, which has the IP header.
#[inline(always)]
pub fn parse(bytes: impl Bytes, parsed: &mut Parsed) -> Result<(), DropReason> {
    let proto = parsed.tuple.proto;
    (parsed.icmp_kind, parsed.is_request) = (255, proto != ipproto::TCP);
    if proto == ipproto::TCP && !parsed.is_later_fragment {
        return parse_tcp(bytes, parsed.l4(), parsed);
    }
    set_ports(parsed, 0);
    (
        parsed.tcp_flags,
        parsed.seq,
        parsed.acked,
        parsed.header_len,
    ) = (0, 0, 0, 0);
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
    let [ports_be, _] = bytes.load_words(parsed.l4()).ok_or(DropReason::Truncated)?;
    set_ports(parsed, ports_be);
    parsed.header_len = udp::LEN as u8;
    Ok(())
}

/// Parses the TCP header at an offset.
#[inline(always)]
pub fn parse_tcp(bytes: impl Bytes, l4: usize, parsed: &mut Parsed) -> Result<(), DropReason> {
    let words = bytes.load_words(l4);
    let [ports_be, seq, acked, word, _] = words.ok_or(DropReason::Truncated)?;
    let [data_offset, flags, ..] = word.to_ne_bytes();
    set_ports(parsed, ports_be);
    parsed.tcp_flags = flags & (tcp::FIN | tcp::SYN | tcp::RST | tcp::ACK);
    (parsed.is_request, parsed.header_len) = (flags & tcp::PSH != 0, (data_offset >> 4) * 4);
    (parsed.seq, parsed.acked) = (u32::from_be(seq), u32::from_be(acked));
    Ok(())
}

#[inline(always)]
fn set_ports(parsed: &mut Parsed, ports_be: u32) {
    let [a, b, c, d] = ports_be.to_ne_bytes();
    (parsed.tuple.sport_be, parsed.tuple.dport_be) =
        (u16::from_ne_bytes([a, b]), u16::from_ne_bytes([c, d]));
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
