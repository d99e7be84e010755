//! The snapshots of swarms that share an identifier, because restores have made them of one swarm.
//! The earliest incarnation that still writes keeps the store.

use core::cmp::Ordering;

use swarm_model::types::Repository;

/// The maker of a snapshot, as one incarnation sees it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Origin {
    /// This incarnation, or an earlier one before the restore.
    Own,
    /// An earlier incarnation since the restore. That swarm still runs.
    Rival,
    /// A later incarnation.
    Successor,
}

/// Judges a snapshot by its tags. Release 0.6.0 tags no incarnation. Its snapshot of a volume may
/// be from a worker of this swarm, but a restored swarm has no such leader to save its state.
pub fn origin(own: u64, repository: &Repository, incarnation: Option<u64>, run: u64) -> Origin {
    let untagged = match repository {
        Repository::State | Repository::Images => 0,
        Repository::Volume(_) => own,
    };

    match incarnation.unwrap_or(untagged).cmp(&own) {
        Ordering::Greater => Origin::Successor,
        Ordering::Less if run > own => Origin::Rival,
        Ordering::Less | Ordering::Equal => Origin::Own,
    }
}

#[cfg(test)]
mod tests {
    use super::{
        Origin::{Own, Rival, Successor},
        *,
    };

    #[test]
    fn a_swarm_owns_its_snapshots_and_those_from_before_its_restore() {
        let (state, volume) = (Repository::State, Repository::Volume("data".into()));
        for (own, repository, incarnation, run, expected) in [
            (0, &state, Some(0), 70, Own),
            (0, &state, None, 70, Own),
            (0, &volume, Some(50), 70, Successor),
            (50, &state, Some(50), 70, Own),
            (50, &state, Some(0), 40, Own),
            (50, &state, Some(30), 50, Own),
            (50, &state, Some(0), 70, Rival),
            (50, &volume, Some(30), 70, Rival),
            (50, &state, Some(60), 70, Successor),
            (50, &state, None, 70, Rival),
            (50, &volume, None, 70, Own),
        ] {
            let found = origin(own, repository, incarnation, run);
            assert_eq!(found, expected, "{own} {repository} {incarnation:?} {run}");
        }
    }
}
