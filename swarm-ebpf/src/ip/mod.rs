//! The IP families: everything in which IPv4 and IPv6 differ.
//!
//! The slow path is one body of code for both. It works on [`Parsed`] and on addresses of 16 bytes,
//! and the functions here choose the [`Family`] of the packet at hand. Only parsing and the
//! writing of headers are compiled once for each family. The family between nodes is a constant of the programs
//! (`config::is_underlay_v6`), so the verifier removes the code for the other one.
//!
//! - `v4`, `v6`: the headers; `transport`: what follows them; `icmp_error`: error messages.

#![expect(
    clippy::disallowed_methods,
    reason = "the one place that narrows addresses"
)]

pub mod icmp_error;
mod transport;
mod v4;
mod v6;

use aya_ebpf::bindings::bpf_sock_tuple;
use swarm_abi::hdr::{TunnelHdr, eth, icmp, ipproto, tcp};
use swarm_abi::maps::PEER_UNKNOWN;
use swarm_abi::verdict::DropReason;
use swarm_abi::{Addr, csum, mac};

pub use self::transport::csum_offset;
pub use self::v4::V4;
pub use self::v6::V6;
use crate::config;
use crate::global::global;
use crate::packet::{Bytes, Inner, L3, Packet, Parsed};
use crate::scratch::{self, Context};

/// End of the longest headers that the programs read of a packet that is not encapsulated.
pub const HEADERS_END: usize = V6::L4 + swarm_abi::hdr::ipv6::FRAGMENT_LEN + tcp::LEN;

/// Evaluates an expression with `$family` as the name of one family or the other.
macro_rules! by_family {
    ($is_v6:expr, $family:ident => $body:expr) => {
        if $is_v6 {
            type $family = crate::ip::V6;
            $body
        } else {
            type $family = crate::ip::V4;
            $body
        }
    };
}
pub(crate) use by_family;

/// The fields of an IP header that say whether it may be an outer one.
#[derive(Clone, Copy)]
pub struct IpPeek {
    /// As [`Parsed::ip_len`].
    pub len: u16,
    pub ttl: u8,
    pub proto: u8,
}

/// An IP family. The header is at [`L3`] of the bytes that a function gets.
pub trait Family {
    const IS_V6: bool;
    /// The address family (`AF_*`, linux/socket.h).
    const AF: u8;
    /// The EtherType, network byte order.
    const ETHER_TYPE_BE: u16;
    /// The inner EtherType of a VXLAN packet to which the receiver applies no GRO.
    const NO_GRO_ETHER_TYPE_BE: u16;
    /// The protocol number of this family's ICMP.
    const ICMP: u8;
    /// Length of the IP header without options.
    const HEADER_LEN: usize;
    /// Offset of the source address in the IP header. The destination follows it.
    const SRC_OFFSET: usize;
    /// The first word of an [`Addr`] that is in a packet.
    const FIRST_WORD: usize;
    /// Offset of the destination address in the IP header.
    const DST_OFFSET: usize = Self::SRC_OFFSET + 4 * (4 - Self::FIRST_WORD);
    /// Offset of the transport header of a packet that is whole.
    const L4: usize = L3 + Self::HEADER_LEN;
    /// What VXLAN between nodes of this family adds to a packet.
    const ENCAP_LEN: usize = Self::HEADER_LEN + size_of::<TunnelHdr>();

    /// Parses the IP header, except for its addresses.
    fn parse_header(bytes: impl Bytes, parsed: &mut Parsed) -> Result<(), DropReason>;

    /// The header, unless it has options or is that of a fragment.
    fn peek(bytes: impl Bytes) -> Option<IpPeek>;

    /// Whether the packet is UDP, and whether options or extension headers may hide that or its
    /// ports. A later fragment is neither.
    fn peek_udp(bytes: impl Bytes) -> Option<(bool, bool)>;

