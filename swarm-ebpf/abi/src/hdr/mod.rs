//! Packet headers as they lie in memory: one per file, alignment 2, network byte order in the
//! names.
//!
//! A field named `*_be` is network byte order read as a native integer. Addresses are byte arrays,
//! so that a header may start at any even offset (an IPv4 header behind Ethernet does).

pub mod arp;
pub mod eth;
pub mod icmp;
pub mod icmpv6;
pub mod ipproto;
pub mod ipv4;
pub mod ipv6;
pub mod tcp;
pub mod udp;
pub mod vxlan;

pub use arp::ArpHdr;
pub use eth::EthHdr;
pub use icmp::IcmpHdr;
pub use ipv4::Ipv4Hdr;
pub use tcp::TcpHdr;
pub use udp::UdpHdr;
pub use vxlan::VxlanHdr;

/// Bytes that VXLAN adds to a packet between nodes with IPv4 addresses.
pub const ENCAP_LEN: usize = ipv4::LEN + size_of::<TunnelHdr>();

/// The same between nodes with IPv6 addresses.
pub const ENCAP_LEN_V6: usize = ipv6::LEN + size_of::<TunnelHdr>();

/// Bytes that encryption between nodes adds at most: IPv6, UDP, and WireGuard's header and tag.
pub const WIREGUARD_LEN: u32 = 80;

/// Everything between the outer and the inner IP header.
#[repr(C)]
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct TunnelHdr {
    /// Outer UDP. Its checksum is 0 (RFC 7348, RFC 6935).
    pub udp: UdpHdr,
    /// VXLAN.
    pub vxlan: VxlanHdr,
    /// Inner Ethernet.
    pub inner: EthHdr,
}

const _: () = assert!(size_of::<TunnelHdr>() == udp::LEN + vxlan::LEN + eth::LEN);
