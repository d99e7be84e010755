//! The address at which clients reach the routing mesh, whichever node is lost.

use alloc::{string::String, vec::Vec};
use core::net::{IpAddr, Ipv4Addr};

use serde::{Deserialize, Serialize};

use crate::id::NodeId;

/// The leader's record of who holds an ingress address.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct AddressHolder {
    pub address: IpAddr,
    /// The holder. Empty until a node can hold the address.
    pub node: NodeId,
    /// The holder's hostname.
    pub hostname: String,
    /// Rises with each move.
    pub epoch: u64,
    /// The nodes that take the address without a leader, in this order.
    pub successors: Vec<NodeId>,
    /// Whether the operator's hook moves the address. Only the leader chooses its holder then.
    pub has_hook: bool,
    /// Whether any node has ever reported [`AddressReport::has_replies`]. On isolated switch ports
    /// none does, and an unanswered probe says nothing about the holder.
    pub has_replies: bool,
}

impl Default for AddressHolder {
    fn default() -> Self {
        Self {
            address: Ipv4Addr::UNSPECIFIED.into(),
            node: NodeId::default(),
            hostname: String::new(),
            epoch: 0,
            successors: Vec::new(),
            has_hook: false,
            has_replies: false,
        }
    }
}

impl AddressHolder {
    /// The holder, then its successors.
    pub fn nodes(&self) -> impl Iterator<Item = &NodeId> {
        [&self.node].into_iter().chain(&self.successors)
    }

    /// A node's position among [`Self::nodes`].
    pub fn rank(&self, node: &NodeId) -> Option<u32> {
        u32::try_from(self.nodes().position(|it| it == node)?).ok()
    }
}

/// A node's report about an ingress address.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct AddressReport {
    pub address: IpAddr,
    /// Whether the node has a NIC with carrier in the address's subnet.
    pub is_on_link: bool,
    /// Whether its agent has a hook.
    pub has_hook: bool,
    /// The epoch in which it holds the address, or 0.
    pub epoch: u64,
    /// The MAC address of another machine that uses the address, or empty.
    pub rival: String,
    /// The error of the hook's last run, or empty.
    pub hook_error: String,
    /// Whether a probe of its agent has ever got a reply.
    pub has_replies: bool,
    /// Whether it replies beside a holder that is alive, but does not reply to its probes.
    pub is_backup: bool,
}

impl Default for AddressReport {
    fn default() -> Self {
        Self {
            address: Ipv4Addr::UNSPECIFIED.into(),
            is_on_link: false,
            has_hook: false,
            epoch: 0,
            rival: String::new(),
            hook_error: String::new(),
            has_replies: false,
            is_backup: false,
        }
    }
}