    /// Decrements the TTL by `hops` in a header whose new addresses add `gain` to its sum.
    /// `start`: the length of the outer headers.
    fn update_header(packet: Packet, start: usize, gain: u16, hops: u8) -> Result<(), DropReason>;

    /// Replaces the header.
    fn write_header(
        packet: Packet,
        ends: [&Addr; 2],
        proto: u8,
        payload_len: u16,
        ttl: u8,
    ) -> Result<(), DropReason>;

    /// Writes the outer header of a VXLAN packet from this UDP port. It has this node's
    /// `config::packet_id`, in a form that ICMP errors quote.
    fn write_outer(
        bytes: impl Bytes,
        ends: [&Addr; 2],
        udp_len: u16,
        sport_be: u16,
    ) -> Result<(), DropReason>;

    /// Changes the length in an outer header.
    fn set_outer_len(bytes: impl Bytes, udp_len: u16) -> Result<(), DropReason>;

    /// Whether a quoted header was written by [`Self::write_outer`] on this node.
    fn is_own_outer(bytes: impl Bytes, sport_be: u16) -> bool;

    /// Reads the words of an address that are in a packet, and leaves the others.
    #[inline(always)]
    fn read_addr(bytes: impl Bytes, offset: usize, addr: &mut Addr) -> Result<(), DropReason> {
        bytes.read_words(L3 + offset, &mut addr.words_be[Self::FIRST_WORD..])
    }

    /// Reads a whole address.
    #[inline(always)]
    fn load_addr(bytes: impl Bytes, offset: usize, addr: &mut Addr) -> Result<(), DropReason> {
        if !Self::IS_V6 {
            *addr = Addr::from_be32(0);
        }
        Self::read_addr(bytes, offset, addr)
    }

    /// Writes source and destination, and no checksum.
    #[inline(always)]
    fn store_addrs(bytes: impl Bytes, [src, dst]: [&Addr; 2]) -> Result<(), DropReason> {
        bytes.store_words(L3 + Self::SRC_OFFSET, &src.words_be[Self::FIRST_WORD..])?;
        bytes.store_words(L3 + Self::DST_OFFSET, &dst.words_be[Self::FIRST_WORD..])
    }

    /// Compares the words that [`Self::read_addr`] reads.
    #[inline(always)]
    fn is_same(one: &Addr, other: &Addr) -> bool {
        (Self::FIRST_WORD..4).all(|word| one.words_be[word] == other.words_be[word])
    }
}

/// The IPv4 address that names an endpoint, network byte order.
#[inline(always)]
pub fn name(addr: &Addr) -> u32 {
    addr.to_be32()
}

/// Two fields of a header as the word that they lie in.
#[inline(always)]
pub const fn word(first: u16, second: u16) -> u32 {
    u32::from_le(first.to_le() as u32 | (second.to_le() as u32) << 16)
}

/// The EtherType of a family, network byte order.
#[inline(always)]
pub fn ether_type_be(is_v6: bool) -> u16 {
    by_family!(is_v6, F => F::ETHER_TYPE_BE)
}

/// What VXLAN adds to a packet.
#[inline(always)]
pub fn encap_len() -> usize {
    by_family!(config::is_underlay_v6(), U => U::ENCAP_LEN)
}

/// Whether two addresses of nodes are the same.
#[inline(always)]
pub fn is_same_node(one: &Addr, other: &Addr) -> bool {
    by_family!(config::is_underlay_v6(), U => U::is_same(one, other))
}

/// Whether the frame has IPv6. Fails unless it has IP.
#[inline(always)]
pub fn is_v6(bytes: impl Bytes) -> Result<bool, DropReason> {
    match bytes.load(L3 - 2)? {
        eth::IPV4_BE => Ok(false),
        eth::IPV6_BE => Ok(true),
        _ => Err(DropReason::Protocol),
    }
}

