//! Removes the retired versions of secrets and configs that nothing needs any more.
//!
//! A client may have resolved a name just before its version was retired, and store that identifier
//! in a service only later. So every version stays for [`RETENTION`]. That time is on the leader's
//! monotonic clock, and begins again after an election.

use alloc::{collections::BTreeMap, vec::Vec};
use core::{mem::take, time::Duration};

use swarm_model::{
    id::FileId,
    store::{Change, ObjectId, Store},
    types::{FileKind, Version},
};

/// How long a retired version stays, even if nothing refers to it.
pub const RETENTION: Duration = Duration::from_mins(10);
/// How often the references are looked at within that time. No index has them, and without retired
/// versions they cost nothing.
const SWEEPS: u32 = 10;

#[derive(Debug)]
pub(super) struct RetiredFiles {
    pub(super) retention: Duration,
    /// The stored version of each, and the uptime at which it was first seen.
    seen: BTreeMap<(FileKind, FileId), (Version, Duration)>,
    /// Whether a secret or config has changed since `seen` was made.
    pub(super) is_dirty: bool,
    /// The uptime of the next sweep.
    due: Option<Duration>,
}

impl Default for RetiredFiles {
    fn default() -> Self {
        Self {
            retention: RETENTION,
            seen: BTreeMap::new(),
            is_dirty: false,
            due: None,
        }
    }
}

impl RetiredFiles {
    /// The removals that are due, at most `limit`. Others, and refused ones, follow in the next
    /// sweep.
    pub(super) fn sweep(&mut self, store: &Store, uptime: Duration, limit: usize) -> Vec<Change> {
        if take(&mut self.is_dirty) {
            self.read(store, uptime);
        }
        let is_due = self.due.take_if(|at| *at <= uptime).is_some();
        if !self.seen.is_empty() {
            let next = uptime.saturating_add(self.retention / SWEEPS);
            self.due.get_or_insert(next);
        }
        if !is_due {
            return Vec::new();
        }
        let unused = self.unused(store, uptime).into_iter().take(limit);
        let removals = unused.map(|((kind, id), version)| Change::Remove {
            id: ObjectId::File(kind, id),
            expect: Some(version),
        });
        removals.collect()
    }

    /// The time until the next sweep.
    pub(super) fn rest(&self, uptime: Duration) -> Option<Duration> {
        self.due.map(|at| at.saturating_sub(uptime))
    }

    fn read(&mut self, store: &Store, uptime: Duration) {
        let before = take(&mut self.seen);
        for file in store.files().filter(|file| file.retired) {
            let (key, version) = ((file.kind, file.id.clone()), file.meta.version);
            // It may have been the current one again meanwhile.
            let known = before.get(&key).filter(|known| known.0 == version);
            let since = known.map_or(uptime, |known| known.1);
            self.seen.insert(key, (version, since));
        }
    }

    /// Those whose time is over, and that no spec, earlier spec or unfinished task refers to.
    fn unused(&self, store: &Store, uptime: Duration) -> BTreeMap<(FileKind, FileId), Version> {
        let mut unused = BTreeMap::new();
        for (key, (version, since)) in &self.seen {
            if uptime.saturating_sub(*since) >= self.retention {
                unused.insert(key.clone(), *version);
            }
        }
        let specs = store.services().flat_map(|it| {
            it.previous_spec
                .iter()
                .chain(&it.waiting_specs)
                .chain([&it.spec])
        });
        let revisions = store.restorable_revisions();
        let specs = specs.chain(revisions.filter_map(|revision| revision.before.as_ref()));
        let tasks = store.tasks().filter(|it| !it.status.state.is_terminal());
        for user in specs.map(|it| &it.task).chain(tasks.map(|it| &it.spec)) {
            if unused.is_empty() {
                break;
            }
            for (kind, reference) in user.container.files() {
                unused.remove(&(kind, reference.file.clone()));
            }
        }
        unused
    }
}
