//! Keys and values of every BPF map, and the maps' names and kinds.
//!
//! Rules: `repr(C)`, fixed-width integers, no implicit padding (hash keys compare every byte), field
//! names that read well in `bpftool map dump`. A field named `*_be` holds network byte order in a
//! native integer (the bytes as they lie in a packet); every other integer is native. Padding
//! fields must be zero. Sizes and offsets are asserted in [`crate::layout`].
//!
//! Who writes: the agent writes all maps of the first group, programs only read them; programs
//! write the flow and statistics maps, the agent only reads and removes.

pub use conntrack::{
    FLOW_ANSWERED, FLOW_FIN_FORWARD, FLOW_FIN_REPLY, FLOW_FORWARD, FLOW_REPLY, FLOW_RST,
    FLOW_UNSEEN, FlowKey, FlowValue, HostFlowKey, HostFlowValue, Share, ShareKey,
};
pub use counters::{
    Counter, DropCount, Event, FRAME_BYTES, Frame, ServiceStats, ServiceStatsKey, Step, Traced,
    Turnover,
};
pub use socket_lb::{Connected, ShortcutKey, ShortcutValue};

use crate::addr::Addr;

/// Map names as they appear in the object file and below the pin directory.
pub mod names {
    /// `Hash<EndpointKey, EndpointValue>`: where every overlay address lives. Written by the agent.
    pub const ENDPOINTS: &str = "endpoints";
    /// `Hash<InterfaceKey, InterfaceValue>`: identity of the host side of each veth. Agent.
    pub const INTERFACES: &str = "interfaces";
    /// `Hash<SourceKey, SourceValue>`: further addresses a veth may send from. Agent.
    pub const SOURCES: &str = "sources";
    /// `Hash<ServiceKey, ServiceValue>`: virtual addresses. Agent.
    pub const SERVICES: &str = "services";
    /// `Hash<ShortcutKey, ShortcutValue>`: virtual addresses that are translated when a socket connects. Agent.
    pub const SHORTCUTS: &str = "shortcuts";
    /// `Hash<BackendKey, BackendValue>`: what the numbers in a Maglev table mean. Agent.
    pub const BACKENDS: &str = "backends";
    /// `Hash<MaglevKey, MaglevTable>`, not preallocated: one update swaps a whole table. Agent.
    pub const MAGLEV: &str = "maglev";
    /// `Hash<PublishedKey, PublishedValue>`: published ports of the cluster. Agent.
    pub const PUBLISHED: &str = "published";
    /// `Hash<SiteKey, SiteValue>`: the other nodes with tasks of each published service. Agent.
    pub const SITES: &str = "sites";
    /// `LpmTrie<AllowedClient, AllowedValue>`: who may reach the published ports that not everybody may reach. Agent.
    pub const ALLOWED: &str = "allowed";
    /// `Hash<PeerKey, PeerValue>`: nodes whose VXLAN is accepted. Agent.
    pub const PEERS: &str = "peers";
    /// `Hash<LocalAddressKey, LocalAddressValue>`: this node's own addresses. Agent.
    pub const LOCAL_ADDRESSES: &str = "local_addresses";
    /// `Hash<NicKey, NicValue>`: this node's interfaces outside of the overlay. Agent.
    pub const NICS: &str = "nics";
    /// `Array<Meta>`, one entry. Agent.
    pub const META: &str = "meta";

