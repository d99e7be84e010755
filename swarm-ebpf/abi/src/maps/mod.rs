//! Keys and values of every BPF map, and the maps' names and kinds.
//!
//! Rules: `repr(C)`, fixed-width integers, no implicit padding (hash keys compare every byte),
//! field names that read well in `bpftool map dump`. A field named `*_be` holds network byte order
//! in a native integer (the bytes as they lie in a packet), and the agent's build makes it an array
//! of bytes in the BTF, as it does with an address. Every other integer is native. Padding
//! fields must be zero. Sizes and offsets are asserted in [`crate::layout`].
//!
//! Who writes: the agent writes all maps of the first group, programs only read them; programs
//! write the flow and statistics maps, the agent only reads and removes.

pub mod capacity;
mod conntrack;
mod counters;
mod edges;
mod ejections;
mod endpoints;
mod grants;
mod ipsec;
mod multicast;
pub mod names;
mod nodes;
mod policy;
mod services;
mod socket_lb;
mod trace;
mod underlay;
mod vni;

pub use conntrack::{
    FLOW_CONTINUED, FLOW_DSR, FLOW_FIN_FORWARD, FLOW_FIN_REPLY, FLOW_FORWARD, FLOW_REPLIED,
    FLOW_REPLY, FLOW_RESUMED, FLOW_RST, FLOW_SYN_DATA, Flow, FlowKey, FlowValue, HostFlowKey,
    HostFlowValue, QuotaKey, QuotaUsage, Translation,
};
pub use counters::{Counter, DropCount, Event, Evictions, ServiceStats, ServiceStatsKey};
pub use edges::{
    EdgeCounts, EdgeDropKey, EdgeDrops, EdgeFlow, EdgeKey, EdgeLimits, EdgeQuota, EdgeQuotaKey,
    FIRST_PARTY, OTHER_PROTOCOLS, PARTY_MULTICAST, PARTY_NODE, PARTY_OUTSIDE, PARTY_UNKNOWN,
    RTT_BOUNDS_US, RTT_BUCKETS, Retransmits, is_container_party, is_node_party, rtt_bucket,
};
pub use ejections::{
    EjectionKey, Ejections, MARK_REFUSED, MARK_REFUSING, MARK_SILENT, MARK_SUSPECT, MARKS, Mark,
};
pub use endpoints::{
    ENDPOINT_DRAINING, ENDPOINT_FORMER_TARGETS, ENDPOINT_HOST, ENDPOINT_IPV6_ONLY,
    ENDPOINT_PROTECTED, ENDPOINT_PUBLISHED_ONLY, ENDPOINT_RESTRICTED, ENDPOINT_STOPPING,
    ENDPOINT_WAKING, EndpointKey, EndpointValue, HOST_ROUTED, INTERNAL, ISOLATED, InterfaceKey,
    InterfaceValue, NET_ADMIN, ROUTER, SourceKey, SourceValue,
};
pub use grants::{Answer, AnswerKey, AnswerValue, GrantKey, GrantValue, GrantedServer};
pub use ipsec::{
    IPSEC_BYPASS, IPSEC_IN, IPSEC_KERNEL, IPSEC_OUT, IPSEC_REQUIRED, IPSEC_SELECTORS, IpsecEnds,
    IpsecKey, IpsecPolicy, IpsecSelector, IpsecValue,
};
pub use multicast::{Announcement, LOCAL_MEMBERS, MemberKey, MemberValue};
pub use nodes::{NODE_JUDGES, NODE_PROTECTED, NodeKey, NodePort, NodeValue};
pub use policy::{
    FIRST_PEER, FIRST_RULE, FORMER_TARGETS, HELD_PORTS, PEER_ANY, PEER_AUDIT, PEER_NODES,
    PEER_OUTSIDE, PEER_UNKNOWN, PUBLISHED_TARGETS, PolicyFlow, RULE_AUDITED, RULE_DENIED,
    RULE_HAS_GRANTS, RangeValue, RuleKey, RuleValue, Traffic, VerdictCount, VerdictKey,
};
pub use services::{
    BackendKey, BackendNodeKey, BackendNodeValue, BackendValue, CLIENT_AFFINITY, DSR, FIREWALLED,
    HAS_FALLBACK, HOST_MODE, MAGLEV_SIZE, MASQUERADED, MIXED_TARGETS, MaglevKey, MaglevTable,
    NO_IPV4, NO_IPV6, PER_PACKET, PublishedKey, PublishedValue, STANDALONE, ServiceKey,
    ServiceValue, WAKES, Wake, fallback_table,
};
pub use socket_lb::{
    SOCKET_LB_NETWORKS, SocketLbKey, SocketLbRecord, SocketLbState, SocketLbValue,
};
pub use trace::{CaptureKey, CaptureValue, Frame, MAX_SNAP_LEN, Step, Traced, Watched};
pub use underlay::{
    LocalAddressKey, LocalAddressValue, NIC_UNTRUSTED, NIC_WIREGUARD, NicKey, NicValue,
    PEER_ENCRYPTED, PEER_FEATURES, PEER_NO_CLEARTEXT, PEER_PORT_SHIFT, PeerKey, PeerValue,
};
pub use vni::{
    ENCRYPTED, GATEWAY_VNI, INGRESS_FORWARD_VNI, INGRESS_RETURN_VNI, INGRESS_VNI, LAST_VNI,
    LOCAL_VNI, MASQUERADE_VNI, is_encrypted, is_outside,
};

