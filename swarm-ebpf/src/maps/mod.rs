//! The BPF maps. `swarm_abi::maps` explains their entries and who writes them. The agent's are in
//! `tables`, and those that the programs write are here.

mod addresses;
mod barrier;
mod endpoints;
mod hash;
mod lookup;
mod moment;
mod nodes;
mod ports;
mod records;
pub mod tables;
mod vip_clients;

pub(crate) use self::addresses::{
    HOST_GATEWAY, PORTS_GATEWAY, gateway_endpoint, host_endpoint, host_endpoint_for,
    host_interface, is_host_address, is_local_address, is_node, is_on_ingress_network, is_on_link,
    is_own_node,
};
pub(crate) use self::barrier::read_barrier;
pub(crate) use self::endpoints::{
    Endpoint, endpoint, endpoint_named, endpoint_v4, has_endpoint, interface,
};
pub(crate) use self::hash::{insert_lru, on_stack, read};
pub(crate) use self::lookup::{
    is_on_list, is_peer, is_wireguard, member, nic, peer_flags, secure_interface, service_at,
    source,
};
pub(crate) use self::moment::begin_packet;
pub(crate) use self::nodes::{node, node_entry, node_port};
pub(crate) use self::ports::{
    is_published, port_on, published_at, published_on, published_port, target_of,
};
pub(crate) use self::records::{Record, Records};
pub(crate) use self::vip_clients::{
    has_moved_sockets, note_moved_socket, note_vip_client, vip_use,
};
pub(crate) use crate::scratch::Side;

use crate::shared::{Shared, SharedMap};
use aya_ebpf::bindings::{BPF_F_MMAPABLE, BPF_F_NO_PREALLOC};
use aya_ebpf::btf_maps::lpm_trie::LpmTrie;
use aya_ebpf::btf_maps::{Array, HashMap, LruHashMap, PerCpuArray, PerCpuHashMap, RingBuf};
use aya_ebpf::macros::btf_map;
use swarm_abi::conntrack::table::{FlowLayout, FlowSet};
use swarm_abi::maps::{
    Announcement, Counter, DropCount, EjectionKey, Ejections, Event, Evictions, Flow, FlowKey,
    Hints, HostFlowKey, HostFlowValue, PolicyFlow, QuotaKey, QuotaUsage, ServiceStats,
    ServiceStatsKey, SocketLbRecord, Step, Traced, VerdictCount, VerdictKey, VipClient, Watched,
    capacity,
};
use swarm_abi::maps::{Answer, AnswerValue, GrantValue, GrantedServer};
use swarm_abi::maps::{
    CaptureKey, CaptureValue, EdgeCounts, EdgeDropKey, EdgeDrops, EdgeFlow, EdgeKey, EdgeQuota,
    EdgeQuotaKey,
};
use swarm_abi::verdict;

/// Flags of maps that allocate memory for an entry when it is written. Their capacity is for large
/// clusters.
const SPARSE: usize = BPF_F_NO_PREALLOC as usize;

#[btf_map(name = "policy_flows")]
pub static POLICY_FLOWS: LruHashMap<FlowKey, PolicyFlow, { capacity::POLICY_FLOWS }> =
    LruHashMap::new();

#[btf_map(name = "policy_verdicts")]
pub static POLICY_VERDICTS: LruHashMap<VerdictKey, VerdictCount, { capacity::POLICY_VERDICTS }> =
    LruHashMap::new();

#[btf_map(name = "policy_grants")]
pub static POLICY_GRANTS: LpmTrie<GrantedServer, GrantValue, { capacity::POLICY_GRANTS }> =
    LpmTrie::new();

/// Only the resolver uses this map. As a trie it takes no memory for unused capacity.
#[btf_map(name = "dns_answers")]
pub static DNS_ANSWERS: LpmTrie<Answer, AnswerValue, { capacity::DNS_ANSWERS }> = LpmTrie::new();

#[btf_map(name = "announcements")]
pub static ANNOUNCEMENTS: RingBuf<Announcement, { capacity::ANNOUNCEMENTS_BYTES }> = RingBuf::new();

#[btf_map(name = "wakes")]
pub static WAKE_RING: RingBuf<swarm_abi::maps::Wake, { capacity::WAKES_BYTES }> = RingBuf::new();

/// The types that addresses and other words in network order get in the BTF, which has only those
/// that the object uses.
#[cfg(target_arch = "bpf")]
#[unsafe(no_mangle)]
static BYTE_ARRAYS: ([u8; 2], [u8; 4], [u8; 16]) = ([1; 2], [1; 4], [1; 16]);

