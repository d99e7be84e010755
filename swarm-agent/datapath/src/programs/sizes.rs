//! The capacities of the maps that depend on the host's memory and CPUs. Arrays, LRU maps and ring
//! buffers take all of their memory at once, and a hash map 16 bytes for each possible entry.

use std::ops::RangeInclusive;

use procfs_core::{FromRead as _, Meminfo};
use swarm_abi::config::{Config, REMOTE_FLOWS_PER_SECOND};
use swarm_abi::conntrack::table::{self, Kind};
use swarm_abi::maps::{capacity, names};

/// The capacities of the flow table that an operator may ask for.
pub const CONNTRACK_MAX_RANGE: RangeInclusive<u32> = 1_024..=4_194_304;

const KIB_PER_GIB: u32 = 1 << 20;

/// The maps that are smaller on a small host, with their full capacities. None of them limits the
/// size of the swarm.
const SCALED: [(&str, usize); 4] = [
    (names::ADDRESS_PORTS, capacity::ADDRESS_PORTS),
    (names::SERVICE_STATS, capacity::SERVICE_STATS),
    (names::EVENTS, capacity::EVENTS_BYTES),
    (names::STEPS, capacity::STEPS_BYTES),
];

/// The same for LRU maps.
const LRU: [(&str, usize); 8] = [
    (names::QUOTAS, capacity::QUOTAS),
    (names::HOST_FLOWS, capacity::HOST_FLOWS),
    (names::UDP_SOCKETS, capacity::UDP_SOCKETS),
    (names::POLICY_FLOWS, capacity::POLICY_FLOWS),
    (names::POLICY_VERDICTS, capacity::POLICY_VERDICTS),
    (names::EJECTIONS, capacity::EJECTIONS),
    (names::FRAGMENTS, capacity::FRAGMENTS),
    (names::PATH_MTUS, capacity::PATH_MTUS),
];

/// Linux 6.1 gives each CPU 128 free entries of an LRU map at once, and evicts to get them. A map
/// with fewer than twice as many for each CPU forgets entries while it is nearly empty.
const LRU_ENTRIES_PER_CPU: u32 = 256;

/// The largest tables, of which a host with less than 2 GiB has half. Each exists twice.
const HALVED: [(&str, usize); 5] = [
    (names::ENDPOINTS, capacity::ENDPOINTS),
    (names::BACKENDS, capacity::BACKENDS),
    (names::BACKEND_NODES, capacity::BACKEND_NODES),
    (names::MEMBERS, capacity::MEMBERS),
    (names::PEERS, capacity::PEERS),
];

/// The capacities for one host.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Sizes {
    /// The host's memory.
    kib: u32,
    /// What the capacities in [`SCALED`] and [`LRU`] are divided by (a power of two).
    divisor: u32,
    /// The possible CPUs.
    cpus: u32,
}

impl Sizes {
    pub(super) fn smallest() -> Self {
        Self::of(Some(0), 1)
    }

    pub(crate) fn of_host() -> Self {
        let cpus = aya::util::nr_cpus().ok().map(u32::from);
        let memory = Meminfo::from_file("/proc/meminfo").ok();
        let kib = memory.map(|memory| memory.mem_total / 1_024);
        Self::of(kib, cpus.unwrap_or(1))
    }

    /// `kib` is the host's memory, if that is known.
    fn of(kib: Option<u64>, cpus: u32) -> Self {
        let kib = kib.map(|kib| kib.try_into().unwrap_or(u32::MAX));
        Self {
            kib: kib.unwrap_or_default(),
            divisor: match kib.map(|kib| kib / KIB_PER_GIB) {
                Some(..2) => 4,
                Some(..4) => 2,
                _ => 1,
            },
            cpus,
        }
    }

    /// The default capacity of the flow table. The middle steps are netfilter's (`nf_conntrack_init_start`,
    /// net/netfilter/nf_conntrack_core.c). The others are above its, so that no host holds less than
    /// under release 0.5.0.
    pub(crate) fn default_flows(self) -> u32 {
        match self.kib.div_ceil(KIB_PER_GIB) {
            ..=1 => 36_864,
            2..=4 => 65_536,
            5..=32 => 262_144,
            _ => 589_824,
        }
    }

    /// The largest capacity, which takes about a quarter of the memory. The kernel would kill processes
    /// to allocate a table, and the old one exists beside it for a moment.
    pub(crate) fn most_flows(self) -> u32 {
        (self.kib / 3).max(self.default_flows())
    }

