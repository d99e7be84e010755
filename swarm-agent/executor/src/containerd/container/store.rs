//! Reads what containerd and the state directory have of a container, and holds its lock.

use std::collections::BTreeMap;
use std::time::Instant;

use containerd_client::services::v1::snapshots::MountsRequest;
use containerd_client::services::v1::{
    Container as Stored, GetContainerRequest, GetRequest, ListContainersRequest, ListTasksRequest,
};
use containerd_client::types::Mount;
use containerd_client::types::v1::{Process, Status as TaskStatus};
use swarm_executor_base::sys::keyed_lock::KeyedLock;
use tokio::sync::OwnedMutexGuard;
use tonic::Code;

use super::record::Record;
use crate::Error;
use crate::container_dir::{ContainerDir, ContainerDirs};
use crate::containerd::client::{Api, unless_missing};
use crate::containerd::deadline::REPLY_TIMEOUT;
use crate::spec::ContainerId;

/// The containers in the executor's namespace: their objects, tasks, directories and locks. It
/// changes nothing in containerd.
#[derive(Debug)]
pub(crate) struct ContainerStore {
    api: Api,
    directories: ContainerDirs,
    locks: KeyedLock,
}

impl ContainerStore {
    pub(crate) fn new(api: Api, directories: ContainerDirs) -> Self {
        Self {
            api,
            directories,
            locks: KeyedLock::default(),
        }
    }

    /// Takes the lock by which the creation, start, end and removal of one container exclude each
    /// other.
    pub(crate) async fn lock(&self, id: &ContainerId) -> OwnedMutexGuard<()> {
        self.locks.lock(id.as_str()).await
    }

    pub(crate) fn directories(&self) -> &ContainerDirs {
        &self.directories
    }

    pub(crate) fn directory(&self, id: &ContainerId) -> ContainerDir {
        self.directories.directory(id)
    }

    pub(crate) async fn stored(&self, id: &ContainerId) -> Result<Stored, Error> {
        let request = GetContainerRequest { id: id.to_string() };
        unless_missing(self.api.containers().get(self.api.request(request)).await)
            .map_err(self.api.failed("get container"))?
            .and_then(|response| response.into_inner().container)
            .ok_or_else(|| Error::NoSuchContainer { id: id.clone() })
    }

    pub(crate) async fn record(&self, id: &ContainerId) -> Result<Record, Error> {
        Record::of(id, &self.stored(id).await?)
    }

    pub(crate) async fn snapshot_mounts(&self, id: &ContainerId) -> Result<Vec<Mount>, Error> {
        let snapshotter = self.stored(id).await?.snapshotter;
        let key = id.to_string();
        let request = self.api.request(MountsRequest { snapshotter, key });
        let response = self.api.snapshots().mounts(request).await;
        Ok(response
            .map_err(self.api.failed("snapshot mounts"))?
            .into_inner()
            .mounts)
    }

    /// The status is `Unknown` if the shim has not replied to containerd.
    pub(crate) async fn task(&self, id: &ContainerId) -> Result<Option<Process>, Error> {
        let get = GetRequest {
            container_id: id.to_string(),
            exec_id: String::new(),
        };
        let began = Instant::now();
        match unless_missing(self.api.tasks().get(self.api.request(get)).await) {
            Ok(response) => Ok(response.and_then(|response| response.into_inner().process)),
            // Recent versions pass on their own, shorter deadline for the shim.
            Err(status)
                if status.code() == Code::DeadlineExceeded && began.elapsed() < REPLY_TIMEOUT =>
            {
                Ok(Some(Process::default()))
            }
            Err(status) => Err(self.api.failed("get task")(status)),
        }
    }

    /// Like [`Self::task`], but fails if the shim has not replied.
    pub(crate) async fn known_task(&self, id: &ContainerId) -> Result<Option<Process>, Error> {
        match self.task(id).await? {
            Some(task) if task.status() == TaskStatus::Unknown => Err(self
                .api
                .timed_out("get task", "the container's shim does not reply")),
            task => Ok(task),
        }
    }

    /// The error of a call that has found no task.
    pub(crate) async fn not_running(&self, id: &ContainerId) -> Error {
        let missing = self.record(id).await.err();
        missing.unwrap_or_else(|| Error::NotRunning { id: id.clone() })
    }

    pub(crate) fn is_running_by_history(&self, id: &ContainerId) -> bool {
        self.directory(id).history().is_running()
    }

    /// One message for each container: containerd refuses to send a list longer than 16 MiB, which
    /// is reached with a thousand containers, or with a few whose images have very long
    /// environments.
    pub(crate) async fn stored_containers(&self) -> Result<Vec<Stored>, Error> {
        let failed = || self.api.failed("list containers");
        let request = self.api.request(ListContainersRequest::default());
        let response = self.api.containers().list_stream(request).await;
        let mut stream = response.map_err(failed())?.into_inner();
        let mut containers = Vec::new();
        while let Some(message) = stream.message().await.map_err(failed())? {
            containers.extend(message.container);
        }
        Ok(containers)
    }

    pub(crate) async fn tasks_by_id(&self) -> Result<BTreeMap<String, Process>, Error> {
        let request = self.api.request(ListTasksRequest::default());
        let response = self
            .api
            .tasks()
            .list(request)
            .await
            .map_err(self.api.failed("list tasks"))?;
        // containerd 1.6 leaves container_id empty here: id is the container's.
        let tasks = response.into_inner().tasks;
        Ok(tasks
            .into_iter()
            .map(|task| (task.id.clone(), task))
            .collect())
    }
}
