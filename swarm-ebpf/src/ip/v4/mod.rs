//! IPv4 (RFC 791) and its ICMP (RFC 792). `header` reads and writes the IP header, and `icmp_error`
//! builds error messages.
#![expect(
    clippy::disallowed_methods,
    reason = "the one place that narrows and widens addresses"
)]

mod header;
mod icmp_error;

use aya_ebpf::bindings::{
    bpf_fib_lookup, bpf_sock, bpf_sock_tuple, bpf_sock_tuple__bindgen_ty_1 as SockTuple,
    bpf_sock_tuple__bindgen_ty_1__bindgen_ty_1 as SockTupleV4,
};
use swarm_common::flow::FiveTuple;
use swarm_common::hdr::{IcmpHdr, Ipv4Hdr, eth, icmp, ipproto, ipv4};
use swarm_common::maps::InterfaceValue;
use swarm_common::verdict::DropReason;
use swarm_common::{Addr, csum, mac};

use super::{Family, IpPeek, UdpPeek};
use crate::packet::{Bytes, CsumChange, L3, Packet, Parsed};

/// IPv4 without options.
pub struct V4;

impl Family for V4 {
    type Raw = u32;
    type Octets = [u8; 4];

    const AF: u8 = 2;
    const ETHER_TYPE_BE: u16 = eth::IPV4_BE;
    const NO_GRO_ETHER_TYPE_BE: u16 = eth::IPV4_NO_GRO_BE;
    const ICMP: u8 = ipproto::ICMP;

    const HEADER_LEN: usize = ipv4::LEN;
    const SRC_OFFSET: usize = ipv4::SRC_OFFSET;
    const DST_OFFSET: usize = ipv4::DST_OFFSET;
    const SOCK_TUPLE_LEN: u32 = size_of::<SockTupleV4>() as u32;

    const UNSPECIFIED: u32 = 0;
    const LOCALHOST: Addr = Addr::v4([127, 0, 0, 1]);
    const HOST_GATEWAY: Addr = Addr::v4(swarm_common::config::HOST_GATEWAY);
    const PORTS_GATEWAY: Addr = Addr::v4(swarm_common::config::PORTS_GATEWAY);
    const PORTS_CLIENT: Addr = Addr::v4(swarm_common::config::PORTS_CLIENT);
    const RESOLVER: Addr = Addr::v4(swarm_common::resolver::ADDRESS);

    #[inline(always)]
    fn narrow(addr: Addr) -> u32 {
        addr.to_be32()
    }

    #[inline(always)]
    fn widen(raw: u32) -> Addr {
        Addr::from_be32(raw)
    }

    #[inline(always)]
    fn octets(addr: Addr) -> [u8; 4] {
        addr.v4_octets()
    }

    #[inline(always)]
    fn fold(raw: u32) -> u32 {
        raw
    }

    #[inline(always)]
    fn has(addr: Addr) -> bool {
        addr.is_v4()
    }

    #[inline(always)]
    fn is_loopback(addr: Addr) -> bool {
        ipv4::is_loopback(addr.v4_octets())
    }

    #[inline(always)]
    fn is_multicast(addr: Addr) -> bool {
        ipv4::is_multicast(addr.v4_octets())
    }

    #[inline(always)]
    fn is_on_link(raw: u32, interface: &InterfaceValue) -> bool {
        (raw ^ interface.addr.to_be32()) & interface.netmask_be == 0
    }

    #[inline(always)]
    fn mac(addr: Addr) -> [u8; 6] {
        mac::of(addr.v4_octets())
    }

    #[inline(always)]
    fn addr_of_mac(mac: [u8; 6]) -> Option<Addr> {
        mac::address(mac).map(Addr::v4)
    }

    #[inline(always)]
    fn parse(packet: impl Bytes) -> Result<Parsed, DropReason> {
        header::parse(packet)
    }

    #[inline(always)]
    fn parse_quoted(packet: Packet, parsed: &Parsed) -> Option<FiveTuple> {
        header::parse_quoted(packet, parsed)
    }

    #[inline(always)]
    fn load_addr(packet: Packet, offset: usize) -> Result<u32, DropReason> {
        // Two loads instead of four: headers are aligned to two bytes.
        let [first, second]: [u16; 2] = packet.load(offset)?;
        let ([a, b], [c, d]) = (first.to_ne_bytes(), second.to_ne_bytes());
        Ok(u32::from_ne_bytes([a, b, c, d]))
    }

    #[inline(always)]
    fn load_len(packet: Packet) -> Result<u16, DropReason> {
        Ok(u16::from_be(packet.load::<Ipv4Hdr>(L3)?.len_be))
    }

    #[inline(always)]
    fn peek_is_reply(packet: Packet, start: usize) -> Result<bool, DropReason> {
        header::peek_is_reply(packet, start)
    }

