//! What an agent remembers of the deltas that it has received, so that its next session can resume
//! without a snapshot. It is never saved: a restarted agent has lost its secrets and configs.

use alloc::{
    collections::{BTreeMap, BTreeSet},
    vec::Vec,
};

use serde::{Deserialize, Serialize};

use super::{Assignment, AssignmentKey, Delta, fingerprint::Fingerprint, key_of};
use crate::id::{NetworkId, ServiceId};

/// Most own items that a hello names. A manager refuses a message above 4 MiB.
const MAX_OWN: usize = 10_000;

/// The assignments that an agent has, as it names them to a manager.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Resume {
    /// Index of the last delta.
    pub index: u64,
    /// The digest that came with it, which covers the assignments that nodes share.
    pub digest: u64,
    /// The assignments that no other node has.
    pub own: Vec<HeldItem>,
    /// The networks that the node carries.
    pub networks: Vec<NetworkId>,
    /// The services of its tasks.
    pub services: Vec<ServiceId>,
}

/// An assignment that only one node has.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct HeldItem {
    /// The assignment.
    pub key: AssignmentKey,
    /// The digest of what may change in it. The content of a secret has no part in it.
    pub digest: u64,
}

/// Follows the deltas of all sessions of an agent.
#[derive(Debug, Default)]
pub struct Held {
    index: u64,
    /// `None` before the first delta, and after one from a manager that resumes no sessions.
    digest: Option<u64>,
    own: BTreeMap<AssignmentKey, u64>,
    networks: BTreeSet<NetworkId>,
    /// The service of each task.
    services: BTreeMap<AssignmentKey, ServiceId>,
}

impl Held {
    /// Notes a delta that the agent applies, with the digest that the manager has sent for it.
    pub fn note(&mut self, delta: &Delta, digest: Option<u64>) {
        if delta.snapshot {
            *self = Self::default();
        }
        (self.index, self.digest) = (delta.index, digest);
        for key in &delta.removals {
            self.own.remove(key);
            self.services.remove(key);
            if let AssignmentKey::Network(id) = key {
                self.networks.remove(id);
            }
        }
        for item in &delta.upserts {
            if let Some(fingerprint) = Fingerprint::of(item) {
                self.own.insert(key_of(item), fingerprint.digest());
            }
            if let Assignment::Task(task) = item {
                self.services.insert(key_of(item), task.service.clone());
            } else if let Assignment::Network(network) = item {
                self.networks.insert(network.id.clone());
            }
        }
    }

    /// What the next hello names; `None` if the session needs a snapshot.
    pub fn resume(&self) -> Option<Resume> {
        let digest = self.digest.filter(|_| self.own.len() <= MAX_OWN)?;
        let own = self.own.iter().map(|(key, digest)| HeldItem {
            key: key.clone(),
            digest: *digest,
        });
        let services: BTreeSet<&ServiceId> = self.services.values().collect();
        Some(Resume {
            index: self.index,
            digest,
            own: own.collect(),
            networks: self.networks.iter().cloned().collect(),
            services: services.into_iter().cloned().collect(),
        })
    }
}
