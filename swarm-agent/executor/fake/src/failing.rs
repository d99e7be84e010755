//! An executor whose containerd fails: what the agent does then is tested with it.

use std::{collections::BTreeMap, path::PathBuf, sync::Arc, time::Duration};

use async_trait::async_trait;
use futures::{StreamExt, stream::BoxStream};
use swarm_agent_executor::{
    AttachSpec, Attachment, BlobSource, BlobStream, Change, Container, ContainerFiles, ContainerId,
    ContainerSetup, DiskUsage, Error, EventStream, ExecOutput, ExecSpec, ExecStream, Executor,
    Exit, Image, ImageBlobs, ImageStore, LogQuery, LogStream, PullOutcome, PullProgress,
    PullRequest, Runtime, Volume,
};
use swarm_model::health_check::Health;
use swarm_model::standalone::runtime::RuntimeOptions;
use swarm_model::types::ResourceRequirements;
use tokio::sync::watch;

/// The state of the fake containerd.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Availability {
    /// It passes calls on to the executor behind.
    Up,
    /// It refuses connections.
    Down,
    /// It accepts calls and completes them when it is no longer frozen.
    Frozen,
}

/// Wraps another executor, and fails or blocks its calls while containerd is not up.
#[derive(Clone, Debug)]
pub struct FailingExecutor {
    socket: PathBuf,
    behind: Option<Arc<dyn Executor>>,
    availability: Arc<watch::Sender<Availability>>,
}

impl FailingExecutor {
    /// A containerd that never runs.
    pub fn new(socket: impl Into<PathBuf>) -> Self {
        Self {
            socket: socket.into(),
            behind: None,
            availability: Arc::new(watch::Sender::new(Availability::Down)),
        }
    }

    /// A containerd that is up until [`FailingExecutor::set_availability`] says otherwise.
    pub fn in_front_of(executor: Arc<dyn Executor>) -> Self {
        Self {
            socket: PathBuf::from("/nonexistent/containerd.sock"),
            behind: Some(executor),
            availability: Arc::new(watch::Sender::new(Availability::Up)),
        }
    }

    /// Changes how calls are handled from now on.
    pub fn set_availability(&self, availability: Availability) {
        self.availability.send_replace(availability);
    }

    async fn reach(&self) -> Result<&dyn Executor, Error> {
        let mut availability = self.availability.subscribe();
        let awake = availability
            .wait_for(|availability| *availability != Availability::Frozen)
            .await;
        let up = awake.is_ok_and(|availability| *availability == Availability::Up);
        let behind = self.behind.as_deref().filter(|_| up);
        behind.ok_or_else(|| Error::Unreachable {
            timed_out: false,
            socket: self.socket.clone(),
            reason: "connection refused".to_owned(),
        })
    }
}

#[async_trait]
impl ImageStore for FailingExecutor {
    async fn pull(&self, request: &PullRequest) -> Result<PullOutcome, Error> {
        self.reach().await?.pull(request).await
    }

    fn pulling(&self) -> BoxStream<'static, PullProgress> {
        futures::stream::pending().boxed()
    }

    async fn images(&self) -> Result<Vec<Image>, Error> {
        self.reach().await?.images().await
    }

    async fn remove_image(&self, image: &str) -> Result<(), Error> {
        self.reach().await?.remove_image(image).await
    }

    async fn pull_from(
        &self,
        reference: &str,
        manifest_digest: &str,
        source: &dyn BlobSource,
    ) -> Result<Image, Error> {
        let store = self.reach().await?;
        store.pull_from(reference, manifest_digest, source).await
    }

    async fn find_image(&self, reference: &str) -> Result<Image, Error> {
        self.reach().await?.find_image(reference).await
    }

    async fn image_blobs(&self, reference: &str, platform: &str) -> Result<ImageBlobs, Error> {
        self.reach().await?.image_blobs(reference, platform).await
    }

    async fn read_blob(&self, digest: &str, offset: u64) -> Result<BlobStream, Error> {
        self.reach().await?.read_blob(digest, offset).await
    }

    async fn keep_image(&self, reference: &str) -> Result<(), Error> {
        self.reach().await?.keep_image(reference).await
    }
}

