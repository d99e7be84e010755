//! The cluster as the API sees it. The agent implements this trait with its connection to a
//! manager, and forwards the cluster's errors. A `reference` is an identifier, a name or an
//! unambiguous prefix of an identifier.

use std::{collections::BTreeMap, time::Duration};

use async_trait::async_trait;
use futures::stream::BoxStream;
use swarm_api::{
    logs::{LogLine, LogQuery},
    swarm::{
        cluster::{ClusterView, SigningRoot},
        service::ServiceStatus,
    },
    system::events::Event,
};
pub use swarm_model::requests::TokenRotation;
use swarm_model::{
    agent_call::{AgentRequest, BackupOutcome, CallFailure, Reply, ReplyItem},
    autolock::SecretKey,
    error::ControlError,
    id::{FileId, NetworkId, NodeId, ServiceId, TaskId},
    requests::{
        BackupChange, BackupReport, Deployment, DeploymentPlan, Findings, Grant, Preview,
        RebalancePlan, Rotation, VolumeChange,
    },
    types::{
        ClusterSpec, FileData, FileKind, FileSpec, Network, NetworkSpec, Node, NodeSpec, Service,
        ServiceSpec, StoredFile, Task, User, UserSpec, Version, Volume,
    },
};

/// The lines of a log. The stream ends after an error.
pub type LogStream = BoxStream<'static, Result<LogLine, ControlError>>;

/// Which tasks to list.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum TaskScope {
    /// All of them.
    All,
    /// Those of a service.
    Service(ServiceId),
    /// Those placed on a node.
    Node(NodeId),
}

/// The tasks whose log is read.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum LogSelector {
    /// All tasks of a service.
    Service(ServiceId),
    /// One task.
    Task(TaskId),
}

/// What the TLS port needs for a handshake. All three are PEM.
#[derive(Clone, derive_more::Debug)]
pub struct ServerIdentity {
    /// The users' root.
    pub ca_pem: String,
    /// The port's certificate.
    pub cert_pem: String,
    /// Its private key.
    #[debug(skip)]
    pub key_pem: String,
}

