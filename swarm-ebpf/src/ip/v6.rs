//! The header of IPv6 (RFC 8200). Of its extension headers, the programs carry one fragment header.
//! The others would hide the ports and the type of an ICMP message from every check (RFC 7113).
//! ESP and AH count as protocols without ports.

use swarm_abi::hdr::{eth, ipproto, ipv6};
use swarm_abi::verdict::DropReason;
use swarm_abi::{Addr, csum};

use super::{Family, IpPeek};
use crate::config;
use crate::packet::{Bytes, L3, Packet, Parsed};

/// IPv6.
pub struct V6;

impl Family for V6 {
    const IS_V6: bool = true;
    const AF: u8 = 10;
    const ETHER_TYPE_BE: u16 = eth::IPV6_BE;
    const NO_GRO_ETHER_TYPE_BE: u16 = eth::IPV6_NO_GRO_BE;
    const ICMP: u8 = ipproto::ICMPV6;
    const HEADER_LEN: usize = ipv6::LEN;
    const SRC_OFFSET: usize = ipv6::SRC_OFFSET;
    const FIRST_WORD: usize = 0;

    #[inline(always)]
    fn parse_header(bytes: impl Bytes, parsed: &mut Parsed) -> Result<(), DropReason> {
        let ip = Self::peek(bytes).ok_or(DropReason::Truncated)?;
        (parsed.tuple.proto, parsed.ttl, parsed.l4) = (ip.proto, ip.ttl, Self::L4 as u8);
        (parsed.ip_len, parsed.id_be, parsed.dont_fragment) = (ip.len, 0, true);
        (parsed.fragment, parsed.is_later_fragment) = (ip.proto == ipproto::FRAGMENT, false);
        if parsed.fragment {
            let [first, id_be] = bytes.load_words(Self::L4).ok_or(DropReason::Truncated)?;
            let [next, _, offset @ ..] = first.to_ne_bytes();
            (parsed.tuple.proto, parsed.id_be) = (next, id_be);
            parsed.l4 = (Self::L4 + ipv6::FRAGMENT_LEN) as u8;
            parsed.is_later_fragment = u16::from_ne_bytes(offset) & ipv6::OFFSET_BE != 0;
        }
        if ipproto::is_extension(parsed.tuple.proto) {
            return Err(DropReason::ExtensionHeader);
        }
        Ok(())
    }

    /// A fragment's protocol is that of the fragment header here, which no fast path takes.
    #[inline(always)]
    fn peek(bytes: impl Bytes) -> Option<IpPeek> {
        let [first, second] = bytes.load_words(L3)?;
        let [high, low, proto, ttl] = second.to_ne_bytes();
        let len = u16::from_be_bytes([high, low]).wrapping_add(ipv6::LEN as u16);
        (first.to_ne_bytes()[0] >> 4 == 6).then_some(IpPeek { len, ttl, proto })
    }

    #[inline(always)]
    fn peek_udp(bytes: impl Bytes) -> Option<(bool, bool)> {
        let next: u8 = bytes.load(L3 + ipv6::NEXT_OFFSET).ok()?;
        Some((next == ipproto::UDP, ipproto::is_extension(next)))
    }

    #[inline(always)]
    fn update_header(packet: Packet, start: usize, gain: u16, hops: u8) -> Result<(), DropReason> {
        let at = start + L3 + ipv6::NEXT_OFFSET + 1;
        packet.store(at, &packet.load::<u8>(at)?.wrapping_sub(hops))?;
        let lost = u16::from_ne_bytes([0, hops]);
        packet.add_to_csum(csum::fold(u32::from(gain) + u32::from(!lost)));
        Ok(())
    }

    #[inline(always)]
    fn write_header(
        packet: Packet,
        [src, dst]: [&Addr; 2],
        proto: u8,
        payload_len: u16,
        ttl: u8,
    ) -> Result<(), DropReason> {
        let mut header = ipv6::header(src, dst, proto, payload_len, 0);
        let [high, low] = payload_len.to_be_bytes();
        header[1] = u32::from_ne_bytes([high, low, proto, ttl]);
        packet.replace_header(L3, &header)
    }

    /// The flow label differs by flow, because routers choose among paths by it (RFC 6438).
    #[inline(always)]
    fn write_outer(
        bytes: impl Bytes,
        [src, dst]: [&Addr; 2],
        udp_len: u16,
        sport_be: u16,
    ) -> Result<(), DropReason> {
        let label = sport_be ^ config::packet_id();
        let header = ipv6::header(&Addr::NONE, &Addr::NONE, ipproto::UDP, udp_len, label);
        bytes.store_words(L3, &header[..2])?;
        Self::store_addrs(bytes, [src, dst])
    }

    #[inline(always)]
    fn set_outer_len(bytes: impl Bytes, udp_len: u16) -> Result<(), DropReason> {
        bytes.store(L3 + ipv6::LEN_OFFSET, &udp_len.to_be())
    }

    #[inline(always)]
    fn is_own_outer(bytes: impl Bytes, sport_be: u16) -> bool {
        bytes.load(L3 + 2).map(u16::from_be) == Ok(sport_be ^ config::packet_id())
    }
}
