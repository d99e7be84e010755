//! Makes this host a node of a swarm, and ends that: [`init`], [`join`], [`rejoin`], [`restore`],
//! `swarm leave`, [`role_change`] and [`shutdown`]. One change is in progress at a time, and a
//! change that fails leaves nothing behind.

mod duplicate;
pub(crate) mod init;
pub(crate) mod join;
pub(crate) mod phase;
pub(crate) mod rejoin;
pub(crate) mod restore;
pub(crate) mod role_change;
pub(crate) mod shutdown;
#[cfg(test)]
mod tests;

use std::{fmt, sync::Arc, time::Duration};

use swarm_agent_engine_api::{HostError, HostInit, current_author};
use swarm_agent_session::{DesiredRole, SessionStatus};
use swarm_api::{
    HttpError,
    system::facts::{Membership, MembershipState},
};
use swarm_model::{autolock::SecretKey, error::ControlError, id::NodeId, types::Role};
use swarm_proto::{
    client::{ControlClient, LocalClient, LogsClient},
    tls::Credentials,
};
use tokio::{
    sync::{mpsc, watch},
    time::{Instant, sleep, timeout},
};
use tokio_util::sync::CancellationToken;
use tracing::{info, warn};

use crate::{
    cluster::{
        address_change::{NetlinkEvents, successor},
        cleanup,
        context::Parts,
        manager_process::{ManagerCommand, Supervisor, failure},
        membership::phase::{Phase, SharedPhase},
        node::{Node, NodeError},
    },
    host::interfaces,
    network::datapath::DataPlane,
    state::{NodeState, make_dir},
    worker,
};

/// How long a new manager may take to open its socket.
const MANAGER_START_DEADLINE: Duration = Duration::from_secs(15);
/// Time between two polls of a manager that is starting.
const MANAGER_POLL: Duration = Duration::from_millis(20);
/// How long `swarm init` and `join` wait until the swarm can use the node (Docker's for a join).
/// The node goes on trying after that.
pub(crate) const READY_DEADLINE: Duration = Duration::from_secs(20);
/// How long `swarm unlock` waits for the node's session. There is none while a majority of the
/// managers is still locked.
const UNLOCKED_DEADLINE: Duration = Duration::from_secs(5);

/// This host as a possible member of a swarm.
pub(crate) struct Member {
    parts: Parts,
    pub(crate) phase: SharedPhase,
    /// Cancelled when the host goes down.
    pub(crate) shutting_down: CancellationToken,
    roles: mpsc::UnboundedSender<DesiredRole>,
    /// The manager of a join or promotion that has not ended.
    joining: parking_lot::Mutex<Option<Supervisor>>,
}

impl fmt::Debug for Member {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Member").finish_non_exhaustive()
    }
}

impl Member {
    /// Continues as what this host was under an earlier agent.
    pub(crate) async fn resume(parts: Parts) -> Arc<Self> {
        let (roles, desired) = mpsc::unbounded_channel();
        let mut may_pass = false;
        let phase = match parts.state.node() {
            Ok(None) => Phase::Inactive,
            Ok(Some(state)) => match resumed(&parts, state, roles.clone()).await {
                Ok(node) => Phase::Active(Box::new(node)),
                Err(error) => {
                    may_pass = error.may_pass();
                    Phase::failed(&error)
                }
            },
            Err(error) => Phase::failed(&error.into()),
        };
        // Without a worker the tasks keep running, and so keep their addresses.
        if let Phase::Error { .. } = phase
            && let Ok(tasks) = parts.state.local_tasks()
        {
            worker::restore_leases(&tasks, &parts.network);
        }
        let member = Arc::new(Self {
            parts,
            phase: SharedPhase::new(phase),
            shutting_down: CancellationToken::new(),
            joining: parking_lot::Mutex::default(),
            roles,
        });
        swarm_loops::spawn("roles", Arc::clone(&member).follow_roles(desired));
        if may_pass {
            swarm_loops::spawn("node-start", Arc::clone(&member).keep_starting());
        }
        member
    }

