//! Turns readings of the maps of the traffic matrix into named differences, and decides which
//! entries are freed. The programs only add to their counters. Moments are given as the time since
//! the first reading.

mod directory;
#[cfg(test)]
mod tests;

use alloc::{collections::BTreeMap, vec::Vec};
use core::time::Duration;

use swarm_abi::{
    hdr::ipproto,
    maps::{
        EdgeCounts, EdgeDropKey, EdgeKey, EdgeQuota, EdgeQuotaKey, RULE_AUDITED, RULE_DENIED,
        VerdictKey, is_node_party,
    },
    verdict::DropReason,
};
use swarm_model::{
    assignments::Assignments,
    id::{NodeId, ServiceId},
    matrix::{self, Added, Counts, DropPackets, VerdictPackets},
};

use self::directory::Directory;
use super::{
    facts::LocalFacts,
    party,
    policy::{End, Policies},
};

/// How long an edge stays in the maps without a packet.
const IDLE_TIMEOUT: Duration = Duration::from_mins(10);

/// The counters in the maps, summed over the CPUs.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct EdgeReading {
    /// `edges`
    pub edges: BTreeMap<EdgeKey, EdgeCounts>,
    /// `edge_drops`
    pub drops: BTreeMap<EdgeDropKey, u64>,
    /// `policy_verdicts`
    pub verdicts: BTreeMap<VerdictKey, u64>,
    /// The packets in `edge_overflow`.
    pub overflow: u64,
}

/// The entries to remove from the maps.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct IdleEdges {
    /// Of `edges`.
    pub edges: Vec<EdgeKey>,
    /// Of `edge_drops`.
    pub drops: Vec<EdgeDropKey>,
}

/// The content of `edge_quotas` for these edges.
pub fn edge_quotas(edges: &[EdgeKey]) -> BTreeMap<EdgeQuotaKey, EdgeQuota> {
    let mut quotas: BTreeMap<_, EdgeQuota> = BTreeMap::new();
    for key in edges.iter().flat_map(EdgeKey::quotas) {
        quotas.entry(key).or_default().edges += 1;
    }
    quotas
}

/// When each server has last had traffic of TCP or UDP from another party.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LastUses {
    by_party: BTreeMap<u32, Duration>,
    /// When the maps last had no room for an edge, which may have been any server's.
    overflow: Option<Duration>,
}

impl LastUses {
    /// The last use of a service, unless it is long ago.
    pub fn of(&self, service: &ServiceId) -> Option<Duration> {
        let own = self.by_party.get(&party::of_service(service));
        own.copied().max(self.overflow)
    }

    fn note(&mut self, added: &BTreeMap<EdgeKey, Counts>, now: Duration) {
        let used = added.iter().filter(|(key, counts)| {
            [ipproto::TCP, ipproto::UDP].contains(&key.proto)
                && key.source != key.destination
                && counts.connections | counts.sent_bytes | counts.received_bytes != 0
        });
        (self.by_party).extend(used.map(|(key, _)| (key.destination, now)));
    }
}

/// Follows the maps of one node.
#[derive(Debug, Default)]
pub struct EdgeReader {
    last: EdgeReading,
    /// When the counts or the drops of each edge have changed last. Missing: before the start.
    changed: BTreeMap<EdgeKey, Duration>,
    directory: Directory,
    uses: LastUses,
    pruned: Duration,
}

impl EdgeReader {
    /// `baseline` is what the maps have counted for an earlier agent, at unknown times.
    pub fn new(baseline: EdgeReading) -> Self {
        Self {
            last: baseline,
            ..Self::default()
        }
    }

    /// Learns the parties of a plan. Must see every plan, because a party may live for less than a
    /// sample.
    pub fn follow(&mut self, assignments: &Assignments, own: &NodeId) {
        self.directory.follow(assignments, own);
    }

    /// Learns the name of a standalone container of this node.
    pub fn name_container(&mut self, id: &str, name: &str) {
        self.directory.name_container(id, name);
    }

    /// This node's hostname; empty outside a swarm.
    pub fn hostname(&self) -> &str {
        &self.directory.hostname
    }

    /// What was counted since the last reading.
    pub fn advance(&mut self, reading: EdgeReading, now: Duration) -> Added {
        let mut added = self.differences(&reading);
        self.uses.note(&added, now);
        if reading.overflow != self.last.overflow {
            self.uses.overflow = Some(now);
        }
        let new = (reading.edges.keys()).filter(|key| !self.last.edges.contains_key(key));
        (self.changed).extend(new.chain(added.keys()).map(|key| (*key, now)));
        let before = core::mem::replace(&mut self.last, reading);
        let verdicts = self.last.verdicts.iter().map(|(key, packets)| {
            let known = before.verdicts.get(key).copied().unwrap_or_default();
            // A lower number is that of an entry that was evicted and has come back.
            (key, packets.checked_sub(known).unwrap_or(*packets))
        });
        for (key, verdict) in self.judged(verdicts.filter(|(_, packets)| *packets > 0)) {
            added.entry(key).or_default().verdicts.push(verdict);
        }
        Added {
            edges: self.named(added),
            overflow: self.last.overflow.saturating_sub(before.overflow),
        }
    }

    /// The last use of each server, up to the last reading.
    pub const fn last_uses(&self) -> &LastUses {
        &self.uses
    }

    /// The rules that have admitted connections at any time, and still exist.
    pub fn standing_verdicts(&self) -> Vec<(matrix::EdgeKey, VerdictPackets)> {
        let allowed = (self.last.verdicts.keys()).filter(|key| key.rule > RULE_AUDITED);
        self.named(self.judged(allowed.map(|key| (key, 0))))
    }

