//! The `/traffic` routes: what the nodes' data paths report. Docker's API has no such routes.

pub mod capture;
pub mod matrix;
pub mod pcapng;

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};
use swarm_model::agent_call::CallFailure;
pub use swarm_model::agent_call::{
    Connection, ConnectionState, DropReport, MapDifference, NetworkProblem, NetworkTestReport,
    PolicyTraffic, ProbePath, ProbeResult, ServiceTraffic, UntestedNode, Verification,
};

/// `GET`: a [`Report`] of [`Connection`]s.
pub const CONNECTIONS: &str = "/traffic/connections";
/// `GET`: a [`Report`] of [`ServiceTraffic`].
pub const SERVICES: &str = "/traffic/services";
/// `GET`: a [`Report`] of [`DropReport`]s.
pub const DROPS: &str = "/traffic/drops";
/// The route of the verdicts of policies.
pub const POLICY: &str = "/traffic/policy";
/// `POST`, because it repairs the maps: a [`Report`] with a [`Verification`] for each node.
pub const VERIFY: &str = "/traffic/verify";
/// `POST`: sends probes between all nodes, and responds with a [`NetworkTestReport`]. `GET`: the
/// [`LastNetworkTest`].
pub const TEST: &str = "/traffic/test";
/// The same between this node and a few others, on the overlay only. It works on workers, too.
pub const TEST_NODE: &str = "/traffic/test/node";

/// Query parameter of every [`Report`]: names or identifiers of nodes, separated by commas. The
/// default is every node that is ready.
pub const NODES: &str = "nodes";
/// Query parameter of [`CONNECTIONS`]: the name of a service.
pub const SERVICE: &str = "service";

/// The rows of the selected nodes.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct Report<T> {
    pub rows: Vec<OfNode<T>>,
    /// The nodes whose rows are missing.
    #[serde(default)]
    pub failures: Vec<OfNode<Failure>>,
    /// The number of rows beyond the limit of a report.
    #[serde(default)]
    pub omitted: u64,
    /// `failures` and `omitted` as text.
    pub warning: Option<String>,
}

/// The last test of all nodes that was run through this manager since its agent started.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct LastNetworkTest {
    /// When it ended, as in RFC 3339.
    pub time: Option<String>,
    pub report: Option<NetworkTestReport>,
}

/// A row with the name of its node.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct OfNode<T> {
    /// The node's hostname.
    pub node: String,
    #[serde(flatten)]
    pub row: T,
}

/// Why a node's rows are missing.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct Failure {
    /// `not-connected`, `timeout`, `unsupported` or `error`.
    pub kind: String,
    pub message: String,
}

impl From<CallFailure> for Failure {
    fn from(failure: CallFailure) -> Self {
        let kind = match failure {
            CallFailure::NotConnected => "not-connected",
            CallFailure::Timeout => "timeout",
            CallFailure::Unsupported => "unsupported",
            CallFailure::Error(_) => "error",
        };
        Self {
            kind: kind.to_owned(),
            message: failure.to_string(),
        }
    }
}

/// Selects from consecutive lists the connections that are new or have changed their state.
#[derive(Debug, Default)]
pub struct Changes {
    known: BTreeSet<(String, Connection)>,
}

impl Changes {
    /// Keeps the rows that the previous list did not have. `parts` returns the node and the
    /// connection of a row.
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_followed_connection_is_listed_once_in_each_state() {
        use ConnectionState::{Closing, Open};
        let mut changes = Changes::default();
        for (state, idle, listed) in [(Open, 0, 1), (Open, 1, 0), (Closing, 0, 1), (Open, 0, 1)] {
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