    #[inline(always)]
    fn peek_udp(packet: Packet, start: usize) -> Option<UdpPeek<u32>> {
        header::peek_udp(packet, start)
    }

    #[inline(always)]
    fn peek(packet: Packet, start: usize) -> Option<IpPeek<u32>> {
        header::peek(packet, start)
    }

    #[inline(always)]
    fn csum_diff(from: [u32; 2], to: [u32; 2]) -> u16 {
        let [src, dst] = [csum::diff(from[0], to[0]), csum::diff(from[1], to[1])];
        csum::fold(u32::from(src) + u32::from(dst))
    }

    #[inline(always)]
    fn write_addrs(
        packet: Packet,
        start: usize,
        addrs: [u32; 2],
        diff: u16,
        hops: u8,
    ) -> Result<(), DropReason> {
        header::write_addrs(packet, start, addrs, diff, hops)
    }

    #[inline(always)]
    fn rewrite_addr(
        packet: Packet,
        proto: u8,
        offset: usize,
        from: Addr,
        to: Addr,
    ) -> Result<(), DropReason> {
        header::rewrite_addr(packet, proto, offset, from, to)
    }

    #[inline(always)]
    fn rewrite_quoted_addr(
        packet: Packet,
        offset: usize,
        from: Addr,
        to: Addr,
    ) -> Result<(), DropReason> {
        header::rewrite_quoted_addr(packet, offset, from, to)
    }

    #[inline(always)]
    fn decrement_ttl(packet: Packet) -> Result<(), DropReason> {
        header::decrement_ttl(packet)
    }

    #[inline(always)]
    fn write_reply_header(packet: Packet, proto: u8, payload_len: u16) -> Result<u32, DropReason> {
        header::write_reply(packet, proto, payload_len)
    }

    #[inline(always)]
    fn write_echo_reply(packet: Packet, parsed: &Parsed) -> Result<(), DropReason> {
        let from = u16::from_ne_bytes([icmp::ECHO_REQUEST, 0]);
        let to = u16::from_ne_bytes([icmp::ECHO_REPLY, 0]);
        let change = CsumChange::word(false);
        packet.replace_l4(Self::L4 + icmp::CSUM_OFFSET, from.into(), to.into(), change)?;
        packet.store(Self::L4, &to)?;
        // Swapping the addresses leaves the header's sum as it is.
        packet.store(L3 + ipv4::SRC_OFFSET, &parsed.tuple.dst.v4_octets())?;
        packet.store(L3 + ipv4::DST_OFFSET, &parsed.tuple.src.v4_octets())
    }

    #[inline(always)]
    fn send_too_big(packet: Packet, mtu: u32) -> u32 {
        icmp_error::send_unreachable(packet, icmp::FRAG_NEEDED, mtu as u16)
    }

    #[inline(always)]
    fn send_port_unreachable(packet: Packet) -> u32 {
        icmp_error::send_unreachable(packet, icmp::PORT_UNREACHABLE, 0)
    }

    #[inline(always)]
    fn reported_mtu(packet: Packet) -> Option<u16> {
        let message: IcmpHdr = packet.load(Self::L4).ok()?;
        (message.kind == icmp::UNREACHABLE && message.code == icmp::FRAG_NEEDED)
            .then_some(u16::from_be(message.seq_be))
    }

    #[inline(always)]
    fn quoted_id(packet: Packet) -> Option<u16> {
        let id_be = packet.load(Self::QUOTED + ipv4::ID_OFFSET).ok()?;
        Some(u16::from_be(id_be))
    }

    #[inline(always)]
    fn sock_tuple(src: Addr, dst: Addr, sport_be: u16, dport_be: u16) -> bpf_sock_tuple {
        let ipv4 = SockTupleV4 {
            saddr: src.to_be32(),
            daddr: dst.to_be32(),
            sport: sport_be,
            dport: dport_be,
        };
        bpf_sock_tuple {
            __bindgen_anon_1: SockTuple { ipv4 },
        }
    }

    #[inline(always)]
    fn is_bound(socket: &bpf_sock) -> bool {
        socket.src_ip4 != 0
    }

    #[inline(always)]
    fn set_fib_addrs(params: &mut bpf_fib_lookup, src: u32, dst: u32) {
        params.__bindgen_anon_3.ipv4_src = src;
        params.__bindgen_anon_4.ipv4_dst = dst;
    }

    #[inline(always)]
    fn fib_source(params: &bpf_fib_lookup) -> u32 {
        // SAFETY: every bit pattern is valid.
        unsafe { params.__bindgen_anon_3.ipv4_src }
    }

    #[inline(always)]
    fn next_hop(raw: u32) -> [u32; 4] {
        [raw, 0, 0, 0]
    }

    #[inline(always)]
    fn tunnel_key_addr(raw: u32) -> [u32; 4] {
        [u32::from_be(raw), 0, 0, 0]
    }
}
