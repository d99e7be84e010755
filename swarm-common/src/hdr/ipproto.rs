//! IP protocol numbers (IANA). TCP and UDP have the same ones in both IP families.

/// ICMP for IPv4.
pub const ICMP: u8 = 1;
/// TCP.
pub const TCP: u8 = 6;
/// UDP.
pub const UDP: u8 = 17;