/// The same for the frame inside of VXLAN.
#[inline(always)]
pub fn is_inner_v6(inner: impl Bytes) -> Result<bool, DropReason> {
    match inner.load(L3 - 2)? {
        V4::ETHER_TYPE_BE | V4::NO_GRO_ETHER_TYPE_BE => Ok(false),
        V6::ETHER_TYPE_BE | V6::NO_GRO_ETHER_TYPE_BE => Ok(true),
        _ => Err(DropReason::Protocol),
    }
}

/// Parses the commonest packet, a whole TCP segment over IPv4, in half the instructions of
/// [`parse_bytes`]. `None` for any other.
#[inline(always)]
pub fn parse_segment(bytes: impl Bytes, parsed: &mut Parsed) -> Option<()> {
    // SAFETY: this function calls no helper.
    let head = unsafe { bytes.head(V4::L4 + tcp::LEN) }?;
    if head.load(L3 - 2) != Ok(V4::ETHER_TYPE_BE) {
        return None;
    }
    V4::parse_whole(head, ipproto::TCP, parsed)?;
    let [src, dst] = head.load_words(L3 + V4::SRC_OFFSET)?;
    (parsed.tuple.src, parsed.tuple.dst) = (Addr::from_be32(src), Addr::from_be32(dst));
    (parsed.src_mac, parsed.peer) = (mac::of(src.to_ne_bytes()), PEER_UNKNOWN);
    (parsed.is_v6, parsed.icmp_kind) = (false, 255);
    transport::parse_tcp(head, V4::L4, parsed).ok()
}

/// Parses a packet up to its transport header.
#[inline(always)]
pub fn parse_bytes(bytes: impl Bytes, is_v6: bool, parsed: &mut Parsed) -> Result<(), DropReason> {
    by_family!(is_v6, F => parse_ip::<F>(bytes, parsed))?;
    (parsed.src_mac, parsed.peer) = (mac::of_addr(&parsed.tuple.src), PEER_UNKNOWN);
    transport::parse(bytes, parsed)
}

#[inline(always)]
fn parse_ip<F: Family>(bytes: impl Bytes, parsed: &mut Parsed) -> Result<(), DropReason> {
    parsed.is_v6 = F::IS_V6;
    F::parse_header(bytes, parsed)?;
    let tuple = &mut parsed.tuple;
    F::load_addr(bytes, F::SRC_OFFSET, &mut tuple.src)?;
    F::load_addr(bytes, F::DST_OFFSET, &mut tuple.dst)?;
    // In the maps an IPv4-mapped address is the IPv4 address.
    if F::IS_V6 && (tuple.src.is_v4() || tuple.dst.is_v4()) {
        return Err(DropReason::SourceSpoofed);
    }
    // The other family's ICMP would be taken for this one's.
    if ipproto::is_icmp(tuple.proto) && tuple.proto != F::ICMP {
        return Err(DropReason::Protocol);
    }
    Ok(())
}

/// Parses a packet that is not encapsulated.
#[global(parse_packet)]
pub fn parse(packet: Packet, parsed: &mut Parsed) -> Result<(), DropReason> {
    if parse_segment(packet, parsed).is_some() {
        return Ok(());
    }
    let is_v6 = is_v6(packet)?;
    packet.make_linear(if is_v6 {
        HEADERS_END
    } else {
        V4::L4 + tcp::LEN
    });
    parse_bytes(packet, is_v6, parsed)
}

/// Parses the packet inside of VXLAN, as it will be without the outer headers.
#[global]
pub fn parse_inner(packet: Packet, parsed: &mut Parsed) -> Result<(), DropReason> {
    let inner = Inner(packet, encap_len());
    let is_v6 = is_inner_v6(inner)?;
    packet.make_linear(
        inner.1
            + if is_v6 {
                HEADERS_END
            } else {
                V4::L4 + tcp::LEN
            },
    );
    parse_bytes(inner, is_v6, parsed)
}

/// The packet that an ICMP error quotes, as if an Ethernet header were before it.
#[inline(always)]
pub fn quoted(cx: &Context, packet: Packet) -> Inner<Packet> {
    Inner(packet, by_family!(cx.is_v6, F => F::HEADER_LEN) + icmp::LEN)
}

