//! How a packet has arrived, and how it leaves (`forward`, `route`).

use core::cell::Cell;

use swarm_abi::Addr;
use swarm_abi::hdr::EthHdr;
use swarm_abi::maps::ServiceStatsKey;

/// Where a packet has gone.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Egress {
    /// Nowhere that the flow cache can send it to.
    Other,
    /// Into a task of this node.
    Task,
    /// Encapsulated, to another node.
    Node,
    /// By the route that was found last.
    Outside,
}

/// The fields of a VXLAN packet's outer headers by which the slow path finds its way.
#[derive(Clone, Copy)]
pub struct Outer {
    pub vni: u32,
    /// The first two words of the inner Ethernet header. The routing mesh gives the destination a
    /// meaning.
    pub macs: [u32; 2],
    /// The node that has sent it.
    pub node: Addr,
}

/// The notes of one packet.
#[repr(C)]
pub struct Notes {
    /// Whether it may get the cache entry at `index`.
    pub may_be_learned: bool,
    /// Whether it has arrived with the headers in `outer`.
    pub is_encapsulated: bool,
    pub egress: Cell<Egress>,
    /// The packet goes to a task, a VIP or the backend that another node has named, and no check
    /// depends on more than its addresses and ports.
    pub is_untracked: bool,
    /// The backend that it was counted for; service 0 if none.
    pub backend: ServiceStatsKey,
    pub index: u32,
    /// With [`Egress::Task`]: the host's end of the veth.
    pub ifindex: Cell<u32>,
    pub outer: Outer,
}

/// The other end of a VXLAN packet, where no map has it.
#[repr(C)]
pub struct Tunnel {
    /// [`Addr::NONE`] for this node.
    pub node: Addr,
    /// The inner destination.
    pub mac: [u8; 6],
}

/// A route: interface, next hop, source address and MTU.
#[derive(Clone, Copy)]
pub struct Route {
    pub ifindex: u32,
    /// Address family of the next hop; 0: the kernel looks it up on that interface.
    pub family: u32,
    pub next_hop_be: [u32; 4],
    /// The source address that belongs to this route.
    pub src: Addr,
    /// Longest IP packet.
    pub mtu: u32,
    /// Whether the MAC addresses are there. XDP needs them. Elsewhere the kernel can fill them in.
    pub has_macs: u32,
    /// Whether an IPsec policy selects the packets. They then go through the kernel's stack.
    pub is_ipsec: u32,
    /// From the interface to the next hop.
    pub ethernet: EthHdr,
    /// Whether the kernel has sent a packet to the next hop since the lookup. It checks only
    /// neighbours that it knows to be in use.
    pub is_in_use: bool,
    /// The lowest byte of the flags of the node to which the route leads.
    pub peer_flags: u8,
}
