//! `swarm init --force-new-cluster`: this manager becomes the only member of a cluster with the
//! state on its disk, unless the others still have a quorum. The node keeps its identity, and services,
//! networks, tasks and tokens are kept.

use std::{net::SocketAddr, path::Path, sync::Arc, time::Duration};

use swarm_manager_replica::new_raft_id;
use swarm_model::{
    autolock::SecretKey,
    error::{Code, ControlError},
};
use swarm_proto::client::{InitRequest, Initialized};
use tokio::time::{Instant, sleep};

use crate::{
    clock::{SystemRandom, now},
    daemon::{Addresses, DaemonError, Manager, Running, autolock, listen, membership::refused},
    raft::{
        node::Leadership,
        storage::{
            StateDb, StateError,
            rebuild::{Contents, RebuildError, SoleMember, force_new_cluster},
        },
    },
};

/// How long the stopped member may take to release the state and the port.
const RELEASE_DEADLINE: Duration = Duration::from_secs(10);
/// Interval between checks whether they are free.
const RELEASE_POLL: Duration = Duration::from_millis(20);
/// How long the only member may take to become the leader.
const ELECTION: Duration = Duration::from_secs(10);

impl Manager {
    /// Makes a cluster with one manager from the state on disk. If that fails, the manager
    /// continues as before.
    pub(crate) async fn force_new_cluster(
        self: &Arc<Self>,
        request: &InitRequest,
    ) -> Result<Initialized, ControlError> {
        if self.is_locked() {
            return Err(ControlError::new(
                Code::FailedPrecondition,
                autolock::LOCKED,
            ));
        }
        let (unlock, node_keys) = {
            let running = self.running()?;
            super::split::check_no_quorum(&running).await?;
            let sealer = running.raft.db().sealer();
            (sealer.held().0.key, sealer.node_keys())
        };
        let credentials = self.credentials(&node_keys).map_err(refused)?;
        let identity = self.identity(&credentials).map_err(refused)?;
        let sole_member = SoleMember {
            raft_id: new_raft_id(&mut SystemRandom),
            node_id: identity.this_node().node_id,
            addr: request.advertise_addr,
            listen_addr: request.listen_addr,
        };
        tracing::warn!(node = %sole_member.node_id, "making a cluster with one manager from the state on disk");
        self.halt(false).await;
        let rebuilt = self.rebuild(&sole_member, unlock.as_ref()).await;
        // The addresses of the command line are those from before this request.
        let addresses = if rebuilt.is_ok() {
            Addresses::Stored
        } else {
            Addresses::Given
        };
        if let Err(error) = self.resume(unlock.as_ref(), addresses).await {
            // The agent restarts the process. Without that, this manager would stay stopped.
            let why = rebuilt.err().map(|failure| format!("{failure}; "));
            let text = format!("{}{error}", why.unwrap_or_default());
            self.fail(text.clone());
            return Err(ControlError::new(Code::FailedPrecondition, text));
        }
        rebuilt?;
        await_election(&*self.running()?).await?;
        Ok(Initialized {
            node_id: sole_member.node_id,
            cert_chain_pem: credentials.cert_chain_pem,
            ca_pem: credentials.ca_pem,
        })
    }

    async fn rebuild(
        &self,
        sole_member: &SoleMember,
        unlock: Option<&SecretKey>,
    ) -> Result<(), ControlError> {
        let opened = alone(&self.settings.state_dir, unlock).await;
        let db = opened.map_err(refused)?;
        released(sole_member.listen_addr).await?;
        let sole_member = sole_member.clone();
        let work = move || -> Result<(), RebuildError> {
            let contents = Contents::read(&db)?;
            force_new_cluster(&db, contents, &sole_member, now()).map(drop)
        };
        match tokio::task::spawn_blocking(work).await {
            Ok(done) => done.map_err(refused),
            Err(error) => Err(refused(error)),
        }
    }
}

/// Waits until the only member of a new cluster is its leader.
pub(crate) async fn await_election(running: &Running) -> Result<(), ControlError> {
    if running.raft.await_leader(ELECTION).await == Leadership::Unknown {
        return Err(ControlError::new(
            Code::DeadlineExceeded,
            "the only member of the new cluster did not become the leader in time",
        ));
    }
    Ok(())
}

/// Opens the state once the rest of this process has closed it.
async fn alone(dir: &Path, unlock: Option<&SecretKey>) -> Result<StateDb, StateError> {
    let deadline = Instant::now() + RELEASE_DEADLINE;
    loop {
        match StateDb::unlock(dir, unlock) {
            Err(StateError::InUse { .. }) if Instant::now() < deadline => {
                sleep(RELEASE_POLL).await;
            }
            other => return other,
        }
    }
}

/// Waits until the port is free.
pub(super) async fn released(addr: SocketAddr) -> Result<(), DaemonError> {
    let deadline = Instant::now() + RELEASE_DEADLINE;
    loop {
        match listen(addr, false) {
            Err(DaemonError::Listen { source, .. })
                if source.kind() == std::io::ErrorKind::AddrInUse && Instant::now() < deadline =>
            {
                sleep(RELEASE_POLL).await;
            }
            other => return other.map(drop),
        }
    }
}
