//! How this manager becomes a member of a cluster and stops being one: init, join and leave. If one
//! of them is refused, it leaves no traces.

mod force_new_cluster;
mod restore;
mod split;

use std::{net::SocketAddr, sync::Arc, time::Duration};

use swarm_manager_core::control::{self, NewNode};
use swarm_manager_replica::{new_raft_id, timing::CATCH_UP_TIMEOUT};
use swarm_model::{
    author,
    error::{Code, ControlError},
    feature_level,
    floor::TooOld,
    id::NodeId,
    store::{Change, Object, Transaction},
    types::{Cluster, RemovedNodes, Role},
};
use swarm_proto::{
    Wire as _,
    client::{InitRequest, Initialized, within},
    tls::{self, Credentials, Identity, KEY_FILE, NodeKeys},
    wire::{self, raft_client::RaftClient},
};
use tonic::transport::Channel;

use crate::{
    ca::new_root,
    clock::{SystemRandom, now},
    daemon::{
        Manager, Running,
        api::{ca::issue, raft::join as join_as_member},
        autolock, listen,
    },
    raft::{
        node::{Leadership, RaftNode},
        storage::{StateDb, ThisMember, key},
        types::{Member, RaftId},
    },
};

/// How long a new cluster may take to elect its only member.
const FIRST_ELECTION: Duration = Duration::from_secs(10);
/// Pause between attempts to announce a new address to the other managers.
const ANNOUNCE_PAUSE: Duration = Duration::from_secs(1);
/// How long another manager may take to respond.
const REMOTE_TIMEOUT: Duration = Duration::from_secs(25);

impl Manager {
    /// Creates a cluster with this manager as its only member.
    pub(crate) async fn init(
        self: &Arc<Self>,
        request: InitRequest,
    ) -> Result<Initialized, ControlError> {
        let _alone = self.changing.lock().await;
        if request.force_new_cluster && self.is_member() {
            return self.force_new_cluster(&request).await;
        }
        self.check_idle()?;
        if request.force_new_cluster && request.csr_pem.is_empty() {
            // The agent is a node already, and expects a state. What is left of it must stay.
            let text = self.missing_state();
            return Err(ControlError::new(Code::FailedPrecondition, text));
        }
        let made = self.make_cluster(request).await;
        if made.is_err() {
            self.halt(true).await;
        }
        made
    }

    async fn make_cluster(
        self: &Arc<Self>,
        request: InitRequest,
    ) -> Result<Initialized, ControlError> {
        let listener = listen(request.listen_addr, request.advertise_addr.is_ipv6())?;
        let node = NodeId::random(&mut SystemRandom);
        let raft_id = new_raft_id(&mut SystemRandom);
        let first = first_transaction(&request, &node, raft_id)?;
        let cluster = cluster_of(&first)?;
        let certificate = issue(cluster, &request.csr_pem, node.clone(), Role::Manager)?;
        let credentials = Credentials {
            key_pem: self.node_key()?,
            cert_chain_pem: certificate.cert_chain_pem.clone(),
            ca_pem: certificate.ca_pem.clone(),
        };
        let identity = self.identity(&credentials).map_err(refused)?;
        let this = ThisMember {
            raft_id,
            member: Member {
                node_id: node.to_string(),
                addr: request.advertise_addr.to_string(),
            },
            listen_addr: request.listen_addr,
        };
        let raft = self
            .start_raft(this, &identity, &RemovedNodes::default())
            .await?;
        if let Err(error) = begin(&raft, first).await {
            raft.stop().await;
            return Err(error);
        }
        let running = self.serve(raft, identity, listener).map_err(refused)?;
        autolock::followed(self, &running).await;
        tracing::info!(%node, addr = %request.advertise_addr, "created a cluster");
        Ok(Initialized {
            node_id: node,
            cert_chain_pem: certificate.cert_chain_pem,
            ca_pem: certificate.ca_pem,
        })
    }

