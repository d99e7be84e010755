//! This node's membership in a swarm.

use core::net::{IpAddr, SocketAddr};

use async_trait::async_trait;
use axum::body::Bytes;
use swarm_api::{
    container::exec::ExecCreate, swarm::address::InterfaceAddress, system::facts::Membership,
};
use swarm_model::{
    agent_call::NetworkTestReport,
    autolock::SecretKey,
    backup_store::BackupStore,
    id::{NodeId, TaskId},
    time::Timestamp,
    types::FileData,
    types::{Availability, ClusterSpec, Subnet},
};
use tokio::sync::mpsc;

use super::{ExecSession, FileStream, HostError};

/// A cluster to be made on this node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct HostInit {
    /// Where the manager listens.
    pub listen: SocketAddr,
    /// Where others reach it.
    pub advertise: SocketAddr,
    /// Address of the data path; `None` takes the advertised one.
    pub data_path: Option<IpAddr>,
    /// UDP port of the data path.
    pub data_path_port: u16,
    /// Settings.
    pub spec: ClusterSpec,
    /// Availability of this node.
    pub availability: Availability,
    /// Pools of overlay subnets; empty for the default one.
    pub address_pools: Vec<Subnet>,
    /// Prefix length of overlay subnets.
    pub subnet_size: u8,
    /// Make the cluster from the Raft state on this node, with this node's manager as the only
    /// member.
    pub force_new_cluster: bool,
}

/// A cluster to be joined by this node.
#[derive(Clone, derive_more::Debug, PartialEq, Eq)]
pub struct HostJoin {
    /// Where a manager would listen.
    pub listen: SocketAddr,
    /// Where others would reach it; `None` takes the address from which this host reaches the
    /// remote manager.
    pub advertise: Option<SocketAddr>,
    /// Address of the data path; `None` takes the advertised one.
    pub data_path: Option<IpAddr>,
    /// Managers to contact, `host:port`.
    pub remotes: Vec<String>,
    /// The token as given; it decides the role.
    #[debug(skip)]
    pub token: String,
    /// Availability of this node.
    pub availability: Availability,
}

/// A cluster to be made on this node from a backup.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct HostRestore {
    /// The key that the backup is sealed with.
    pub key: SecretKey,
    /// Where the manager listens.
    pub listen: SocketAddr,
    /// Where others reach it.
    pub advertise: SocketAddr,
    /// Address of the data path; `None` takes the advertised one.
    pub data_path: Option<IpAddr>,
    /// Availability of this node.
    pub availability: Availability,
    /// The file with the access to the off-site store that the backup is from.
    pub store_file: Option<FileData>,
}

/// What the routes need of this node's membership in a swarm.
#[async_trait]
pub trait Swarm: Send + Sync + 'static {
    /// The current membership.
    async fn membership(&self) -> Membership;

    /// Addresses of the host's interfaces, from which advertised addresses are chosen.
    async fn addresses(&self) -> Result<Vec<InterfaceAddress>, HostError>;

    /// Makes a cluster; returns when its manager lists this node as ready, or with an error after
    /// 20 seconds.
    async fn init(&self, request: HostInit) -> Result<NodeId, HostError>;

    /// Joins a cluster; returns when its managers list this node as ready and `membership` says so,
    /// or with an error after Docker's 20 seconds. The attempt then goes on in the background.
    async fn join(&self, request: HostJoin) -> Result<(), HostError>;

    /// Points a member without a session to other managers of its own swarm, and returns when it
    /// has one. Any other member is refused with [`HostError::AlreadyMember`].
    async fn rejoin(&self, request: HostJoin) -> Result<(), HostError>;

    /// A backup of the cluster, sealed with `key`.
    async fn backup(&self, key: &SecretKey) -> Result<FileStream, HostError>;

    /// The latest backup of a swarm's state in an off-site store up to a time, with its key.
    async fn fetch_backup(
        &self,
        store: BackupStore,
        at: Option<Timestamp>,
    ) -> Result<(FileStream, SecretKey), HostError>;

    /// Makes a cluster from a backup, and returns like [`Swarm::init`].
    async fn restore(
        &self,
        request: HostRestore,
        backup: mpsc::Receiver<Bytes>,
    ) -> Result<NodeId, HostError>;

    /// Gives this host's locked manager the key, and returns when the manager has started.
    async fn unlock(&self, key: &SecretKey) -> Result<(), HostError>;

    /// Leaves the cluster: stops and removes its containers, the manager and all state. The API has
    /// checked that a manager leaves only when forced.
    async fn leave(&self) -> Result<(), HostError>;

    /// On a manager: sends probes between all nodes.
    async fn test_network(&self) -> Result<NetworkTestReport, HostError>;

    /// Sends probes between this node and a few others.
    async fn test_node(&self) -> Result<NetworkTestReport, HostError>;

    /// Fails if this node cannot serve the routing mesh. Asks no manager.
    fn check_mesh(&self) -> Result<(), String>;
    /// On a manager: runs a command in a task on any node.
    async fn exec_in_task(
        &self,
        node: &NodeId,
        task: &TaskId,
        request: ExecCreate,
    ) -> Result<ExecSession, HostError>;
}
