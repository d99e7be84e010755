//! Entries of the maps for multicast and broadcast.

use crate::addr::Addr;

/// `members` key: a position in the list of those who get a copy of a group's packets.
#[repr(C)]
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Default)]
pub struct MemberKey {
    /// The network.
    pub vni: u32,
    /// A group, for the other nodes with members; [`Addr::BROADCAST`] for all other nodes of the
    /// network; [`Addr::NONE`] for its endpoints on this node, which get every group's packets.
    pub group: Addr,
    /// From 0, without gaps.
    pub position: u32,
}

/// `members` value.
#[repr(C)]
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Default)]
pub struct MemberValue {
    /// The node's underlay address, or the endpoint's IPv4 address.
    pub addr: Addr,
}

/// So many endpoints of a network on one node get its multicast, as on a Linux bridge.
pub const LOCAL_MEMBERS: u32 = 1_024;

/// A record of the `announcements` ring buffer: a container has joined or left a group, or has
/// announced an address.
#[repr(C)]
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Default)]
pub struct Announcement {
    /// The host's end of its veth.
    pub ifindex: u32,
}