/// Flags of the flow table. They align its elements to cache lines, and let the agent sweep it
/// without system calls.
const MAPPED: usize = BPF_F_MMAPABLE as usize;

#[btf_map(name = "flows")]
pub static FLOWS: Array<Flow, { capacity::FLOWS }, MAPPED> = Array::new();

#[btf_map(name = "flow_sets")]
pub static FLOW_SETS: Array<FlowSet, { capacity::FLOW_SETS }, MAPPED> = Array::new();

/// Only the agent uses this map. The programs have the same in their configuration.
#[btf_map(name = "flow_layout")]
pub static FLOW_LAYOUT: Array<FlowLayout, 1> = Array::new();

#[btf_map(name = "turnover")]
pub static EVICTIONS: PerCpuArray<Evictions, 3> = PerCpuArray::new();

#[btf_map(name = "hints")]
pub static HINTS: Array<Hints, 1> = Array::new();

/// The hints. A CPU's change may undo that of another one to the same field.
/// The hints need no barrier: each stands alone, and a stale `mtu_changes` keeps a cached MTU for
/// one more stamp.
#[inline(always)]
pub(crate) fn hints() -> Option<&'static Shared<Hints>> {
    HINTS.shared(0)
}

#[btf_map(name = "vip_clients")]
pub static VIP_CLIENTS: Array<VipClient, { capacity::VIP_CLIENTS }> = Array::new();

#[btf_map(name = "shares")]
pub static QUOTAS: LruHashMap<QuotaKey, QuotaUsage, { capacity::QUOTAS }> = LruHashMap::new();

#[btf_map(name = "host_flows")]
pub static HOST_FLOWS: LruHashMap<HostFlowKey, HostFlowValue, { capacity::HOST_FLOWS }> =
    LruHashMap::new();

#[btf_map(name = "tcp_sockets")]
pub static TCP_SOCKETS: HashMap<u64, SocketLbRecord, { capacity::TCP_SOCKETS }, SPARSE> =
    HashMap::new();

#[btf_map(name = "udp_sockets")]
pub static UDP_SOCKETS: LruHashMap<u64, SocketLbRecord, { capacity::UDP_SOCKETS }> =
    LruHashMap::new();

#[btf_map(name = "service_stats")]
pub static SERVICE_STATS: PerCpuHashMap<
    ServiceStatsKey,
    ServiceStats,
    { capacity::SERVICE_STATS },
    SPARSE,
> = PerCpuHashMap::new();

#[btf_map(name = "edges")]
pub static EDGES: PerCpuHashMap<EdgeKey, EdgeCounts, { capacity::EDGES }, SPARSE> =
    PerCpuHashMap::new();

#[btf_map(name = "edge_drops")]
pub static EDGE_DROPS: PerCpuHashMap<EdgeDropKey, EdgeDrops, { capacity::EDGES }, SPARSE> =
    PerCpuHashMap::new();

#[btf_map(name = "edge_overflow")]
pub static EDGE_OVERFLOW: PerCpuArray<Counter, 1> = PerCpuArray::new();

#[btf_map(name = "edge_quotas")]
pub static EDGE_QUOTAS: HashMap<EdgeQuotaKey, EdgeQuota, { capacity::EDGE_QUOTAS }, SPARSE> =
    HashMap::new();

#[btf_map(name = "edge_flows")]
pub static EDGE_FLOWS: LruHashMap<u64, EdgeFlow, { capacity::EDGE_FLOWS }> = LruHashMap::new();

#[btf_map(name = "ejections")]
pub static EJECTIONS: LruHashMap<EjectionKey, Ejections, { capacity::EJECTIONS }> =
    LruHashMap::new();

#[btf_map(name = "drops")]
pub static DROPS: PerCpuArray<DropCount, { verdict::DROPS as usize }> = PerCpuArray::new();

#[btf_map(name = "counters")]
pub static COUNTERS: PerCpuArray<Counter, { verdict::COUNTERS as usize }> = PerCpuArray::new();

#[btf_map(name = "events")]
pub static EVENTS: RingBuf<Event, { capacity::EVENTS_BYTES }> = RingBuf::new();

#[btf_map(name = "watched")]
pub static WATCHED: Array<Watched, 1> = Array::new();

#[btf_map(name = "traced")]
pub static TRACED: Array<Traced, 1> = Array::new();

#[btf_map(name = "steps")]
pub static STEPS: RingBuf<Step, { capacity::STEPS_BYTES }> = RingBuf::new();

#[btf_map(name = "captured")]
pub static CAPTURED: HashMap<CaptureKey, CaptureValue, { capacity::CAPTURED }, SPARSE> =
    HashMap::new();
