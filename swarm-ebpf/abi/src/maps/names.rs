//! Map names as they appear in the object file and below the pin directory.

/// `Hash<EndpointKey, EndpointValue>`: where every overlay address lives. Written by the agent.
pub const ENDPOINTS: &str = "endpoints";
/// `Hash<InterfaceKey, InterfaceValue>`: identity of the host side of each veth. Agent.
pub const INTERFACES: &str = "interfaces";
/// `Hash<SourceKey, SourceValue>`: further addresses a veth may send from. Agent.
pub const SOURCES: &str = "sources";
/// `Hash<ServiceKey, ServiceValue>`: VIPs. Agent.
pub const SERVICES: &str = "services";
/// `Hash<SocketLbKey, SocketLbValue>`: the networks of each task, for its sockets. Agent.
pub const SOCKET_LB: &str = "shortcuts";
/// `Hash<BackendKey, BackendValue>`: what the numbers in a Maglev table mean. Agent.
pub const BACKENDS: &str = "backends";
/// `Hash<MaglevKey, MaglevTable>`, not preallocated: one update swaps a whole table. Agent.
pub const MAGLEV: &str = "maglev";
/// `Hash<PublishedKey, PublishedValue>`: published ports of the cluster. Agent.
pub const PUBLISHED: &str = "published";
/// `Hash<ServiceKey, PublishedValue>`: ports that are published at a single address. Agent.
pub const ADDRESS_PORTS: &str = "address_ports";
/// `Hash<BackendNodeKey, BackendNodeValue>`: the other nodes with tasks of each published service.
/// Agent.
pub const BACKEND_NODES: &str = "sites";
/// `LpmTrie<AllowedClient, AllowedValue>`: the allow lists of restricted published ports. Agent.
pub const ALLOWED: &str = "allowed";
/// `LpmTrie<AllowedClient, BanValue>`: the clients that reach no published port. Agent.
pub const BANS: &str = "bans";
/// `Array<BanFilterPage>`: a bitmap of the addresses that may be in `bans`. Agent.
pub const BAN_FILTER: &str = "ban_filter";
/// `LpmTrie<Traffic, RuleValue>`: what each policy admits. Agent.
pub const POLICY_RULES: &str = "policy_rules";
/// `LpmTrie<AllowedClient, RangeValue>`: the address ranges in the rules of each policy. Agent.
pub const POLICY_RANGES: &str = "policy_ranges";
/// `Hash<MemberKey, MemberValue>`: who gets the multicast of each network. Agent.
pub const MEMBERS: &str = "members";
/// `Hash<PeerKey, PeerValue>`: nodes whose VXLAN is accepted. Agent.
pub const PEERS: &str = "peers";
/// `LpmTrie<NodePort, NodeValue>`: the addresses of all nodes, and their ports with a policy. Agent.
pub const NODES: &str = "nodes";
/// `LpmTrie<IpsecEnds, IpsecValue>`: the host's IPsec policies. Agent.
pub const IPSEC: &str = "ipsec";
/// `Hash<LocalAddressKey, LocalAddressValue>`: this node's own addresses. Agent.
pub const LOCAL_ADDRESSES: &str = "local_addresses";
/// `Hash<NicKey, NicValue>`: this node's interfaces outside of the overlay. Agent.
pub const NICS: &str = "nics";
/// `Array<Meta>`, one entry. Agent.
pub const META: &str = "meta";