    /// `Hash<FlowKey, FlowValue>`: established flows to virtual addresses, and the node's own on the ingress network. Programs.
    pub const VIP_FLOWS: &str = "vip_flows";
    /// `LruHash<FlowKey, FlowValue>`: the same, before they are established and after they have closed. Programs.
    pub const VIP_OPENING: &str = "vip_opening";
    /// `Hash<FlowKey, FlowValue>`: established flows to published ports. Programs.
    pub const PORT_FLOWS: &str = "port_flows";
    /// `LruHash<FlowKey, FlowValue>`: the same, before and after. Programs.
    pub const PORT_OPENING: &str = "port_opening";
    /// `Hash<FlowKey, FlowValue>`: established flows of tasks to the outside. Programs.
    pub const NAT_FLOWS: &str = "nat_flows";
    /// `LruHash<FlowKey, FlowValue>`: the same, before and after. Programs.
    pub const NAT_OPENING: &str = "nat_opening";
    /// `PerCpuArray<Turnover>`, index in [`OPENING`]: entries added to these maps and removed from them. Programs; the agent counts its own
    /// removals in the entries after these.
    pub const TURNOVER: &str = "turnover";
    /// `Array<VipClient>`, index [`super::vip_client`]: endpoints of this node that use virtual addresses. Programs.
    pub const VIP_CLIENTS: &str = "vip_clients";
    /// `LruHash<ShareKey, Share>`: how many established flows each client has. Programs; the agent corrects it.
    pub const SHARES: &str = "shares";
    /// `PerCpuArray<PathOut>`, index [`crate::paths::PathOut::index`]: what the tables said. Programs.
    pub const PATHS_OUT: &str = "paths_out";
    /// `PerCpuArray<PathIn>`, index [`crate::paths::PathIn::index`]: what the tables said. Programs.
    pub const PATHS_IN: &str = "paths_in";
    /// `LruHash<HostFlowKey, HostFlowValue>`: what the node's own sockets asked for. Programs.
    pub const HOST_FLOWS: &str = "host_flows";
    /// `SkStorage<Connected>`: what the sockets of tasks asked for. Programs.
    pub const CONNECTED: &str = "connected";
    /// `PerCpuHash<ServiceStatsKey, ServiceStats>`. Programs.
    pub const SERVICE_STATS: &str = "service_stats";
    /// `PerCpuArray<DropCount>`, index [`crate::verdict::DropReason`]. Programs.
    pub const DROPS: &str = "drops";
    /// `PerCpuArray<Counter>`, index [`crate::verdict::counter_index`]. Programs.
    pub const COUNTERS: &str = "counters";
    /// Ring buffer of [`super::Event`]. Programs.
    pub const EVENTS: &str = "events";
    /// `Array<Traced>`, one entry: whose packets are reported. Whoever watches.
    pub const TRACED: &str = "traced";
    /// Ring buffer of [`super::Step`]. Programs.
    pub const STEPS: &str = "steps";
    /// Ring buffer of [`super::Frame`]. Programs.
    pub const FRAMES: &str = "frames";
    /// Ring buffer of `aya-log`, which has chosen the name. Programs.
    pub const LOGS: &str = "AYA_LOGS";

    /// The maps that hold established flows.
    pub const ESTABLISHED: [&str; 3] = [VIP_FLOWS, PORT_FLOWS, NAT_FLOWS];
    /// The maps that hold all other flows, and evict.
    pub const OPENING: [&str; 3] = [VIP_OPENING, PORT_OPENING, NAT_OPENING];
    /// Every map that holds flows.
    pub const FLOWS: [&str; 6] = [
        VIP_FLOWS,
        VIP_OPENING,
        PORT_FLOWS,
        PORT_OPENING,
        NAT_FLOWS,
        NAT_OPENING,
    ];

    /// Every map, in the order above: what the loader pins.
    pub const ALL: [&str; 35] = [
        ENDPOINTS,
        INTERFACES,
        SOURCES,
        SERVICES,
        SHORTCUTS,
        BACKENDS,
        MAGLEV,
        PUBLISHED,
        SITES,
        ALLOWED,
        PEERS,
        LOCAL_ADDRESSES,
        NICS,
        META,
        VIP_FLOWS,
        VIP_OPENING,
        PORT_FLOWS,
        PORT_OPENING,
        NAT_FLOWS,
        NAT_OPENING,
        TURNOVER,
        VIP_CLIENTS,
        SHARES,
        PATHS_OUT,
        PATHS_IN,
        HOST_FLOWS,
        CONNECTED,
        SERVICE_STATS,
        DROPS,
        COUNTERS,
        EVENTS,
        TRACED,
        STEPS,
        FRAMES,
        LOGS,
    ];
}

