//! The traffic matrix of the whole swarm: who talks to whom. A reply has hundreds of edges and is
//! polled, so members of parties and edges that are zero or empty are left out.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};
pub use swarm_model::matrix::PartyKind;
use swarm_model::{
    matrix::{self, Counts, MergedEdge, RETENTION, SAMPLE_PERIOD},
    types::Service,
};

use super::{Failure, OfNode};

/// `GET`: a [`Matrix`].
pub const PATH: &str = "/traffic/matrix";
/// `GET`: a [`History`].
pub const HISTORY_PATH: &str = "/traffic/matrix/history";

/// Query parameter of both: how many seconds back.
pub const SINCE: &str = "since";
/// The default of [`SINCE`], and the most that counts.
pub const MAX_SINCE: u64 = RETENTION.as_secs();
/// Query parameter of [`PATH`]: only the edges with an end in this stack.
pub const STACK: &str = "stack";
/// Query parameter of [`HISTORY_PATH`]: a [`Party::key`].
pub const SOURCE: &str = "source";
/// The same.
pub const DESTINATION: &str = "destination";
/// Query parameter of [`HISTORY_PATH`]: an [`Edge::protocol`].
pub const PROTOCOL: &str = "protocol";
/// Query parameter of [`HISTORY_PATH`]: an [`Edge::port`].
pub const PORT: &str = "port";

/// The edges that had traffic in a window that ends now.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct Matrix {
    /// The seconds that the counts cover, on the node with the longest history.
    pub window: u64,
    /// The ends of the edges.
    pub parties: Vec<Party>,
    pub edges: Vec<Edge>,
    /// The packets for which a node had no room in any edge.
    pub overflow: u64,
    /// The nodes whose counts are missing.
    pub failures: Vec<OfNode<Failure>>,
    /// What the counts lack, a line each.
    pub warning: Option<String>,
}

/// One end of an edge.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct Party {
    /// Such as `service:web`, `container:tool@node1`, `node:node1` or `outside`.
    pub key: String,
    pub kind: PartyKind,
    pub name: String,
    /// That of the service which has the name now.
    #[serde(rename = "ServiceID", skip_serializing_if = "is_default")]
    pub service_id: String,
    #[serde(skip_serializing_if = "is_default")]
    pub stack: String,
    /// The hostname of a container's node.
    #[serde(skip_serializing_if = "is_default")]
    pub node: String,
    /// Whether this is a service whose name none has now.
    #[serde(skip_serializing_if = "is_default")]
    pub removed: bool,
}

/// The traffic from the party that opens connections to one port of another.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct Edge {
    /// A [`Party::key`].
    pub source: String,
    pub destination: String,
    /// `tcp`, `udp`, `icmp`, the number of another protocol, or `other` for a sum of those.
    pub protocol: String,
    /// The port as the destination sees it.
    #[serde(skip_serializing_if = "is_default")]
    pub port: u16,
    /// Whether this is the sum of the pair's ports that have no edge of their own.
    #[serde(rename = "OtherPorts", skip_serializing_if = "is_default")]
    pub is_other_ports: bool,
    #[serde(skip_serializing_if = "is_default")]
    pub connections: u64,
    /// Payload from the source.
    #[serde(skip_serializing_if = "is_default")]
    pub sent_bytes: u64,
    /// Payload from the destination.
    #[serde(skip_serializing_if = "is_default")]
    pub received_bytes: u64,
    #[serde(skip_serializing_if = "is_default")]
    pub resets: u64,
    #[serde(skip_serializing_if = "is_default")]
    pub retransmissions: u64,
    /// The sum of `drops`.
    #[serde(skip_serializing_if = "is_default")]
    pub dropped: u64,
    /// `None` while it is idle.
    #[serde(skip_serializing_if = "is_default")]
    pub rate: Option<Rate>,
    #[serde(skip_serializing_if = "is_default")]
    pub rtt: Option<Rtt>,
    #[serde(skip_serializing_if = "is_default")]
    pub drops: Vec<EdgeDrop>,
    #[serde(skip_serializing_if = "is_default")]
    pub verdicts: Vec<EdgeVerdict>,
}