    /// Joins an existing cluster as a manager, or goes on with a join that has not ended. The state is
    /// deleted only when the cluster has said that it does not count on it: a voter that forgets its
    /// log can stop the swarm for good.
    pub(crate) async fn join(
        self: &Arc<Self>,
        remote_addrs: &[String],
        listen_addr: SocketAddr,
        advertise_addr: SocketAddr,
    ) -> Result<(), ControlError> {
        let _alone = self.changing.lock().await;
        if self.is_locked() || self.has_other_credentials() {
            self.check_idle()?;
        }
        let joined = self
            .join_members(remote_addrs, listen_addr, advertise_addr)
            .await;
        let Some(error) = joined.as_ref().err().filter(|error| !is_unknown(error)) else {
            return joined;
        };
        if self.may_be_member(remote_addrs, advertise_addr).await {
            // With this code the agent calls again, and deletes nothing.
            return Err(ControlError::new(Code::Unavailable, error.message.clone()));
        }
        self.halt(true).await;
        self.undo_join(remote_addrs).await;
        joined
    }

    /// Whether a join would be that of another node than the one whose state is here.
    fn has_other_credentials(&self) -> bool {
        let credentials = self.credentials(&NodeKeys::default());
        let identity = credentials.and_then(|found| self.identity(&found));
        self.running().is_ok_and(|running| {
            !identity.is_ok_and(|it| {
                it.this_node().node_id.as_str() == running.raft.this().member.node_id
            })
        })
    }

    /// Whether the cluster lists this manager, or cannot say.
    async fn may_be_member(&self, remote_addrs: &[String], advertise_addr: SocketAddr) -> bool {
        let Ok(running) = self.running() else {
            return false;
        };
        let raft_id = running.raft.this().raft_id;
        match request_raft_id(remote_addrs, &running.identity, advertise_addr).await {
            Ok((_remote, reply)) => {
                reply.member == raft_id || running.raft.voters().contains_key(&raft_id)
            }
            Err(error) => is_unknown(&error) || running.raft.voters().contains_key(&raft_id),
        }
    }

    /// Removes the node from the cluster's list of nodes after its join was refused.
    async fn undo_join(&self, remote_addrs: &[String]) {
        let credentials = self.credentials(&NodeKeys::default());
        let Ok(identity) = credentials.and_then(|found| self.identity(&found)) else {
            return;
        };
        for addr in remote_addrs {
            let Ok(mut manager) = remote(addr, &identity) else {
                continue;
            };
            let left = call_remote(manager.leave(wire::LeaveRequest { force: false })).await;
            match left {
                Ok(_empty) => return,
                Err(error) => {
                    tracing::debug!(%addr, %error, "cannot remove the node of a failed join");
                }
            }
        }
    }

    async fn join_members(
        self: &Arc<Self>,
        remote_addrs: &[String],
        listen_addr: SocketAddr,
        advertise_addr: SocketAddr,
    ) -> Result<(), ControlError> {
        let credentials = self.credentials(&NodeKeys::default()).map_err(refused)?;
        let identity = self.identity(&credentials).map_err(refused)?;
        let (mut remote, reply) = request_raft_id(remote_addrs, &identity, advertise_addr).await?;
        let is_listed = |running: &Arc<Running>| reply.member == running.raft.this().raft_id;
        let running = if let Some(running) = self.running().ok().filter(is_listed) {
            running
        } else {
            if self.is_member() {
                self.halt(true).await;
                force_new_cluster::released(listen_addr).await?;
            }
            let listener = listen(listen_addr, advertise_addr.is_ipv6())?;
            let this = ThisMember {
                raft_id: reply.raft_id,
                member: Member {
                    node_id: identity.this_node().node_id.to_string(),
                    addr: advertise_addr.to_string(),
                },
                listen_addr,
            };
            let raft = self.start_raft(this, &identity, &reply.removed).await?;
            self.serve(raft, identity, listener).map_err(refused)?
        };
        let raft_id = running.raft.this().raft_id;
        call_join(&mut remote, advertise_addr, raft_id).await?;
        // The wait has two reasons. Until this manager knows the other members, it could not send
        // them a new address after a restart. Until it has the cluster's settings, it would not
        // lock its disk.
        if !running.raft.await_membership(CATCH_UP_TIMEOUT).await {
            tracing::warn!("the swarm's log has not been received yet");
        }
        autolock::followed(self, &running).await;
        tracing::info!(raft_id, "joined the managers of the swarm");
        Ok(())
    }

    /// Leaves the managers and deletes the state.
    pub(crate) async fn leave(&self, force: bool) -> Result<(), ControlError> {
        let _alone = self.changing.lock().await;
        if self.is_locked() && force {
            self.halt(true).await;
            return Ok(());
        }
        let running = self.running()?;
        let alone = running.raft.voters().len() <= 1;
        if alone && !force {
            return Err(ControlError::new(
                Code::FailedPrecondition,
                "the last manager cannot leave: its cluster ends with it",
            ));
        }
        if !alone {
            let left = self.leave_members().await;
            match left {
                Err(error) if force => {
                    tracing::warn!(%error, "cannot notify the other managers; leaving because of --force");
                }
                other => other?,
            }
        }
        self.halt(true).await;
        Ok(())
    }

