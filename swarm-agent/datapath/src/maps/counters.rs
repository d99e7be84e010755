//! What the programs counted, as values and as a table.

use std::collections::BTreeMap;

use swarm_abi::maps::{Counter, DropCount, ServiceStats, ServiceStatsKey};
use swarm_abi::verdict::{DropReason, Program, Verdict};

/// All counters at one moment; entries that are zero are left out.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Counters {
    pub verdicts: BTreeMap<(Program, Verdict), Counter>,
    /// Packets per reason, with the last one.
    pub drops: BTreeMap<DropReason, DropCount>,
    /// Per service number and backend.
    pub services: BTreeMap<ServiceStatsKey, ServiceStats>,
}

impl Counters {
    /// Packets that met this verdict in any program.
    pub fn packets(&self, verdict: Verdict) -> u64 {
        let matching = self
            .verdicts
            .iter()
            .filter(|((_, other), _)| *other == verdict);
        matching.map(|(_, counter)| counter.packets).sum()
    }

    /// Packets dropped for this reason.
    pub fn dropped(&self, reason: DropReason) -> u64 {
        self.drops.get(&reason).map_or(0, |count| count.packets)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn packets_are_summed_by_verdict_and_by_drop_reason() {
        let mut counters = Counters::default();
        let key = (Program::TaskIngress, Verdict::Drop);
        counters.verdicts.insert(
            key,
            Counter {
                packets: 3,
                bytes: 180,
            },
        );
        let count = DropCount {
            packets: 3,
            ..DropCount::default()
        };
        counters.drops.insert(DropReason::SourceSpoofed, count);
        assert_eq!(counters.packets(Verdict::Drop), 3);
        assert_eq!(counters.dropped(DropReason::NoFlow), 0);
    }
}
