//! The job that reads stored data back, and removes old snapshots.

use swarm_agent_core::volumes::backups::{Listings, expired};
use swarm_executor_base::sys::time::now;
use swarm_model::{
    agent_call::{BackupOutcome, PruneTarget, Pruned},
    labels::backup::{KEEP, KEEP_ALL, Retention},
    types::Repository,
};

use super::Job;

/// The key of a repository among the listings.
fn key(target: &PruneTarget) -> &str {
    match &target.repository {
        Repository::Volume(name) => name,
        Repository::State | Repository::Images => "",
    }
}

impl Job<'_> {
    pub(super) fn prune(
        &self,
        targets: &[PruneTarget],
        keep: Option<Retention>,
    ) -> anyhow::Result<BackupOutcome> {
        let mut all = Listings::new();
        let mut successors = Vec::new();
        for target in targets {
            self.begin(format!("checking {}", target.repository), 0);
            let listing = self.restic.open(target.repository.clone()).list()?;
            all.insert(key(target).to_owned(), listing.snapshots);
            successors.push(listing.successor);
        }

        let one = |(target, successor)| {
            let pruned = self.prune_one(target, &all, keep);
            let pruned = pruned.unwrap_or_else(|error| Pruned {
                error: format!("{error:#}"),
                ..Pruned::default()
            });
            Pruned {
                successor,
                ..pruned
            }
        };
        Ok(BackupOutcome {
            pruned: targets.iter().zip(successors).map(one).collect(),
            ..BackupOutcome::default()
        })
    }

    /// Removes nothing from a repository that is damaged, or lacks its latest snapshot.
    fn prune_one(
        &self,
        target: &PruneTarget,
        all: &Listings,
        keep: Option<Retention>,
    ) -> anyhow::Result<Pruned> {
        let repository = self.restic.open(target.repository.clone());
        if target.part != 0 {
            self.begin(format!("checking {}", target.repository), 0);
            repository.read_back(target.part)?;
        }
        let mut own: Vec<_> = all.get(key(target)).into_iter().flatten().collect();
        let first_run = own.first().map_or(u64::MAX, |snapshot| snapshot.run);
        let mut missing = target.protected.clone();
        missing.retain(|id| own.iter().all(|it| it.id != *id));
        let keep = keep.filter(|_| missing.is_empty());
        let old = keep.map(|it| expired(key(target), all, (it, &target.protected), now()));

        let mut error = String::new();
        if let Some(old) = old.filter(|it| !it.is_empty()) {
            self.begin(format!("pruning {}", target.repository), 0);
            let kept = repository.forget(&old)?;
            own.retain(|snapshot| !old.contains(&snapshot.id) || kept.contains(&snapshot.id));

            if kept.is_empty() {
                repository.prune()?;
            } else {
                error = format!(
                    "the store has refused to delete expired snapshots: if it is append-only, run `swarm-manager secret update --label-add {KEEP}={KEEP_ALL} SECRET`"
                );
            }
        }

        Ok(Pruned {
            error,
            missing,
            first_run,
            count: own.len() as u64,
            oldest: own.iter().map(|it| it.time).min().unwrap_or_default(),
            ..Pruned::default()
        })
    }
}