    /// The entries that have not changed for long. Also forgets the names that nothing needs.
    pub fn idle(&mut self, facts: &LocalFacts, now: Duration) -> IdleEdges {
        if self.pruned + IDLE_TIMEOUT <= now {
            let parties = (self.last.edges.keys()).flat_map(|key| [key.source, key.destination]);
            self.directory.prune(facts, parties);
            self.uses.by_party.retain(|_, at| *at >= self.pruned);
            self.uses.overflow.take_if(|at| *at < self.pruned);
            self.pruned = now;
        }
        let is_idle = |key: &EdgeKey| self.changed_at(key) + IDLE_TIMEOUT <= now;
        let drops = self.last.drops.keys().copied();
        IdleEdges {
            edges: self.last.edges.keys().copied().filter(is_idle).collect(),
            drops: drops.filter(|key| is_idle(&key.edge)).collect(),
        }
    }

    /// What was counted in entries between the last reading and their removal. `removed` has their
    /// final values.
    pub fn forget(&mut self, removed: &EdgeReading) -> Added {
        let added = self.differences(removed);
        for key in removed.edges.keys() {
            self.last.edges.remove(key);
            self.changed.remove(key);
        }
        for key in removed.drops.keys() {
            self.last.drops.remove(key);
            self.changed.remove(&key.edge);
        }
        Added {
            edges: self.named(added),
            overflow: 0,
        }
    }

    fn changed_at(&self, key: &EdgeKey) -> Duration {
        self.changed.get(key).copied().unwrap_or_default()
    }

    fn differences(&self, reading: &EdgeReading) -> BTreeMap<EdgeKey, Counts> {
        let mut added = BTreeMap::new();
        for (key, counts) in &reading.edges {
            let new = counts.since(self.last.edges.get(key).unwrap_or(&EdgeCounts::ZERO));
            if new != EdgeCounts::ZERO {
                added.insert(*key, widen(&new));
            }
        }
        for (key, packets) in &reading.drops {
            let new = packets.saturating_sub(self.last.drops.get(key).copied().unwrap_or_default());
            if let Some(reason) = DropReason::from_index(key.reason).filter(|_| new > 0) {
                let counts = added.entry(key.edge).or_default();
                counts.drops.push(DropPackets::new(reason, new));
            }
        }
        added
    }

    /// Finds the edges of verdicts.
    fn judged<'k>(
        &self,
        verdicts: impl Iterator<Item = (&'k VerdictKey, u64)>,
    ) -> Vec<(EdgeKey, VerdictPackets)> {
        let mut verdicts = verdicts.peekable();
        if verdicts.peek().is_none() {
            return Vec::new();
        }
        let policies = Policies::of(&self.directory.assignments);
        let mut by_port: BTreeMap<_, Vec<EdgeKey>> = BTreeMap::new();
        for key in self.last.edges.keys() {
            by_port.entry(port_of(key)).or_default().push(*key);
        }
        let found = verdicts.filter_map(|(key, packets)| {
            let (ends, verdict) = policies.judged(key)?;
            let own = EdgeKey {
                port_be: key.traffic.port_be,
                proto: key.traffic.proto,
                ..EdgeKey::default()
            };
            let edge = [own, own.other_ports()].iter().find_map(|port| {
                self.likeliest(by_port.get(&port_of(port))?, ends, key.rule == RULE_DENIED)
            })?;
            Some((edge, VerdictPackets { packets, ..verdict }))
        });
        found.collect()
    }

    /// The edge with these ends. If several containers or nodes have one, it is the latest of those
    /// that agree with the verdict.
    fn likeliest(&self, edges: &[EdgeKey], ends: [End; 2], is_denied: bool) -> Option<EdgeKey> {
        let is = |end, number| match end {
            End::Party(own) => own == number,
            End::AnyContainer => self.directory.is_container(number),
            End::AnyNode => is_node_party(number),
        };
        let was_denied = |edge: EdgeKey| {
            let reasons = [DropReason::Policy, DropReason::EgressPolicy].map(DropReason::index);
            let mut keys = reasons
                .into_iter()
                .map(|reason| EdgeDropKey { edge, reason });
            keys.any(|key| self.last.drops.contains_key(&key))
        };
        let matching = edges.iter().copied();
        let matching = matching.filter(|it| is(ends[0], it.source) && is(ends[1], it.destination));
        matching.max_by_key(|it| (was_denied(*it) == is_denied, self.changed_at(it)))
    }

    fn named<T>(&self, rows: impl IntoIterator<Item = (EdgeKey, T)>) -> Vec<(matrix::EdgeKey, T)> {
        let name = |key: EdgeKey| matrix::EdgeKey {
            source: self.directory.party(key.source),
            destination: self.directory.party(key.destination),
            protocol: key.proto,
            port: u16::from_be(key.port_be),
            is_other_ports: key.is_other_ports != 0,
        };
        let rows = rows.into_iter();
        rows.map(|(key, value)| (name(key), value)).collect()
    }
}

const fn port_of(key: &EdgeKey) -> (u8, u16, u8) {
    (key.proto, key.port_be, key.is_other_ports)
}

fn widen(counts: &EdgeCounts) -> Counts {
    let last = counts.rtt.iter().rposition(|samples| *samples > 0);
    let buckets = counts.rtt.iter().take(last.map_or(0, |at| at + 1));
    Counts {
        connections: counts.connections,
        sent_bytes: counts.sent_bytes,
        received_bytes: counts.received_bytes,
        resets: counts.resets,
        retransmissions: counts.retransmissions,
        rtt_sum_us: counts.rtt_sum_us,
        rtt: buckets.map(|samples| u64::from(*samples)).collect(),
        ..Counts::default()
    }
}