/// Per second, in the last 10 to 20 seconds.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct Rate {
    #[serde(skip_serializing_if = "is_default")]
    pub connections: f64,
    #[serde(skip_serializing_if = "is_default")]
    pub sent_bytes: f64,
    #[serde(skip_serializing_if = "is_default")]
    pub received_bytes: f64,
    #[serde(skip_serializing_if = "is_default")]
    pub resets: f64,
    #[serde(skip_serializing_if = "is_default")]
    pub retransmissions: f64,
    #[serde(skip_serializing_if = "is_default")]
    pub dropped: f64,
}

/// The round-trip time of TCP, in microseconds. The percentiles are estimates from buckets.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct Rtt {
    pub samples: u64,
    pub mean: u64,
    pub p50: u64,
    pub p90: u64,
    pub p99: u64,
}

/// The packets that were dropped for one reason, in the words of [`super::DropReport`].
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct EdgeDrop {
    pub reason: String,
    pub description: String,
    pub packets: u64,
}

/// The packets that have got one verdict, in the words of [`super::PolicyTraffic`].
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct EdgeVerdict {
    /// `allowed`, `audited` or `denied`.
    pub verdict: String,
    /// Whether the policy is that of the source.
    #[serde(rename = "Egress", skip_serializing_if = "is_default")]
    pub is_egress: bool,
    /// The rule that allows them, as `LABEL=RULE`.
    #[serde(skip_serializing_if = "is_default")]
    pub rule: String,
    /// Without such a rule: the labels that make up the policy.
    #[serde(skip_serializing_if = "is_default")]
    pub labels: Vec<String>,
    /// Of an allowed TCP connection only the SYN counts.
    #[serde(skip_serializing_if = "is_default")]
    pub packets: u64,
}

/// The sum of some edges in each step of time, oldest first. All lists have the same length.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct History {
    /// The length of a step in seconds.
    pub step: u64,
    /// The end of each step in seconds since 1970, by the clock of the manager that responds.
    pub time: Vec<u64>,
    pub connections: Vec<u64>,
    pub sent_bytes: Vec<u64>,
    pub received_bytes: Vec<u64>,
    pub resets: Vec<u64>,
    pub retransmissions: Vec<u64>,
    pub dropped: Vec<u64>,
    /// Microseconds.
    pub rtt_p50: Vec<Option<u64>>,
    pub rtt_p99: Vec<Option<u64>>,
    /// The nodes whose counts are missing.
    pub failures: Vec<OfNode<Failure>>,
    /// What the counts lack, a line each.
    pub warning: Option<String>,
}

fn is_default<T: Default + PartialEq>(value: &T) -> bool {
    *value == T::default()
}

impl Matrix {
    /// These edges with their parties. `services` are those that exist now.
    pub fn of(edges: &[MergedEdge], services: &[Service]) -> Self {
        let services = services.iter().map(|it| (&it.spec.annotations.name, it));
        let services: BTreeMap<_, _> = services.collect();
        let ends = (edges.iter()).flat_map(|it| [&it.key.source, &it.key.destination]);
        let ends: BTreeMap<_, _> = ends.map(|it| (it.key(), it)).collect();
        let party = |end: &matrix::Party| Party::of(end, services.get(&end.name).copied());
        Self {
            parties: ends.into_values().map(party).collect(),
            edges: edges.iter().map(Edge::from).collect(),
            ..Self::default()
        }
    }

    /// Keeps the edges with an end in a stack, and their parties.
    pub fn retain_stack(&mut self, stack: &str) {
        let members = self.parties.iter().filter(|it| it.stack == stack);
        let members: BTreeSet<_> = members.map(|it| &it.key).collect();
        (self.edges).retain(|it| members.contains(&it.source) || members.contains(&it.destination));
        let ends = (self.edges.iter()).flat_map(|it| [&it.source, &it.destination]);
        let ends: BTreeSet<_> = ends.collect();
        self.parties.retain(|it| ends.contains(&it.key));
    }
}

