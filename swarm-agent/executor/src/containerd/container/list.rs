//! Lists containers with their state, which combines containerd's containers and tasks with the
//! recorded history.

use std::collections::{BTreeMap, BTreeSet};

use containerd_client::services::v1::{
    Container as Stored, ListContainersRequest, ListTasksRequest,
};
use containerd_client::types::v1::{Process, Status as TaskStatus};

use super::lifecycle::timestamp;
use super::pause::is_paused;
use super::record::Record;
use crate::Error;
use crate::container_dir::History;
use crate::containerd::Engine;
use crate::executor::{Container, Exit, Status};
use crate::spec::ContainerId;

impl Engine {
    /// All containers, sorted by identifier.
    pub(crate) async fn list(&self) -> Result<Vec<Container>, Error> {
        let tasks = self.tasks_by_id().await?;
        let mut containers = Vec::new();
        for stored in self.stored_containers().await? {
            let Some(record) = Record::from_stored(&stored) else {
                continue;
            };
            if let Ok(id) = ContainerId::new(stored.id.clone()) {
                let mut container = self.container(&id, record, tasks.get(&stored.id));
                // Recent versions of containerd do not list a task whose shim hangs.
                if let Status::Lost { started_at } = container.status
                    && self.is_running_by_history(&id)
                    && let Some(Process { pid, .. }) = self.task(&id).await?
                {
                    container.status = Status::Running { pid, started_at };
                }
                containers.push(container);
            }
        }
        containers.sort_by(|a, b| a.id.cmp(&b.id));
        Ok(containers)
    }

    pub(crate) async fn inspect(&self, id: &ContainerId) -> Result<Container, Error> {
        let (record, task) = tokio::join!(self.record(id), self.task(id));
        Ok(self.container(id, record?, task?.as_ref()))
    }

    /// The IDs of the images of all containers.
    pub(crate) async fn used_images(&self) -> Result<BTreeSet<String>, Error> {
        let containers = self.list().await?.into_iter();
        Ok(containers.map(|container| container.image_id).collect())
    }

    pub(crate) fn is_running_by_history(&self, id: &ContainerId) -> bool {
        self.directories.directory(id).history().is_running()
    }

    fn container(&self, id: &ContainerId, record: Record, task: Option<&Process>) -> Container {
        let directory = self.directories.directory(id);
        let history = directory.history();
        let status = status(&record, &history, task);
        let names_of = directory.name_files_owner().unwrap_or_else(|| id.clone());
        Container {
            id: id.clone(),
            name: record.setup.name,
            spec: record.setup.spec,
            resources: record.setup.resources,
            host_network: record.setup.host_network,
            host_access: record.setup.host_access,
            netns: record.setup.netns,
            netns_sysctls: record.setup.netns_sysctls,
            isolation: record.isolation,
            effective: record.effective,
            image_id: record.image_id,
            command: record.command,
            created_at: record.created_at,
            paused: matches!(status, Status::Running { .. }) && task.is_some_and(is_paused),
            status,
            // Releases before 0.4.0 have recorded it only with the exit.
            oom_killed: history.oom_killed || history.exit.is_some_and(|exit| exit.oom_killed),
            health: record
                .health
                .as_ref()
                .and_then(|_| self.monitors.health(id))
                .map(|health| health.borrow().clone()),
            health_plan: record.health,
            log_driver: record.setup.log_driver,
            log_path: Some(directory.public_log()),
            name_files: self.directories.directory(&names_of).name_files(),
        }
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

fn status(record: &Record, history: &History, task: Option<&Process>) -> Status {
    let started_at = history.started_at;
    if let Some(exit) = history.exit.clone() {
        return Status::Exited { started_at, exit };
    }
    // The task of a start in progress does not belong to a closed history.
    match (task.filter(|_| !history.closed), started_at) {
        (Some(task), _) if task.status() == TaskStatus::Stopped => {
            let at = timestamp(task.exited_at);
            let exit = Exit {
                code: task.exit_status,
                at,
                oom_killed: false,
                oom_of_host: false,
                error: None,
            };
            Status::Exited { started_at, exit }
        }
        (Some(task), started_at) => Status::Running {
            pid: task.pid,
            started_at: started_at.unwrap_or(record.created_at),
        },
        (None, None) => Status::Created,
        (None, Some(started_at)) => Status::Lost { started_at },
    }
}
