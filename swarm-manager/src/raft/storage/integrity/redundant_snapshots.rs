//! Corrupt snapshots that the manager does not need: older ones, and the newest if an older one and
//! the log cover its content.

use std::io;

use super::IntegrityReport;
use crate::raft::storage::{StateDb, snapshot::Stored};

/// The damaged snapshots with their problems, if the state has no other problem and is complete
/// without them.
pub(in crate::raft::storage) fn redundant(found: &IntegrityReport) -> Option<Vec<(&Stored, &str)>> {
    let all = found.snapshots.iter();
    let damaged = all.filter_map(|(stored, wrong)| Some((stored, wrong.as_deref()?)));
    let damaged: Vec<_> = damaged.collect();
    let intact = found.snapshots.iter().find(|(_, wrong)| wrong.is_none());
    let base = intact.map(|(stored, _)| stored.index());
    let newest = found.snapshots.first().map(|(stored, _)| stored.index());
    let log_begins_in_time = found.purged.map(|id| id.index) <= base;
    let reaches_newest = base.max(found.last.map(|id| id.index)) >= newest;
    let nothing_else = damaged.len() == found.problems.len();
    (nothing_else && log_begins_in_time && reaches_newest).then_some(damaged)
}

/// Drops the records of these snapshots, and keeps their files under another name.
pub(in crate::raft::storage) fn set_aside(
    db: &StateDb,
    redundant: &[(&Stored, &str)],
) -> io::Result<()> {
    for (damaged, problem) in redundant {
        db.change_snapshots(|all| {
            all.retain(|stored| stored != *damaged);
            Some(())
        })?;
        let consequence = "the other snapshots and the log have all of its content";
        let path = db.snapshot_dir().file_of(&damaged.file);
        swarm_disk::set_aside(&path, problem, consequence);
    }
    Ok(())
}