    /// Entries of `edge_flows`. A policy knows the replies of UDP flows by them, so there are as many as
    /// the flow table holds.
    pub(super) fn edge_flows(self, flow_sets: u32) -> u32 {
        Kind::Port
            .capacity(flow_sets)
            .max(self.cpus * LRU_ENTRIES_PER_CPU)
    }

    /// Entries of `tcp_sockets`: one for every 64 KiB.
    fn sockets(self) -> u32 {
        (self.kib / 64).clamp(65_536, 1_048_576)
    }

    /// Whether the capacity of a map depends on the host.
    pub(super) fn has(map: &str) -> bool {
        Self::of(None, 1).maps(0).any(|(name, _)| name == map)
    }

    /// Those maps with their capacities, for a flow table with so many sets of forward keys.
    pub(super) fn maps(self, flow_sets: u32) -> impl Iterator<Item = (&'static str, u32)> {
        let divided = |divisor: u32, least: u32| {
            move |(name, full)| {
                (
                    name,
                    (u32::try_from(full).unwrap_or(u32::MAX) / divisor).max(least),
                )
            }
        };
        let others = [
            (names::FLOW_RECORDS, flow_sets * 8),
            (names::FLOW_SETS, table::elements(flow_sets)),
            (names::EDGE_FLOWS, self.edge_flows(flow_sets)),
            (names::TCP_SOCKETS, self.sockets()),
        ];
        (SCALED.map(divided(self.divisor, 0)).into_iter())
            .chain(LRU.map(divided(self.divisor, self.cpus * LRU_ENTRIES_PER_CPU)))
            .chain(HALVED.map(divided(self.divisor.div_ceil(2), 0)))
            .chain(others)
    }

    /// The configuration with the limits that follow from the size of its flow table.
    pub(super) fn configure(self, config: &Config) -> Config {
        /// For how long the table keeps a handshake while all CPUs track as many as they may.
        const HANDSHAKE_S: u32 = 3;
        let slots = u32::try_from(config.flows.slots(Kind::Port)).unwrap_or(u32::MAX);
        Config {
            flows_per_client: Kind::Port.capacity(config.flows.sets) / 16,
            remote_flows_per_second: (slots / (HANDSHAKE_S * self.cpus))
                .clamp(1, REMOTE_FLOWS_PER_SECOND),
            ..*config
        }
    }
}

#[cfg(test)]
mod tests {
    use swarm_abi::conntrack::table::FlowLayout;

    use super::*;

    fn default_config(sizes: Sizes) -> Config {
        let flows = FlowLayout::seeded(FlowLayout::sets_for(sizes.default_flows()), 0);
        sizes.configure(&Config {
            flows,
            ..Config::UNSET
        })
    }

    #[test]
    fn capacities_follow_the_memory_of_the_host() {
        for (kib, flows, flows_per_client, divisor) in [
            (Some(1_048_576), 36_864, 2_304, 4),
            (Some(1_048_580), 65_536, 4_096, 4),
            (Some(3_950_000), 65_536, 4_096, 2),
            (Some(4_194_308), 262_144, 16_384, 1),
            (Some(24_681_284), 262_144, 16_384, 1),
            (Some(9_000_000_000), 589_824, 36_864, 1),
            (None, 36_864, 2_304, 1),
        ] {
            let sizes = Sizes::of(kib, 2);
            let config = default_config(sizes);
            let held = [Kind::Port, Kind::Nat].map(|kind| config.flows.established(kind));
            let found = (held, config.flows_per_client, sizes.divisor);
            assert_eq!(found, ([flows; 2], flows_per_client, divisor), "{kib:?}");
        }
    }

    #[test]
    fn all_cpus_together_track_new_flows_no_faster_than_the_table_holds_them() {
        for (kib, cpus) in [
            (Some(1_480_000), 2),
            (Some(1_480_000), 32),
            (Some(64_000_000), 32),
        ] {
            let sizes = Sizes::of(kib, cpus);
            let config = default_config(sizes);
            let in_three_seconds = 3 * cpus * config.remote_flows_per_second;
            assert!(
                in_three_seconds as usize <= config.flows.slots(Kind::Port),
                "{kib:?}"
            );
        }
    }

    #[test]
    fn no_lru_map_is_too_small_for_the_cpus() {
        let maps: Vec<_> = Sizes::of(Some(1_480_000), 32).maps(0).collect();
        let is_lru = |name| LRU.iter().any(|map| map.0 == name);
        assert!(
            maps.iter()
                .all(|(name, entries)| !is_lru(*name) || *entries >= 8_192),
            "{maps:?}"
        );
    }
}