/// Parses the addresses and ports of that packet into [`Context::other`]. Returns `false` unless the
/// packet is an error.
#[inline(always)]
pub fn parse_quoted(cx: &mut Context, packet: Packet) -> bool {
    cx.is_error() && parse_quote(cx, packet).is_ok()
}

#[global]
fn parse_quote(cx: &mut Context, packet: Packet) -> Result<(), DropReason> {
    let quoted = quoted(cx, packet);
    packet.make_linear(quoted.1 + HEADERS_END);
    by_family!(cx.is_v6, F => parse_ip::<F>(quoted, &mut cx.other))?;
    transport::parse_quoted(quoted, &mut cx.other)
}

/// What a checksum's sum gains when source and destination change.
#[global]
pub fn csum_gain(from_src: &Addr, from_dst: &Addr, src: &Addr, dst: &Addr) -> u16 {
    csum::diff(
        csum::of_addr(from_src) + csum::of_addr(from_dst),
        csum::of_addr(src) + csum::of_addr(dst),
    )
}

/// The sum of the pseudo header of a transport checksum.
#[global]
pub fn pseudo_header(src: &Addr, dst: &Addr, proto: u8, len: u16) -> u32 {
    csum::of_addr(src)
        + csum::of_addr(dst)
        + u32::from(u16::from_ne_bytes([0, proto]))
        + u32::from(len.to_be())
}

/// Replaces the IP header by one of the family of these addresses.
#[global(write_ip_header)]
fn write_header_of(
    packet: Packet,
    src: &Addr,
    dst: &Addr,
    proto_and_ttl: u16,
    payload_len: u16,
) -> Result<(), DropReason> {
    let [proto, ttl] = proto_and_ttl.to_ne_bytes();
    by_family!(!dst.is_v4(), F => F::write_header(packet, [src, dst], proto, payload_len, ttl))
}

/// The same with all arguments apart.
#[inline(always)]
pub fn write_header(
    packet: Packet,
    [src, dst]: [&Addr; 2],
    proto: u8,
    payload_len: u16,
    ttl: u8,
) -> Result<(), DropReason> {
    write_header_of(
        packet,
        src,
        dst,
        u16::from_ne_bytes([proto, ttl]),
        payload_len,
    )
}

/// Writes the argument of a socket lookup. Returns its length.
#[inline(always)]
pub fn write_sock_tuple(
    tuple: &mut bpf_sock_tuple,
    [src, dst]: [&Addr; 2],
    ports_be: (u16, u16),
) -> u32 {
    let ends = &mut tuple.__bindgen_anon_1;
    if dst.is_v4() {
        // SAFETY: both members consist of integers.
        let ends = unsafe { &mut ends.ipv4 };
        (ends.saddr, ends.daddr) = (src.to_be32(), dst.to_be32());
        (ends.sport, ends.dport) = ports_be;
        return size_of_val(ends) as u32;
    }
    // SAFETY: as above.
    let ends = unsafe { &mut ends.ipv6 };
    scratch::copy(&mut ends.saddr, &src.words_be);
    scratch::copy(&mut ends.daddr, &dst.words_be);
    (ends.sport, ends.dport) = ports_be;
    size_of_val(ends) as u32
}

/// Writes an address as the kernel's structs have it, where IPv4 takes the first word.
#[inline(always)]
pub fn write_kernel_addr(words_be: &mut [u32; 4], addr: &Addr) {
    *words_be = addr.words_be;
    if addr.is_v4() {
        words_be[0] = addr.to_be32();
    }
}

/// The reverse of [`write_kernel_addr`].
#[inline(always)]
pub fn read_kernel_addr(addr: &mut Addr, words_be: &[u32; 4], is_v6: bool) {
    if is_v6 {
        addr.words_be = *words_be;
    } else {
        *addr = Addr::from_be32(words_be[0]);
    }
}
