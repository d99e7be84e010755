//! What passes the nodes of a swarm. Docker's API has nothing like it, so these types follow no rule but their own names.

use std::{
    cmp::Reverse,
    collections::{BTreeMap, BTreeSet},
};

use serde::{Deserialize, Serialize};

/// The path that answers with [`Connection`]s.
pub const CONNECTIONS: &str = "/traffic/connections";
/// The path that answers with [`ServiceTraffic`].
pub const SERVICES: &str = "/traffic/services";

/// The rows of all nodes.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct Report<T> {
    /// The rows.
    pub rows: Vec<OfNode<T>>,
    /// Which nodes' rows are missing, and why.
    pub warning: Option<String>,
}

/// A row with the name of its node.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct OfNode<T> {
    /// The node's hostname.
    pub node: String,
    /// What it says.
    #[serde(flatten)]
    pub row: T,
}

/// A connection, or an exchange of datagrams, that a node translates.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct Connection {
    /// The service that the client asks for.
    pub service: Option<String>,
    /// `tcp`, `udp` or `icmp`.
    pub protocol: String,
    /// Address, port and name of the client.
    pub client: String,
    /// What it speaks to.
    pub asks_for: String,
    /// Who answers.
    pub served_by: String,
    /// `opening`, `open` or `closing`.
    pub state: String,
    /// Seconds since the client's last packet.
    pub idle: u64,
}

/// Picks the connections that are new or in another state from lists that are read one after the other.
#[derive(Debug, Default)]
pub struct Changes {
    known: BTreeSet<(String, Connection)>,
}

impl Changes {
    /// Keeps the rows that the previous list did not have. `parts` gives the node and the connection of a row.
    pub fn retain<T>(&mut self, rows: &mut Vec<T>, parts: impl Fn(&T) -> (&str, &Connection)) {
        let before = std::mem::take(&mut self.known);
        rows.retain(|row| {
            let (node, one) = parts(row);
            let key = (
                node.to_owned(),
                Connection {
                    idle: 0,
                    ..one.clone()
                },
            );
            let is_new = !before.contains(&key);
            self.known.insert(key);
            is_new
        });
    }
}

/// What a task of a service got through a node since its agent was installed.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct ServiceTraffic {
    /// The service.
    pub service: String,
    /// On which of its networks.
    pub network: String,
    /// Name of the task, if the node knows it.
    pub task: String,
    /// Address of the task; empty for what no task got.
    pub address: String,
    /// Connections that are open now.
    pub open: u64,
    /// Connections that have begun.
    pub new: u64,
    /// Packets.
    pub packets: u64,
    /// Bytes.
    pub bytes: u64,
    /// Packets for which there was no task.
    pub refused: u64,
    /// Datagrams, and writes of clients to their connections.
    pub requests: u64,
    /// Connections whose beginning was timed.
    pub handshakes: u64,
    /// Sum of their times from SYN to SYN+ACK, in nanoseconds.
    pub handshake_ns: u64,
}

impl ServiceTraffic {
    /// Whose row this is.
    pub fn key(&self) -> [&str; 3] {
        [&self.service, &self.network, &self.address]
    }

    /// The mean time from SYN to SYN+ACK, as text.
    pub fn handshake(&self) -> String {
        match (self.handshake_ns / 1000).checked_div(self.handshakes) {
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
            handshake_ns: how(self.handshake_ns, other.handshake_ns),
            ..self.clone()
        }
    }

    /// What was added since an earlier reading. Open connections are those of now.
    #[must_use]
    pub fn since(&self, earlier: Option<&Self>) -> Self {
        earlier.map_or_else(
            || self.clone(),
            |earlier| self.combined(earlier, u64::saturating_sub),
        )
    }

    /// One row for each service and network, the busiest first. `with_tasks`: the rows of its tasks follow each.
    pub fn table(rows: impl Iterator<Item = Self>, with_tasks: bool) -> Vec<Self> {
        let mut services: BTreeMap<_, BTreeMap<_, Self>> = BTreeMap::new();
        for one in rows {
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
        let rows = rows.map(|(task, handshakes, handshake_ns)| ServiceTraffic {
            service: "web".to_owned(),
            task: task.to_owned(),
            address: task.replace("web", "10.0.0"),
            open: 1,
            handshakes,
            handshake_ns,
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
    fn a_followed_connection_is_listed_once_in_each_state() {
        let mut changes = Changes::default();
        for (state, idle, listed) in [
            ("open", 0, 1),
            ("open", 1, 0),
            ("closing", 0, 1),
            ("open", 0, 1),
        ] {
            let state = state.to_owned();
            let mut rows = vec![Connection {
                state,
                idle,
                ..Connection::default()
            }];
            changes.retain(&mut rows, |one| ("", one));
            assert_eq!(rows.len(), listed);
        }
    }
}