    /// Starts the node as soon as its error has passed, see [`NodeError::may_pass`].
    async fn keep_starting(self: Arc<Self>) {
        let mut events = NetlinkEvents::default();
        loop {
            let mut phase = self.phase.lock().await;
            if self.shutting_down.is_cancelled() {
                return;
            }
            let (Phase::Error { text, .. }, Ok(Some(state))) = (&*phase, self.parts.state.node())
            else {
                return;
            };
            match resumed(&self.parts, state.clone(), self.roles.clone()).await {
                Ok(node) => *phase = Phase::Active(Box::new(node)),
                Err(error) if error.to_string() == *text => {} // logged already
                Err(error) => *phase = Phase::failed(&error),
            }
            drop(phase);
            duplicate::report(&self.parts, &state).await;
            events.wait().await;
        }
    }

    /// What the agent was started with.
    pub(crate) fn parts(&self) -> &Parts {
        &self.parts
    }

    /// This host's membership. Never waits for a change that is in progress.
    pub(crate) fn membership(&self) -> Membership {
        let mut membership = self.phase.membership();
        membership.has_manager_state =
            membership.state == MembershipState::Error && self.parts.state.has_manager_state();
        membership
    }

    /// The control service of this host's manager. Changes name the caller of the present request.
    pub(crate) fn control(&self) -> ControlClient {
        let client = ControlClient::new(self.parts.options.manager_channel());
        client.on_behalf_of(current_author().as_deref())
    }

    /// The log service of this host's manager.
    pub(crate) fn logs(&self) -> LogsClient {
        LogsClient::new(self.parts.options.manager_channel())
    }

    /// The service of this host's manager that only its agent may call.
    pub(crate) fn local(&self) -> LocalClient {
        self.parts.options.local_manager()
    }

    /// The data plane of this node.
    pub(crate) async fn plane(&self) -> Result<DataPlane, HostError> {
        match &*self.phase.lock().await {
            Phase::Active(node) => Ok(node.plane()),
            Phase::Inactive | Phase::Pending(_) | Phase::Error { .. } => Err(HostError::NotMember),
        }
    }

    /// Has all nodes change to new keys of encrypted networks.
    pub(crate) async fn renew_keys(&self) -> Result<String, HostError> {
        match &*self.phase.lock().await {
            Phase::Active(node) => {
                node.renew_keys();
                Ok(String::from("all nodes change to new keys\n"))
            }
            Phase::Inactive | Phase::Pending(_) | Phase::Error { .. } => Err(HostError::NotMember),
        }
    }

    /// Makes a swarm of this host alone. Returns when the swarm is usable: the node is listed as
    /// ready, so a service can be created and gets its tasks.
    pub(crate) async fn init(&self, request: HostInit) -> Result<NodeId, HostError> {
        self.create_swarm(&request).await?.ready().await
    }

    async fn create_swarm(&self, request: &HostInit) -> Result<Created, HostError> {
        let mut phase = self.phase.lock().await;
        if request.force_new_cluster && !matches!(*phase, Phase::Inactive) {
            return self.force_new_cluster(&mut phase, request).await;
        }
        if !matches!(*phase, Phase::Inactive) {
            return Err(HostError::AlreadyMember);
        }
        self.check_nothing_to_rebuild(request)?;
        self.keep_manager_state().await?;
        match self.initialize(request).await {
            Ok(node) => {
                let made = Created::first(&node);
                *phase = Phase::Active(Box::new(node));
                Ok(made)
            }
            Err(error) => {
                self.clear().await;
                Err(error)
            }
        }
    }

    /// Gives this host's locked manager the key, and waits a while for the node's session.
    pub(crate) async fn unlock(&self, key: &SecretKey) -> Result<(), ControlError> {
        self.local().unlock(key).await?;
        let Some(mut sessions) = self.phase.sessions() else {
            return Ok(());
        };
        let opened = sessions.wait_for(|sessions| sessions.open);
        if timeout(UNLOCKED_DEADLINE, opened).await.is_err() {
            warn!("the manager is unlocked, but this node has no session yet");
        }
        Ok(())
    }

