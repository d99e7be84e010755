//! Capacity of each map as built; the loader may resize the hash maps and the flow table.

/// Entries of `endpoints`: one for each IP family of an endpoint.
pub const ENDPOINTS: usize = 131_072;
/// Entries of `interfaces`: one for each IP family of a veth.
pub const INTERFACES: usize = 8_192;
/// Entries of `sources`.
pub const SOURCES: usize = 16_384;
/// Entries of `services`: one for each IP family of a VIP.
pub const SERVICES: usize = 32_768;
/// Entries of `shortcuts`.
pub const SOCKET_LB: usize = 4_096;
/// Entries of `backends`.
pub const BACKENDS: usize = 65_536;
/// Entries of `maglev`.
pub const MAGLEV: usize = 16_384;
/// Entries of `published`: every port of TCP and of UDP.
pub const PUBLISHED: usize = 2 * 65_536;
/// Entries of `address_ports`: two for each port.
pub const ADDRESS_PORTS: usize = 65_536;
/// Entries of `sites`.
pub const BACKEND_NODES: usize = BACKENDS;
/// Entries of `allowed`: one for each subnet of each distinct allow-list. A trie takes no memory
/// for unused capacity.
pub const ALLOWED: usize = 1_048_576;
/// Entries of `bans`, also a trie: those of a swarm and of the host, while both are replaced.
pub const BANS: usize = 1_048_576;
/// Entries of `ban_filter`.
pub const BAN_FILTER: usize = crate::bans::SWITCH as usize + 1;
/// Entries of `policy_rules`, and of `policy_ranges`. Both are tries.
pub const POLICY_RULES: usize = 1_048_576;
/// Entries of `policy_flows`. An LRU map evicts before it is full.
pub const POLICY_FLOWS: usize = 16_384;
/// Entries of `policy_verdicts`, also an LRU map.
pub const POLICY_VERDICTS: usize = 4_096;
/// Entries of `policy_grants`, a trie: one for each protocol and prefix of ports of an answer.
pub const POLICY_GRANTS: usize = 1_048_576;
/// Entries of `dns_answers`, a trie.
pub const DNS_ANSWERS: usize = 262_144;
/// Entries of `members`.
pub const MEMBERS: usize = 32_768;
/// Bytes of `announcements` (a power of two of pages).
pub const ANNOUNCEMENTS_BYTES: usize = 65_536;
/// Entries of `peers`.
pub const PEERS: usize = 16_384;
/// Entries of `nodes`, a trie.
pub const NODES: usize = 4_194_304;
/// Entries of `ipsec`, a trie.
pub const IPSEC: usize = 1_048_576;
/// Entries of `local_addresses`.
pub const LOCAL_ADDRESSES: usize = 1_024;
/// Entries of `nics`.
pub const NICS: usize = 4_096;
/// Sets of forward keys in the flow table. The loader sizes it by the host's memory.
pub const FORWARD_SETS: u32 = 40_960;
/// Ways of a set.
pub const WAYS: usize = 8;
/// Elements of `flow_sets` for each set of forward keys.
pub const SETS_PER_FORWARD_SET: u32 = 3;
/// Elements at the end of `flow_sets` that hold no ways, but one word about the whole table each.
pub const TRAILING_SETS: u32 = 4;
/// Entries of `flow_sets`.
pub const FLOW_SETS: usize = (FORWARD_SETS * SETS_PER_FORWARD_SET + TRAILING_SETS) as usize;
/// Entries of `flows`.
pub const FLOWS: usize = FORWARD_SETS as usize * WAYS;
/// Entries of `tcp_sockets`; the loader sizes it by the host's memory.
pub const TCP_SOCKETS: usize = 262_144;
/// Entries of `vip_clients` (a power of two).
pub const VIP_CLIENTS: usize = 4_096;
/// Entries of `shares`. An LRU map evicts before it is full.
pub const QUOTAS: usize = 16_384;
/// Entries of `host_flows`.
pub const HOST_FLOWS: usize = 16_384;
/// Entries of `udp_sockets`.
pub const UDP_SOCKETS: usize = 8_192;
/// Entries of `service_stats`.
pub const SERVICE_STATS: usize = MAGLEV + BACKENDS;
/// Entries of `edges`, and of `edge_drops`.
pub const EDGES: usize = 16_384;
/// Entries of `edge_quotas`: a pair and a source for each edge, and one for all. The last edge
/// needs none, and one entry more would double the map's buckets.
pub const EDGE_QUOTAS: usize = 2 * EDGES;
/// Entries of `edge_flows`, an LRU map.
pub const EDGE_FLOWS: usize = 16_384;
/// Entries of `fragments`, an LRU map.
pub const FRAGMENTS: usize = 8_192;
/// Entries of `path_mtus`, an LRU map.
pub const PATH_MTUS: usize = 1_024;
/// Entries of `ejections`, an LRU map.
pub const EJECTIONS: usize = 2_048;
/// Bytes of `events` (a power of two of pages).
pub const EVENTS_BYTES: usize = 262_144;
/// Bytes of `steps` (a power of two of pages).
pub const STEPS_BYTES: usize = 4_194_304;
/// Entries of `captured`.
pub const CAPTURED: usize = 32_768;
/// Bytes of the ring buffer `wakes`.
pub const WAKES_BYTES: usize = 64 * 1024;
