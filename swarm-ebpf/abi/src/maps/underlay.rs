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
    /// [`PEER_FEATURES`], [`PEER_ENCRYPTED`] and [`PEER_NO_CLEARTEXT`]. The upper half is the UDP port
    /// of the node's tunnel.
    pub flags: u32,
    /// The interface that encrypts what is sent to the node; 0 if there is none yet.
    pub secure_ifindex: u32,
}

/// The flags with which the programs of 0.6.0 know that a node applies GRO, checks policies, returns
/// a SYN without a listener, and forwards coalesced replies. Every node does all of that. Those
/// programs share the pinned map with this release during an upgrade or a downgrade.
pub const PEER_FEATURES: u32 = 0b1111;
/// [`PeerValue::flags`]: the packets of every network take the tunnel to this node.
pub const PEER_ENCRYPTED: u32 = 1 << 4;
/// [`PeerValue::flags`]: its VXLAN is accepted only from the tunnel.
pub const PEER_NO_CLEARTEXT: u32 = 1 << 5;
/// The position of the tunnel's port in [`PeerValue::flags`].
pub const PEER_PORT_SHIFT: u32 = 16;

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
