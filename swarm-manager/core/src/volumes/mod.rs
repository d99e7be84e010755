//! The leader's half of named local volumes. It decides where the data of a volume is, and where it
//! goes next. The nodes copy the data: their half is `swarm_agent_core::volumes`.
//!
//! ```text
//!   the leader writes a volume's record  ─►  `dispatch` assigns it to the nodes that have a part in it
//!   the record's next state follows      ◄─  each node acts on its disk, and reports a fact
//! ```
//!
//! All state is in the store, so a new leader goes on where the last one stopped. Begin with `homes`.
//! Each module imports only those above it:
//!
//! | module | subject | entry points |
//! |---|---|---|
//! | `homes` | which node has a volume's data, and where its tasks may run | `follow_service`, `places`, `take_report` |
//! | `moves` | taking the data to another node; the `Group` of volumes that stay together | `drive` |
//! | `standby` | a copy on a second node, renewed on a schedule or after each change | `drive`, `take_report` |
//! | `backups` | off-site backups, and restores from them | `drive`, `jobs` |
//!
//! `leader` calls each `drive` and passes the reports on. The requests of users are in
//! `control/volume.rs` and `control/backups/`. `tests` has a cluster whose nodes have disks, which
//! the tests of all four modules use. `docs/internals/volumes.md` and `backups.md` explain the design.

pub mod backups;
mod homes;
pub(crate) mod moves;
pub(crate) mod standby;
#[cfg(test)]
pub(crate) mod tests;

pub(crate) use homes::{
    Hold, Home, Place, adopt, begin_recheck, conclude_rechecks, conclude_searches,
    discard_inherited, epoch_at, follow_service, has_places, has_replaced_data, hold, home_of,
    hostname, install_older_copy, instance_nodes, is_at_home, is_exclusive, issue_checkpoints,
    may_still_write, meets_constraints, note_placed, places, promote, returning, take_report,
    writes_to_share,
};
