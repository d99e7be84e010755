//! Entries of the maps that say where overlay addresses are, and which task is behind each veth.

#[cfg(doc)]
use super::{PEER_NODES, PEER_UNKNOWN, PublishedValue};
use crate::addr::Addr;

/// `endpoints` key: an address inside one network.
#[repr(C)]
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Default)]
pub struct EndpointKey {
    /// The network.
    pub vni: u32,
    /// The address in it.
    pub addr: Addr,
}

/// `endpoints` value: where the address lives. Gateways and VIPs are not endpoints.
#[repr(C)]
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Default)]
pub struct EndpointValue {
    /// Underlay address of its node; [`Addr::NONE`] when it is on this node.
    pub node: Addr,
    /// Host side of its veth when on this node, else 0.
    pub ifindex: u32,
    /// [`ENDPOINT_HOST`], [`ENDPOINT_RESTRICTED`], [`ENDPOINT_DRAINING`], [`ENDPOINT_PROTECTED`],
    /// [`ROUTER`], [`ENDPOINT_IPV6_ONLY`], [`ENDPOINT_STOPPING`], [`ENDPOINT_PUBLISHED_ONLY`],
    /// [`ENDPOINT_WAKING`], [`ENDPOINT_FORMER_TARGETS`].
    pub flags: u32,
    /// Its MAC address (02:42:a:b:c:d).
    pub mac: [u8; 6],
    /// Zero.
    pub pad: [u8; 2],
    /// Who it is to a policy: the number of its service, [`PEER_NODES`] or [`PEER_UNKNOWN`].
    pub identity: u32,
    /// Its address in the other IP family, or [`Addr::NONE`]. Every endpoint has an IPv4 address,
    /// by which backends and MAC addresses name it.
    pub other: Addr,
    /// Who it is in the traffic matrix. With [`ENDPOINT_HOST`] it has [`super::PARTY_NODE`].
    pub party: u32,
}

/// [`EndpointValue::flags`], [`InterfaceValue::flags`]: a node's own attachment, not a task's. That
/// of this node (`swhost0` behind `swhost1`) gets packets by plain redirect, because both ends are
/// in one namespace.
pub const ENDPOINT_HOST: u32 = 1;

/// [`EndpointValue::flags`]: a task whose published ports only some clients may reach. On the
/// ingress network, which it shares with the tasks of all other published services, only nodes
/// reach it.
pub const ENDPOINT_RESTRICTED: u32 = 4;

/// [`EndpointValue::flags`]: a task of this node on the ingress network. The tasks of other services
/// reach only the ports that [`super::PUBLISHED_TARGETS`] has.
pub const ENDPOINT_PUBLISHED_ONLY: u32 = 2048;

/// [`EndpointValue::flags`]: a task of this node whose service was just woken. SYNs for its
/// [`super::HELD_PORTS`] are dropped until it listens there.
pub const ENDPOINT_WAKING: u32 = 4096;

/// [`EndpointValue::flags`]: a task on the ingress network that has [`super::FORMER_TARGETS`].
pub const ENDPOINT_FORMER_TARGETS: u32 = 8192;

/// [`EndpointValue::flags`]: a task that gets no new flows, because it is draining.
pub const ENDPOINT_DRAINING: u32 = 8;

/// [`EndpointValue::flags`]: a draining task that keeps its two-way UDP flows while it has their
/// socket. It is healthy, and its node returns the datagrams that find no socket.
pub const ENDPOINT_STOPPING: u32 = 1024;

/// [`EndpointValue::flags`]: its interface has a [policy](InterfaceValue::policy) of either
/// direction.
pub const ENDPOINT_PROTECTED: u32 = 32;

/// [`EndpointValue::flags`], [`InterfaceValue::flags`]: other endpoints of its network may route
/// through it, and it may send to them from addresses that none of them has.
pub const ROUTER: u32 = 64;

/// [`EndpointValue::flags`]: its IPv4 address only names it, and is on no interface.
pub const ENDPOINT_IPV6_ONLY: u32 = 128;

/// [`InterfaceValue::flags`]: its container has that capability, and may have tunnels to the outside.
pub const NET_ADMIN: u32 = 256;

/// [`InterfaceValue::flags`]: it sends only replies to the other containers of its network.
pub const ISOLATED: u32 = 512;

/// [`InterfaceValue::flags`]: the network is internal. Packets reach its endpoints and VIPs, and
/// nothing else.
pub const INTERNAL: u32 = 2;

/// [`InterfaceValue::flags`]: packets between the host and this interface are not translated. The
/// host has the network's gateway address, and a route to its subnet.
pub const HOST_ROUTED: u32 = 16;

/// `interfaces` key: the host side of a veth; 0 for the node's own, whose index the programs do not
/// know.
#[repr(C)]
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Default)]
pub struct InterfaceKey {
    /// Interface index in the agent's namespace.
    pub ifindex: u32,
    /// 4 or 6. An interface has an entry for each IP version that it has.
    pub version: u32,
}

impl InterfaceKey {
    /// The key for IPv4.
    pub const fn v4(ifindex: u32) -> Self {
        Self::new(ifindex, false)
    }

    /// The key for either family.
    #[inline(always)]
    pub const fn new(ifindex: u32, is_v6: bool) -> Self {
        let version = if is_v6 { 6 } else { 4 };
        Self { ifindex, version }
    }
}

/// `interfaces` value: who sends through this veth.
#[repr(C)]
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Default)]
pub struct InterfaceValue {
    /// The network it is attached to.
    pub vni: u32,
    /// [`ENDPOINT_HOST`], [`INTERNAL`], [`HOST_ROUTED`], [`ROUTER`], [`NET_ADMIN`], [`ISOLATED`].
    pub flags: u32,
    /// The address of the attachment.
    pub addr: Addr,
    /// The network's gateway (.1); also the source of hairpinned packets.
    pub gateway: Addr,
    /// The mask of the subnet, see [`Addr::netmask`].
    pub netmask: Addr,
    /// MAC address of the task's end (02:42:a:b:c:d).
    pub mac: [u8; 6],
    /// Zero.
    pub pad: [u8; 2],
    /// [`PublishedValue::service`] of the ingress-mode ports that lead to the task; 0 for none.
    pub ingress_ports: u32,
    /// The same for its host-mode ports.
    pub host_ports: u32,
    /// The IPv4 address by which its endpoint is named, network byte order.
    pub name_be: u32,
    /// [`EndpointValue::identity`].
    pub identity: u32,
    /// The number of the policy for what it receives; 0 for none.
    pub policy: u32,
    /// The same for what it sends to the outside and to nodes.
    pub egress_policy: u32,
    /// The identifier of the task's network namespace (`ip netns list-id`), for socket lookups.
    pub netns_id: u32,
    /// The source of what it sends to the outside; [`Addr::NONE`] for that of the route.
    pub snat_addr: Addr,
    /// [`EndpointValue::party`].
    pub party: u32,
    /// The lower half of the cookie of the task's network namespace.
    pub netns_cookie: u32,
}

/// `sources` key: a further address the task behind a veth owns (on its other attachments).
#[repr(C)]
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Default)]
pub struct SourceKey {
    /// Host side of the veth the packet is sent through.
    pub ifindex: u32,
    /// The address used as source.
    pub addr: Addr,
}

/// `sources` value: which attachment the address belongs to.
#[repr(C)]
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Default)]
pub struct SourceValue {
    /// The network of that attachment.
    pub vni: u32,
}
