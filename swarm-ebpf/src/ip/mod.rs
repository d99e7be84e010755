//! The IP family: everything in which IPv4 and IPv6 differ, behind the trait [`Family`].
//!
//! Maps hold an [`Addr`] of 16 bytes. Only an implementation of the trait narrows one to the width
//! that it has in a packet, or widens it again; `clippy.toml` forbids that elsewhere. Other modules
//! name a family by its role, [`Ip`] or [`Underlay`].
//!
//! Outside of this directory, these are specific to IPv4:
//!
//! - ARP (`reply::arp`) and fragmentation by a router (`forward::fragment`), which IPv6 lacks;
//! - the outer VXLAN header (`OuterHdr`, `ENCAP_LEN`);
//! - the 32-bit addresses and masks in map entries (`netmask_be`, `subnet_be`, `backend_be`), and
//!   the task's address in a mesh probe.

mod v4;

use aya_ebpf::bindings::{bpf_fib_lookup, bpf_sock, bpf_sock_tuple};
use swarm_common::Addr;
use swarm_common::flow::FiveTuple;
use swarm_common::hdr::{UdpHdr, icmp, tcp};
use swarm_common::maps::InterfaceValue;
use swarm_common::verdict::DropReason;

use crate::packet::{Bytes, L3, Packet, Parsed};

pub use v4::V4;

/// The family of the packets that tasks and clients send.
pub type Ip = V4;
/// The family of the addresses between nodes.
pub type Underlay = V4;

/// An address of [`Ip`] in the form that a global BPF function can take.
pub type RawAddr = <Ip as Family>::Raw;
/// The same for a node's address on the [`Underlay`].
pub type RawNode = <Underlay as Family>::Raw;

/// The headers of a UDP packet that [`Family::parse`] may reject.
pub struct UdpPeek<Raw> {
    pub src: Raw,
    pub dst: Raw,
    pub udp: UdpHdr,
    /// The packet has IP options, so `udp` holds those and not the ports.
    pub has_options: bool,
}

/// What the flow cache reads of an IP header.
#[derive(Clone, Copy)]
pub struct IpPeek<Raw> {
    pub src: Raw,
    pub dst: Raw,
    /// As [`Parsed::ip_len`].
    pub len: u16,
    pub ttl: u8,
    pub proto: u8,
}

/// An IP family. Offsets count from the Ethernet header unless they say otherwise.
pub trait Family {
    /// An address as it lies in a packet. An [`Addr`] often takes more stack than is left.
    type Raw: Copy + PartialEq;
    /// The same as bytes, for headers that are only aligned to two bytes.
    type Octets;

    /// The address family (`AF_*`, linux/socket.h).
    const AF: u8;
    /// The EtherType, network byte order.
    const ETHER_TYPE_BE: u16;
    /// The inner EtherType of a VXLAN packet to which the receiver must not apply GRO.
    const NO_GRO_ETHER_TYPE_BE: u16;
    /// The protocol number of this family's ICMP.
    const ICMP: u8;

    /// Length of the IP header without options.
    const HEADER_LEN: usize;
    /// Offset of the source address in the IP header.
    const SRC_OFFSET: usize;
    /// Offset of the destination address in the IP header.
    const DST_OFFSET: usize;
    /// Offset of the transport header (options are rejected).
    const L4: usize = L3 + Self::HEADER_LEN;
    /// Offset of the packet that an ICMP error quotes.
    const QUOTED: usize = Self::L4 + icmp::LEN;
    /// End of the longest header that the programs read.
    const HEADERS_END: usize = Self::L4 + tcp::LEN;
    /// Bytes of a `bpf_sock_tuple` that a socket lookup reads.
    const SOCK_TUPLE_LEN: u32;

    /// The unspecified address.
    const UNSPECIFIED: Self::Raw;
    /// The address of `localhost`.
    const LOCALHOST: Addr;
    /// The address at which every task reaches its own host.
    const HOST_GATEWAY: Addr;
    /// The address at which host processes reach the published ports of standalone containers.
    const PORTS_GATEWAY: Addr;
    /// The host's own address beside that.
    const PORTS_CLIENT: Addr;
    /// The name server in every task's `/etc/resolv.conf`.
    const RESOLVER: Addr;