    /// Asks the leader to remove this manager. If this manager is the leader, it hands over first.
    async fn leave_members(&self) -> Result<(), ControlError> {
        let running = self.running()?;
        if matches!(running.raft.leadership(), Leadership::Here { .. })
            && running.raft.transfer_leadership().await.is_none()
        {
            return Err(ControlError::new(
                Code::Unavailable,
                "no other manager can take over the leadership",
            ));
        }
        let Leadership::Elsewhere(leader) = running.raft.await_leader(FIRST_ELECTION).await else {
            return Err(ControlError::no_leader());
        };
        let mut leader = remote(leader.addr, &running.identity)?;
        call_remote(leader.leave(wire::LeaveRequest { force: false })).await?;
        Ok(())
    }

    /// Announces this manager's new address to the others until they have recorded it.
    pub(crate) async fn announce_address(running: Arc<Running>) {
        let this = running.raft.this().clone();
        loop {
            if running.raft.voters().get(&this.raft_id) == Some(&this.member) {
                return;
            }
            match announce(&running, &this).await {
                Ok(()) => return,
                Err(error) => {
                    tracing::warn!(addr = %this.member.addr, %error, "cannot announce this manager's address; retrying");
                }
            }
            tokio::time::sleep(ANNOUNCE_PAUSE).await;
        }
    }

    pub(crate) fn check_idle(&self) -> Result<(), ControlError> {
        if self.is_member() {
            return Err(ControlError::new(
                Code::FailedPrecondition,
                "This node is already part of a swarm. Use \"docker swarm leave\" to leave this swarm and join another one.",
            ));
        }
        Ok(())
    }

    pub(crate) fn node_key(&self) -> Result<String, ControlError> {
        let path = self.settings.certificates.join(KEY_FILE);
        std::fs::read_to_string(&path).map_err(|error| {
            ControlError::new(
                Code::FailedPrecondition,
                format!("{}: {error}", path.display()),
            )
        })
    }

    async fn start_raft(
        &self,
        this: ThisMember,
        identity: &Arc<Identity>,
        removed: &RemovedNodes,
    ) -> Result<RaftNode, ControlError> {
        let dir = &self.settings.state_dir;
        StateDb::remove(dir).map_err(refused)?; // remains of an interrupted init or join
        let db = StateDb::open(dir).map_err(refused)?;
        // The removed nodes are stored before Raft starts, so that it never accepts messages from
        // them.
        db.note_removed(|| removed.clone()).map_err(refused)?;
        db.put_meta(key::MEMBER, &this).map_err(refused)?;
        RaftNode::start(&self.settings.raft_runtime, &db, this, Arc::clone(identity))
            .await
            .map_err(refused)
    }
}

/// One attempt to announce the address: first to the leader, then to any manager that may know the
/// leader.
async fn announce(running: &Running, this: &ThisMember) -> Result<(), ControlError> {
    let addr: SocketAddr = this.member.addr.parse().map_err(|_| {
        ControlError::new(
            Code::InvalidArgument,
            "this manager's own address is malformed",
        )
    })?;
    let leader = match running.raft.leadership() {
        Leadership::Here { .. } => {
            let node = running.node_id();
            let joined = join_as_member(running, &node, addr, this.raft_id, feature_level::CURRENT);
            return joined.await.map(drop);
        }
        Leadership::Elsewhere(member) => Some(member),
        Leadership::Unknown => None,
    };
    let others = running.raft.voters().into_values();
    let others = others.filter(|member| member.node_id != this.member.node_id);
    let mut failure = ControlError::no_leader();
    for member in leader.into_iter().chain(others) {
        let mut manager = remote(member.addr, &running.identity)?;
        match call_join(&mut manager, addr, this.raft_id).await {
            Ok(_number) => return Ok(()),
            Err(error) => failure = error,
        }
    }
    Err(failure)
}

