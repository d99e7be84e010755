//! IP protocol numbers (IANA). TCP and UDP have the same ones in both IP families.

/// IPv6 hop-by-hop options.
pub const HOP_BY_HOP: u8 = 0;
/// ICMP for IPv4.
pub const ICMP: u8 = 1;
/// IGMP.
pub const IGMP: u8 = 2;
/// TCP.
pub const TCP: u8 = 6;
/// UDP.
pub const UDP: u8 = 17;
/// IPv6 routing header.
pub const ROUTING: u8 = 43;
/// IPv6 fragment header.
pub const FRAGMENT: u8 = 44;
/// ICMP for IPv6.
pub const ICMPV6: u8 = 58;
/// IPv6 destination options.
pub const DESTINATION_OPTIONS: u8 = 60;

/// Whether this is the ICMP of either family.
#[inline(always)]
pub const fn is_icmp(proto: u8) -> bool {
    proto == ICMP || proto == ICMPV6
}

/// Whether the programs know a protocol's flows only by their addresses, as those of GRE and ESP.
#[inline(always)]
pub const fn is_portless(proto: u8) -> bool {
    proto != TCP && proto != UDP && !is_icmp(proto)
}

/// Whether this is an IPv6 extension header behind which Linux finds the transport header.
#[inline(always)]
pub const fn is_extension(proto: u8) -> bool {
    matches!(proto, HOP_BY_HOP | ROUTING | FRAGMENT | DESTINATION_OPTIONS)
}
