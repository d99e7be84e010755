//! Everything that runs while this host is a node of a swarm: the worker, the session with the
//! managers and, on managers, the manager's process. It is started together and ended together.

mod connection;

use std::{collections::BTreeSet, sync::Arc, time::Duration};

use swarm_abi::hdr::WIREGUARD_LEN;
use swarm_agent_net::NetError;
use swarm_agent_net::netlink::addr::Underlay;
use swarm_agent_session::{DesiredRole, SessionStatus, announce_start};
use swarm_model::{
    id::NodeId,
    types::{NodeTls, Role},
};
use tokio::{
    sync::{mpsc, oneshot, watch},
    task::JoinHandle,
    time::{sleep, timeout},
};
use tokio_util::task::AbortOnDropHandle;
use tracing::{info, warn};

use self::connection::Connection;
use crate::{
    cluster::{
        address_change,
        agent_calls::CallHandler,
        certificates::{self, CertificateError, Certificates},
        context::Parts,
        manager_process::{ManagerCommand, Supervisor, SupervisorError},
        node_key::{IdentityError, NodeKey},
        wireguard::{self, Encryption},
    },
    host::interfaces::{self, UnderlayError},
    network::{NetworkError, datapath::DataPlane},
    state::{KnownManager, Machine, NodeState, StateDir, StateError},
    worker::{self, LeaderLink, VolumeRecords, Volumes, Worker, WorkerContext},
};

/// How long tasks may take to end when the node leaves. Those that take longer are killed.
const CLEAR_DEADLINE: Duration = Duration::from_secs(30);

const REPLY_TIME: Duration = Duration::from_secs(2);

