//! Where a service is on its way from a Docker swarm, and which engine has its current data.
//!
//! A service that must not run is *parked*: it has no tasks and no ports, and a label says so. Each
//! step changes one service in one engine, so a run can end anywhere, and the next one finds its
//! place from the labels. Whether a volume may be overwritten follows from its [`VolumeRecord`].

mod names;
#[cfg(test)]
mod sequences;
mod volume;

use serde::{Deserialize, Serialize};

pub use self::names::{
    HELD_AT, aside_prefix, holder_prefix, is_anonymous, saved_name, slot_volume,
};
pub use self::volume::{Fingerprint, Side, Verdict, VolumeRecord};

/// What the label of Docker's parked service says.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Phase {
    /// Its volumes have not been copied yet.
    #[default]
    Stopped,
    /// Docker's volumes are as they were when it stopped.
    Moved,
    /// A copy back to Docker's volumes has begun.
    Returning,
}

/// Docker's service.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Docker {
    Active,
    Parked(Phase),
    /// It has the label, but someone has given it tasks or ports again.
    Revived(Phase),
    /// Any update would run it again, so it never gets the label.
    Job,
}

/// Our service of the same name.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Own {
    Missing,
    Parked,
    Active,
}

/// How far a service has come.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Stage {
    InDocker,
    /// It runs nowhere, and Docker has its data.
    Stopped,
    /// It runs nowhere, and we have its data.
    Copied,
    Moved,
}

/// Why neither engine can be taken to have the service.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Conflict {
    #[error("both swarms have a service of this name: remove one of them")]
    InBoth,
    #[error("it has moved, but was started in Docker again: scale it to 0 there")]
    Revived,
}

pub fn stage(docker: Docker, own: Own) -> Result<Stage, Conflict> {
    use Phase::{Moved, Returning, Stopped};
    match (docker, own) {
        (Docker::Revived(Moved | Returning), _) => Err(Conflict::Revived),
        (Docker::Job | Docker::Parked(Moved | Returning), Own::Active) => Ok(Stage::Moved),
        (Docker::Active | Docker::Parked(Stopped) | Docker::Revived(Stopped), Own::Active) => {
            Err(Conflict::InBoth)
        }
        (Docker::Active | Docker::Job, _) => Ok(Stage::InDocker),
        (Docker::Parked(Stopped) | Docker::Revived(Stopped), _) => Ok(Stage::Stopped),
        (Docker::Parked(Moved | Returning), _) => Ok(Stage::Copied),
    }
}

/// Whether the services that mount a volume, at these stages, last ran with our copy of it.
///
/// None of ours starts before all are [`Stage::Copied`], and none of Docker's starts again before
/// the copy back is complete. So while their stages differ, it is Docker's copy.
pub fn is_ours(users: impl IntoIterator<Item = Stage>) -> bool {
    users.into_iter().min() >= Some(Stage::Copied)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_step_of_a_move_and_of_its_undo_has_a_stage() {
        use Docker::{Active, Job, Parked, Revived};
        for (docker, own, expected) in [
            (Active, Own::Missing, Ok(Stage::InDocker)),
            (Active, Own::Parked, Ok(Stage::InDocker)),
            (Parked(Phase::Stopped), Own::Parked, Ok(Stage::Stopped)),
            (Parked(Phase::Moved), Own::Parked, Ok(Stage::Copied)),
            (Parked(Phase::Moved), Own::Active, Ok(Stage::Moved)),
            (Parked(Phase::Moved), Own::Missing, Ok(Stage::Copied)),
            (Parked(Phase::Returning), Own::Active, Ok(Stage::Moved)),
            (Parked(Phase::Returning), Own::Parked, Ok(Stage::Copied)),
            (Job, Own::Parked, Ok(Stage::InDocker)),
            (Job, Own::Active, Ok(Stage::Moved)),
            (Active, Own::Active, Err(Conflict::InBoth)),
            (Parked(Phase::Stopped), Own::Active, Err(Conflict::InBoth)),
            (Revived(Phase::Moved), Own::Missing, Err(Conflict::Revived)),
        ] {
            assert_eq!(stage(docker, own), expected, "{docker:?} {own:?}");
        }
    }

    #[test]
    fn a_volume_is_ours_only_when_all_its_services_have_been_copied() {
        assert!(is_ours([Stage::Copied, Stage::Moved]));
        assert!(!is_ours([Stage::Copied, Stage::Stopped]));
        assert!(!is_ours([Stage::InDocker, Stage::Copied]));
        assert!(!is_ours([]));
    }
}