/// `meta` value, entry 0.
#[repr(C)]
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Default)]
pub struct Meta {
    /// [`crate::layout::LAYOUT_HASH`] of the build that created the maps.
    pub layout_hash: u64,
    /// Number of plans that the agent has applied.
    pub generation: u64,
    /// [`crate::layout::SCHEMA_VERSION`].
    pub schema_version: u32,
    /// Rises by two with each plan, one step at a time. Its lowest bit says which copy of the
    /// [tables](names::TABLES) the programs read, and a change invalidates their caches.
    pub flips: u32,
    /// [`Self::NO_IPSEC`], [`Self::CONVERTING`], [`Self::INGRESS_ADDRESS`].
    pub flags: u32,
    /// Zero.
    pub pad: u32,
}

impl Meta {
    /// [`Self::flags`]: both copies of `ipsec` are empty, so no packet needs a lookup there.
    pub const NO_IPSEC: u32 = 1;
    /// [`Self::flags`]: the flows of an earlier release are being copied into the table. A segment
    /// without a flow must not end its connection meanwhile.
    pub const CONVERTING: u32 = 2;
    /// [`Self::flags`]: `local_addresses` has an ingress address.
    pub const INGRESS_ADDRESS: u32 = 4;

    /// Whether the programs read the alternate copy of the tables.
    pub const fn is_alternate(&self) -> bool {
        self.flips & 1 != 0
    }
}

/// `hints` value, entry 0: what the programs have learnt that spares most packets a lookup.
#[repr(C)]
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Hints {
    /// The latest [`Ejections::marked_ms`] of any service.
    pub marked_ms: u32,
    /// How often a path MTU has changed. Cached routes expire with each change.
    pub mtu_changes: u32,
    /// The [cookies](InterfaceValue::netns_cookie) of the network namespaces that have had a listener
    /// bound to a device, each at its value modulo the length. A socket lookup from the host's end of
    /// a veth misses such a listener.
    pub bound_listeners: [u32; Self::NAMESPACES],
    /// The UDP sockets whose first outside port was in use towards a peer, each at its hash modulo the
    /// length: the upper three bytes of that hash, and how many ports it has skipped.
    pub skipped_ports: [u32; Self::SOCKETS],
    /// The counter from which the next SNAT port is computed. It lies far from the fields that every
    /// packet reads.
    pub next_port: u32,
    /// For IPv4 and IPv6, the [`LocalAddressValue::token`] under which another machine has last
    /// announced the ingress address.
    pub yielded_tokens: [u32; 2],
    /// Until when the programs do not reply under that token.
    pub yields_until_s: [u32; 2],
}

impl Hints {
    /// The length of [`Self::bound_listeners`] (a power of two).
    pub const NAMESPACES: usize = 4_096;
    /// The length of [`Self::skipped_ports`] (a power of two).
    pub const SOCKETS: usize = 4_096;
}

/// `vip_clients` value.
///
/// Only an endpoint that has sent to a VIP can receive a reply that must be translated back.
/// Packets for all other endpoints, mostly servers, need no lookup among the flows.
#[repr(C)]
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Default)]
pub struct VipClient {
    /// [`Self::TRANSLATES`], plus [`Self::MOVE`] for each connection of a socket that was moved to
    /// another backend. It is never reset, because a reply may arrive at any time.
    pub used: u32,
}

impl VipClient {
    /// It has sent a packet to a VIP.
    pub const TRANSLATES: u32 = 1;
    /// See [`Self::used`].
    pub const MOVE: u32 = 2;
}

/// The index in `vip_clients` for an interface. If two interfaces have the same index, some packets
/// cause a lookup that is not necessary.
#[inline(always)]
pub const fn vip_client(ifindex: u32) -> u32 {
    ifindex & VIP_CLIENTS_MASK
}

const VIP_CLIENTS_MASK: u32 = 4_095;
const _: () = assert!(VIP_CLIENTS_MASK as usize + 1 == capacity::VIP_CLIENTS);
const _: () = assert!(capacity::VIP_CLIENTS.is_power_of_two());
