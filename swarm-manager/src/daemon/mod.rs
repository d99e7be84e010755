//! The manager daemon. [`Manager`] holds its state, and starts and stops Raft. `api` has the gRPC
//! services, `process` the sockets and the shutdown, `membership` init, join, leave and restore,
//! and `autolock` the rotation of the disk's keys.

mod api;
mod autolock;
mod certificates;
mod failure;
mod membership;
mod process;

use std::{
    collections::BTreeSet,
    io,
    net::SocketAddr,
    path::PathBuf,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
};

use arc_swap::ArcSwapOption;
use futures::{Stream, StreamExt as _};
use openraft::{Instant as _, async_runtime::watch::WatchReceiver as _};
use parking_lot::Mutex;
use swarm_manager_replica::{
    compaction,
    drive::{self, DriveHandle},
    timing::UNREACHABLE_AFTER,
};
use swarm_model::{
    autolock::SecretKey,
    error::{Code, ControlError, Reason},
    id::NodeId,
    store::Store,
    types::{Node, Reachability},
};
use swarm_proto::{
    Wire as _,
    client::{ManagerState, Phase},
    tls::{CredentialsError, Identity, TlsError},
    wire,
};
use tokio::{net::TcpListener, runtime::Handle};
use tokio_util::{sync::CancellationToken, task::TaskTracker};
use tonic::Status;

use self::failure::{RECOVERY, with_recovery};
pub(crate) use self::{
    failure::FailureFile,
    process::{listen, run},
};
use crate::{
    daemon::{
        api::{
            agent_calls::Relay,
            dispatcher::{Duplicates, Rounds},
            listener::{Remote, accept_remote},
            logs::Broker,
            network_plugins,
        },
        autolock::NodeKeyChannel,
    },
    raft::{
        node::{Leadership, RaftNode, StartError},
        storage::{
            StateDb, StateError, ThisMember, database_file, key,
            seal::{KEY_FILE, KeyError},
        },
    },
};

/// What the process gives a manager: mostly paths and addresses from the command line.
#[derive(Clone, Debug)]
pub(crate) struct Settings {
    /// Directory of the Raft state.
    pub(crate) state_dir: PathBuf,
    /// Directory with `node.key`, `node.crt` and `ca.crt`.
    pub(crate) certificates: PathBuf,
    /// Replaces the stored address that `init` or `join` gave.
    pub(crate) listen_addr: Option<SocketAddr>,
    /// Replaces the stored address at which other managers reach this one.
    pub(crate) advertise_addr: Option<SocketAddr>,
    /// Takes the reason why the process ends.
    pub(crate) failure_file: FailureFile,
    /// See [`crate::raft::node::runtime`].
    pub(crate) raft_runtime: Handle,
}

impl Settings {
    /// The stored member with these addresses. A manager that listens only on its advertised
    /// address listens on the new one, because the host no longer has the old one.
    fn readdress(&self, mut this: ThisMember) -> ThisMember {
        if let Some(addr) = self.advertise_addr {
            let old = this.member.addr.parse::<SocketAddr>();
            if old.is_ok_and(|old| old.ip() == this.listen_addr.ip()) {
                this.listen_addr.set_ip(addr.ip());
            }
            this.member.addr = addr.to_string();
        }
        this.listen_addr = self.listen_addr.unwrap_or(this.listen_addr);
        this
    }
}

/// Which addresses a manager starts with.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Addresses {
    /// Those on disk.
    Stored,
    /// Those of [`Settings`], as far as it has any.
    Given,
}