#[async_trait]
impl Executor for FailingExecutor {
    async fn runtime(&self) -> Result<Runtime, Error> {
        self.reach().await?.runtime().await
    }

    async fn create(&self, id: &ContainerId, setup: &ContainerSetup) -> Result<(), Error> {
        self.reach().await?.create(id, setup).await
    }

    async fn start(&self, id: &ContainerId) -> Result<u32, Error> {
        self.reach().await?.start(id).await
    }

    async fn set_name_files(
        &self,
        id: &ContainerId,
        hosts: &str,
        resolv_conf: &str,
    ) -> Result<(), Error> {
        let executor = self.reach().await?;
        executor.set_name_files(id, hosts, resolv_conf).await
    }

    async fn share_name_files(&self, id: &ContainerId, other: &ContainerId) -> Result<(), Error> {
        self.reach().await?.share_name_files(id, other).await
    }

    async fn pause(&self, id: &ContainerId) -> Result<(), Error> {
        self.reach().await?.pause(id).await
    }

    async fn resume(&self, id: &ContainerId) -> Result<(), Error> {
        self.reach().await?.resume(id).await
    }

    async fn attach(&self, id: &ContainerId, spec: AttachSpec) -> Result<Attachment, Error> {
        self.reach().await?.attach(id, spec).await
    }

    async fn resize(&self, id: &ContainerId, size: [u16; 2]) -> Result<(), Error> {
        self.reach().await?.resize(id, size).await
    }

    /// Is known without containerd.
    fn health(&self, id: &ContainerId) -> Option<watch::Receiver<Health>> {
        self.behind.as_ref()?.health(id)
    }

    async fn update(
        &self,
        id: &ContainerId,
        resources: &ResourceRequirements,
        options: &RuntimeOptions,
    ) -> Result<(), Error> {
        self.reach().await?.update(id, resources, options).await
    }

    async fn wait(&self, id: &ContainerId) -> Result<Exit, Error> {
        self.reach().await?.wait(id).await
    }

    async fn kill(&self, id: &ContainerId, signal: u32) -> Result<(), Error> {
        self.reach().await?.kill(id, signal).await
    }

    async fn stop(&self, id: &ContainerId, grace: Option<Duration>) -> Result<Exit, Error> {
        self.reach().await?.stop(id, grace).await
    }

    async fn delete(&self, id: &ContainerId, force: bool) -> Result<(), Error> {
        self.reach().await?.delete(id, force).await
    }

    async fn list(&self) -> Result<Vec<Container>, Error> {
        self.reach().await?.list().await
    }

    async fn inspect(&self, id: &ContainerId) -> Result<Container, Error> {
        self.reach().await?.inspect(id).await
    }

    async fn exec(&self, id: &ContainerId, spec: &ExecSpec) -> Result<ExecOutput, Error> {
        self.reach().await?.exec(id, spec).await
    }

    async fn exec_stream(&self, id: &ContainerId, spec: &ExecSpec) -> Result<ExecStream, Error> {
        self.reach().await?.exec_stream(id, spec).await
    }

    async fn files(&self, id: &ContainerId) -> Result<ContainerFiles, Error> {
        self.reach().await?.files(id).await
    }

    async fn changes(&self, id: &ContainerId) -> Result<Vec<Change>, Error> {
        self.reach().await?.changes(id).await
    }

    async fn logs(&self, id: &ContainerId, query: &LogQuery) -> Result<LogStream, Error> {
        self.reach().await?.logs(id, query).await
    }

    fn events(&self) -> EventStream {
        futures::stream::pending().boxed()
    }

    async fn create_volume(
        &self,
        name: &str,
        labels: &BTreeMap<String, String>,
        options: &BTreeMap<String, String>,
    ) -> Result<Volume, Error> {
        let executor = self.reach().await?;
        executor.create_volume(name, labels, options).await
    }

    async fn volumes(&self) -> Result<Vec<Volume>, Error> {
        self.reach().await?.volumes().await
    }

    async fn remove_volume(&self, name: &str) -> Result<(), Error> {
        self.reach().await?.remove_volume(name).await
    }

    async fn disk_usage(&self) -> Result<DiskUsage, Error> {
        self.reach().await?.disk_usage().await
    }
}