/// Capacity of each map as built; the loader may resize the hash maps.
pub mod capacity {
    /// Entries of `endpoints`.
    pub const ENDPOINTS: usize = 65_536;
    /// Entries of `interfaces`.
    pub const INTERFACES: usize = 4_096;
    /// Entries of `sources`.
    pub const SOURCES: usize = 8_192;
    /// Entries of `services`.
    pub const SERVICES: usize = 16_384;
    /// Entries of `shortcuts`.
    pub const SHORTCUTS: usize = 65_536;
    /// Entries of `backends`.
    pub const BACKENDS: usize = 65_536;
    /// Entries of `maglev`.
    pub const MAGLEV: usize = 16_384;
    /// Entries of `published`: every port of TCP and of UDP.
    pub const PUBLISHED: usize = 2 * 65_536;
    /// Entries of `sites`.
    pub const SITES: usize = ENDPOINTS;
    /// Entries of `allowed`: one for each subnet of each distinct allow-list. A trie takes no
    /// memory for unused capacity.
    pub const ALLOWED: usize = 1_048_576;
    /// Entries of `peers`.
    pub const PEERS: usize = 16_384;
    /// Entries of `local_addresses`.
    pub const LOCAL_ADDRESSES: usize = 1_024;
    /// Entries of `nics`.
    pub const NICS: usize = 4_096;
    /// Entries of each map of established flows, two per flow; the loader raises it with the host's memory. Memory is used by
    /// what exists.
    pub const FLOWS: usize = 262_144;
    /// Entries of each map of other flows. An LRU map evicts before it is full.
    pub const OPENING: usize = 65_536;
    /// Entries of `turnover`.
    pub const TURNOVER: usize = 2 * super::names::OPENING.len();
    /// Entries of `vip_clients` (a power of two).
    pub const VIP_CLIENTS: usize = 4_096;
    /// Entries of `shares`. An LRU map evicts before it is full.
    pub const SHARES: usize = 16_384;
    /// Entries of `host_flows`.
    pub const HOST_FLOWS: usize = 16_384;
    /// Entries of `service_stats`.
    pub const SERVICE_STATS: usize = SERVICES + BACKENDS;
    /// Bytes of `events` (a power of two of pages).
    pub const EVENTS_BYTES: usize = 262_144;
    /// Bytes of `steps` (a power of two of pages).
    pub const STEPS_BYTES: usize = 1_048_576;
    /// Bytes of `frames` (a power of two of pages).
    pub const FRAMES_BYTES: usize = 4_194_304;
}

/// VNI of the ingress network.
pub const INGRESS_VNI: u32 = 4096;
/// VNI of the node-local network of tasks without any network (172.17.0.0/16).
pub const LOCAL_VNI: u32 = 0;
/// Reserved VNI: an unchanged packet for a published port, on its way to the backend's node.
pub const INGRESS_FORWARD_VNI: u32 = 0x00ff_fffe;
/// Reserved VNI: a translated reply on its way back to the node the client spoke to.
pub const INGRESS_RETURN_VNI: u32 = 0x00ff_fffd;
/// Reserved number in the keys of flows: the outside half of a masqueraded flow.
pub const MASQUERADE_VNI: u32 = 0x00ff_fffc;
/// The last identifier that networks get. Those after it are reserved.
pub const LAST_VNI: u32 = 0x00ff_ffef;
/// Identifiers with this bit belong to networks that are encrypted between nodes.
pub const ENCRYPTED: u32 = 0x0080_0000;

/// Whether packets of a network travel between nodes only inside an encrypted tunnel.
#[inline(always)]
pub const fn is_encrypted(vni: u32) -> bool {
    vni & ENCRYPTED != 0 && vni <= LAST_VNI
}

/// Whether a number in a flow stands for the outside, not for a network of tasks.
#[inline(always)]
pub const fn is_outside(vni: u32) -> bool {
    vni > LAST_VNI
}

