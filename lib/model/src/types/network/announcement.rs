//! What the containers of a node have done on their networks that other nodes need to know.

use alloc::vec::Vec;
use core::net::{IpAddr, Ipv4Addr};

use serde::{Deserialize, Serialize};

use crate::{id::NetworkId, time::Timestamp};

/// The multicast groups and the floating addresses of a node's containers.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Announcements {
    /// The groups with a member on the node.
    pub groups: Vec<GroupMembership>,
    /// The addresses that containers with `NET_ADMIN` have added.
    pub addresses: Vec<FloatingAddress>,
}

impl Announcements {
    /// Most groups, and most addresses, of one node. Every node gets them.
    pub const LIMIT: usize = 256;

    /// Drops what is beyond [`Self::LIMIT`].
    pub fn truncate(&mut self) {
        self.groups.truncate(Self::LIMIT);
        self.addresses.truncate(Self::LIMIT);
    }
}

/// A multicast group on one network.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct GroupMembership {
    /// The network.
    pub network: NetworkId,
    /// The group's address.
    pub group: IpAddr,
}

/// An address that a container has added to its interface.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FloatingAddress {
    /// The network.
    pub network: NetworkId,
    /// The address.
    pub address: IpAddr,
    /// The container's own IPv4 address there.
    pub holder: Ipv4Addr,
    /// When its node noticed it. Of two containers with one address, the later one gets the packets.
    pub since: Timestamp,
}
