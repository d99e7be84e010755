//! Entries of the map `nodes`: the addresses of all nodes, and the published ports at which a policy
//! applies. A sender's node judges a connection to such a port, because the receiver sees only the
//! node's address.

use crate::addr::Addr;

/// `nodes` key: a number of bits, and what they are compared with.
#[repr(C)]
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Default)]
pub struct NodeKey {
    /// [`NodePort::ADDR_BITS`] for an address, [`NodePort::BITS`] for one of its ports.
    pub prefix_len: u32,
    /// The address and the port.
    pub at: NodePort,
}

/// An address of a node, and a port there.
#[repr(C)]
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Default)]
pub struct NodePort {
    /// [`Addr::NONE`] for a port of the routing mesh, which every address has.
    pub addr: Addr,
    /// Published port, network byte order.
    pub port_be: u16,
    /// IP protocol.
    pub proto: u8,
    /// Zero.
    pub pad: u8,
}

impl NodePort {
    /// The bits of its address.
    pub const ADDR_BITS: u32 = 128;
    /// All of its bits.
    pub const BITS: u32 = 160;
}

/// `nodes` value.
#[repr(C)]
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Default)]
pub struct NodeValue {
    /// [`NODE_JUDGES`], [`NODE_PROTECTED`].
    pub flags: u32,
    /// The policy of the port; 0 for an address.
    pub policy: u32,
    /// The task's port, network byte order.
    pub target_port_be: u16,
    /// Zero.
    pub pad: u16,
    /// The [party](super::EndpointValue::party) of the node, or of the port's tasks.
    pub party: u32,
}

/// [`NodeValue::flags`]: the node has this map too, and judges what it sends or forwards to the
/// ports in it.
pub const NODE_JUDGES: u32 = 1;
/// [`NodeValue::flags`]: it is another node, and one of its published ports has a policy.
pub const NODE_PROTECTED: u32 = 2;