/// Slots of a Maglev table (prime).
pub const MAGLEV_SIZE: usize = 1021;

/// `endpoints` key: an address inside one network.
#[repr(C)]
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Default)]
pub struct EndpointKey {
    /// The network.
    pub vni: u32,
    /// The address in it.
    pub addr: Addr,
}

/// `endpoints` value: where the address lives. Gateways and virtual addresses are not endpoints.
#[repr(C)]
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Default)]
pub struct EndpointValue {
    /// Underlay address of its node; [`Addr::NONE`] when it is on this node.
    pub node: Addr,
    /// Host side of its veth when on this node, else 0.
    pub ifindex: u32,
    /// [`ENDPOINT_HOST`], [`ENDPOINT_GUARDED`], [`ENDPOINT_RETIRED`].
    pub flags: u32,
    /// Its hardware address (02:42:a:b:c:d).
    pub mac: [u8; 6],
    /// Zero.
    pub pad: [u8; 2],
}

/// [`EndpointValue::flags`], [`InterfaceValue::flags`]: a node's own attachment, not a task's. That of this node (`swhost0` behind
/// `swhost1`) gets packets by plain redirect, because both ends are in one namespace.
pub const ENDPOINT_HOST: u32 = 1;

/// [`EndpointValue::flags`]: a task whose published ports only some clients may reach. On the ingress network, which it shares with the tasks of
/// all other published services, only nodes reach it.
pub const ENDPOINT_GUARDED: u32 = 4;

/// [`EndpointValue::flags`]: a task that gets no new connections and no datagrams, because it is about to stop.
pub const ENDPOINT_RETIRED: u32 = 8;

/// [`InterfaceValue::flags`]: the network is internal. Packets reach its endpoints and virtual addresses, and nothing else.
pub const INTERNAL: u32 = 2;

/// `interfaces` key: the host side of a veth; 0 for the node's own, whose index the programs do not know.
#[repr(C)]
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Default)]
pub struct InterfaceKey {
    /// Interface index in the agent's namespace.
    pub ifindex: u32,
}

/// `interfaces` value: who sends through this veth.
#[repr(C)]
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Default)]
pub struct InterfaceValue {
    /// The network it is attached to.
    pub vni: u32,
    /// [`ENDPOINT_HOST`], [`INTERNAL`].
    pub flags: u32,
    /// The address of the attachment.
    pub addr: Addr,
    /// The network's gateway (.1); also the source of hairpinned packets.
    pub gateway: Addr,
    /// Netmask of the IPv4 subnet in network byte order (255.255.255.0 for a /24).
    pub netmask_be: u32,
    /// Hardware address of the task's end (02:42:a:b:c:d).
    pub mac: [u8; 6],
    /// Zero.
    pub pad: [u8; 2],
    /// [`PublishedValue::service`] of the ingress-mode ports that lead to the task; 0 for none.
    pub ingress_ports: u32,
    /// The same for its host-mode ports.
    pub host_ports: u32,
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

/// `services` key: a virtual address. `port_be` and `proto` are 0 (any) today.
#[repr(C)]
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Default)]
pub struct ServiceKey {
    /// The network.
    pub vni: u32,
    /// The virtual address.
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
    /// [`BY_CLIENT`].
    pub flags: u32,
}

/// [`ServiceValue::flags`], [`PublishedValue::flags`]: all flows of a client's address go to the same backend.
pub const BY_CLIENT: u32 = 1;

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
    /// Address of the endpoint in it.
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
    /// Key of `maglev`; its backends are endpoints on the ingress network. For `mode=host` there is one: a task of this node,
    /// by an address on any network.
    pub service: u32,
    /// Port the task listens on, network byte order.
    pub target_port_be: u16,
    /// Zero.
    pub pad: u16,
    /// Backends that take new flows; 0 refuses them.
    pub backend_count: u32,
    /// [`BY_CLIENT`], [`OF_ONE_NODE`], [`DIRECT`].
    pub flags: u32,
    /// Number of the list in `allowed` whose sources reach the port; 0: every source does.
    pub allow_list: u32,
}

