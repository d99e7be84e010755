//! The headers of a packet as `ip::parse` returns them, independent of the IP family.

use swarm_abi::flow::FiveTuple;

/// An IP packet's properties.
#[repr(C)]
pub struct Parsed {
    pub tuple: FiveTuple,
    /// Total length of the IP packet, native byte order. 0 in a GSO packet beyond 64 KiB.
    pub ip_len: u16,
    pub ttl: u8,
    /// TCP flags; 0 for other protocols.
    pub tcp_flags: u8,
    /// A datagram, or a TCP segment that ends a write of its sender.
    pub is_request: bool,
    /// Identification: the same in all fragments of a packet.
    pub id_be: u32,
    /// TCP sequence number.
    pub seq: u32,
    /// TCP acknowledgement number.
    pub acked: u32,
    /// ICMP type, in the numbering of ICMP for IPv4; 255 for other protocols.
    pub icmp_kind: u8,
    /// If it is an ICMP error: it reports an unreachable destination, not a packet that is too long.
    pub is_unreachable: bool,
    /// Length of the transport header; 0 if the packet has none that the programs know.
    pub header_len: u8,
    /// One of several fragments.
    pub fragment: bool,
    /// A fragment that is not the first, and has no transport header.
    pub is_later_fragment: bool,
    /// No router may fragment it, as holds for all of IPv6.
    pub dont_fragment: bool,
    pub is_v6: bool,
    /// Offset of the transport header.
    pub l4: u8,
    /// The source of the frame in which it is sent on. That names the sender if it is a router.
    pub src_mac: [u8; 6],
    /// Who has sent it, to the policy of its receiver. A reply in a tracked flow counts as a node's
    /// packet.
    pub peer: u32,
    /// For a client outside: the policy of the published port, or 0 for that of the task.
    pub port_policy: u32,
}
