//! Entries of the maps for load balancing: VIPs, published ports, backends and Maglev tables.

use crate::addr::Addr;

/// Slots of a Maglev table (prime).
pub const MAGLEV_SIZE: usize = 1021;

/// `services` key: a VIP. `port_be` and `proto` are 0 (any) today. Also the `address_ports` key: a
/// port at one address of the node, with `vni` 0.
#[repr(C)]
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Default)]
pub struct ServiceKey {
    /// The network.
    pub vni: u32,
    /// The VIP.
    pub addr: Addr,
    /// Destination port in network byte order; 0 matches every port.
    pub port_be: u16,
    /// IP protocol; 0 matches every protocol.
    pub proto: u8,
    /// Zero.
    pub pad: u8,
}

/// `services` value.
#[repr(C)]
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Default)]
pub struct ServiceValue {
    /// Key of `maglev` and `service_stats`: one number per (service, network).
    pub service: u32,
    /// Backends that take new flows; 0 refuses them.
    pub backend_count: u32,
    /// [`CLIENT_AFFINITY`], [`PER_PACKET`], [`WAKES`].
    pub flags: u32,
    /// The [party](super::EndpointValue::party) of its backends.
    pub party: u32,
    /// With [`WAKES`]: the [policy](super::InterfaceValue::policy) of its backends.
    pub policy: u32,
}

/// A record of `wakes`: a client that a sleeping service admits has sent it a first packet.
#[repr(C)]
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Default)]
pub struct Wake {
    /// The service's [party](super::EndpointValue::party).
    pub service: u32,
    /// The client's.
    pub client: u32,
    /// The client's address.
    pub addr: Addr,
}

/// [`ServiceValue::flags`], [`PublishedValue::flags`]: all flows of a client's address go to the
/// same backend.
pub const CLIENT_AFFINITY: u32 = 1;
/// [`ServiceValue::flags`]: the VIP is translated in each packet, and never in a socket.
pub const PER_PACKET: u32 = 2;
/// [`ServiceValue::flags`], [`PublishedValue::flags`]: the table has only this node's backends. The
/// others are in the [`fallback_table`], for a SYN that none of them takes.
pub const HAS_FALLBACK: u32 = 256;
/// [`ServiceValue::flags`], [`PublishedValue::flags`]: the service sleeps or wakes. Without a
/// backend, a SYN or a datagram is dropped and reported as a [`Wake`], instead of being refused.
pub const WAKES: u32 = 512;

/// The number of a service's second Maglev table.
#[inline(always)]
pub const fn fallback_table(service: u32) -> u32 {
    !service
}

/// `backends` key; 0 is never used, it marks an empty Maglev slot.
#[repr(C)]
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Default)]
pub struct BackendKey {
    /// Number of the backend, the same on every node.
    pub backend: u32,
}

/// `backends` value: the endpoint behind a number.
#[repr(C)]
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Default)]
pub struct BackendValue {
    /// Network of the endpoint.
    pub vni: u32,
    /// The IPv4 address of the endpoint in it.
    pub addr: Addr,
    /// Zero.
    pub flags: u32,
}

/// `maglev` key.
#[repr(C)]
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Default)]
pub struct MaglevKey {
    /// [`ServiceValue::service`].
    pub service: u32,
}

/// `maglev` value: flow hash modulo [`MAGLEV_SIZE`] -> backend number, 0 for none.
#[repr(C)]
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct MaglevTable {
    /// Backend numbers.
    pub backends: [u32; MAGLEV_SIZE],
}

impl Default for MaglevTable {
    fn default() -> Self {
        Self {
            backends: [0; MAGLEV_SIZE],
        }
    }
}

/// `published` key.
#[repr(C)]
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Default)]
pub struct PublishedKey {
    /// Published port in network byte order.
    pub port_be: u16,
    /// IP protocol (6 or 17).
    pub proto: u8,
    /// Zero.
    pub pad: u8,
}

/// `published` value.
#[repr(C)]
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Default)]
pub struct PublishedValue {
    /// Key of `maglev`; its backends are endpoints on the ingress network. For `mode=host` there is
    /// one: a task of this node, by an address on any network. 0 if the port is published only at
    /// the addresses that `address_ports` has.
    pub service: u32,
    /// Port the task listens on, network byte order.
    pub target_port_be: u16,
    /// With [`STANDALONE`]: the port of [`crate::config::PORTS_GATEWAY`] that stands for this one,
    /// network byte order.
    pub alias_port_be: u16,
    /// Backends that take new flows; 0 refuses them.
    pub backend_count: u32,
    /// [`CLIENT_AFFINITY`], [`HOST_MODE`], [`DSR`], [`STANDALONE`], [`MASQUERADED`], [`NO_IPV4`],
    /// [`NO_IPV6`], [`WAKES`], [`FIREWALLED`], [`MIXED_TARGETS`].
    pub flags: u32,
    /// Number of the list in `allowed` whose sources reach the port; 0: every source does.
    pub allow_list: u32,
    /// The [policy](super::InterfaceValue::policy) of its backends.
    pub policy: u32,
    /// The [party](super::EndpointValue::party) of its backends.
    pub party: u32,
}

/// [`PublishedValue::flags`]: only this node publishes the port.
pub const HOST_MODE: u32 = 4;
/// [`PublishedValue::flags`]: direct server return (DSR). The backend node sends replies to the
/// client itself, with the address of the ingress node. That node requests it with each packet
/// ([`crate::mac::DSR`]).
pub const DSR: u32 = 8;
/// [`PublishedValue::flags`]: the port leads to a standalone container. That sees its network's
/// gateway in place of a client on this node.
pub const STANDALONE: u32 = 16;

/// [`PublishedValue::flags`]: the task sees its network's gateway in place of every client.
pub const MASQUERADED: u32 = 32;

/// [`PublishedValue::flags`]: the port is not published for IPv4 clients.
pub const NO_IPV4: u32 = 64;

/// [`PublishedValue::flags`]: the port is not published for IPv6 clients.
pub const NO_IPV6: u32 = 128;

/// [`PublishedValue::flags`]: the allow-list stands for this host's firewall, so it restricts only
/// the clients that enter the mesh here.
pub const FIREWALLED: u32 = 1024;

/// [`PublishedValue::flags`]: some backends have [`super::FORMER_TARGETS`], so a socket cannot be
/// connected to one before its packets have chosen it.
pub const MIXED_TARGETS: u32 = 2048;

/// `sites` key: a position in the list of the other nodes on which a published service has tasks.
#[repr(C)]
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Default)]
pub struct BackendNodeKey {
    /// [`PublishedValue::service`].
    pub service: u32,
    /// From 0, without gaps.
    pub position: u32,
}

/// `sites` value.
#[repr(C)]
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Default)]
pub struct BackendNodeValue {
    /// Underlay address of the node.
    pub node: Addr,
}