    /// Narrows an address, which must be of this family.
    fn narrow(addr: Addr) -> Self::Raw;
    /// The reverse of [`Self::narrow`].
    fn widen(raw: Self::Raw) -> Addr;
    /// Narrows an address to its bytes.
    fn octets(addr: Addr) -> Self::Octets;
    /// An address folded to 32 bits in network byte order, as the input of a hash.
    fn fold(raw: Self::Raw) -> u32;
    /// Whether an address is of this family.
    fn has(addr: Addr) -> bool;
    fn is_loopback(addr: Addr) -> bool;
    /// Whether an address is a multicast or broadcast address.
    fn is_multicast(addr: Addr) -> bool;
    /// Whether an address is in the subnet of a task's or the node's interface.
    fn is_on_link(raw: Self::Raw, interface: &InterfaceValue) -> bool;
    /// The MAC address of an overlay address.
    fn mac(addr: Addr) -> [u8; 6];
    /// The reverse of [`Self::mac`]; `None` if the MAC address is not one of the overlay.
    fn addr_of_mac(mac: [u8; 6]) -> Option<Addr>;

    /// Parses the packet behind the Ethernet header, up to the transport header.
    fn parse(packet: impl Bytes) -> Result<Parsed, DropReason>;
    /// The 5-tuple of the packet that an ICMP error quotes; `None` for every other packet.
    fn parse_quoted(packet: Packet, parsed: &Parsed) -> Option<FiveTuple>;
    /// Reads an address.
    fn load_addr(packet: Packet, offset: usize) -> Result<Self::Raw, DropReason>;
    /// The length of the IP packet according to its header.
    fn load_len(packet: Packet) -> Result<u16, DropReason>;
    /// [`Parsed::is_reply`] of the packet whose IP header is at `start`.
    fn peek_is_reply(packet: Packet, start: usize) -> Result<bool, DropReason>;
    /// The headers at `start`, if they are those of a UDP packet or of its first fragment.
    fn peek_udp(packet: Packet, start: usize) -> Option<UdpPeek<Self::Raw>>;
    /// The header at `start`, unless it has options or is that of a fragment.
    fn peek(packet: Packet, start: usize) -> Option<IpPeek<Self::Raw>>;

    /// What a checksum's sum gains when source and destination change.
    fn csum_diff(from: [Self::Raw; 2], to: [Self::Raw; 2]) -> u16;
    /// Writes source and destination into the header at `start`, and decrements its TTL by `hops`.
    /// `diff` is from [`Self::csum_diff`]. The transport checksum is left to the caller.
    fn write_addrs(
        packet: Packet,
        start: usize,
        addrs: [Self::Raw; 2],
        diff: u16,
        hops: u8,
    ) -> Result<(), DropReason>;
    /// Changes the address at `offset`, and updates the checksums that cover it.
    fn rewrite_addr(
        packet: Packet,
        proto: u8,
        offset: usize,
        from: Addr,
        to: Addr,
    ) -> Result<(), DropReason>;
    /// Changes an address in the IP header that an ICMP error quotes. `offset` counts from that
    /// header.
    fn rewrite_quoted_addr(
        packet: Packet,
        offset: usize,
        from: Addr,
        to: Addr,
    ) -> Result<(), DropReason>;
    /// Decrements the TTL or hop limit; fails if it has expired.
    fn decrement_ttl(packet: Packet) -> Result<(), DropReason>;
    /// Replaces the IP header by that of a reply with `payload_len` bytes. Returns the sum of the
    /// reply's pseudo header.
    fn write_reply_header(packet: Packet, proto: u8, payload_len: u16) -> Result<u32, DropReason>;

    /// Turns an echo request into its reply, except for the Ethernet header.
    fn write_echo_reply(packet: Packet, parsed: &Parsed) -> Result<(), DropReason>;
    /// Turns the packet into the ICMP error that reports this MTU, and sends it back. Returns 0 on
    /// success.
    fn send_too_big(packet: Packet, mtu: u32) -> u32;
    /// The same for "port unreachable".
    fn send_port_unreachable(packet: Packet) -> u32;
    /// The MTU that an ICMP error reports; `None` for other errors.
    fn reported_mtu(packet: Packet) -> Option<u16>;
    /// The identification of the packet that an ICMP error quotes, native byte order.
    fn quoted_id(packet: Packet) -> Option<u16>;

    /// The argument of a socket lookup.
    fn sock_tuple(src: Addr, dst: Addr, sport_be: u16, dport_be: u16) -> bpf_sock_tuple;
    /// Whether a socket is bound to one address, not to the unspecified one.
    fn is_bound(socket: &bpf_sock) -> bool;
    /// Writes the addresses for a FIB lookup.
    fn set_fib_addrs(params: &mut bpf_fib_lookup, src: Self::Raw, dst: Self::Raw);
    /// The source address that a FIB lookup has returned.
    fn fib_source(params: &bpf_fib_lookup) -> Self::Raw;
    /// An address as the next hop of `bpf_redirect_neigh`.
    fn next_hop(raw: Self::Raw) -> [u32; 4];
    /// An address as an end of a `bpf_tunnel_key`.
    fn tunnel_key_addr(raw: Self::Raw) -> [u32; 4];
}
