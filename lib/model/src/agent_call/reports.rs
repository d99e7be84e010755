//! What a node reports about its data path. The serde names are the JSON of the Engine API's
//! `/traffic` routes and of `swarm-agent datapath ... --format json`.

use alloc::{
    borrow::ToOwned as _,
    collections::{BTreeMap, BTreeSet},
    format,
    string::String,
    vec::Vec,
};
use core::{cmp::Reverse, fmt};

use serde::{Deserialize, Serialize};

/// A connection, or an exchange of datagrams, that a node translates. Each address is followed by
/// its port and, if the node knows one, the name of its service or task.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct Connection {
    /// The service that the client connects to.
    pub service: Option<String>,
    /// `tcp`, `udp` or `icmp`.
    pub protocol: String,
    pub client: String,
    /// The destination before NAT: a VIP, a published port or an address outside the swarm.
    #[serde(rename = "AsksFor")]
    pub destination: String,
    /// The destination after NAT. For an outbound connection, its source after SNAT.
    #[serde(rename = "ServedBy")]
    pub backend: String,
    pub state: ConnectionState,
    /// Seconds since the client's last packet.
    pub idle: u64,
    /// What a policy says about it, with the rule.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub policy: Option<String>,
}

/// The state of a conntrack entry.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum ConnectionState {
    /// No reply was seen yet.
    #[default]
    Opening,
    Open,
    /// A FIN or RST was seen.
    Closing,
}

impl ConnectionState {
    /// Its name in tables and in JSON.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Opening => "opening",
            Self::Open => "open",
            Self::Closing => "closing",
        }
    }
}

/// The traffic of one backend of a service through a node, since the node joined the swarm.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct ServiceTraffic {
    /// The service.
    pub service: String,
    /// On which of its networks.
    pub network: String,
    /// Name of the task, if the node knows it.
    pub task: String,
    /// Address of the task; empty in the row of the service as a whole.
    pub address: String,
    /// Connections that are open now.
    pub open: u64,
    /// Connections that were opened.
    pub new: u64,
    /// Packets.
    pub packets: u64,
    /// Bytes.
    pub bytes: u64,
    /// Packets for which there was no backend.
    pub refused: u64,
    /// Datagrams, and writes of clients to their connections.
    pub requests: u64,
    /// TCP handshakes that were timed.
    pub handshakes: u64,
    /// Sum of their times from SYN to SYN+ACK, in nanoseconds.
    #[serde(rename = "HandshakeNs")]
    pub handshake_nanos: u64,
    /// 1 if the backend is ejected now; in the row of a service, how many of its backends are.
    pub ejected: u64,
}

impl ServiceTraffic {
    /// Identifies the row within a report.
    pub fn key(&self) -> [&str; 3] {
        [&self.service, &self.network, &self.address]
    }

    /// The mean time from SYN to SYN+ACK, as text.
    pub fn handshake(&self) -> String {
        match (self.handshake_nanos / 1000).checked_div(self.handshakes) {
            Some(micros) => format!("{}.{:03}ms", micros / 1000, micros % 1000),
            None => "-".to_owned(),
        }
    }

    fn combined(&self, other: &Self, how: fn(u64, u64) -> u64) -> Self {
        Self {
            new: how(self.new, other.new),
            packets: how(self.packets, other.packets),
            bytes: how(self.bytes, other.bytes),
            refused: how(self.refused, other.refused),
            requests: how(self.requests, other.requests),
            handshakes: how(self.handshakes, other.handshakes),
            handshake_nanos: how(self.handshake_nanos, other.handshake_nanos),
            ..self.clone()
        }
    }

    /// What was added since an earlier reading. `open` and `ejected` are gauges, and stay as they are.
    #[must_use]
    pub fn since(&self, earlier: Option<&Self>) -> Self {
        earlier.map_or_else(
            || self.clone(),
            |earlier| self.combined(earlier, u64::saturating_sub),
        )
    }

    /// One row for each service and network, the busiest first. `with_tasks`: the rows of its
    /// tasks follow each.
    pub fn table(rows: impl Iterator<Item = Self>, with_tasks: bool) -> Vec<Self> {
        let mut services: BTreeMap<_, BTreeMap<_, Self>> = BTreeMap::new();
        let mut ejected = BTreeSet::new();
        for one in rows {
            // Several nodes may have ejected the same backend.
            let is_new = one.ejected != 0 && ejected.insert(one.key().map(str::to_owned));
            let sums = services
                .entry((one.service.clone(), one.network.clone()))
                .or_default();
            let own = with_tasks && !one.address.is_empty();
            let own = own.then(|| (one.task.clone(), one.address.clone()));
            for (task, address) in own.into_iter().chain([Default::default()]) {
                let sum = sums.entry((task.clone(), address.clone())).or_default();
                let open = sum.open + one.open;
                *sum = Self {
                    task,
                    address,
                    open,
                    ejected: sum.ejected + u64::from(is_new),
                    ..one.combined(sum, u64::saturating_add)
                };
            }
        }
        let mut services: Vec<_> = services.into_values().collect();
        services.sort_by_key(|sums| Reverse(sums.values().next().map(|all| (all.bytes, all.open))));
        services
            .into_iter()
            .flat_map(BTreeMap::into_values)
            .collect()
    }

