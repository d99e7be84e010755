//! Ethernet II.

/// Length of the header.
pub const LEN: usize = 14;
/// IPv4, network byte order.
pub const IPV4_BE: u16 = 0x0800_u16.to_be();
/// IPv4 in a tunnel, to which the receiving kernel applies no GRO: it does not know this number (IEEE
/// 802, "local experimental"). Network byte order. A node of 0.6.0 sends it to a peer whose stored
/// description is still that of a release before 0.5.0, so the programs accept it.
pub const IPV4_NO_GRO_BE: u16 = 0x88b5_u16.to_be();
/// IPv6, network byte order.
pub const IPV6_BE: u16 = 0x86dd_u16.to_be();
/// As [`IPV4_NO_GRO_BE`], for IPv6.
pub const IPV6_NO_GRO_BE: u16 = 0x88b6_u16.to_be();
/// ARP, network byte order.
pub const ARP_BE: u16 = 0x0806_u16.to_be();

/// The header.
#[repr(C)]
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct EthHdr {
    /// Destination.
    pub dst: [u8; 6],
    /// Source.
    pub src: [u8; 6],
    /// Protocol, network byte order.
    pub ether_type_be: u16,
}

const _: () = assert!(size_of::<EthHdr>() == LEN);

impl EthHdr {
    /// The header of a frame back to the sender.
    #[inline(always)]
    pub const fn reply(&self) -> Self {
        Self {
            dst: self.src,
            src: self.dst,
            ether_type_be: self.ether_type_be,
        }
    }
}
