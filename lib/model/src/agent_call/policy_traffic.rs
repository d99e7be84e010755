//! The traffic that policies have judged.

use alloc::{collections::BTreeMap, format, string::String, vec::Vec};

use serde::{Deserialize, Serialize};

/// Packets between two parties that have got one verdict on a node.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct PolicyTraffic {
    /// A service or `outside`; empty for a container of no service.
    pub source: String,
    /// A service; with [`Self::is_egress`] an address, `outside` or `nodes`.
    pub destination: String,
    /// The DNS names for which the source has got that address, or the one that it was refused.
    /// Only admins get them.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub names: Vec<String>,
    /// Whether the policy is that of the source.
    #[serde(rename = "Egress")]
    pub is_egress: bool,
    /// `tcp`, `udp`, `icmp`, the number of another IP protocol, or [`Self::LOOKUP`].
    pub protocol: String,
    /// The destination port of TCP and UDP.
    pub port: u16,
    /// `allowed`, `audited` or `denied`.
    pub verdict: String,
    /// The rule that allows them, or empty.
    pub rule: String,
    /// Of an allowed TCP connection only the SYN counts.
    pub packets: u64,
}

impl PolicyTraffic {
    /// In place of a protocol: the row counts DNS queries that the resolver has refused.
    pub const LOOKUP: &str = "lookup";

    /// The ports as a rule names them; empty for a protocol that only a rule without ports admits.
    pub fn ports(&self) -> String {
        match self.protocol.as_str() {
            "tcp" | "udp" => format!("{}/{}", self.port, self.protocol),
            "icmp" | Self::LOOKUP => self.protocol.clone(),
            _ => String::new(),
        }
    }

    /// Adds up the rows that differ only in their packets.
    pub fn sum(rows: impl Iterator<Item = Self>) -> Vec<Self> {
        let mut sums: BTreeMap<Self, u64> = BTreeMap::new();
        for mut row in rows {
            let packets = core::mem::take(&mut row.packets);
            *sums.entry(row).or_default() += packets;
        }
        sums.into_iter()
            .map(|(row, packets)| Self { packets, ..row })
            .collect()
    }
}