/// [`PublishedValue::flags`]: only this node publishes the port.
pub const OF_ONE_NODE: u32 = 4;
/// [`PublishedValue::flags`]: the task's node sends answers to the client itself, with the address of the node that the client speaks to. That node asks for
/// it with each packet ([`crate::mac::DIRECT`]).
pub const DIRECT: u32 = 8;

/// `sites` key: a place in the list of the other nodes on which a published service has tasks.
#[repr(C)]
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Default)]
pub struct SiteKey {
    /// [`PublishedValue::service`].
    pub service: u32,
    /// From 0, without gaps.
    pub position: u32,
}

/// `sites` value.
#[repr(C)]
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Default)]
pub struct SiteValue {
    /// Underlay address of the node.
    pub node: Addr,
}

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
    /// [`PEER_MERGES`].
    pub flags: u32,
    /// The interface that encrypts what is sent to the node; 0 if there is none yet.
    pub secure_ifindex: u32,
}

/// The node's kernel may merge what it receives through the tunnel. Answers that the node sends on to a client must be marked, so that it
/// leaves them as they are ([`crate::hdr::eth::IPV4_UNMERGED_BE`]).
pub const PEER_MERGES: u32 = 1;

/// `local_addresses` key.
#[repr(C)]
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Default)]
pub struct LocalAddressKey {
    /// An address of this node outside the overlay on which published ports answer.
    pub addr: Addr,
}

/// `local_addresses` value.
#[repr(C)]
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Default)]
pub struct LocalAddressValue {
    /// Interface that carries it.
    pub ifindex: u32,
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
    /// The address that packets get as source when the kernel does not name one; [`Addr::NONE`] if the interface has none.
    pub addr: Addr,
    /// Longest IP packet that it takes.
    pub mtu: u32,
    /// [`NIC_APART`], [`NIC_SECURE`].
    pub flags: u32,
}

/// [`NicValue::flags`]: the interface is apart from the nodes' network. Behind it are only machines on this host, such as containers on a
/// bridge, or it belongs to another network. Clients may use published ports there, but no node speaks through it unless the routes lead there.
pub const NIC_APART: u32 = 1;
/// [`NicValue::flags`]: what arrives was encrypted by another node.
pub const NIC_SECURE: u32 = 2;

/// `meta` value, entry 0.
#[repr(C)]
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Default)]
pub struct Meta {
    /// [`crate::layout::LAYOUT_HASH`] of the build that created the maps.
    pub layout_hash: u64,
    /// Number of plans that the agent has applied. A change invalidates the programs' caches ([`crate::paths`]).
    pub generation: u64,
    /// [`crate::layout::SCHEMA_VERSION`].
    pub schema_version: u32,
    /// [`META_EVENTS`].
    pub flags: u32,
}

/// [`Meta::flags`]: write an [`Event`] for every drop.
pub const META_EVENTS: u32 = 1;

/// `vip_clients` value.
///
/// Only an endpoint that has sent to a virtual address can receive an answer that must be translated back. Packets for all other endpoints,
/// mostly servers, need no look-up among the flows.
#[repr(C)]
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Default)]
pub struct VipClient {
    /// 1 after the first packet to a virtual address. It is never reset, because an answer may arrive at any time.
    pub used: u32,
}

/// The index in `vip_clients` for an interface. If two interfaces have the same index, some packets cause a look-up that is not necessary.
#[inline(always)]
pub const fn vip_client(ifindex: u32) -> u32 {
    ifindex & VIP_CLIENTS_MASK
}

const VIP_CLIENTS_MASK: u32 = 4_095;
const _: () = assert!(VIP_CLIENTS_MASK as usize + 1 == capacity::VIP_CLIENTS);
const _: () = assert!(capacity::VIP_CLIENTS.is_power_of_two());

mod conntrack;
mod counters;
#[cfg(feature = "user")]
#[expect(unsafe_code, reason = "aya's marker for plain data")]
mod pod;
mod socket_lb;
