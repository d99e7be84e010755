//! The host's IPsec (XFRM) policies, and the entries of the map `ipsec` that are made of them.

use core::net::IpAddr;

use crate::addr::Addr;

/// A policy of the host that applies to unmarked packets.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct IpsecPolicy {
    /// [`IPSEC_IN`] or [`IPSEC_OUT`].
    pub direction: u32,
    /// The host's addresses that it selects, with their prefix length.
    pub local: (IpAddr, u8),
    /// Those of the other end.
    pub remote: (IpAddr, u8),
    /// Of the policies that select a packet, the one with the lowest number applies.
    pub priority: u32,
    /// The protocol and ports that it selects, and its action.
    pub selector: IpsecSelector,
}

/// The direction of packets that the host receives (`XFRM_POLICY_IN`, linux/xfrm.h).
pub const IPSEC_IN: u32 = 0;
/// The direction of packets that it sends (`XFRM_POLICY_OUT`).
pub const IPSEC_OUT: u32 = 1;

/// `ipsec` key: a number of bits, and what they are compared with.
#[repr(C)]
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Default)]
pub struct IpsecKey {
    /// How many bits of `ends` count: all but the host part of the remote subnet.
    pub prefix_len: u32,
    /// The direction and the addresses.
    pub ends: IpsecEnds,
}

/// The direction and the addresses of a packet.
#[repr(C)]
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Default)]
pub struct IpsecEnds {
    /// [`IPSEC_IN`] or [`IPSEC_OUT`].
    pub direction: u32,
    /// The address on the host's side.
    pub local: Addr,
    /// That of the other end.
    pub remote: Addr,
}

impl IpsecEnds {
    /// All of its bits.
    pub const BITS: u32 = 288;
}

/// How many selectors an entry has.
pub const IPSEC_SELECTORS: usize = 8;

/// `ipsec` value.
#[repr(C)]
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Default)]
pub struct IpsecValue {
    /// The first one that selects a packet applies. An unused one bypasses IPsec for all packets.
    pub selectors: [IpsecSelector; IPSEC_SELECTORS],
}

/// What a policy selects besides addresses, and its action.
#[repr(C)]
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Default)]
pub struct IpsecSelector {
    /// The local and the remote port, network byte order.
    pub ports_be: [u16; 2],
    /// Their bits that count.
    pub masks_be: [u16; 2],
    /// With [`IPSEC_REQUIRED`]: the `reqid` of the security association; 0 for any.
    pub reqid: u32,
    /// IP protocol; 0 for all.
    pub proto: u8,
    /// [`IPSEC_BYPASS`], [`IPSEC_KERNEL`] or [`IPSEC_REQUIRED`].
    pub action: u8,
    /// Zero.
    pub pad: u16,
}

impl IpsecSelector {
    /// Whether it selects a packet with this protocol and these ports.
    #[inline(always)]
    pub const fn selects(&self, proto: u8, [local_be, remote_be]: [u16; 2]) -> bool {
        (self.proto == 0 || self.proto == proto)
            && ((local_be ^ self.ports_be[0]) & self.masks_be[0])
                | ((remote_be ^ self.ports_be[1]) & self.masks_be[1])
                == 0
    }
}

/// [`IpsecSelector::action`]: the packet needs no IPsec.
pub const IPSEC_BYPASS: u8 = 0;
/// [`IpsecSelector::action`]: only the kernel can decide, so it gets the packet.
pub const IPSEC_KERNEL: u8 = 1;
/// [`IpsecSelector::action`]: the kernel takes the packet only through a security association.
pub const IPSEC_REQUIRED: u8 = 2;