/// The cluster. The author of a change is [`crate::current_author`].
#[async_trait]
pub trait ControlPlane: Send + Sync + 'static {
    /// The cluster, its join tokens and the root it trusts.
    async fn cluster(&self) -> Result<ClusterView, ControlError>;

    /// Replaces the settings and, on request, tokens; begins to replace the root if the settings
    /// or `root` require it.
    async fn update_cluster(
        &self,
        version: Version,
        spec: ClusterSpec,
        rotation: TokenRotation,
        root: Option<SigningRoot>,
    ) -> Result<(), ControlError>;

    /// Moves the packets between nodes to another UDP port.
    async fn change_data_path_port(&self, port: u16) -> Result<(), ControlError>;

    /// The key that unlocks a restarted manager; `None` while managers are not locked.
    async fn unlock_key(&self) -> Result<Option<SecretKey>, ControlError>;

    /// All nodes.
    async fn nodes(&self) -> Result<Vec<Node>, ControlError>;

    /// One node; its name is its hostname.
    async fn node(&self, reference: &str) -> Result<Node, ControlError>;

    /// Replaces a node's specification.
    async fn update_node(
        &self,
        id: &NodeId,
        version: Version,
        spec: NodeSpec,
    ) -> Result<(), ControlError>;

    /// Removes a node that is down, or any worker with `force`.
    async fn remove_node(&self, id: &NodeId, force: bool) -> Result<(), ControlError>;

    /// All services.
    async fn services(&self) -> Result<Vec<Service>, ControlError>;

    /// Task counts of all services.
    async fn service_counts(&self) -> Result<BTreeMap<ServiceId, ServiceStatus>, ControlError>;

    /// One service.
    async fn service(&self, reference: &str) -> Result<Service, ControlError>;

    /// Creates a service.
    async fn create_service(&self, spec: ServiceSpec) -> Result<ServiceId, ControlError>;

    /// Returns where the tasks of a service would run, without creating it.
    async fn preview_service(&self, spec: ServiceSpec) -> Result<Preview, ControlError>;

    /// Returns what a deployment would do, without changing anything.
    async fn plan_deployment(
        &self,
        deployment: &Deployment,
    ) -> Result<DeploymentPlan, ControlError>;

    /// Replaces a service's specification; with `rollback` by its previous one, whatever `spec`
    /// says.
    async fn update_service(
        &self,
        id: &ServiceId,
        version: Version,
        spec: ServiceSpec,
        rollback: bool,
    ) -> Result<(), ControlError>;

    /// Has the leader rebalance these services, or all if none is named, and returns the expected
    /// moves. With `dry_run` nothing moves.
    async fn rebalance_services(
        &self,
        references: &[String],
        dry_run: bool,
    ) -> Result<RebalancePlan, ControlError>;

    /// Starts the tasks of a service that sleeps.
    async fn wake_service(&self, id: &ServiceId) -> Result<(), ControlError>;

    /// Removes a service and its tasks.
    async fn remove_service(&self, id: &ServiceId) -> Result<(), ControlError>;

    /// Tasks.
    async fn tasks(&self, scope: TaskScope) -> Result<Vec<Task>, ControlError>;

    /// One task.
    async fn task(&self, reference: &str) -> Result<Task, ControlError>;

    /// All networks of the cluster.
    async fn networks(&self) -> Result<Vec<Network>, ControlError>;

    /// One network.
    async fn network(&self, reference: &str) -> Result<Network, ControlError>;

    /// Creates a network.
    async fn create_network(&self, spec: NetworkSpec) -> Result<NetworkId, ControlError>;

    /// Removes a network that nothing uses.
    async fn remove_network(&self, id: &NetworkId) -> Result<(), ControlError>;

    /// What changes in the cluster from now on: only tasks, or everything but tasks. The stream
    /// ends when this node's manager stops.
    async fn events(&self, tasks: bool) -> Result<BoxStream<'static, Event>, ControlError>;

    /// The latest notable changes that this node's manager has applied, oldest first.
    async fn past_events(&self) -> Result<Vec<Event>, ControlError>;

    /// The state of the cluster and its problems. Any node has them, also without a leader.
    async fn findings(&self) -> Result<Findings, ControlError>;

    /// All secrets or all configs. No response has the content of a secret.
    async fn files(&self, kind: FileKind) -> Result<Vec<StoredFile>, ControlError>;

    /// One secret or config.
    async fn file(&self, kind: FileKind, reference: &str) -> Result<StoredFile, ControlError>;

    /// Creates a secret or config.
    async fn create_file(&self, kind: FileKind, spec: FileSpec) -> Result<FileId, ControlError>;

    /// Replaces the labels of a secret or config. Unless `keep_content` is set, a stack can also
    /// replace the content of its own.
    async fn update_file(
        &self,
        kind: FileKind,
        id: &FileId,
        version: Version,
        spec: FileSpec,
        keep_content: bool,
    ) -> Result<(), ControlError>;

    /// Replaces the content of a secret or config, and updates the services that use it.
    async fn rotate_file(
        &self,
        kind: FileKind,
        reference: &str,
        data: FileData,
    ) -> Result<Rotation, ControlError>;

    /// Removes a secret or config that no service uses.
    async fn remove_file(&self, kind: FileKind, id: &FileId) -> Result<(), ControlError>;

    /// The output of tasks on any node. The implementation applies the query, because only the
    /// nodes have the lines.
    async fn logs(&self, selector: LogSelector, query: LogQuery)
    -> Result<LogStream, ControlError>;

    /// The homes of volumes.
    async fn volumes(&self) -> Result<Vec<Volume>, ControlError>;

    /// Moves or adopts a volume, or cancels its move.
    async fn change_volume(&self, name: &str, change: VolumeChange)
    -> Result<Volume, ControlError>;

    /// The state of the off-site backups and of the restores.
    async fn backup_report(&self) -> Result<BackupReport, ControlError>;

    /// Returns the number of a new restore, or else that of the last run that has begun.
    async fn change_backups(&self, change: BackupChange) -> Result<u64, ControlError>;

    /// Lists the snapshots of a volume in the off-site store.
    async fn snapshots(&self, volume: &str) -> Result<BackupOutcome, ControlError>;

    /// All users.
    async fn users(&self) -> Result<Vec<User>, ControlError>;

    /// Creates a user. Returns a certificate for the key of the request and the users' root, as PEM.
    async fn create_user(
        &self,
        spec: UserSpec,
        csr_pem: String,
    ) -> Result<(String, String), ControlError>;

    /// Lets a user expire after `lifetime` from now. Its certificate stays.
    async fn renew_user(&self, name: &str, lifetime: Duration) -> Result<(), ControlError>;

    /// Grants or revokes a user's right to change services that have root on their host.
    async fn update_user(&self, name: &str, allows_host_root: bool) -> Result<(), ControlError>;

    /// Removes a user.
    async fn remove_user(&self, name: &str) -> Result<(), ControlError>;

    /// What the holder of a certificate may do now, by the leader's state.
    async fn grant(&self, name: &str, fingerprint: &str) -> Result<Grant, ControlError>;

    /// A new key and certificate for this manager's TLS port.
    async fn server_identity(&self) -> Result<ServerIdentity, ControlError>;

    /// Calls the agent of any node, and waits for its whole reply.
    async fn call_agent(&self, node: &NodeId, request: &AgentRequest) -> Reply;

    /// Calls the agent of any node without a time limit, until the stream is dropped. An incomplete
    /// reply ends with a failure.
    async fn open_agent(
        &self,
        node: &NodeId,
        request: &AgentRequest,
    ) -> BoxStream<'static, Result<ReplyItem, CallFailure>>;
}