/// Starts a new cluster and commits its first objects, once its only member is the leader.
async fn begin(raft: &RaftNode, first: Transaction) -> Result<(), ControlError> {
    raft.initialize().await?;
    if raft.await_leader(FIRST_ELECTION).await == Leadership::Unknown {
        return Err(ControlError::new(
            Code::DeadlineExceeded,
            "the only member of the new cluster did not become the leader in time",
        ));
    }
    raft.propose(first.by(author::UNKNOWN)).await?;
    Ok(())
}

/// The first objects of a cluster, including a new certificate authority.
fn first_transaction(
    request: &InitRequest,
    node: &NodeId,
    raft_id: RaftId,
) -> Result<Transaction, ControlError> {
    let root = new_root().map_err(refused)?;
    let bootstrap = control::InitRequest {
        spec: request.spec.clone(),
        default_address_pools: request.default_address_pools.clone(),
        subnet_size: request.subnet_size,
        data_path_port: request.data_path_port,
        root_cert_digest: tls::digest_hex(&root.cert_pem),
        root_issuer: tls::root_issuer(&root.cert_pem).map_err(refused)?,
        root_cert_pem: root.cert_pem,
        root_key_pem: root.key_pem,
        node: NewNode {
            id: node.clone(),
            role: Role::Manager,
            availability: request.availability,
            addr: Some(request.advertise_addr.ip()),
            manager: Some((raft_id, request.advertise_addr)),
        },
    };
    control::bootstrap(bootstrap, now(), &mut SystemRandom)
}

fn cluster_of(first: &Transaction) -> Result<&Cluster, ControlError> {
    let mut changes = first.changes.iter();
    let cluster = changes.find_map(|change| match change {
        Change::Put {
            object: Object::Cluster(cluster),
            ..
        } => Some(cluster),
        Change::Put { .. } | Change::Advance { .. } | Change::Remove { .. } => None,
    });
    cluster.ok_or_else(|| {
        ControlError::new(
            Code::Unknown,
            "the first transaction does not create a cluster",
        )
    })
}

/// The response to a manager that starts to join.
struct JoinResponse {
    raft_id: RaftId,
    /// Removed nodes, whose messages must be refused.
    removed: RemovedNodes,
    /// The number under which this node is a member already, or 0.
    member: RaftId,
}

/// Asks the managers one after the other until one of them assigns a Raft ID.
async fn request_raft_id(
    remote_addrs: &[String],
    identity: &Arc<Identity>,
    advertise_addr: SocketAddr,
) -> Result<(RaftClient<Channel>, JoinResponse), ControlError> {
    let mut failure = ControlError::new(Code::InvalidArgument, "no remote address was given");
    for addr in remote_addrs {
        let mut manager = remote(addr, identity)?;
        match call_join(&mut manager, advertise_addr, 0).await {
            Ok(number) => return Ok((manager, number)),
            Err(error) => failure = error,
        }
    }
    Err(failure)
}

/// Whether the call may have taken effect despite the error.
fn is_unknown(error: &ControlError) -> bool {
    matches!(error.code, Code::Unavailable | Code::DeadlineExceeded)
}

async fn call_join(
    remote: &mut RaftClient<Channel>,
    advertise_addr: SocketAddr,
    raft_id: RaftId,
) -> Result<JoinResponse, ControlError> {
    let request = wire::JoinRequest {
        addr: advertise_addr.to_string(),
        raft_id,
        feature_level: feature_level::CURRENT.0,
    };
    let reply = call_remote(remote.join(request)).await?;
    let removed = RemovedNodes::from_wire(reply.removed.unwrap_or_default());
    let too_old = || TooOld::of_unknown_release("the leader");
    Ok(JoinResponse {
        raft_id: reply.raft_id,
        member: reply.member.ok_or_else(too_old)?,
        removed: removed.map_err(refused)?,
    })
}

/// Waits for another manager's response.
async fn call_remote<T>(
    call: impl Future<Output = Result<tonic::Response<T>, tonic::Status>>,
) -> Result<T, ControlError> {
    within(REMOTE_TIMEOUT, call).await
}

/// A connection to any manager at `addr`.
fn remote(
    addr: impl Into<String>,
    identity: &Arc<Identity>,
) -> Result<RaftClient<Channel>, ControlError> {
    let channel = tls::any_manager(addr, identity)
        .map_err(|error| ControlError::new(Code::Unavailable, error.to_string()))?;
    Ok(RaftClient::new(channel))
}

/// An error of this host, for the agent.
pub(crate) fn refused(error: impl std::error::Error) -> ControlError {
    ControlError::new(Code::FailedPrecondition, error.to_string())
}
