//! The environment that a manager runs in.

use std::{net::SocketAddr, time::Duration};

use openraft::storage::RaftStateMachine;
use swarm_manager_core::{leader::RETENTION, orchestrator::REBALANCE_AFTER};
use swarm_model::{id::Random, store::Capacity, time::Timestamp};

use crate::types::{Snapshot, Types};

/// The runtime, the clock and the random numbers of one manager. Cheap to clone.
pub trait Platform: Clone + Send + Sync + 'static {
    /// openraft's types. Their runtime runs all tasks of this crate.
    type Types: Types;
    /// The state machine that entries are applied to: [`StateMachine`](crate::StateMachine), or a
    /// wrapper around it.
    type Machine: RaftStateMachine<Self::Types>;

    /// The current time by this host's clock.
    fn now(&self) -> Timestamp;

    /// A source of random bytes.
    fn random(&self) -> impl Random;

    /// Whether the kernel at this address accepts or refuses a TCP connection within a second.
    fn probe_host(&self, address: SocketAddr) -> impl Future<Output = bool> + Send;

    /// The size of the leader's transactions.
    fn capacity(&self) -> Capacity {
        Capacity::default()
    }

    /// How long the leader keeps an old version of a secret or config that nothing uses.
    fn retention(&self) -> Duration {
        RETENTION
    }

    /// How long a node must have been ready before tasks move to it automatically.
    fn settling_time(&self) -> Duration {
        REBALANCE_AFTER
    }
}

/// The openraft instance of a platform.
pub type Raft<P> = openraft::Raft<<P as Platform>::Types, <P as Platform>::Machine>;

/// A snapshot of a platform.
pub type SnapshotOf<P> =
    Snapshot<<<P as Platform>::Machine as RaftStateMachine<<P as Platform>::Types>>::SnapshotData>;
