//! The off-site store. No prune removes a snapshot that the latest saved state names, and a record
//! names only a snapshot of its own volume and run.

use std::collections::{BTreeMap, BTreeSet};

use swarm_agent_core::volumes::backups::Listings;
use swarm_model::{store::Store, types::Snapshot};

use super::Count;
use crate::storage::volumes::Writes;

#[derive(Debug, Default)]
pub(crate) struct OffSite {
    /// By identifier.
    snapshots: BTreeMap<String, (Snapshot, Writes)>,
    uploads: u64,
    /// The snapshots that the latest saved state names.
    named: BTreeSet<String>,
    /// The cases that have happened since the last check.
    cases: Vec<&'static str>,
}

impl OffSite {
    fn next_id(&mut self) -> String {
        self.uploads += 1;
        format!("{:064x}", self.uploads)
    }

    pub(crate) fn upload(&mut self, mut snapshot: Snapshot, writes: Writes) -> Snapshot {
        snapshot.id = self.next_id();
        self.snapshots
            .insert(snapshot.id.clone(), (snapshot.clone(), writes));
        snapshot
    }

    pub(crate) fn save_state(&mut self, store: &Store) -> Snapshot {
        let latest = store.volumes().filter_map(|it| it.snapshot());
        self.named = latest.map(|it| it.id.clone()).collect();
        self.cases.push("off-site backups");
        Snapshot {
            id: self.next_id(),
            ..Snapshot::default()
        }
    }

    pub(crate) fn download(&mut self, id: &str) -> Option<Writes> {
        self.cases.push("fetched snapshots");
        Some(self.snapshots.get(id)?.1.clone())
    }

    pub(crate) fn listings(&self) -> Listings {
        let mut all = Listings::new();
        for (snapshot, _) in self.snapshots.values() {
            all.entry(snapshot.volume.clone())
                .or_default()
                .push(snapshot.clone());
        }
        all
    }

    pub(crate) fn forget(&mut self, ids: &[String]) -> Result<(), String> {
        for id in ids {
            self.cases.push("pruned snapshots");
            let removed = self
                .snapshots
                .remove(id)
                .filter(|_| self.named.contains(id));
            if let Some((Snapshot { volume, .. }, _)) = removed {
                return Err(format!(
                    "a prune has removed the snapshot of volume {volume} that the saved state names"
                ));
            }
        }
        Ok(())
    }

    /// Checks the records of the volumes.
    pub(crate) fn check(&mut self, store: &Store, count: Count<'_>) -> Result<(), String> {
        self.cases.drain(..).for_each(count);
        for volume in store.volumes() {
            let recorded = volume
                .snapshot()
                .and_then(|it| Some((it, &self.snapshots.get(&it.id)?.0)));
            if recorded
                .is_some_and(|(it, stored)| stored.volume != volume.name || stored.run != it.run)
            {
                return Err(format!(
                    "volume {} has the snapshot of another volume or run",
                    volume.name
                ));
            }
        }
        Ok(())
    }
}
