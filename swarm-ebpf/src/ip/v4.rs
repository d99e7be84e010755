//! The header of IPv4 (RFC 791).

use swarm_abi::hdr::{Ipv4Hdr, eth, ipproto, ipv4};
use swarm_abi::verdict::DropReason;
use swarm_abi::{Addr, csum};

use super::{Family, IpPeek};
use crate::config;
use crate::packet::{Bytes, L3, Packet, Parsed};

/// `version_ihl` of a header without options.
const WITHOUT_OPTIONS: u8 = 0x45;

/// IPv4 without options.
pub struct V4;

impl V4 {
    /// Parses a header of this protocol that has no options and is no fragment's.
    #[inline(always)]
    pub(super) fn parse_whole(bytes: impl Bytes, proto: u8, parsed: &mut Parsed) -> Option<()> {
        let ip: Ipv4Hdr = bytes.load(L3).ok()?;
        if ip.proto != proto
            || ip.version_ihl != WITHOUT_OPTIONS
            || ip.fragment_be & ipv4::FRAGMENT_BE != 0
        {
            return None;
        }
        (parsed.tuple.proto, parsed.ttl, parsed.l4) = (proto, ip.ttl, Self::L4 as u8);
        (parsed.ip_len, parsed.id_be) = (u16::from_be(ip.len_be), ip.id_be.into());
        (parsed.fragment, parsed.is_later_fragment) = (false, false);
        parsed.dont_fragment = ip.fragment_be & ipv4::DF_BE != 0;
        Some(())
    }
}

impl Family for V4 {
    const IS_V6: bool = false;
    const AF: u8 = 2;
    const ETHER_TYPE_BE: u16 = eth::IPV4_BE;
    const NO_GRO_ETHER_TYPE_BE: u16 = eth::IPV4_NO_GRO_BE;
    const ICMP: u8 = ipproto::ICMP;
    const HEADER_LEN: usize = ipv4::LEN;
    const SRC_OFFSET: usize = ipv4::SRC_OFFSET;
    const FIRST_WORD: usize = 3;

    #[inline(always)]
    fn parse_header(bytes: impl Bytes, parsed: &mut Parsed) -> Result<(), DropReason> {
        let [first, second, third, _, _] = bytes.load_words(L3).ok_or(DropReason::Truncated)?;
        let [version_ihl, _, len @ ..] = first.to_ne_bytes();
        match version_ihl {
            WITHOUT_OPTIONS => {}
            0x46..=0x4f => return Err(DropReason::IpOptions),
            _ => return Err(DropReason::Truncated),
        }
        let ([a, b, fragment @ ..], [ttl, proto, ..]) = (second.to_ne_bytes(), third.to_ne_bytes());
        let fragment_be = u16::from_ne_bytes(fragment);
        (parsed.tuple.proto, parsed.ttl, parsed.l4) = (proto, ttl, Self::L4 as u8);
        (parsed.ip_len, parsed.id_be) =
            (u16::from_be_bytes(len), u16::from_ne_bytes([a, b]).into());
        parsed.fragment = fragment_be & ipv4::FRAGMENT_BE != 0;
        parsed.is_later_fragment = fragment_be & ipv4::OFFSET_BE != 0;
        parsed.dont_fragment = fragment_be & ipv4::DF_BE != 0;
        Ok(())
    }

    #[inline(always)]
    fn peek(bytes: impl Bytes) -> Option<IpPeek> {
        let [first, second, third] = bytes.load_words(L3)?;
        let [version_ihl, _, len @ ..] = first.to_ne_bytes();
        let [_, _, fragment @ ..] = second.to_ne_bytes();
        let [ttl, proto, ..] = third.to_ne_bytes();
        let is_whole = u16::from_ne_bytes(fragment) & ipv4::FRAGMENT_BE == 0;
        let len = u16::from_be_bytes(len);
        (version_ihl == WITHOUT_OPTIONS && is_whole).then_some(IpPeek { len, ttl, proto })
    }

    #[inline(always)]
    fn peek_udp(bytes: impl Bytes) -> Option<(bool, bool)> {
        let ip: Ipv4Hdr = bytes.load(L3).ok()?;
        let is_udp = ip.proto == ipproto::UDP && ip.fragment_be & ipv4::OFFSET_BE == 0;
        Some((is_udp, is_udp && ip.version_ihl != WITHOUT_OPTIONS))
    }

    #[inline(always)]
    fn update_header(packet: Packet, start: usize, gain: u16, hops: u8) -> Result<(), DropReason> {
        let at = start + L3 + ipv4::TTL_OFFSET;
        let [word] = packet.load_words(at).ok_or(DropReason::Truncated)?;
        let [ttl, proto, sum @ ..] = word.to_ne_bytes();
        let sum = csum::replace(u16::from_ne_bytes(sum), u16::from_ne_bytes([hops, 0]), gain);
        let [first, second] = sum.to_ne_bytes();
        let word = u32::from_ne_bytes([ttl.wrapping_sub(hops), proto, first, second]);
        packet.store_words(at, &[word])
    }

    #[inline(always)]
    fn write_header(
        packet: Packet,
        [src, dst]: [&Addr; 2],
        proto: u8,
        payload_len: u16,
        ttl: u8,
    ) -> Result<(), DropReason> {
        let len = payload_len.wrapping_add(ipv4::LEN as u16);
        let mut ip = Ipv4Hdr::new(src.v4_octets(), dst.v4_octets(), proto, len);
        ip.ttl = ttl;
        ip.csum_be = ip.csum();
        packet.replace_header(L3, &ip)
    }

    #[inline(always)]
    fn write_outer(
        bytes: impl Bytes,
        [src, dst]: [&Addr; 2],
        udp_len: u16,
        _: u16,
    ) -> Result<(), DropReason> {
        let len_be = udp_len.wrapping_add(ipv4::LEN as u16).to_be();
        let first = super::word(u16::from_ne_bytes([WITHOUT_OPTIONS, 0]), len_be);
        let second = super::word(config::packet_id().to_be(), ipv4::DF_BE);
        let (src, dst) = (src.to_be32(), dst.to_be32());
        let ttl_and_proto = u16::from_ne_bytes([ipv4::TTL, ipproto::UDP]);
        let sum = u64::from(first) + u64::from(second) + u64::from(src) + u64::from(dst);
        let sum = (sum >> 16) as u32 + u32::from(sum as u16) + u32::from(ttl_and_proto);
        let third = super::word(ttl_and_proto, !csum::fold(sum));
        bytes.store_words(L3, &[first, second, third, src, dst])
    }

    #[inline(always)]
    fn set_outer_len(bytes: impl Bytes, udp_len: u16) -> Result<(), DropReason> {
        const LEN: usize = L3 + 2;
        const CSUM: usize = L3 + ipv4::CSUM_OFFSET;
        let len_be = udp_len.wrapping_add(ipv4::LEN as u16).to_be();
        let sum = csum::replace(bytes.load(CSUM)?, bytes.load(LEN)?, len_be);
        bytes.store(LEN, &len_be)?;
        bytes.store(CSUM, &sum)
    }

    /// The segments of a GSO packet are numbered from its identification.
    #[inline(always)]
    fn is_own_outer(bytes: impl Bytes, _: u16) -> bool {
        const SEGMENTS: u16 = 64;
        let id = bytes.load(L3 + ipv4::ID_OFFSET).map(u16::from_be);
        id.is_ok_and(|id| id.wrapping_sub(config::packet_id()) < SEGMENTS)
    }
}
