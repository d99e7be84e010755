//! Makes a cluster from a backup. This manager is a new node and the only member, as after
//! `swarm init --force-new-cluster`.

use std::{io, path::Path, sync::Arc, time::Duration};

use swarm_manager_core::control::{self, NewNode};
use swarm_manager_replica::new_raft_id;
use swarm_model::{
    autolock::SecretKey,
    error::{Code, ControlError},
    id::NodeId,
    store::Store,
    types::Role,
};
use swarm_proto::{
    client::{NodeCertificate, RestoreRequest},
    tls::Credentials,
};
use tokio::task::spawn_blocking;
use tokio_stream::StreamExt as _;
use tokio_util::io::{StreamReader, SyncIoBridge};

use crate::{
    backup::{Chunks, file},
    clock::{SystemRandom, now},
    daemon::{
        Manager,
        api::ca::issue,
        autolock, listen,
        membership::{force_new_cluster::await_election, refused},
    },
    raft::{
        node::RaftNode,
        storage::{
            StateDb, ThisMember,
            rebuild::{Contents, SoleMember, force_new_cluster},
        },
        types::{LogId, Vote},
    },
};

/// How long the next chunk may take. The agent can do nothing else with its membership meanwhile.
const CHUNK_TIMEOUT: Duration = Duration::from_mins(1);

impl Manager {
    /// Creates a cluster from a backup. If that fails, it leaves no traces.
    pub(crate) async fn restore(
        self: &Arc<Self>,
        request: RestoreRequest,
        chunks: Chunks,
    ) -> Result<NodeCertificate, ControlError> {
        let _alone = self.changing.lock().await;
        self.check_idle()?;
        let store = receive(chunks, request.key.clone()).await?;
        let restored = self.start_from(store, &request).await;
        if restored.is_err() {
            self.halt(true).await;
        }
        restored
    }

    async fn start_from(
        self: &Arc<Self>,
        store: Store,
        request: &RestoreRequest,
    ) -> Result<NodeCertificate, ControlError> {
        let listener = listen(request.listen_addr, request.advertise_addr.is_ipv6())?;
        let cluster = store
            .cluster()
            .ok_or_else(|| invalid("the backup holds no cluster"))?;
        let node = NodeId::random(&mut SystemRandom);
        let certificate = issue(cluster, &request.csr_pem, node.clone(), Role::Manager)?;
        let credentials: Credentials = certificate.clone().into_credentials(self.node_key()?);
        let identity = self.identity(&credentials).map_err(refused)?;
        let (dir, request) = (self.settings.state_dir.clone(), request.clone());
        let stored = spawn_blocking(move || store_state(&dir, store, node, &request)).await;
        let (db, this) = stored.map_err(refused)??;
        let raft = RaftNode::start(
            &self.settings.raft_runtime,
            &db,
            this,
            Arc::clone(&identity),
        )
        .await;
        let running = self.serve(raft.map_err(refused)?, identity, listener)?;
        await_election(&running).await?;
        autolock::followed(self, &running).await;
        tracing::info!(node = %certificate.node_id, "restored a cluster from a backup");
        Ok(certificate)
    }
}

/// Writes the state of a cluster whose only member is the new node.
fn store_state(
    dir: &Path,
    mut store: Store,
    node: NodeId,
    request: &RestoreRequest,
) -> Result<(StateDb, ThisMember), ControlError> {
    let sole_member = SoleMember {
        raft_id: new_raft_id(&mut SystemRandom),
        node_id: node.clone(),
        addr: request.advertise_addr,
        listen_addr: request.listen_addr,
    };
    let new = NewNode {
        id: node,
        role: Role::Manager,
        availability: request.availability,
        addr: Some(request.advertise_addr.ip()),
        manager: None,
    };
    store.apply(store.index() + 1, control::restore(&store, new, now())?)?;
    if let Some(file) = &request.store_file {
        let own = &sole_member.node_id;
        let recovery = control::recover(&store, own, file, now(), &mut SystemRandom)?;
        store.apply(store.index() + 1, recovery)?;
    }
    let index = store.index();
    StateDb::remove(dir).map_err(refused)?; // remains of an interrupted attempt
    let db = StateDb::open(dir).map_err(refused)?;
    let lock = store.cluster().map(|cluster| cluster.lock.clone());
    if let Some(lock) = lock.filter(|lock| lock.key.is_some()) {
        // With autolock, nothing may be sealed with the first key: it was on disk in clear text.
        let ring = db.sealer().held().1.renewed(&mut SystemRandom);
        db.sealer().replace(lock, ring).map_err(refused)?;
    }
    let contents = Contents {
        store,
        last: Some(LogId::new(
            Vote::new(0, sole_member.raft_id).leader_id,
            index,
        )),
        ..Contents::default()
    };
    let this = force_new_cluster(&db, contents, &sole_member, now()).map_err(refused)?;
    Ok((db, this))
}

/// Reads and authenticates a whole backup.
async fn receive(chunks: Chunks, key: SecretKey) -> Result<Store, ControlError> {
    let in_time = chunks.timeout(CHUNK_TIMEOUT);
    let buffers = in_time.map(|chunk| io::Result::Ok(io::Cursor::new(chunk??)));
    let input = SyncIoBridge::new(StreamReader::new(Box::pin(buffers)));

    let read = spawn_blocking(move || file::read(input, &key)).await;
    read.map_err(refused)?
        .map_err(|error| invalid(&error.to_string()))
}

fn invalid(text: &str) -> ControlError {
    ControlError::new(Code::InvalidArgument, text)
}
