//! The messages between the holder of an ingress address and its successors.

use core::{cmp::Reverse, fmt, net::IpAddr};

use serde::{Deserialize, Serialize};
use swarm_model::id::NodeId;

/// A node's right to an address.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Claim {
    pub epoch: u64,
    /// The node's position in the record when it took the address.
    pub rank: u32,
}

impl Claim {
    /// The claim of a backup, which replies for the address and displaces no holder.
    pub(super) const BACKUP: Self = Self { epoch: 0, rank: 0 };

    /// Of two claims, the one with the greater strength wins.
    pub(super) const fn strength(self, node: &NodeId) -> (u64, Reverse<u32>, &NodeId) {
        (self.epoch, Reverse(self.rank), node)
    }
}

/// A datagram to the port of notifications: `@ADDRESS EPOCH RANK`. The epoch 0 claims nothing.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ClaimMessage {
    pub address: IpAddr,
    pub claim: Option<Claim>,
}

impl ClaimMessage {
    pub fn parse(text: &str) -> Option<Self> {
        let mut words = text.strip_prefix('@')?.split(' ');
        let (address, epoch) = (words.next()?.parse().ok()?, words.next()?.parse().ok()?);
        let rank = words.next()?.parse().ok()?;
        let claim = (epoch != 0).then_some(Claim { epoch, rank });
        Some(Self { address, claim })
    }
}

impl fmt::Display for ClaimMessage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Claim { epoch, rank } = self.claim.unwrap_or_default();
        write!(f, "@{} {epoch} {rank}", self.address)
    }
}