/// Why the manager cannot start or continue.
#[derive(Debug, thiserror::Error)]
pub(crate) enum DaemonError {
    /// The state on disk cannot be used.
    #[error(transparent)]
    State(#[from] StateError),
    /// The certificate files cannot be read.
    #[error(transparent)]
    Credentials(#[from] CredentialsError),
    /// There is a state, but one of the certificate files is missing or incomplete.
    #[error("{} {problem}", path.display())]
    NoCredentials {
        path: PathBuf,
        problem: &'static str,
    },
    /// A file that the start needs is missing or damaged.
    #[error("{0}. {RECOVERY}")]
    Lost(Box<Self>),
    /// The certificate cannot be used.
    #[error("{}: {source}", dir.display())]
    Tls { dir: PathBuf, source: TlsError },
    /// Raft did not start.
    #[error(transparent)]
    Start(#[from] StartError),
    /// The unix socket cannot be opened.
    #[error("unix socket {}: {source}", path.display())]
    Socket { path: PathBuf, source: io::Error },
    /// The TCP port is in use or not permitted (Docker's text).
    #[error(
        "manager stopped: failed to listen on remote API address: listen tcp {addr}: bind: {}",
        go_style(source)
    )]
    Listen { addr: SocketAddr, source: io::Error },
    /// Raft stopped because of an error: the disk is full or read-only, or its data is damaged.
    #[error("state directory {}: {reason}. All confirmed changes are on disk; the manager continues from them once the cause is removed", dir.display())]
    Consensus { dir: PathBuf, reason: String },
    /// A server stopped because of an error.
    #[error("serving: {0}")]
    Serve(#[from] tonic::transport::Error),
}

impl From<DaemonError> for ControlError {
    fn from(error: DaemonError) -> Self {
        let refusal = Self::new(Code::FailedPrecondition, error.to_string());
        match error {
            DaemonError::Listen { .. } => refusal.because(Reason::CannotListen),
            DaemonError::State(_)
            | DaemonError::Credentials(_)
            | DaemonError::NoCredentials { .. }
            | DaemonError::Lost(_)
            | DaemonError::Tls { .. }
            | DaemonError::Start(_)
            | DaemonError::Socket { .. }
            | DaemonError::Consensus { .. }
            | DaemonError::Serve(_) => refusal,
        }
    }
}

/// An error of the operating system in Go's form: in lower case and without its number.
fn go_style(error: &io::Error) -> String {
    let text = error.to_string();
    let words = text.split(" (os error").next().unwrap_or_default();
    words.to_lowercase()
}

/// A manager that is a member of a cluster.
#[derive(Debug)]
pub(crate) struct Running {
    pub(crate) raft: RaftNode,
    pub(crate) drive: DriveHandle,
    pub(crate) identity: Arc<Identity>,
    pub(crate) logs: Broker,
    pub(crate) agents: Relay,
    pub(crate) rounds: Arc<Rounds>,
    pub(crate) duplicates: Duplicates,
    network_plugins: network_plugins::Workers,
    pub(crate) stop: CancellationToken,
}

impl Running {
    /// The identifier of this manager's node.
    pub(crate) fn node_id(&self) -> NodeId {
        self.identity.this_node().node_id
    }

    /// A node with its manager's current leadership and reachability, as this manager sees them.
    pub(crate) fn with_live_status(&self, mut node: Node) -> Node {
        let metrics = self.raft.raft().metrics().borrow_watched().clone();
        let Some(manager) = &mut node.manager else {
            return node;
        };
        manager.leader = metrics.current_leader == Some(manager.raft_id);
        let last_reply = metrics
            .heartbeat
            .as_ref()
            .and_then(|all| all.get(&manager.raft_id));
        let responds = last_reply.is_some_and(|last| {
            last.as_ref()
                .is_some_and(|moment| moment.elapsed() < UNREACHABLE_AFTER + self.raft.slack())
        });
        manager.reachability = if manager.leader || responds {
            Reachability::Reachable
        } else {
            Reachability::Unreachable
        };
        node
    }

    /// The managers that do not reply to the leader. Works only on the leader.
    pub(crate) fn unreachable_managers(&self, store: &Store) -> BTreeSet<NodeId> {
        let managers = store.members();
        let live = managers.map(|node| self.with_live_status(node.clone()));
        live.filter(|node| {
            let manager = node.manager.as_ref();
            manager.is_some_and(|manager| manager.reachability == Reachability::Unreachable)
        })
        .map(|node| node.id)
        .collect()
    }
}

/// The manager, whether or not it is a member of a swarm.
#[derive(Debug)]
pub(crate) struct Manager {
    pub(crate) settings: Settings,
    running: ArcSwapOption<Running>,
    /// Held during an init, join, leave or unlock, so that only one happens at a time.
    pub(crate) changing: tokio::sync::Mutex<()>,
    /// Whether the state on disk is locked and waits for the unlock key.
    locked: AtomicBool,
    /// Passes the key that encrypts the node's private key to the agent, and the agent's
    /// confirmations back.
    pub(crate) node_keys: NodeKeyChannel,
    error: Mutex<Option<String>>,
    /// Why the process has to stop, if it does.
    failure: tokio::sync::watch::Sender<Option<String>>,
    /// The servers on the TCP port. The process waits for their open calls when it stops.
    servers: TaskTracker,
    stop: CancellationToken,
}

impl Manager {
    pub(crate) fn new(settings: Settings, stop: CancellationToken) -> Arc<Self> {
        Arc::new(Self {
            settings,
            running: ArcSwapOption::empty(),
            changing: tokio::sync::Mutex::new(()),
            locked: AtomicBool::new(false),
            node_keys: NodeKeyChannel::default(),
            error: Mutex::new(None),
            failure: tokio::sync::watch::Sender::new(None),
            servers: TaskTracker::new(),
            stop,
        })
    }

    /// Whether the state on disk is locked and waits for the unlock key.
    pub(crate) fn is_locked(&self) -> bool {
        self.locked.load(Ordering::Acquire)
    }

    /// The running member. An error if this manager is not in a swarm, is locked or has stopped.
    pub(crate) fn running(&self) -> Result<Arc<Running>, ControlError> {
        self.running.load_full().ok_or_else(|| {
            // Another manager that forwarded the call can send it to the new leader.
            if self.stop.is_cancelled() {
                return ControlError::no_leader();
            }
            if self.is_locked() {
                return ControlError::new(Code::Unavailable, autolock::LOCKED);
            }
            ControlError::new(
                Code::FailedPrecondition,
                "this manager is not part of a swarm",
            )
        })
    }

    /// The response to `Local.Status`.
    pub(crate) fn state(&self) -> ManagerState {
        let error = self.error.lock();
        let Some(running) = self.running.load_full() else {
            return ManagerState {
                phase: if self.is_locked() {
                    Phase::Locked
                } else {
                    Phase::Idle
                },
                error: error.clone(),
                ..ManagerState::default()
            };
        };
        let this = running.raft.this();
        let leadership = running.raft.leadership();
        let (log, syncs) = (running.raft.progress(), running.raft.db().syncs.times());
        ManagerState {
            phase: Phase::Running,
            raft_id: this.raft_id,
            node_id: Some(running.node_id()),
            leader: matches!(leadership, Leadership::Here { .. }),
            leader_addr: match leadership {
                Leadership::Here { .. } => this.member.addr.parse().ok(),
                Leadership::Elsewhere(member) => member.addr.parse().ok(),
                Leadership::Unknown => None,
            },
            error: error.clone(),
            raft_term: log.term,
            last_index: log.last,
            applied_index: log.applied,
            snapshot_index: log.snapshot,
            syncs: syncs.count,
            sync_time: syncs.total,
        }
    }

    /// The keys that encrypt the node's private key: the current ones, and new ones after each
    /// change, until this process stops.
    pub(crate) fn watch_node_keys(
        &self,
    ) -> impl Stream<Item = Result<wire::NodeKeys, Status>> + use<> {
        self.node_keys
            .watch()
            .map(|keys| Ok(keys.to_wire()))
            .take_until(self.stop.clone().cancelled_owned())
    }

    /// Records an error for `Local.Status`.
    fn note(&self, what: Option<String>) {
        *self.error.lock() = what;
    }

    /// Starts with the state on disk, if there is one and it is not locked.
    async fn resume_unless_locked(self: &Arc<Self>) -> Result<(), DaemonError> {
        match self.resume(None, Addresses::Given).await {
            Err(DaemonError::State(StateError::Key(KeyError::Locked { .. }))) => {
                self.locked.store(true, Ordering::Release);
                tracing::info!("the state on disk is locked, waiting for the unlock key");
            }
            resumed => resumed.map_err(with_recovery)?,
        }
        let dir = &self.settings.state_dir;
        if !StateDb::exists(dir)? && dir.join(KEY_FILE).exists() {
            // The process stays, because its agent has it join again if there are other managers.
            let text = self.missing_state();
            tracing::warn!("{text}");
            self.note(Some(text));
        }
        self.settings.failure_file.clear();
        Ok(())
    }

    /// What to report if the node is a manager, but this process has found no state.
    pub(crate) fn missing_state(&self) -> String {
        let file = database_file(&self.settings.state_dir);
        format!(
            "{} is missing: this manager has no state, and joins again if other managers are \
             alive. If none is, copy its directory to a safe place, \
             run `swarm-manager swarm leave --force`, then `swarm-manager \
             restore` with a backup",
            file.display()
        )
    }

    /// Unlocks the state on disk with the operator's key and starts with it. If that fails, nothing
    /// changes.
    pub(crate) async fn unlock(self: &Arc<Self>, key: &SecretKey) -> Result<(), ControlError> {
        let _alone = self.changing.lock().await;
        if !self.is_locked() {
            return Err(ControlError::new(
                Code::FailedPrecondition,
                autolock::NOT_LOCKED,
            ));
        }
        match self.resume(Some(key), Addresses::Given).await {
            Ok(()) => {
                self.locked.store(false, Ordering::Release);
                tracing::info!("unlocked");
                Ok(())
            }
            Err(DaemonError::State(StateError::Key(error @ KeyError::WrongKey))) => {
                Err(ControlError::new(Code::Unauthenticated, error.to_string()))
            }
            Err(error) => Err(ControlError::new(
                Code::Unknown,
                format!(
                    "swarm component could not be started: {}",
                    with_recovery(error)
                ),
            )),
        }
    }

    /// Whether this manager is part of a swarm.
    pub(crate) fn is_member(&self) -> bool {
        self.running.load().is_some() || self.is_locked()
    }

    /// Makes the process stop for this reason.
    pub(crate) fn fail(&self, reason: String) {
        self.note(Some(reason.clone()));
        self.failure.send_replace(Some(reason));
    }

    /// Returns when Raft has stopped because of an error.
    async fn failed(&self) -> DaemonError {
        let mut failure = self.failure.subscribe();
        let reason = match failure.wait_for(Option::is_some).await {
            Ok(reason) => reason.clone().unwrap_or_default(),
            Err(_closed) => std::future::pending().await,
        };
        DaemonError::Consensus {
            dir: self.settings.state_dir.clone(),
            reason,
        }
    }

    /// Starts with the state on disk, if there is one.
    pub(crate) async fn resume(
        self: &Arc<Self>,
        key: Option<&SecretKey>,
        addresses: Addresses,
    ) -> Result<(), DaemonError> {
        if !StateDb::exists(&self.settings.state_dir)? {
            return Ok(());
        }
        let db = StateDb::unlock(&self.settings.state_dir, key)?;
        let stored: Option<ThisMember> = db.meta(key::MEMBER).map_err(|error| db.damaged(error))?;
        let Some(stored) = stored else {
            return Ok(()); // an init or join was interrupted before it took effect
        };
        let this = match addresses {
            Addresses::Stored => stored.clone(),
            Addresses::Given => self.settings.readdress(stored.clone()),
        };
        let listener = listen(this.listen_addr, this.member.addr.starts_with('['))?;
        let credentials = self.credentials(&db.sealer().node_keys())?;
        let identity = self.identity(&credentials)?;
        if self.settings.advertise_addr.is_some() && this != stored {
            db.put_meta(key::MEMBER, &this)
                .map_err(|error| db.damaged(error))?;
        }
        let raft = RaftNode::start(
            &self.settings.raft_runtime,
            &db,
            this,
            Arc::clone(&identity),
        )
        .await?;
        let running = self.serve(raft, identity, listener)?;
        let announce = Self::announce_address(Arc::clone(&running));
        swarm_loops::spawn(
            "announce-address",
            running.stop.clone().run_until_cancelled_owned(announce),
        );
        tracing::info!("started with the state on disk");
        Ok(())
    }

    /// Serves the TCP port for a started Raft instance. From then on this manager is a member.
    pub(crate) fn serve(
        self: &Arc<Self>,
        raft: RaftNode,
        identity: Arc<Identity>,
        listener: TcpListener,
    ) -> Result<Arc<Running>, DaemonError> {
        let stop = self.stop.child_token();
        let incoming = accept_remote(listener, &identity, stop.clone()).map_err(|source| {
            DaemonError::Tls {
                dir: self.settings.certificates.clone(),
                source,
            }
        })?;
        let (drive, leading) = drive::new((*raft).clone());
        swarm_loops::spawn_until("leader", stop.clone().cancelled_owned(), leading.run());
        let rounds = Arc::new(Rounds::new(raft.store().clone()));
        let dispatch = Arc::clone(&rounds).run(drive.awaited());
        swarm_loops::spawn_until("dispatcher", stop.clone().cancelled_owned(), dispatch);
        let running = Arc::new(Running {
            drive,
            raft,
            identity,
            logs: Broker::default(),
            agents: Relay::default(),
            rounds,
            duplicates: Duplicates::default(),
            network_plugins: network_plugins::Workers::default(),
            stop: stop.clone(),
        });
        self.running.store(Some(Arc::clone(&running)));
        self.note(None);
        let manager = Arc::clone(self);
        let server = async move {
            let Remote { nodes, anonymous } = incoming;
            let serve = |incoming, calls| {
                process::serve(Arc::clone(&manager), incoming, calls, stop.clone())
            };
            let nodes = serve(nodes, process::NODE_CALLS);
            let anonymous = serve(anonymous, process::ANONYMOUS_CALLS);
            if let Err(error) = tokio::try_join!(nodes, anonymous) {
                tracing::error!(%error, "the server on the TCP port has stopped");
                manager.note(Some(error.to_string()));
            }
        };
        self.servers
            .spawn(swarm_loops::supervised("tcp-server", server));
        self.spawn_upkeep(&running);
        Ok(running)
    }

    /// Starts the tasks that compact the log, rotate the disk's keys and notice a failure of Raft.
    fn spawn_upkeep(self: &Arc<Self>, running: &Arc<Running>) {
        let stopped = || running.stop.clone().cancelled_owned();
        let compaction = compaction::run((*running.raft).clone());
        swarm_loops::spawn_until("compaction", stopped(), compaction);
        let keep = autolock::keep(Arc::clone(self), Arc::clone(running));
        swarm_loops::spawn_until("autolock", stopped(), keep);
        let plugins = network_plugins::run(Arc::clone(running));
        swarm_loops::spawn_until("network-plugins", stopped(), plugins);
        let trials = api::agent_calls::trials::run(Arc::clone(running));
        swarm_loops::spawn_until("trials", stopped(), trials);
        let backups = api::agent_calls::backups::run(Arc::clone(running));
        swarm_loops::spawn_until("backups", stopped(), backups);
        let (manager, raft) = (Arc::clone(self), running.raft.clone());
        let watch = async move {
            manager.fail(raft.until_failed().await);
        };
        swarm_loops::spawn_until("raft-failure", stopped(), watch);
    }

    /// Stops being a member. The state on disk is deleted only if `forget` is set.
    pub(crate) async fn halt(&self, forget: bool) {
        if let Some(running) = self.running.swap(None) {
            running.stop.cancel();
            running.raft.stop().await;
        }
        self.node_keys.close();
        if !forget {
            return;
        }
        match StateDb::remove(&self.settings.state_dir) {
            Ok(()) => self.locked.store(false, Ordering::Release),
            Err(error) => {
                tracing::error!(%error, "cannot delete the state of the swarm that was left; it stays on disk");
                self.note(Some(error.to_string()));
            }
        }
    }
}