    /// Leaves the swarm. The Engine API has checked whether a manager may. A step that fails does
    /// not keep the others from being done.
    pub(crate) async fn leave(&self) -> Result<(), HostError> {
        let mut phase = self.phase.lock().await;
        if let Phase::Pending(attempt) = &*phase {
            let attempt = attempt.clone();
            drop(phase);
            attempt.end().await;
            phase = self.phase.lock().await;
            if matches!(*phase, Phase::Inactive) {
                return Ok(()); // the join was given up; otherwise it had succeeded just before
            }
        }
        if !matches!(*phase, Phase::Inactive) {
            let kept = cleanup::keep_volumes(&*self.parts.executor, None).await;
            kept.map_err(|error| failed("keeping the anonymous volumes of tasks", &error))?;
        }
        match std::mem::replace(&mut *phase, Phase::Inactive) {
            Phase::Inactive => return Err(HostError::NotMember),
            Phase::Active(node) => {
                if node.role == Role::Manager
                    && let Err(error) = self.local().leave(true).await
                {
                    warn!(%error, "cannot leave the Raft cluster; the other managers still count this one");
                }
                node.leave().await;
            }
            Phase::Pending(_) | Phase::Error { .. } => {}
        }
        let problems = self.clear().await;
        if problems.is_empty() {
            return Ok(());
        }
        let error = failed_text("leaving the swarm", &problems.join("; "));
        if !matches!(self.parts.state.node(), Ok(None)) {
            // The next agent would find the node's state and continue as a member, so this one says
            // that it still is.
            *phase = Phase::Error {
                text: error.to_string(),
                expired: false,
            };
        }
        Err(error)
    }

    /// Saves which node this host is, and starts it.
    pub(crate) async fn activate(
        &self,
        state: NodeState,
        manager: Option<Supervisor>,
    ) -> Result<Node, HostError> {
        self.parts
            .state
            .save_node(&state)
            .map_err(|error| failed("saving the node's state", &error))?;
        let id = state.node_id.clone();
        let node = Node::start(&self.parts, state, manager, self.roles.clone())
            .await
            .map_err(|error| failed("starting the node", &error))?;
        info!(node = %id, "member of the swarm");
        Ok(node)
    }

    /// Starts the manager's process; it may not respond yet.
    pub(crate) async fn start_manager(&self) -> Result<Supervisor, HostError> {
        let started = async {
            let command = ManagerCommand::new(&self.parts.options, &self.parts.state)?;
            Supervisor::start(command).await
        };
        let started = started.await;
        started.map_err(|error| failed("starting the manager", &error))
    }

    /// Waits until the manager responds on its socket.
    pub(crate) async fn await_manager(&self) -> Result<(), HostError> {
        let deadline = Instant::now() + MANAGER_START_DEADLINE;
        loop {
            match self.local().status().await {
                Ok(_) => return Ok(()),
                Err(error) if Instant::now() > deadline => {
                    let log = self.parts.options.state_dir.join("manager.log");
                    let reason = failure::of_ended(&self.parts.options)
                        .unwrap_or_else(|| format!("{error}; see {}", log.display()));
                    return Err(failed_text("starting the manager", &reason));
                }
                Err(_) => sleep(MANAGER_POLL).await,
            }
        }
    }

    /// Keeps the node's key and certificate, readable by the manager.
    pub(crate) fn save_credentials(
        &self,
        credentials: &Credentials,
        role: Role,
    ) -> Result<(), HostError> {
        let made = make_dir(&self.parts.options.certificates_dir(), 0o750);
        made.map_err(|error| failed("saving the certificate", &error))?;
        let saved = self.parts.key.save(credentials, role);
        saved.map_err(|error| failed("saving the certificate", &error))?;
        ManagerCommand::new(&self.parts.options, &self.parts.state)
            .and_then(|command| command.prepare())
            .map_err(|error| failed("handing the certificate to the manager", &error))
    }