    /// The first column of [`Self::table`].
    pub fn name(&self) -> String {
        if self.address.is_empty() {
            self.service.clone()
        } else {
            format!(" \\_ {} {}", self.task, self.address)
        }
    }
}

/// The packets that a node has dropped for one reason since it joined the swarm.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct DropReport {
    /// The label `reason` of the metric for dropped packets. It is text, so that a manager can show
    /// a reason that a later release has added.
    pub reason: String,
    /// The reason in words.
    pub description: String,
    /// What an operator can do.
    pub advice: String,
    pub packets: u64,
    /// Seconds since the last drop. The remaining fields describe that packet.
    pub age: u64,
    pub protocol: String,
    /// Address, port and name.
    pub source: String,
    /// Address, port and name.
    pub destination: String,
    pub bytes: u32,
    /// The eBPF program that dropped it.
    pub program: String,
    /// The interface on which it arrived; `None` if a socket program refused it.
    pub interface: Option<String>,
}

impl DropReport {
    /// The last dropped packet in one line.
    pub fn last_packet(&self) -> String {
        let (age, bytes, program) = (self.age, self.bytes, &self.program);
        let packet = format!("{} {} > {}", self.protocol, self.source, self.destination);
        match &self.interface {
            Some(name) => format!("{age} s ago, {bytes} bytes, {packet}, {program} on {name}"),
            None => format!("{age} s ago, {packet}, {program}: by a process of this node"),
        }
    }
}

/// The result of comparing a node's eBPF maps with its plan, and of repairing them.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct Verification {
    /// Entries that were compared.
    pub compared: u64,
    /// Entries that were not as planned.
    pub differing: u64,
    /// Those entries. A reply to a manager lists only the first ones.
    pub differences: Vec<MapDifference>,
    /// Entries that the repair wrote.
    pub written: u64,
    /// Entries that the repair removed.
    pub removed: u64,
    /// Entries that were repaired since the agent started, also by its periodic comparisons.
    pub repaired_total: u64,
}

impl fmt::Display for Verification {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for difference in &self.differences {
            writeln!(f, "{difference}")?;
        }
        let (compared, differing, total) = (self.compared, self.differing, self.repaired_total);
        write!(f, "{compared} entries compared, {differing} differ")?;
        if differing > 0 {
            write!(f, ", {} written, {} removed", self.written, self.removed)?;
        }
        writeln!(f, "\n{total} entries repaired since the agent has started")
    }
}

/// An entry of an eBPF map that is not as planned.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct MapDifference {
    /// `missing`, `changed`, `unexpected`, or `no-room` if it is missing because the map is full.
    pub kind: String,
    pub map: String,
    pub key: String,
    /// The value in the kernel.
    pub found: Option<String>,
    /// The value in the plan.
    pub wanted: Option<String>,
}

impl MapDifference {
    /// The [`kind`](Self::kind) of an entry for which its map has no room.
    pub const NO_ROOM: &str = "no-room";
}

impl fmt::Display for MapDifference {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let kind = match self.kind.as_str() {
            Self::NO_ROOM => "no room in",
            other => other,
        };
        write!(f, "{kind} {}: {}", self.map, self.key)?;
        if let Some(found) = &self.found {
            write!(f, " holds {found}")?;
        }
        if let Some(wanted) = &self.wanted {
            write!(f, " should hold {wanted}")?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_service_is_the_sum_of_its_tasks_and_its_handshake_their_weighted_mean() {
        let rows = [
            ("web.2", 3, 30_000),
            ("web.1", 1, 4_010_000),
            ("web.3", 0, 0),
        ];
        let rows = rows.map(|(task, handshakes, handshake_nanos)| ServiceTraffic {
            service: "web".to_owned(),
            task: task.to_owned(),
            address: task.replace("web", "10.0.0"),
            open: 1,
            handshakes,
            handshake_nanos,
            ..ServiceTraffic::default()
        });
        let lines = |with_tasks| -> Vec<String> {
            let table = ServiceTraffic::table(rows.iter().cloned(), with_tasks);
            let line =
                |one: &ServiceTraffic| format!("{} {} {}", one.name(), one.open, one.handshake());
            table.iter().map(line).collect()
        };
        let expected = [
            "web 3 1.010ms",
            r" \_ web.1 10.0.0.1 1 4.010ms",
            r" \_ web.2 10.0.0.2 1 0.010ms",
            r" \_ web.3 10.0.0.3 1 -",
        ];
        assert_eq!(lines(true), expected);
        assert_eq!(lines(false), expected[..1]);
    }

    #[test]
    fn a_backend_that_several_nodes_have_ejected_counts_once() {
        let rows = [("a", 1), ("a", 1), ("b", 0), ("b", 1), ("c", 0)];
        let rows = rows.map(|(task, ejected)| ServiceTraffic {
            task: task.to_owned(),
            address: task.to_owned(),
            ejected,
            ..ServiceTraffic::default()
        });
        let table = ServiceTraffic::table(rows.into_iter(), true);
        let ejected: Vec<u64> = table.iter().map(|row| row.ejected).collect();
        assert_eq!(ejected, [2, 1, 1, 0]);
    }
}
