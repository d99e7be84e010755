//! Map names as they appear in the object file and below the pin directory.

/// `Hash<EndpointKey, EndpointValue>`: where every overlay address lives. Written by the agent.
pub const ENDPOINTS: &str = "endpoints";
/// `Hash<InterfaceKey, InterfaceValue>`: identity of the host side of each veth. Agent.
pub const INTERFACES: &str = "interfaces";
/// `Hash<SourceKey, SourceValue>`: further addresses a veth may send from. Agent.
pub const SOURCES: &str = "sources";
/// `Hash<ServiceKey, ServiceValue>`: VIPs. Agent.
pub const SERVICES: &str = "services";
/// `Hash<ShortcutKey, ShortcutValue>`: VIPs that are translated when a socket connects. Agent.
pub const SHORTCUTS: &str = "shortcuts";
/// `Hash<BackendKey, BackendValue>`: what the numbers in a Maglev table mean. Agent.
pub const BACKENDS: &str = "backends";
/// `Hash<MaglevKey, MaglevTable>`, not preallocated: one update swaps a whole table. Agent.
pub const MAGLEV: &str = "maglev";
/// `Hash<PublishedKey, PublishedValue>`: published ports of the cluster. Agent.
pub const PUBLISHED: &str = "published";
/// `Hash<SiteKey, SiteValue>`: the other nodes with tasks of each published service. Agent.
pub const SITES: &str = "sites";
/// `LpmTrie<AllowedClient, AllowedValue>`: the allow lists of restricted published ports. Agent.
pub const ALLOWED: &str = "allowed";
/// `Hash<PeerKey, PeerValue>`: nodes whose VXLAN is accepted. Agent.
pub const PEERS: &str = "peers";
/// `Hash<LocalAddressKey, LocalAddressValue>`: this node's own addresses. Agent.
pub const LOCAL_ADDRESSES: &str = "local_addresses";
/// `Hash<NicKey, NicValue>`: this node's interfaces outside of the overlay. Agent.
pub const NICS: &str = "nics";
/// `Array<Meta>`, one entry. Agent.
pub const META: &str = "meta";

/// `Hash<FlowKey, FlowValue>`: established flows to VIPs, and the node's own on the ingress
/// network. Programs.
pub const VIP_FLOWS: &str = "vip_flows";
/// `LruHash<FlowKey, FlowValue>`: the same, before they are established and after they have closed.
/// Programs.
pub const VIP_OPENING: &str = "vip_opening";
/// `Hash<FlowKey, FlowValue>`: established flows to published ports. Programs.
pub const PORT_FLOWS: &str = "port_flows";
/// `LruHash<FlowKey, FlowValue>`: the same, before and after. Programs.
pub const PORT_OPENING: &str = "port_opening";
/// `Hash<FlowKey, FlowValue>`: established flows of tasks to the outside. Programs.
pub const NAT_FLOWS: &str = "nat_flows";
/// `LruHash<FlowKey, FlowValue>`: the same, before and after. Programs.
pub const NAT_OPENING: &str = "nat_opening";
/// `PerCpuArray<Turnover>`, index in [`OPENING`]: entries added to these maps and removed from
/// them. Programs; the agent counts its own removals in the entries after these.
pub const TURNOVER: &str = "turnover";
/// `Array<VipClient>`, index [`super::vip_client`]: endpoints of this node that use VIPs. Programs.
pub const VIP_CLIENTS: &str = "vip_clients";
/// `LruHash<ShareKey, Share>`: how many established flows each client has. Programs; the agent
/// corrects it.
pub const SHARES: &str = "shares";
/// `PerCpuArray<PathOut>`, index [`crate::endpoint_cache::PathOut::index`]: what the tables said. Programs.
pub const PATHS_OUT: &str = "paths_out";
/// `PerCpuArray<PathIn>`, index [`crate::endpoint_cache::PathIn::index`]: what the tables said. Programs.
pub const PATHS_IN: &str = "paths_in";
/// `LruHash<HostFlowKey, HostFlowValue>`: the original destinations of host sockets. Programs.
pub const HOST_FLOWS: &str = "host_flows";
/// `SkStorage<Connected>`: the original destinations of the tasks' sockets. Programs.
pub const CONNECTED: &str = "connected";
/// `PerCpuHash<ServiceStatsKey, ServiceStats>`. Programs.
pub const SERVICE_STATS: &str = "service_stats";
/// `PerCpuArray<DropCount>`, index [`crate::verdict::DropReason`]. Programs.
pub const DROPS: &str = "drops";
/// `PerCpuArray<Counter>`, index [`crate::verdict::counter_index`]. Programs.
pub const COUNTERS: &str = "counters";
/// Ring buffer of [`super::Event`]. Programs.
pub const EVENTS: &str = "events";
/// `Array<Traced>`, one entry: whose packets are reported. The tracing command.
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