impl Party {
    /// `namesake` is the service with the party's name.
    fn of(party: &matrix::Party, namesake: Option<&Service>) -> Self {
        let is_service = party.kind == PartyKind::Service;
        let service = namesake.filter(|_| is_service);
        let stack = service.map_or(party.stack.as_str(), |it| it.spec.annotations.stack());
        Self {
            key: party.key(),
            kind: party.kind,
            name: party.name.clone(),
            service_id: service.map_or_default(|it| it.id.to_string()),
            stack: stack.to_owned(),
            node: party.node.clone(),
            removed: is_service && service.is_none(),
        }
    }
}

impl From<&MergedEdge> for Edge {
    fn from(MergedEdge { key, counts, rate }: &MergedEdge) -> Self {
        let drops = counts.drops.iter().map(|it| EdgeDrop {
            reason: it.reason.clone(),
            description: it.description().to_owned(),
            packets: it.packets,
        });
        let verdicts = counts.verdicts.iter().cloned().map(|it| EdgeVerdict {
            verdict: it.verdict,
            is_egress: it.is_egress,
            rule: it.rule,
            labels: it.labels,
            packets: it.packets,
        });
        Self {
            source: key.source.key(),
            destination: key.destination.key(),
            protocol: key.protocol_name(),
            port: key.port,
            is_other_ports: key.is_other_ports,
            connections: counts.connections,
            sent_bytes: counts.sent_bytes,
            received_bytes: counts.received_bytes,
            resets: counts.resets,
            retransmissions: counts.retransmissions,
            dropped: counts.dropped(),
            rate: Some(Rate::of(rate)).filter(|it| !is_default(it)),
            rtt: Rtt::of(counts),
            drops: drops.collect(),
            verdicts: verdicts.collect(),
        }
    }
}

impl Rate {
    /// From [`MergedEdge::rate`].
    fn of(rate: &Counts) -> Self {
        #[expect(clippy::cast_precision_loss, reason = "a rate to show")]
        let per_second = |value: u64| value as f64 / 1000.0;
        Self {
            connections: per_second(rate.connections),
            sent_bytes: per_second(rate.sent_bytes),
            received_bytes: per_second(rate.received_bytes),
            resets: per_second(rate.resets),
            retransmissions: per_second(rate.retransmissions),
            dropped: per_second(rate.dropped()),
        }
    }
}

impl Rtt {
    fn of(counts: &Counts) -> Option<Self> {
        let samples = counts.rtt_samples();
        Some(Self {
            samples,
            mean: counts.rtt_sum_us.checked_div(samples)?,
            p50: counts.rtt_percentile(50)?,
            p90: counts.rtt_percentile(90)?,
            p99: counts.rtt_percentile(99)?,
        })
    }
}

impl History {
    /// Of [`matrix::steps`] whose last one ends at `now_s`.
    pub fn of(steps: &[Counts], now_s: u64) -> Self {
        let step = SAMPLE_PERIOD.as_secs();
        let column = |of: fn(&Counts) -> u64| steps.iter().map(of).collect();
        let rtt = |percent| steps.iter().map(|it| it.rtt_percentile(percent)).collect();
        let ages = (0..steps.len() as u64).rev().map(|index| index * step);
        Self {
            step,
            time: ages.map(|age| now_s.saturating_sub(age)).collect(),
            connections: column(|it| it.connections),
            sent_bytes: column(|it| it.sent_bytes),
            received_bytes: column(|it| it.received_bytes),
            resets: column(|it| it.resets),
            retransmissions: column(|it| it.retransmissions),
            dropped: column(Counts::dropped),
            rtt_p50: rtt(50),
            rtt_p99: rtt(99),
            ..Self::default()
        }
    }
}