/// Why a node could not be started.
#[derive(Debug, thiserror::Error)]
pub(crate) enum NodeError {
    /// The node's certificate and key.
    #[error(transparent)]
    Identity(#[from] IdentityError),
    /// The certificate.
    #[error(transparent)]
    Certificate(#[from] CertificateError),
    /// Interfaces and namespaces.
    #[error(transparent)]
    Netlink(#[from] NetError),
    /// The overlay.
    #[error(transparent)]
    Network(#[from] NetworkError),
    /// The address for packets between nodes.
    #[error(transparent)]
    Underlay(#[from] UnderlayError),
    /// The agent's own files.
    #[error(transparent)]
    State(#[from] StateError),
    /// The manager's process.
    #[error(transparent)]
    Supervisor(#[from] SupervisorError),
    /// Another machine has the node's identity.
    #[error("{reason}, so this one runs no tasks. To use this one instead, switch the other off and delete {}", file.display())]
    Duplicate {
        reason: String,
        file: std::path::PathBuf,
    },
}

impl NodeError {
    /// Whether a later start may succeed: the host gets its address, its clock is corrected, or an
    /// operator chooses this machine.
    pub(crate) fn may_pass(&self) -> bool {
        self.is_expired() || matches!(self, Self::Underlay(_) | Self::Duplicate { .. })
    }

    /// Whether the node's certificate has expired.
    pub(crate) fn is_expired(&self) -> bool {
        matches!(self, Self::Certificate(CertificateError::Expired { .. }))
    }
}

/// A running member.
#[derive(Debug)]
pub(crate) struct Node {
    /// Which node it is.
    pub(crate) state: NodeState,
    /// The role that is in effect. During a promotion or demotion the certificate already names the
    /// next one.
    pub(crate) role: Role,
    /// Its certificate, shared with all its connections; `None` while the swarm is locked.
    pub(crate) certificates: watch::Receiver<Option<Arc<Certificates>>>,
    /// The managers that the session tries.
    pub(crate) managers: watch::Sender<Vec<KnownManager>>,
    /// How its sessions go.
    pub(crate) sessions: watch::Receiver<SessionStatus>,
    /// The peers that it has a working WireGuard tunnel to.
    pub(crate) live_peers: watch::Receiver<BTreeSet<NodeId>>,
    /// Opens further connections to the leader.
    pub(crate) leader: LeaderLink,
    /// The records of the volumes that it has a part in.
    pub(crate) volumes: VolumeRecords,
    /// Ends the open session, so that the next one goes to the first of `managers`.
    redirected: watch::Sender<()>,
    supervisor: Option<Supervisor>,
    /// On managers: seals the private key on disk with the key that the manager names.
    sealing: Option<AbortOnDropHandle<()>>,
    plane: DataPlane,
    worker: mpsc::UnboundedSender<worker::Command>,
    session: JoinHandle<()>,
    stop: watch::Sender<bool>,
    /// Announces a reboot or power-off to the managers.
    shutting_down: watch::Sender<bool>,
    /// Asks for new keys of encrypted networks.
    renew: watch::Sender<()>,
}

impl Node {
    /// Starts everything. `manager` is the manager's process if it runs already, because it made or
    /// joined the swarm.
    pub(crate) async fn start(
        parts: &Parts,
        state: NodeState,
        manager: Option<Supervisor>,
        roles: mpsc::UnboundedSender<DesiredRole>,
    ) -> Result<Self, NodeError> {
        let role = certified_role(&parts.key)?;
        // Before the manager starts: without its address, this host may be a copy of the real one.
        let underlay = interfaces::underlay(&parts.netlink, state.announced()).await?;
        let machine = Machine::this(&parts.options.run_dir, underlay.address);
        let may_be_copy = parts.state.may_be_copy(&machine);
        let _until_started = (!may_be_copy).then(|| send_startup_heartbeats(parts, &state, role));
        let supervisor = supervise(parts, role, manager).await?;
        parts.network.join(&state, &underlay).await?;
        let description = parts.facts.description(NodeTls::default());
        let volumes = Volumes::new(
            state.node_id.clone(),
            description.hostname.clone(),
            parts.options.volume_disk(),
            parts.options.run_dir.clone(),
        );
        let host = Arc::new(WorkerContext {
            description,
            executor: Arc::clone(&parts.executor),
            network: Arc::clone(&parts.network),
            leader: LeaderLink::default(),
            resolv_conf: parts.options.resolv_conf.clone(),
            volumes,
            ingress: worker::IngressAddresses::new(
                state.node_id.clone(),
                parts.options.ingress_address_hook.clone(),
                parts.options.run_dir.clone(),
            ),
            starting_devices: swarm_agent_executor::KeyedLock::default(),
        });
        let mut encryption = encryption(parts, &state, underlay.mtu);
        encryption.resume().await;
        let volumes = host.volumes.records();
        let worker = Worker::start(parts.state.clone(), Arc::clone(&host), may_be_copy).await;
        parts.network.standby().dismiss_earlier().await;
        let mut node = Self::connect(
            parts,
            (state, machine, underlay),
            role,
            (worker, host),
            roles,
            encryption,
        );
        node.volumes = volumes;
        node.watch_address(parts);
        node.watch_port(parts);
        node.manage(parts, supervisor);
        Ok(node)
    }

    /// Opens the session and follows what changes.
    fn connect(
        parts: &Parts,
        (state, machine, underlay): (NodeState, Machine, Underlay),
        role: Role,
        (worker, host): (mpsc::UnboundedSender<worker::Command>, Arc<WorkerContext>),
        roles: mpsc::UnboundedSender<DesiredRole>,
        encryption: Encryption,
    ) -> Self {
        let managers = watch::Sender::new(state.managers.clone());
        let (stop, stopped) = watch::channel(false);
        let remember = persist_managers(parts.state.clone(), managers.subscribe());
        swarm_loops::spawn_until("known-managers", node_stopped(stop.subscribe()), remember);
        let (opened, certificates) = watch::channel(None);
        let (progress, sessions) = watch::channel(SessionStatus::default());
        let (shutting_down, redirected) = (watch::Sender::new(false), watch::Sender::new(()));
        let (plane, live_peers) = (encryption.plane.clone(), encryption.live_peers.subscribe());
        let (tunnel_keys, renew) = (encryption.public_keys.subscribe(), encryption.renew.clone());
        swarm_loops::spawn_until(
            "wireguard",
            node_stopped(stop.subscribe()),
            encryption.run(sessions.clone()),
        );
        let leader = host.leader.clone();
        let connection = Connection {
            machine,
            files: parts.state.clone(),
            leader: leader.clone(),
            key: Arc::clone(&parts.key),
            options: parts.options.clone(),
            opened,
            facts: parts.facts.clone(),
            warnings: plane.warnings(),
            ejections: plane.ejections(),
            findings: plane.findings().clone(),
            addresses: plane.addresses(),
            engine_labels: plane.engine_labels(),
            calls: CallHandler::new(parts, plane.clone(), host),
            tunnel_keys,
            vpn_subnet: (underlay.vpn_subnet().filter(|_| !state.behind_nat))
                .map_or_default(|subnet| subnet.to_string()),
            announcements: parts.network.announcements(),
            plugins: parts.plugins.available(),
            shutting_down: shutting_down.subscribe(),
            state: state.clone(),
            executor: Arc::clone(&parts.executor),
            managers: managers.clone(),
            worker: worker.clone(),
            roles,
            sessions: progress,
            redirected: redirected.subscribe(),
        };
        Self {
            state,
            role,
            certificates,
            managers,
            sessions,
            live_peers,
            leader,
            volumes: VolumeRecords::default(),
            redirected,
            supervisor: None,
            sealing: None,
            plane,
            worker,
            session: swarm_loops::spawn("connection", connection.run(stopped)),
            stop,
            shutting_down,
            renew,
        }
    }

    /// Has the agent start again when the host has another address, unless an operator has chosen
    /// one.
    fn watch_address(&self, parts: &Parts) {
        if parts.options.advertise_addr.is_some() {
            return;
        }
        let (netlink, key) = (parts.netlink.clone(), Arc::clone(&parts.key));
        let managers = self.managers.subscribe();
        let moved = address_change::moved(netlink, key, self.state.clone(), managers);
        let end = parts.moved.clone();
        let noticed = async move {
            moved.await;
            end.cancel();
        };
        swarm_loops::spawn("address-change", until(self.stop.subscribe(), noticed));
    }

    /// Has the agent start again when the cluster has another data path port.
    fn watch_port(&self, parts: &Parts) {
        let (mut sessions, own) = (self.sessions.clone(), self.state.data_path_port);
        let (state, end) = (parts.state.clone(), parts.moved.clone());
        let noticed = async move {
            let other = sessions.wait_for(|it| it.data_path_port.is_some_and(|port| port != own));
            let Ok(Some(port)) = other.await.map(|it| it.data_path_port) else {
                return;
            };
            info!(
                port,
                "the swarm has another data path port; the agent starts again"
            );
            // The manager may be this host's, and its client still waits for the reply.
            sleep(REPLY_TIME).await;
            match state.change_node(|node| node.data_path_port = port) {
                Ok(()) => end.cancel(),
                Err(error) => warn!(%error, "cannot save the new data path port"),
            }
        };
        swarm_loops::spawn("port-change", until(self.stop.subscribe(), noticed));
    }

    /// Keeps a started manager running, and the private key sealed as it says.
    pub(crate) fn manage(&mut self, parts: &Parts, supervisor: Option<Supervisor>) {
        let manager = || parts.options.local_manager();
        let follow = |_: &Supervisor| {
            swarm_loops::spawn("node-key", Arc::clone(&parts.key).follow(manager()))
        };
        self.sealing = supervisor.as_ref().map(follow).map(AbortOnDropHandle::new);
        self.supervisor = supervisor;
    }

    /// On managers: why the manager could not be started again.
    pub(crate) fn manager_error(&self) -> Option<watch::Receiver<String>> {
        Some(self.supervisor.as_ref()?.error.clone())
    }

    /// Ends the manager and removes its Raft state, because a node that is promoted again joins as
    /// a new member. The node counts as a worker only after that, so a demotion that fails half-way
    /// is tried again.
    pub(crate) async fn demote(&mut self, parts: &Parts) -> Result<(), StateError> {
        self.sealing = None;
        end_manager(parts, self.supervisor.take()).await?;
        self.role = Role::Worker;
        Ok(())
    }

    /// Ends the manager of one side of a split. Its state is set aside, because it has the changes
    /// that only this side has taken.
    pub(crate) async fn give_up_cluster(&mut self, parts: &Parts) -> Result<(), StateError> {
        if let Some(supervisor) = self.supervisor.take() {
            supervisor.stop().await;
        }
        super::cleanup::keep_manager_state(parts).await?;
        self.demote(parts).await
    }

    /// Has the session try these managers, also if it is open.
    pub(crate) fn redirect(&self, managers: Vec<KnownManager>) {
        self.managers.send_replace(managers);
        self.redirected.send_replace(());
    }

    /// Ends the session, the tasks and the manager. `cleanup` then removes the overlay state, and
    /// what did not end.
    pub(crate) async fn leave(self) {
        self.stop.send_replace(true);
        if let Err(error) = self.session.await {
            warn!(%error, "the session's task has panicked");
        }
        let (done, cleared) = oneshot::channel();
        if self.worker.send(worker::Command::Clear(done)).is_ok()
            && timeout(CLEAR_DEADLINE, cleared).await.is_err()
        {
            warn!("tasks did not end within {CLEAR_DEADLINE:?}");
        }
        if let Some(supervisor) = self.supervisor {
            supervisor.stop().await;
        }
    }

    /// Stops the tasks without losing a request, reports them, and ends the session.
    /// The node stays a member. Returns its manager, which is still running.
    pub(crate) async fn shut_down(self) -> Option<Supervisor> {
        self.shutting_down.send_replace(true);
        let (done, stopped) = oneshot::channel();
        let sent = self.worker.send(worker::Command::ShutDown(done));
        if sent.is_err() || stopped.await.is_err() {
            warn!("the worker has ended before its tasks");
        }
        self.stop.send_replace(true);
        if let Err(error) = self.session.await {
            warn!(%error, "the session's task has panicked");
        }
        self.supervisor
    }

    /// Has this node and all others change to new keys of encrypted networks.
    pub(crate) fn renew_keys(&self) {
        self.renew.send_replace(());
    }

    /// The node's data plane.
    pub(crate) fn plane(&self) -> DataPlane {
        self.plane.clone()
    }
}

/// What keeps tunnels to the other nodes for encrypted networks. `mtu` is that of the underlay.
fn encryption(parts: &Parts, state: &NodeState, mtu: u32) -> Encryption {
    let settings = wireguard::Settings {
        run_dir: parts.options.run_dir.clone(),
        suffix: parts.options.interface_suffix(),
        data_path_port: state.data_path_port,
        mtu: mtu.saturating_sub(WIREGUARD_LEN),
        period: parts.options.encryption_key_period(),
    };
    Encryption::new(
        settings,
        parts.state.clone(),
        parts.netlink.clone(),
        parts.network.plane().clone(),
    )
}

/// Keeps the managers from marking this node as down until the handle is dropped.
fn send_startup_heartbeats(parts: &Parts, state: &NodeState, role: Role) -> AbortOnDropHandle<()> {
    let (key, own_manager) = (Arc::clone(&parts.key), parts.options.local_manager());
    let managers = state.managers.iter().map(|manager| manager.addr).collect();
    AbortOnDropHandle::new(tokio::spawn(async move {
        tokio::select! {
            biased;
            Ok((identity, _ca_pem)) = key.unlocked() => announce_start(managers, identity).await,
            // With autolock, the manager on this host has what opens the node's key.
            () = Arc::clone(&key).follow(own_manager), if role == Role::Manager => {}
            else => {}
        }
    }))
}

/// The manager's process, if the role has one.
async fn supervise(
    parts: &Parts,
    role: Role,
    running: Option<Supervisor>,
) -> Result<Option<Supervisor>, NodeError> {
    match (role, running) {
        (Role::Manager, None) => {
            let command = ManagerCommand::new(&parts.options, &parts.state)?;
            Ok(Some(Supervisor::start(command).await?))
        }
        (Role::Manager, running) => Ok(running),
        (Role::Worker, _) => {
            // An earlier agent has begun a demotion, or an operator has put an old certificate back.
            super::cleanup::keep_manager_state(parts).await?;
            end_manager(parts, None).await?;
            // Releases before 0.3.0 let the group of `nobody` read the key, also on workers.
            if let Ok(command) = ManagerCommand::new(&parts.options, &parts.state) {
                command.share_certificates()?;
            }
            Ok(None)
        }
    }
}

/// The role in the node's certificate. Fails if a worker's has expired or its key cannot be
/// read, except on a manager whose key is sealed: that one waits to be unlocked.
fn certified_role(key: &NodeKey) -> Result<Role, NodeError> {
    key.check_files()?;
    let peer = key.peer()?;
    certificates::check(&peer)?;
    match key.identity() {
        Err(error) if error.is_locked() && peer.role == Role::Manager => {}
        read => drop(read?),
    }
    Ok(peer.role)
}

/// Ends the manager's process, also one that an earlier agent started, and removes its state.
async fn end_manager(parts: &Parts, supervisor: Option<Supervisor>) -> Result<(), StateError> {
    if let Some(supervisor) = supervisor {
        supervisor.stop().await;
    } else if let Ok(command) = ManagerCommand::new(&parts.options, &parts.state) {
        command.stop_running().await;
    }
    parts.state.forget_manager()
}

/// Resolves when the node stops, or is gone.
async fn node_stopped(mut stop: watch::Receiver<bool>) {
    drop(stop.wait_for(|stop| *stop).await);
}

/// Runs something to its end, unless the node stops first.
async fn until(stop: watch::Receiver<bool>, work: impl Future<Output = ()>) {
    tokio::select! {
        () = work => {}
        () = node_stopped(stop) => {}
    }
}

/// Saves the list of managers whenever a session brings another one.
async fn persist_managers(state: StateDir, mut managers: watch::Receiver<Vec<KnownManager>>) {
    while managers.changed().await.is_ok() {
        let known = managers.borrow_and_update().clone();
        let state = state.clone();
        let saved = tokio::task::spawn_blocking(move || state.save_managers(&known)).await;
        if let Ok(Err(error)) = saved {
            warn!(%error, "cannot save the list of managers");
        }
    }
}

#[cfg(test)]
impl Node {
    /// A node without data plane, worker and session.
    pub(crate) fn bare(
        state: NodeState,
        role: Role,
        certificates: Option<Arc<Certificates>>,
    ) -> Self {
        let managers = watch::Sender::new(state.managers.clone());
        let (_, certificates) = watch::channel(certificates);
        let (_, sessions) = watch::channel(SessionStatus::default());
        let (worker, _) = mpsc::unbounded_channel();
        Self {
            state,
            role,
            certificates,
            managers,
            sessions,
            live_peers: watch::Sender::default().subscribe(),
            leader: LeaderLink::default(),
            volumes: VolumeRecords::default(),
            redirected: watch::Sender::new(()),
            supervisor: None,
            sealing: None,
            plane: DataPlane::scripted([]),
            worker,
            session: tokio::spawn(async {}),
            stop: watch::Sender::default(),
            shutting_down: watch::Sender::default(),
            renew: watch::Sender::new(()),
        }
    }
}
