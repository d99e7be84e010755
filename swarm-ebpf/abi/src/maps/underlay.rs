//! Entries of the maps about the underlay: other nodes, and this node's addresses and interfaces.

use crate::addr::Addr;

/// `peers` key.
#[repr(C)]
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Default)]
pub struct PeerKey {
    /// Underlay address (data path address) of the other node.
    pub node: Addr,
}

/// `peers` value.
#[repr(C)]
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Default)]
pub struct PeerValue {
    /// [`PEER_GRO`], [`PEER_POLICY`], [`PEER_FAILOVER`], [`PEER_GRO_REPLIES`].
    pub flags: u32,
    /// The interface that encrypts what is sent to the node; 0 if there is none yet.
    pub secure_ifindex: u32,
}

/// The node's kernel may apply GRO to what it receives through the tunnel. Replies that the node
/// forwards to a client must be marked, so that it does not ([`crate::hdr::eth::IPV4_NO_GRO_BE`]),
/// unless it has [`PEER_GRO_REPLIES`].
pub const PEER_GRO: u32 = 1;

/// The node checks what its tasks send to published ports against the policies of those.
pub const PEER_POLICY: u32 = 2;

/// The node returns a SYN for which its task has no listener ([`crate::mac::Handoff`]).
pub const PEER_FAILOVER: u32 = 4;
/// The node can forward replies after GRO, so they are sent to it in standard frames.
pub const PEER_GRO_REPLIES: u32 = 8;
/// The flags that every node has.
pub const PEER_FEATURES: u32 = 0b1111;

/// `local_addresses` key.
#[repr(C)]
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Default)]
pub struct LocalAddressKey {
    /// An address of this node outside the overlay at which published ports are served.
    pub addr: Addr,
}

/// `local_addresses` value.
#[repr(C)]
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Default)]
pub struct LocalAddressValue {
    /// The interface that has it, or on which this node holds it as an ingress address; else 0.
    pub ifindex: u32,
    /// The agent changes it to end the programs' yielding ([`super::Hints::yielded_tokens`]).
    pub token: u32,
    /// The MAC address in the replies for an ingress address.
    pub mac: [u8; 6],
    /// 1 for an ingress address, which the host's stack does not know.
    pub is_ingress: u16,
}

impl LocalAddressValue {
    /// An address that an interface has.
    pub const fn on(ifindex: u32) -> Self {
        Self {
            ifindex,
            token: 0,
            mac: [0; 6],
            is_ingress: 0,
        }
    }
}

/// `nics` key: an interface of the node outside of the overlay.
#[repr(C)]
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Default)]
pub struct NicKey {
    /// Its index.
    pub ifindex: u32,
}

/// `nics` value.
#[repr(C)]
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Default)]
pub struct NicValue {
    /// The address that packets get as source when the kernel does not name one; [`Addr::NONE`] if
    /// the interface has none.
    pub addr: Addr,
    /// Longest IP packet that it takes.
    pub mtu: u32,
    /// [`NIC_UNTRUSTED`], [`NIC_WIREGUARD`].
    pub flags: u32,
    /// As `addr`, for IPv6.
    pub addr6: Addr,
}

/// [`NicValue::flags`]: the interface does not lead to the nodes' network. Behind it are only
/// machines on this host, such as containers on a bridge, or it belongs to another network. Clients
/// may use published ports there, but VXLAN is not accepted on it unless the routes lead there.
pub const NIC_UNTRUSTED: u32 = 1;
/// [`NicValue::flags`]: what arrives was encrypted by another node.
pub const NIC_WIREGUARD: u32 = 2;