/// `Array<Flow>`: the records of the flow table. Programs; the agent removes flows.
pub const FLOW_RECORDS: &str = "flows";
/// `Array<FlowSet>`: the ways that lead to those. The same.
pub const FLOW_SETS: &str = "flow_sets";
/// `Array<FlowLayout>`, one entry: the size and the secret of the table. Agent.
pub const FLOW_LAYOUT: &str = "flow_layout";
/// The established flows to VIPs. This name and the next five stand for parts of the flow table in
/// reports, and each is a further pin of [`FLOW_RECORDS`].
pub const VIP_FLOWS: &str = "vip_flows";
/// The same, before they are established and after they have closed.
pub const VIP_UNCONFIRMED: &str = "vip_opening";
/// The established flows to published ports.
pub const PORT_FLOWS: &str = "port_flows";
/// The same, before and after.
pub const PORT_UNCONFIRMED: &str = "port_opening";
/// The established flows of tasks to the outside.
pub const NAT_FLOWS: &str = "nat_flows";
/// The same, before and after.
pub const NAT_UNCONFIRMED: &str = "nat_opening";
/// `PerCpuArray<Evictions>`, index in [`UNCONFIRMED`]. Programs.
pub const EVICTIONS: &str = "turnover";
/// `Array<Hints>`, one entry. Programs.
pub const HINTS: &str = "hints";
/// `Array<VipClient>`, index [`super::vip_client`]: endpoints of this node that use VIPs. Programs.
pub const VIP_CLIENTS: &str = "vip_clients";
/// `LruHash<QuotaKey, QuotaUsage>`: how many established flows each client has. Programs; the agent
/// corrects it.
pub const QUOTAS: &str = "shares";
/// `LruHash<HostFlowKey, HostFlowValue>`: the original destinations of host sockets. Programs.
pub const HOST_FLOWS: &str = "host_flows";
/// `SkStorage<SocketLbState>`: the original destinations of the tasks' sockets. Programs.
pub const SOCKET_LB_STATE: &str = "connected";
/// `Hash<u64, SocketLbRecord>`: those of TCP that are open, by cookie, for the agent. Programs.
pub const TCP_SOCKETS: &str = "tcp_sockets";
/// `LruHash<u64, SocketLbRecord>`: those of UDP that have sent most recently. Programs.
pub const UDP_SOCKETS: &str = "udp_sockets";
/// `PerCpuHash<ServiceStatsKey, ServiceStats>`. Programs.
pub const SERVICE_STATS: &str = "service_stats";
/// `LruHash<EjectionKey, Ejections>`: the backends that refuse SYNs or are silent. Programs.
pub const EJECTIONS: &str = "ejections";
/// `LruHash<FlowKey, PolicyFlow>`: the flows of tasks with a policy. Programs.
pub const POLICY_FLOWS: &str = "policy_flows";
/// `LruHash<VerdictKey, VerdictCount>`: what the policies have admitted and dropped. Programs.
pub const POLICY_VERDICTS: &str = "policy_verdicts";
/// `LpmTrie<GrantedServer, GrantValue>`: what the rules by DNS name admit. The resolver; the
/// programs note each use.
pub const POLICY_GRANTS: &str = "policy_grants";
/// `LpmTrie<Answer, AnswerValue>`: the lookups from which those follow. Only the resolver uses it.
pub const DNS_ANSWERS: &str = "dns_answers";
/// `PerCpuHash<EdgeKey, EdgeCounts>`: the traffic matrix. Programs; the agent removes idle edges.
pub const EDGES: &str = "edges";
/// `PerCpuHash<EdgeDropKey, EdgeDrops>`: the drops of each edge. Programs; the agent removes them.
pub const EDGE_DROPS: &str = "edge_drops";
/// `PerCpuArray<Counter>`, one entry: the packets for which those maps had no room. Programs.
pub const EDGE_OVERFLOW: &str = "edge_overflow";
/// `Hash<EdgeQuotaKey, EdgeQuota>`: how many edges each party has. Programs; the agent corrects it.
pub const EDGE_QUOTAS: &str = "edge_quotas";
/// `LruHash<u64, EdgeFlow>`: which end has begun each flow other than TCP's. Programs.
pub const EDGE_FLOWS: &str = "edge_flows";
/// `SkStorage<Retransmits>`: how many retransmissions of a socket are counted. Programs.
pub const RETRANSMITS: &str = "retransmits";
/// Ring buffer of [`super::Announcement`]. Programs.
pub const ANNOUNCEMENTS: &str = "announcements";
/// Ring buffer of [`super::Wake`]. Programs.
pub const WAKES: &str = "wakes";
/// `PerCpuArray<DropCount>`, index [`crate::verdict::DropReason`]. Programs.
pub const DROPS: &str = "drops";
/// `PerCpuArray<Counter>`, index [`crate::verdict::counter_index`]. Programs.
pub const COUNTERS: &str = "counters";
/// Ring buffer of [`super::Event`]. Programs.
pub const EVENTS: &str = "events";
/// `Array<Watched>`, one entry: whether drops are reported. The command that shows them.
pub const WATCHED: &str = "watched";
/// `Array<Traced>`, one entry: whose packets are reported. The tracing command.
pub const TRACED: &str = "traced";
/// Ring buffer of [`super::Step`], or of [`super::Frame`] during a capture. Programs.
pub const STEPS: &str = "steps";
/// `Hash<CaptureKey, CaptureValue>`: whose packets are copied. The capturing process.
pub const CAPTURED: &str = "captured";
/// Ring buffer of `aya-log`, which has chosen the name. Programs.
pub const LOGS: &str = "AYA_LOGS";

