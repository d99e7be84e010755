//! The capacities of the maps that depend on the host's memory. LRU maps and ring buffers take all
//! of theirs at once, and a hash map 16 bytes for each possible entry.

use std::fs;

use swarm_abi::config::{Config, REMOTE_FLOWS_PER_SECOND};
use swarm_abi::maps::{capacity, names};

/// The maps that are smaller on a small host, with their full capacities. None of them limits the
/// size of the swarm.
const SCALED: [(&str, usize); 14] = [
    (names::VIP_UNCONFIRMED, capacity::UNCONFIRMED),
    (names::PORT_UNCONFIRMED, capacity::UNCONFIRMED),
    (names::NAT_UNCONFIRMED, capacity::UNCONFIRMED),
    (names::QUOTAS, capacity::QUOTAS),
    (names::HOST_FLOWS, capacity::HOST_FLOWS),
    (names::UDP_SOCKETS, capacity::UDP_SOCKETS),
    (names::ADDRESS_PORTS, capacity::ADDRESS_PORTS),
    (names::SERVICE_STATS, capacity::SERVICE_STATS),
    (names::POLICY_FLOWS, capacity::POLICY_FLOWS),
    (names::POLICY_VERDICTS, capacity::POLICY_VERDICTS),
    (names::EJECTIONS, capacity::EJECTIONS),
    (names::FRAGMENTS, capacity::FRAGMENTS),
    (names::STEPS, capacity::STEPS_BYTES),
    (names::FRAMES, capacity::FRAMES_BYTES),
];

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
    /// Entries of each map of established flows: one for every 64 KiB of the host's memory. A full
    /// map then takes 0.3 % of the memory.
    established: u32,
    /// What the capacities in [`SCALED`] are divided by (a power of two).
    divisor: u32,
}

impl Sizes {
    pub(super) fn of_host() -> Self {
        Self::of(&fs::read_to_string("/proc/meminfo").unwrap_or_default())
    }

    fn of(meminfo: &str) -> Self {
        const KIB_PER_ENTRY: u32 = 64;
        const MIN: u32 = 65_536;
        const MAX: u32 = 1_048_576;
        const KIB_PER_GIB: u32 = 1 << 20;
        let total = meminfo.split_whitespace().nth(1); // "MemTotal:  24681284 kB"
        let kib: Option<u32> = total.and_then(|total| total.parse().ok());
        Self {
            established: kib.map_or(MIN, |kib| (kib / KIB_PER_ENTRY).clamp(MIN, MAX)),
            divisor: match kib.map(|kib| kib / KIB_PER_GIB) {
                Some(..2) => 4,
                Some(..4) => 2,
                _ => 1,
            },
        }
    }

    /// Whether the capacity of a map depends on the host.
    pub(super) fn has(map: &str) -> bool {
        Self::of("").maps().any(|(name, _)| name == map)
    }

    /// Those maps with their capacities.
    pub(super) fn maps(self) -> impl Iterator<Item = (&'static str, u32)> {
        let divided = |divisor: u32| {
            move |(name, full)| (name, u32::try_from(full).unwrap_or(u32::MAX) / divisor)
        };
        let halved = HALVED.map(divided(self.divisor.div_ceil(2)));
        let scaled = SCALED.map(divided(self.divisor)).into_iter().chain(halved);
        let established = names::ESTABLISHED.map(|name| (name, self.established));
        let sockets = (names::TCP_SOCKETS, self.established);
        established.into_iter().chain([sockets]).chain(scaled)
    }

    /// The configuration with the limits that follow from the capacities.
    pub(super) fn configure(self, config: &Config) -> Config {
        /// One for each direction.
        const ENTRIES_PER_FLOW: u32 = 2;
        /// How many clients it takes to fill a map of established flows.
        const CLIENTS: u32 = 8;
        Config {
            flows_per_client: self.established / (ENTRIES_PER_FLOW * CLIENTS),
            remote_flows_per_second: REMOTE_FLOWS_PER_SECOND / self.divisor,
            ..*config
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn capacities_follow_the_memory_of_the_host() {
        for (meminfo, established, divisor) in [
            ("MemTotal:  1480000 kB", 65_536, 4),
            ("MemTotal:  3950000 kB", 65_536, 2),
            ("MemTotal:  24681284 kB\nMemFree: 5 kB", 385_645, 1),
            ("MemTotal:  900000000 kB", 1_048_576, 1),
            ("", 65_536, 1),
        ] {
            let expected = Sizes {
                established,
                divisor,
            };
            assert_eq!(Sizes::of(meminfo), expected, "{meminfo}");
        }
    }

    #[test]
    fn a_small_host_tracks_new_flows_no_faster_than_its_map_holds_them() {
        let small = Sizes::of("MemTotal:  1480000 kB");
        let opening = small.maps().find(|map| map.0 == names::PORT_UNCONFIRMED);
        let limit = small.configure(&Config::UNSET).remote_flows_per_second;
        assert!(opening.unwrap().1 / 2 >= 3 * limit);
    }
}
