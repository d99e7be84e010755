//! The capacities of the maps that depend on the host's memory and CPUs. Arrays, LRU maps and ring
//! buffers take all of their memory at once, and a hash map 16 bytes for each possible entry.

use std::fs;

use swarm_abi::config::{Config, REMOTE_FLOWS_PER_SECOND};
use swarm_abi::conntrack::table::{FlowLayout, Kind, SETS_PER_FORWARD_SET};
use swarm_abi::maps::{capacity, names};

/// The maps that are smaller on a small host, with their full capacities. None of them limits the
/// size of the swarm.
const SCALED: [(&str, usize); 4] = [
    (names::ADDRESS_PORTS, capacity::ADDRESS_PORTS),
    (names::SERVICE_STATS, capacity::SERVICE_STATS),
    (names::EVENTS, capacity::EVENTS_BYTES),
    (names::STEPS, capacity::STEPS_BYTES),
];

/// The same for LRU maps.
const LRU: [(&str, usize); 9] = [
    (names::QUOTAS, capacity::QUOTAS),
    (names::HOST_FLOWS, capacity::HOST_FLOWS),
    (names::UDP_SOCKETS, capacity::UDP_SOCKETS),
    (names::POLICY_FLOWS, capacity::POLICY_FLOWS),
    (names::POLICY_VERDICTS, capacity::POLICY_VERDICTS),
    (names::EJECTIONS, capacity::EJECTIONS),
    (names::FRAGMENTS, capacity::FRAGMENTS),
    (names::PATH_MTUS, capacity::PATH_MTUS),
    (names::EDGE_FLOWS, capacity::EDGE_FLOWS),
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
pub(super) struct Sizes {
    /// The host's memory.
    kib: u32,
    /// What the capacities in [`SCALED`] and [`LRU`] are divided by (a power of two).
    divisor: u32,
    /// The possible CPUs.
    cpus: u32,
}

impl Sizes {
    pub(super) fn smallest() -> Self {
        Self::of("MemTotal: 0 kB", 1)
    }

    pub(super) fn of_host() -> Self {
        let cpus = aya::util::nr_cpus()
            .ok()
            .and_then(|cpus| cpus.try_into().ok());
        Self::of(
            &fs::read_to_string("/proc/meminfo").unwrap_or_default(),
            cpus.unwrap_or(1),
        )
    }

    fn of(meminfo: &str, cpus: u32) -> Self {
        const KIB_PER_GIB: u32 = 1 << 20;
        let total = meminfo.split_whitespace().nth(1); // "MemTotal:  24681284 kB"
        let kib: Option<u64> = total.and_then(|total| total.parse().ok());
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

    /// The sets of forward keys in a new flow table: a slot for every 48 KiB of the host's memory. The
    /// table then takes 0.3 % of that.
    pub(super) fn flow_sets(self) -> u32 {
        const KIB_PER_SET: u32 = 8 * 48;
        (self.kib / KIB_PER_SET).clamp(12_288, 196_608) / 1_024 * 1_024
    }

    /// Entries of `tcp_sockets`: one for every 64 KiB.
    fn sockets(self) -> u32 {
        (self.kib / 64).clamp(65_536, 1_048_576)
    }

    /// Whether the capacity of a map depends on the host.
    pub(super) fn has(map: &str) -> bool {
        Self::of("", 1).maps(0).any(|(name, _)| name == map)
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
            (names::FLOW_SETS, flow_sets * SETS_PER_FORWARD_SET),
            (names::TCP_SOCKETS, self.sockets()),
        ];
        (SCALED.map(divided(self.divisor, 0)).into_iter())
            .chain(LRU.map(divided(self.divisor, self.cpus * LRU_ENTRIES_PER_CPU)))
            .chain(HALVED.map(divided(self.divisor.div_ceil(2), 0)))
            .chain(others)
    }

    /// The configuration with the flow table and the limits that follow from the capacities.
    pub(super) fn configure(self, config: &Config, flows: FlowLayout) -> Config {
        /// For how long the table keeps a handshake while all CPUs track as many as they may.
        const HANDSHAKE_S: u32 = 3;
        let slots = u32::try_from(flows.slots(Kind::Port)).unwrap_or(u32::MAX);
        Config {
            // About an eighth of the established flows of published ports.
            flows_per_client: self.sockets() / 16,
            remote_flows_per_second: (REMOTE_FLOWS_PER_SECOND / self.divisor)
                .min(slots / (HANDSHAKE_S * self.cpus)),
            flows,
            ..*config
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn capacities_follow_the_memory_of_the_host() {
        for (meminfo, sets, flows_per_client, divisor) in [
            ("MemTotal:  1480000 kB", 12_288, 4_096, 4),
            ("MemTotal:  3950000 kB", 12_288, 4_096, 2),
            ("MemTotal:  24681284 kB\nMemFree: 5 kB", 63_488, 24_102, 1),
            ("MemTotal:  9000000000 kB", 196_608, 65_536, 1),
            ("", 12_288, 4_096, 1),
        ] {
            let sizes = Sizes::of(meminfo, 2);
            let config = sizes.configure(&Config::UNSET, FlowLayout::seeded(sizes.flow_sets(), 0));
            let found = (config.flows.sets, config.flows_per_client, sizes.divisor);
            assert_eq!(found, (sets, flows_per_client, divisor), "{meminfo}");
        }
    }

    #[test]
    fn all_cpus_together_track_new_flows_no_faster_than_the_table_holds_them() {
        for (meminfo, cpus) in [
            ("MemTotal:  1480000 kB", 2),
            ("MemTotal:  1480000 kB", 32),
            ("MemTotal:  64000000 kB", 32),
        ] {
            let sizes = Sizes::of(meminfo, cpus);
            let config = sizes.configure(&Config::UNSET, FlowLayout::seeded(sizes.flow_sets(), 0));
            let in_three_seconds = 3 * cpus * config.remote_flows_per_second;
            assert!(
                in_three_seconds as usize <= config.flows.slots(Kind::Port),
                "{meminfo}"
            );
        }
    }

    #[test]
    fn no_lru_map_is_too_small_for_the_cpus() {
        let maps: Vec<_> = Sizes::of("MemTotal:  1480000 kB", 32).maps(0).collect();
        let is_lru = |name| LRU.iter().any(|map| map.0 == name);
        assert!(
            maps.iter()
                .all(|(name, entries)| !is_lru(*name) || *entries >= 8_192),
            "{maps:?}"
        );
    }
}
