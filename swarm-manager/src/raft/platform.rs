//! The production environment of the Raft replica: tokio, the host's clock and the encrypted disk.

use std::{io::ErrorKind, net::SocketAddr, time::Duration};

use swarm_manager_replica::Platform;
use swarm_model::{id::Random, time::Timestamp};
use tokio::{net::TcpStream, time::timeout};

use super::{storage::StateDb, types::TypeConfig};
use crate::clock::{SystemRandom, now};

/// The time for a host's reply. The kernel would repeat the SYN only after that, and so does the leader.
const PROBE_TIMEOUT: Duration = Duration::from_secs(1);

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

    async fn probe_host(&self, address: SocketAddr) -> bool {
        match timeout(PROBE_TIMEOUT, TcpStream::connect(address)).await {
            Ok(Ok(_accepted)) => true,
            Ok(Err(error)) => error.kind() == ErrorKind::ConnectionRefused,
            Err(_silent) => false,
        }
    }
}
