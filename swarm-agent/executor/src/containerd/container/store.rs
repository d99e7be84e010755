//! Reads what containerd and the state directory have of a container, and holds its lock.

use std::collections::BTreeMap;
use std::sync::Arc;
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

use super::cache::{Cache, Source, Values};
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
    /// For lists and inspections. A step of a container's life asks containerd itself.
    records: Cache<Arc<Record>>,
    tasks: Cache<Process>,
}

/// Runs a function when it is dropped.
#[must_use]
pub(crate) struct OnDrop<F: FnMut()>(F);

impl<F: FnMut()> Drop for OnDrop<F> {
    fn drop(&mut self) {
        (self.0)();
    }
}

impl ContainerStore {
    pub(crate) fn new(api: Api, directories: ContainerDirs) -> Self {
        Self {
            api,
            directories,
            locks: KeyedLock::default(),
            records: Cache::default(),
            tasks: Cache::default(),
        }
    }

    /// Keeps records and tasks in memory until the guard is dropped. Meanwhile the caller passes
    /// each of containerd's events on.
    pub(crate) fn watched(&self) -> OnDrop<impl FnMut()> {
        let set = move |is_watched| {
            self.records.set_watched(is_watched);
            self.tasks.set_watched(is_watched);
        };
        set(true);
        OnDrop(move || set(false))
    }

    pub(crate) fn invalidate_record(&self, id: &ContainerId) {
        self.records.invalidate(id);
    }

    pub(crate) fn invalidate_task(&self, id: &ContainerId) {
        self.tasks.invalidate(id);
    }

    /// Makes a call that changes a container's object. Its event may come after its reply.
    pub(crate) async fn change_record<T>(
        &self,
        id: &ContainerId,
        call: impl Future<Output = T>,
    ) -> T {
        let _also_if_cancelled = OnDrop(|| self.invalidate_record(id));
        call.await
    }

    /// The same for a call that changes its task.
    pub(crate) async fn change_task<T>(
        &self,
        id: &ContainerId,
        call: impl Future<Output = T>,
    ) -> T {
        let _also_if_cancelled = OnDrop(|| self.invalidate_task(id));
        call.await
    }

    pub(super) const fn cached_records(&self) -> &Cache<Arc<Record>> {
        &self.records
    }

    pub(super) const fn cached_tasks(&self) -> &Cache<Process> {
        &self.tasks
    }

    /// Fails if containerd does not reply, which a value from memory would hide.
    pub(super) async fn ping(&self) -> Result<(), Error> {
        let version = self.api.version().version(self.api.request(())).await;
        version.map(drop).map_err(self.api.failed("version"))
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

impl Source<Arc<Record>> for ContainerStore {
    async fn read_all(&self) -> Result<Values<Arc<Record>>, Error> {
        let own = |stored: Stored| {
            let record = Arc::new(Record::from_stored(&stored)?);
            Some((ContainerId::new(stored.id).ok()?, record))
        };
        let all = self.stored_containers().await?;
        Ok(all.into_iter().filter_map(own).collect())
    }

    async fn read_one(&self, id: &ContainerId) -> Result<Option<Arc<Record>>, Error> {
        match self.record(id).await {
            Err(Error::NoSuchContainer { .. }) => Ok(None),
            record => Ok(Some(Arc::new(record?))),
        }
    }
}

impl Source<Process> for ContainerStore {
    async fn read_all(&self) -> Result<Values<Process>, Error> {
        let all = self.tasks_by_id().await?.into_iter();
        let own = all.filter_map(|(id, task)| Some((ContainerId::new(id).ok()?, task)));
        Ok(own.collect())
    }

    async fn read_one(&self, id: &ContainerId) -> Result<Option<Process>, Error> {
        self.task(id).await
    }

    /// No event says that a shim replies again, or that a pause has failed.
    fn is_settled(task: &Process) -> bool {
        !matches!(task.status(), TaskStatus::Unknown | TaskStatus::Pausing)
    }
}
