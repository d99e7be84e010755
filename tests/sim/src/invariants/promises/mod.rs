//! The invariants of the mixed scenario. They are the user's: they judge by disks, containers and
//! what the commands show, and not by the controllers' records.
//!
//! | module | promise |
//! |---|---|
//! | `data` | An acknowledged write is never lost, and no task starts without its data. |
//! | `constraints` | Copies go only to nodes that meet the service's constraints. |
//! | `placeable` | Every task that Docker would place runs, unless its data is on a lost host. |
//! | `failovers` | A task that need not wait for a lost host is assigned within 15 s. |
//! | `opt_out` | `none` and `cache` place tasks as 0.6.0 does. |
//! | `drains` | A drain ends without a task on the node, unless a label keeps one there. |
//! | `backups` | No prune removes a snapshot that the latest saved state names. |
//! | `standby` | A promoted copy is a state that the volume has had, and no last copy is deleted. |
//! | `writers` | No directory has two instances of a database. |
//! | `jobs` | No job runs twice for one cause, unless its node stayed away beyond its wait. None is paused while it can complete. |
//! | `changes` | No accepted change is undone, except by a rollback of that change. |
//! | `updates` | No serving task is stopped for an image that does not exist. |
//! | `suspicions` | A sick node keeps the tasks that serve, and those whose data it has. |
//! | `plans` | A dry run ends, refuses nothing that is accepted, and announces outdated tasks. |
//! | `named` | When the faults end, the swarm converges or names what it waits for. |

pub(crate) mod backups;
pub(crate) mod changes;
pub(crate) mod constraints;
pub(crate) mod data;
pub(crate) mod drains;
pub(crate) mod failovers;
pub(crate) mod jobs;
pub(crate) mod named;
pub(crate) mod opt_out;
pub(crate) mod placeable;
pub(crate) mod plans;
pub(crate) mod standby;
pub(crate) mod suspicions;
mod updates;
pub(crate) mod writers;

use swarm_model::store::{Event, Object, Store, Transaction};
use swarm_model::types::Task;

/// Counts a case that a run has exercised.
type Count<'c> = &'c mut dyn FnMut(&'static str);

/// The author of the transaction that stands for a restore.
pub(crate) const RESTORE: &str = "restore";

/// What the invariants remember.
#[derive(Debug, Default)]
pub(crate) struct Promises {
    pub(crate) backups: backups::OffSite,
    pub(crate) data: data::Ledger,
    pub(crate) exclusion: constraints::Exclusion,
    pub(crate) jobs: jobs::Runs,
    pub(crate) standby: standby::Copies,
    suspicions: suspicions::Suspicions,
    pub(crate) writers: writers::ForeignWriters,
}

impl Promises {
    /// Checks an entry that was just applied to `store`.
    pub(crate) fn check(
        &mut self,
        store: &Store,
        events: &[Event],
        transaction: &Transaction,
        count: Count<'_>,
    ) -> Result<(), String> {
        let author = &transaction.author;
        if author == RESTORE {
            count("restores");
            self.data.forget_promotions();
            self.writers.excuse(replaced_tasks(events));
            self.jobs.excuse_all(store);
            self.jobs.excuse_forgotten(events);
            return Ok(());
        }
        self.data.note(store, events, author, count)?;
        self.exclusion.note(store, events, count);
        opt_out::check_placements(store, events, transaction.now, count)?;
        self.suspicions.check(store, events, count)?;
        jobs::check_paused(store, events, count)?;
        updates::check(store, events, count)?;
        changes::check(events, author, count)
    }
}

/// The tasks that an entry has changed or removed, as they were before it.
fn replaced_tasks(events: &[Event]) -> impl Iterator<Item = &Task> {
    events.iter().filter_map(|event| match event {
        Event::Removed(Object::Task(task))
        | Event::Updated {
            old: Object::Task(task),
            ..
        } => Some(task),
        Event::Created(_) | Event::Updated { .. } | Event::Removed(_) => None,
    })
}
