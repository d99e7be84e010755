//! Managers whose disks delay every write and every election.

use alloc::format;
use core::time::Duration;

use swarm_model::{
    requests::{Problem, ProblemKind},
    types::Reachability,
};

use super::{Observations, subject};

/// The sync time from which a manager's disk is a problem. A busy hard disk stays below it.
pub const SLOW_SYNC: Duration = Duration::from_millis(500);

pub(super) fn problems(seen: &Observations) -> impl Iterator<Item = Problem> {
    seen.nodes.iter().filter_map(|node| {
        let manager = node.manager.as_ref()?;
        let time = *seen.sync_times.get(&manager.raft_id)?;
        (time >= SLOW_SYNC && manager.reachability != Reachability::Unreachable).then(|| {
            let cause = format!(
                "a sync of the Raft log takes {:.1} s, which delays changes and elections",
                time.as_secs_f64()
            );
            Problem::new(
                ProblemKind::SlowDisk,
                subject(node),
                "the manager's disk is slow",
            )
            .because(cause)
        })
    })
}
