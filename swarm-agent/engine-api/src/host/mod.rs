//! This node as the API sees it: its facts, its membership in a swarm, its containers and images. The agent implements this trait.

use core::net::{IpAddr, SocketAddr};

use async_trait::async_trait;
use axum::body::Bytes;
use futures::{future::BoxFuture, stream::BoxStream};
use swarm_api::{
    Refusal,
    container::{
        Container,
        archive::{PathChange, PathStat},
        exec::ExecCreate,
        stats::{Top, Usage},
    },
    image::{Image, ImageDigest, login::Login, pull::LayerStep},
    logs::{LogQuery, LogSource},
    network::local::LocalNetwork,
    swarm::address::InterfaceAddress,
    system::{
        disk_usage::Sizes,
        events::Event,
        facts::{HostFacts, Membership},
        metrics::Metrics,
    },
    volume::{NodeVolume, VolumeCreate},
};
use swarm_core::{
    control::ControlError,
    id::NodeId,
    lock::SecretKey,
    model::{Availability, ClusterSpec, Network, Subnet},
};
use tokio::sync::mpsc;

use crate::LogStream;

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
    /// Make the cluster from the Raft state on this node, with this node's manager as the only member.
    pub force_new_cluster: bool,
}

/// A cluster to be joined by this node.
#[derive(Clone, derive_more::Debug, PartialEq, Eq)]
pub struct HostJoin {
    /// Where a manager would listen.
    pub listen: SocketAddr,
    /// Where others would reach it; `None` takes the address from which this host reaches the remote manager.
    pub advertise: Option<SocketAddr>,
    /// Address of the data path; `None` takes the advertised one.
    pub data_path: Option<IpAddr>,
    /// Managers to ask, `host:port`.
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
}

/// What happens while an image is pulled.
#[derive(Clone, Debug)]
pub enum PullEvent {
    /// A step of a layer, which is named by its digest.
    Layer(String, LayerStep),
    /// The image is here.
    Done {
        /// Digest of its manifest.
        digest: String,
        /// Whether the node had another image of this name, or none.
        is_new: bool,
    },
    /// The pull failed.
    Failed(HostError),
}

/// A command that runs in a container.
pub struct ExecSession {
    /// Process identifier on the host.
    pub pid: u32,
    /// What the command prints. The stream ends with the command.
    pub output: BoxStream<'static, (LogSource, Bytes)>,
    /// The exit code. `None` if it cannot be found out.
    pub exit: BoxFuture<'static, Option<i64>>,
    /// The command's input, if the client sends some. Ends when dropped.
    pub input: Option<mpsc::Sender<Bytes>>,
    /// Sets height and width of the command's terminal, if it has one.
    pub resize: Option<mpsc::Sender<[u16; 2]>>,
}

impl std::fmt::Debug for ExecSession {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("ExecSession")
            .field("pid", &self.pid)
            .finish_non_exhaustive()
    }
}

/// A tar archive or a backup. An error breaks it off.
pub type FileStream = BoxStream<'static, std::io::Result<Bytes>>;

