//! This node's containers.

use async_trait::async_trait;
use axum::body::Bytes;
use futures::{future::BoxFuture, stream::BoxStream};
use swarm_api::{
    container::{
        Container,
        archive::{CopyOptions, PathChange, PathStat},
        attach::AttachOptions,
        exec::ExecCreate,
        stats::{ResourceUsage, Top},
    },
    logs::{LogQuery, LogSource},
    system::events::Event,
};
use tokio::sync::{mpsc, oneshot};

use super::{FileStream, HostError};
use crate::LogStream;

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
    /// Of a command on another node, which gets SIGHUP when its output is dropped: send to this
    /// first, and it runs on.
    pub detach: Option<oneshot::Sender<()>>,
}

impl std::fmt::Debug for ExecSession {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("ExecSession")
            .field("pid", &self.pid)
            .finish_non_exhaustive()
    }
}

/// A client's connection to the process of a container.
#[derive(derive_more::Debug)]
pub struct AttachSession {
    /// What the process writes. The stream ends with the container's run.
    #[debug(skip)]
    pub output: BoxStream<'static, (LogSource, Bytes)>,
    /// Its stdin, if that is open and the client sends input.
    pub input: Option<mpsc::Sender<Bytes>>,
    /// Whether dropping `input` closes stdin (`StdinOnce`, without a terminal).
    pub closes_stdin: bool,
}

/// What the routes need of this node's containers.
#[async_trait]
pub trait Containers: Send + Sync + 'static {
    /// All containers of this node, stopped ones too, newest first.
    async fn containers(&self) -> Result<Vec<Container>, HostError>;

    /// The container with this identifier or name, or the only one whose identifier begins so.
    async fn container(&self, reference: &str) -> Result<Container, HostError>;

    /// A container's own log. Streams, moments and the last lines are chosen by the implementation.
    async fn container_logs(&self, id: &str, query: LogQuery) -> Result<LogStream, HostError>;

    /// Reads a container's resource usage. One that does not run uses nothing.
    async fn container_stats(&self, id: &str) -> Result<ResourceUsage, HostError>;

    /// How many lines the container's log driver has dropped.
    fn dropped_log_lines(&self, _id: &str) -> u64 {
        0
    }

    /// The processes of a running container, as `ps` prints them with these arguments.
    async fn top(&self, id: &str, arguments: &str) -> Result<Top, HostError>;

    /// Runs a command in a running container.
    async fn exec(&self, id: &str, request: ExecCreate) -> Result<ExecSession, HostError>;

    /// Connects to a container's current run, or to its next one if it does not run.
    async fn attach(&self, id: &str, options: &AttachOptions) -> Result<AttachSession, HostError>;

    /// Sets height and width of a running container's terminal.
    async fn resize(&self, id: &str, size: [u16; 2]) -> Result<(), HostError>;

    /// Returns the metadata of a path in a container.
    async fn path_stat(&self, container: &Container, path: &str) -> Result<PathStat, HostError>;

    /// Streams what is at a path in a container as a tar archive.
    async fn read_archive(
        &self,
        container: &Container,
        path: &str,
    ) -> Result<(PathStat, FileStream), HostError>;

    /// Streams a container's root file system, without its volumes, as a tar archive.
    async fn export(&self, container: &Container) -> Result<FileStream, HostError>;

    /// Unpacks a tar archive into a directory of a container.
    async fn write_archive(
        &self,
        container: &Container,
        directory: &str,
        archive: mpsc::Receiver<Bytes>,
        options: CopyOptions,
    ) -> Result<(), HostError>;

    /// What a container has changed in the files of its image.
    async fn changes(&self, container: &Container) -> Result<Vec<PathChange>, HostError>;

    /// What happens to this node's containers from now on.
    fn events(&self) -> BoxStream<'static, Event>;
}
