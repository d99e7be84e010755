//! The next step that reconciles a manager's keys on disk with the cluster's autolock setting.

use alloc::{collections::BTreeSet, vec::Vec};

use serde::{Deserialize, Serialize};

use super::{KeyId, ManagerLock, NamedKey};
use crate::id::Random;

/// The content of `seal.key`: the keys that the unlock key protects. The first key of each list
/// seals new data.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct KeyRing {
    /// Keys of the Raft state. Never empty.
    pub data: Vec<NamedKey>,
    /// Keys that seal the node's private key. Empty until managers are locked for the first time.
    pub node: Vec<NamedKey>,
}

impl KeyRing {
    /// The keys of a new manager, which is not locked yet.
    pub fn new(rng: &mut dyn Random) -> Self {
        Self {
            data: Vec::from([NamedKey::random(rng)]),
            node: Vec::new(),
        }
    }

    /// The ring with new keys in front. The old unlock key cannot decrypt what is written from now
    /// on.
    #[must_use]
    pub fn renewed(&self, rng: &mut dyn Random) -> Self {
        let mut ring = self.clone();
        ring.data.insert(0, NamedKey::random(rng));
        ring.node.insert(0, NamedKey::random(rng));
        ring
    }

    /// The ring without these keys. The first data key always stays.
    #[must_use]
    pub fn without(&self, data: &BTreeSet<KeyId>, node: &BTreeSet<KeyId>) -> Self {
        let mut first = true;
        let mut ring = self.clone();
        ring.data
            .retain(|key| core::mem::take(&mut first) || !data.contains(&key.id));
        ring.node.retain(|key| !node.contains(&key.id));
        ring
    }
}

/// The state of a manager's disk.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DiskKeys {
    /// The lock that `seal.key` was written for.
    pub lock: ManagerLock,
    /// The content of `seal.key`.
    pub ring: KeyRing,
    /// Which data keys the Raft state is sealed with; `None` if not known.
    pub in_use: Option<BTreeSet<KeyId>>,
    /// How the node's private key is sealed, as the agent last reported it; `None` if it has not
    /// reported since the manager started.
    pub node_key: Option<NodeKeySeal>,
}

/// The key that seals a node's private key; `None` if that is stored in plain text.
pub type NodeKeySeal = Option<KeyId>;

impl DiskKeys {
    /// The key with which the agent must seal the node's private key; `None` for plain text.
    pub fn node_key_wanted(&self) -> Option<KeyId> {
        let locked = self.lock.key.is_some();
        self.ring.node.first().map(|key| key.id).filter(|_| locked)
    }
}

/// One step. Even if it is interrupted, one unlock key opens the whole disk afterwards.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Step {
    /// Write `seal.key` for this lock.
    Rewrap {
        /// The lock.
        lock: ManagerLock,
        /// Whether to add new keys first, see [`KeyRing::renewed`].
        renew: bool,
    },
    /// Seal everything again that is sealed with a key other than the first data key.
    Reseal,
    /// Remove these keys from `seal.key`.
    Forget {
        /// Data keys.
        data: BTreeSet<KeyId>,
        /// Node keys.
        node: BTreeSet<KeyId>,
    },
}

/// The next step towards the lock that the cluster wants. `None` if there is nothing to do, or if
/// the agent or a snapshot has to make progress first.
///
/// A wanted lock counts only if it is newer than the held one: a restarted manager sees old locks
/// while it replays its log.
pub fn next_step(held: &DiskKeys, wanted: &ManagerLock) -> Option<Step> {
    if wanted.version > held.lock.version {
        // Without a lock the keys are on the disk in plain text, so new ones would protect nothing.
        let renew = wanted.key.is_some() && wanted.key != held.lock.key;
        return Some(Step::Rewrap {
            lock: wanted.clone(),
            renew,
        });
    }
    let first = held.ring.data.first().map(|key| key.id);
    let older: BTreeSet<KeyId> = held.ring.data.iter().skip(1).map(|key| key.id).collect();
    let used = |id: &KeyId| held.in_use.as_ref().is_none_or(|used| used.contains(id));
    let data: BTreeSet<KeyId> = older.iter().copied().filter(|id| !used(id)).collect();
    let node = unneeded_node_keys(held);
    if !data.is_empty() || !node.is_empty() {
        return Some(Step::Forget { data, node });
    }
    let unsealed = held
        .in_use
        .as_ref()
        .is_some_and(|used| used.iter().any(|id| Some(*id) != first));
    unsealed.then_some(Step::Reseal)
}

/// The node keys that are no longer needed: all but the wanted one, once the agent has reported
/// that it uses that.
fn unneeded_node_keys(held: &DiskKeys) -> BTreeSet<KeyId> {
    let wanted = held.node_key_wanted();
    if held.node_key != Some(wanted) {
        return BTreeSet::new();
    }
    let all = held.ring.node.iter().map(|key| key.id);
    all.filter(|id| Some(*id) != wanted).collect()
}