/// Why this node refused. The texts are Docker's.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum HostError {
    /// It is in a swarm.
    #[error(
        "This node is already part of a swarm. Use \"docker swarm leave\" to leave this swarm and join another one."
    )]
    AlreadyMember,
    /// It is in no swarm.
    #[error("This node is not part of a swarm")]
    NotMember,
    /// Something outside (registry, containerd, manager process) failed.
    #[error("{what}: {reason}")]
    Failed {
        /// What was attempted.
        what: String,
        /// Why it failed, with sources.
        reason: String,
    },
    /// A command could not be started in a container.
    #[error("{reason}")]
    CannotExecute {
        /// Docker's exit code for the reason.
        code: u32,
        /// The runtime's words.
        reason: String,
    },
    /// Any other error, with its HTTP status.
    #[error(transparent)]
    Refused(#[from] Refusal),
    /// The cluster refused.
    #[error("{}", Refusal::from(.0.clone()))]
    Cluster(#[from] ControlError),
}

impl From<HostError> for Refusal {
    fn from(error: HostError) -> Self {
        match error {
            HostError::AlreadyMember | HostError::NotMember => Self::new(503, error.to_string()),
            HostError::Failed { .. } => Self::new(500, error.to_string()),
            HostError::CannotExecute { .. } => Self::invalid(error.to_string()),
            HostError::Refused(refusal) => refusal,
            HostError::Cluster(error) => error.into(),
        }
    }
}

/// This node.
#[async_trait]
pub trait Host: Send + Sync + 'static {
    /// Facts for `/info` and `/version`.
    async fn facts(&self) -> HostFacts;

    /// Place in a swarm, now.
    async fn membership(&self) -> Membership;

    /// Addresses of the host's interfaces, from which advertised addresses are chosen.
    async fn addresses(&self) -> Result<Vec<InterfaceAddress>, HostError>;

    /// Makes a cluster; returns when its manager lists this node as ready, or with an error after 20 seconds.
    async fn init(&self, request: HostInit) -> Result<NodeId, HostError>;

    /// Joins a cluster; returns when its managers list this node as ready and `membership` says so, or with an error after
    /// Docker's 20 seconds. The attempt then goes on in the background.
    async fn join(&self, request: HostJoin) -> Result<(), HostError>;

    /// Points a member without a session to other managers of its own swarm, and returns when it
    /// has one. Any other member is refused with [`HostError::AlreadyMember`].
    async fn rejoin(&self, request: HostJoin) -> Result<(), HostError>;

    /// A backup of the cluster, sealed with `key`.
    async fn backup(&self, key: &SecretKey) -> Result<FileStream, HostError>;

    /// Makes a cluster from a backup, and returns like [`Host::init`].
    async fn restore(
        &self,
        request: HostRestore,
        backup: mpsc::Receiver<Bytes>,
    ) -> Result<NodeId, HostError>;

    /// Gives this host's locked manager the key, and returns when the manager has started.
    async fn unlock(&self, key: &SecretKey) -> Result<(), HostError>;

    /// Leaves the cluster: stops and removes its containers, the manager and all state. The API has checked that a
    /// manager leaves only when forced.
    async fn leave(&self) -> Result<(), HostError>;

    /// All containers of this node, stopped ones too, newest first.
    async fn containers(&self) -> Result<Vec<Container>, HostError>;

    /// A container's own log. Streams, moments and the last lines are chosen by the implementation.
    async fn container_logs(&self, id: &str, query: LogQuery) -> Result<LogStream, HostError>;

    /// Asks a container to stop and kills it after `seconds`; `None` takes its own grace period.
    async fn stop_container(&self, id: &str, seconds: Option<u64>) -> Result<(), HostError>;

    /// Sends a signal (name or number; empty is SIGKILL) to a container's first process.
    async fn kill_container(&self, id: &str, signal: &str) -> Result<(), HostError>;

    /// Waits for the end of a container, and returns its exit code.
    async fn wait_container(&self, id: &str) -> Result<i64, HostError>;

    /// Removes a container; one that runs only with `force`.
    async fn remove_container(&self, id: &str, force: bool) -> Result<(), HostError>;

    /// Measures a container. One that does not run uses nothing.
    async fn container_usage(&self, id: &str) -> Result<Usage, HostError>;

    /// The processes of a running container, as `ps` prints them with these arguments.
    async fn processes(&self, id: &str, arguments: &str) -> Result<Top, HostError>;

    /// Runs a command in a running container.
    async fn exec(&self, id: &str, request: ExecCreate) -> Result<ExecSession, HostError>;

    /// Looks at a path in a container.
    async fn path_stat(&self, container: &Container, path: &str) -> Result<PathStat, HostError>;

    /// Streams what is at a path in a container as a tar archive.
    async fn read_files(
        &self,
        container: &Container,
        path: &str,
    ) -> Result<(PathStat, FileStream), HostError>;

    /// Unpacks a tar archive into a folder of a running container.
    async fn write_files(
        &self,
        container: &Container,
        folder: &str,
        archive: mpsc::Receiver<Bytes>,
    ) -> Result<(), HostError>;

    /// What a container has changed in the files of its image.
    async fn changes(&self, container: &Container) -> Result<Vec<PathChange>, HostError>;

    /// What happens to this node's containers from now on.
    fn events(&self) -> BoxStream<'static, Event>;

    /// Images on this node, one entry for each.
    async fn images(&self) -> Result<Vec<Image>, HostError>;

    /// Pulls an image. `auth` is the client's `X-Registry-Auth`, empty for none. The pull ends when nobody reads the stream.
    fn pull_image(&self, reference: &str, auth: &str) -> BoxStream<'static, PullEvent>;

    /// Removes a name of an image. Does nothing if there is no such name.
    async fn remove_image(&self, name: &str) -> Result<(), HostError>;

    /// Volumes of this node.
    async fn volumes(&self) -> Result<Vec<NodeVolume>, HostError>;

    /// Makes a volume. One of this name that exists stays as it is.
    async fn create_volume(&self, request: VolumeCreate) -> Result<NodeVolume, HostError>;

    /// Removes a volume that no container has.
    async fn remove_volume(&self, name: &str) -> Result<(), HostError>;

    /// Measures what containers and volumes use of the disk.
    async fn disk_usage(&self) -> Result<Sizes, HostError>;

    /// What a registry says of a reference. `auth` is the client's `X-Registry-Auth`, empty for none.
    async fn image_digest(&self, reference: &str, auth: &str) -> Result<ImageDigest, HostError>;

    /// Asks a registry whether it knows a user.
    async fn log_in(&self, login: &Login) -> Result<(), HostError>;

    /// Networks of the cluster that reach this node, for nodes that cannot ask the cluster: the mesh's, and those of
    /// its tasks.
    async fn assigned_networks(&self) -> Result<Vec<Network>, HostError>;

    /// Networks of this node alone.
    async fn local_networks(&self) -> Result<Vec<LocalNetwork>, HostError>;

    /// Adds what only this node can tell: its data path and, on a manager, its log.
    async fn measure(&self, metrics: &mut Metrics) -> Result<(), HostError>;
}