/// `LruHash<FlowKey, FlowValue>`: the translations of first fragments. Programs; not pinned.
pub const FRAGMENTS: &str = "fragments";

/// `LruHash<PeerKey, _>`: the MTUs that routers have reported. Programs; not pinned.
pub const PATH_MTUS: &str = "path_mtus";

/// The tables of a plan. Each exists twice, so that the agent never writes one that programs read.
pub const TABLES: [&str; 19] = [
    ENDPOINTS,
    INTERFACES,
    SOURCES,
    SERVICES,
    SOCKET_LB,
    BACKENDS,
    MAGLEV,
    PUBLISHED,
    ADDRESS_PORTS,
    BACKEND_NODES,
    ALLOWED,
    POLICY_RULES,
    POLICY_RANGES,
    MEMBERS,
    PEERS,
    NODES,
    IPSEC,
    LOCAL_ADDRESSES,
    NICS,
];
/// Before the name of a table: its alternate copy, which programs read only while a plan is written
/// into the table itself. The kernel keeps 15 characters of a name, so this is no suffix.
pub const ALTERNATE: &str = "alt_";
/// Before the name of a table: the array of its two copies.
pub const COPIES: &str = "two_";

/// The parts of the flow table that hold established flows.
pub const ESTABLISHED: [&str; 3] = [VIP_FLOWS, PORT_FLOWS, NAT_FLOWS];
/// The parts that hold all other flows, and evict.
pub const UNCONFIRMED: [&str; 3] = [VIP_UNCONFIRMED, PORT_UNCONFIRMED, NAT_UNCONFIRMED];
/// The maps of the flow table.
pub const FLOW_TABLE: [&str; 3] = [FLOW_RECORDS, FLOW_SETS, FLOW_LAYOUT];

/// Every part of the flow table.
pub const FLOWS: [&str; 6] = [
    VIP_FLOWS,
    VIP_UNCONFIRMED,
    PORT_FLOWS,
    PORT_UNCONFIRMED,
    NAT_FLOWS,
    NAT_UNCONFIRMED,
];

/// The maps of the sockets that have got a backend.
pub const SOCKETS: [&str; 3] = [SOCKET_LB_STATE, TCP_SOCKETS, UDP_SOCKETS];

/// Every map, in the order above. The loader pins these and the alternate copies.
pub const ALL: [&str; 55] = [
    ENDPOINTS,
    INTERFACES,
    SOURCES,
    SERVICES,
    SOCKET_LB,
    BACKENDS,
    MAGLEV,
    PUBLISHED,
    ADDRESS_PORTS,
    BACKEND_NODES,
    ALLOWED,
    BANS,
    BAN_FILTER,
    POLICY_RULES,
    POLICY_RANGES,
    MEMBERS,
    PEERS,
    NODES,
    IPSEC,
    LOCAL_ADDRESSES,
    NICS,
    META,
    FLOW_RECORDS,
    FLOW_SETS,
    FLOW_LAYOUT,
    EVICTIONS,
    HINTS,
    VIP_CLIENTS,
    QUOTAS,
    HOST_FLOWS,
    SOCKET_LB_STATE,
    TCP_SOCKETS,
    UDP_SOCKETS,
    SERVICE_STATS,
    EJECTIONS,
    POLICY_FLOWS,
    POLICY_VERDICTS,
    POLICY_GRANTS,
    DNS_ANSWERS,
    EDGES,
    EDGE_DROPS,
    EDGE_OVERFLOW,
    EDGE_QUOTAS,
    EDGE_FLOWS,
    RETRANSMITS,
    ANNOUNCEMENTS,
    WAKES,
    DROPS,
    COUNTERS,
    EVENTS,
    WATCHED,
    TRACED,
    STEPS,
    CAPTURED,
    LOGS,
];