    /// Comes before the [`Self::clear`] of a host that is in no swarm.
    async fn keep_manager_state(&self) -> Result<(), HostError> {
        let kept = cleanup::keep_manager_state(&self.parts).await;
        kept.map_err(|error| failed("moving the state of an earlier swarm away", &error))
    }

    /// Removes what an earlier membership, or a failed attempt at one, left on this host. Returns
    /// what could not be removed.
    pub(crate) async fn clear(&self) -> Vec<String> {
        if let Some(supervisor) = self.take_joining() {
            supervisor.stop().await;
        }
        cleanup::remove(&self.parts).await
    }
}

/// A swarm that was made, and what shows when this node is ready in it.
#[derive(Clone, Debug)]
pub(crate) struct Created {
    pub(crate) node: NodeId,
    pub(crate) sessions: watch::Receiver<SessionStatus>,
    /// SessionStatus that were opened before the swarm was made; the node is ready when another one
    /// opens.
    pub(crate) before: u64,
}

impl Created {
    /// A node that has just been started.
    pub(crate) fn first(node: &Node) -> Self {
        Self {
            node: node.state.node_id.clone(),
            sessions: node.sessions.clone(),
            before: 0,
        }
    }

    /// Waits until the node is ready, at most for [`READY_DEADLINE`].
    pub(crate) async fn ready(self) -> Result<NodeId, HostError> {
        let ready = until_ready(self.sessions.clone(), self.before);
        match timeout(READY_DEADLINE, ready).await {
            Ok(ready) => ready.map(|()| self.node),
            Err(_elapsed) => {
                let reason = self.sessions.borrow().last_error.clone();
                let text = format!(
                    "The swarm was initialized, but this node is not ready yet: {reason}. It keeps trying in the background. Use the \"docker info\" command to see the current swarm status of your node."
                );
                Err(HttpError::new(503, text).into())
            }
        }
    }
}

/// Waits for a session after the first `before` ones. When a session opens, the managers have
/// committed that the node is ready.
pub(crate) async fn until_ready(
    mut sessions: watch::Receiver<SessionStatus>,
    before: u64,
) -> Result<(), HostError> {
    let opened = sessions.wait_for(|sessions| sessions.opened > before).await;
    // The sender is gone when the node has left the swarm meanwhile.
    opened.map(drop).map_err(|_ended| HostError::NotMember)
}

/// Starts the node that this host was, at its new address if the command line names one or a worker
/// has got one.
async fn resumed(
    parts: &Parts,
    mut state: NodeState,
    roles: mpsc::UnboundedSender<DesiredRole>,
) -> Result<Node, NodeError> {
    duplicate::check(parts, &state).await?;
    let moved = match parts.options.advertise_addr {
        Some(addr) => Some(addr.of_manager(state.listen_addr)),
        None => successor(&parts.netlink, &parts.key, &state, &state.managers).await,
    };
    if let Some(addr) = moved.filter(|addr| *addr != state.advertise_addr) {
        info!(from = %state.advertise_addr, to = %addr, "this node has moved");
        state.move_to(addr);
        state.behind_nat = interfaces::is_foreign(&parts.netlink, state.data_path_addr).await?;
        parts.state.save_node(&state)?;
        // A manager that outlived the last agent still advertises the old address.
        if let Ok(command) = ManagerCommand::new(&parts.options, &parts.state) {
            command.stop_running().await;
        }
    }
    Node::start(parts, state, None, roles).await
}

pub(crate) fn failed(what: &str, error: &dyn std::error::Error) -> HostError {
    failed_text(what, &error.to_string())
}

pub(crate) fn failed_text(what: &str, reason: &str) -> HostError {
    HostError::Failed {
        what: what.to_owned(),
        reason: reason.to_owned(),
    }
}
