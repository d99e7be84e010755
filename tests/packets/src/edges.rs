//! The traffic matrix of a cluster, as the sum over its nodes.

use std::collections::BTreeMap;

use swarm_abi::maps::{EdgeCounts, EdgeKey};
use swarm_abi::verdict::DropReason;
use swarm_ebpf::maps::{EDGE_DROPS, EDGE_OVERFLOW, EDGES};

use crate::cluster::Cluster;

/// The key of an edge.
pub fn edge(source: u32, destination: u32, proto: u8, port: u16) -> EdgeKey {
    EdgeKey {
        source,
        destination,
        port_be: port.to_be(),
        proto,
        is_other_ports: 0,
    }
}

/// The counts of an edge without round-trip times and retransmissions.
pub fn counts(connections: u64, [sent_bytes, received_bytes]: [u64; 2], resets: u64) -> EdgeCounts {
    EdgeCounts {
        connections,
        sent_bytes,
        received_bytes,
        resets,
        ..EdgeCounts::ZERO
    }
}

/// What all nodes have counted.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Matrix {
    /// Also those whose counts are all zero.
    pub edges: BTreeMap<EdgeKey, EdgeCounts>,
    pub drops: BTreeMap<(EdgeKey, DropReason), u64>,
    pub overflow: u64,
}

impl Matrix {
    /// One without drops.
    pub fn with(edges: impl IntoIterator<Item = (EdgeKey, EdgeCounts)>) -> Self {
        Self {
            edges: edges.into_iter().collect(),
            ..Self::default()
        }
    }

    /// Reads the maps of both nodes.
    ///
    /// # Panics
    /// If a drop has no reason.
    pub fn of(cluster: &mut Cluster) -> Self {
        let mut all = Self::default();
        for node in &mut cluster.nodes {
            node.enter(|| {
                for (key, counts) in EDGES.entries() {
                    all.add(key, &counts);
                }
                for (key, drops) in EDGE_DROPS.entries() {
                    let reason = DropReason::from_index(key.reason).expect("a reason");
                    *all.drops.entry((key.edge, reason)).or_default() += drops.packets;
                }
                all.overflow += EDGE_OVERFLOW.elements()[0].packets;
            });
        }
        all
    }

    /// Adds what one CPU has counted for an edge.
    pub fn add(&mut self, key: EdgeKey, counts: &EdgeCounts) {
        let sum = self.edges.entry(key).or_default();
        *sum = sum.plus(counts);
    }
}
