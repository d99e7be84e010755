//! The production environment of the Raft replica: tokio, the host's clock and the encrypted disk.

use swarm_manager_replica::Platform;
use swarm_model::{id::Random, time::Timestamp};

use super::{storage::StateDb, types::TypeConfig};
use crate::clock::{SystemRandom, now};

/// The state machine with snapshots on disk.
pub(crate) type StateMachine = swarm_manager_replica::StateMachine<StateDb>;

/// The platform of the manager process: tokio, the host's clock and the kernel's random numbers.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Process;

impl Platform for Process {
    type Types = TypeConfig;
    type Machine = StateMachine;

    fn now(&self) -> Timestamp {
        now()
    }

    fn random(&self) -> impl Random {
        SystemRandom
    }
}
