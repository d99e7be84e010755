//! Lists containers with their state, which combines containerd's containers and tasks with the
//! recorded history.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use containerd_client::types::v1::{Process, Status as TaskStatus};

use super::lifecycle::timestamp;
use super::pause::is_paused;
use super::record::Record;
use super::store::ContainerStore;
use crate::Error;
use crate::container_dir::History;
use crate::executor::{Container, Exit, Status};
use crate::spec::{ContainerId, uses_volume};

impl ContainerStore {
    /// All containers, sorted by identifier. Their health is left for the monitors to add.
    pub(crate) async fn list(&self) -> Result<Vec<Container>, Error> {
        let (tasks, ()) = tokio::try_join!(self.cached_tasks().all(self), self.ping())?;
        let mut containers = Vec::new();
        for (id, record) in self.cached_records().all(self).await? {
            containers.push(self.with_state(&id, record, tasks.get(&id)).await?);
        }
        Ok(containers)
    }

    /// One container, also without its health.
    pub(crate) async fn inspect(&self, id: &ContainerId) -> Result<Container, Error> {
        let (record, task, ()) = tokio::try_join!(
            self.cached_records().get(self, id),
            self.cached_tasks().get(self, id),
            self.ping()
        )?;
        let record = record.ok_or_else(|| Error::NoSuchContainer { id: id.clone() })?;
        self.with_state(id, record, task.as_ref()).await
    }

    /// The name of each container. No shim is asked.
    pub(crate) async fn names(&self) -> Result<BTreeMap<ContainerId, String>, Error> {
        let records = self.cached_records().all(self).await?.into_iter();
        Ok(records
            .map(|(id, record)| (id, record.setup.name.clone()))
            .collect())
    }

    async fn with_state(
        &self,
        id: &ContainerId,
        record: Arc<Record>,
        task: Option<&Process>,
    ) -> Result<Container, Error> {
        let mut container = self.container(id, Arc::unwrap_or_clone(record), task);
        // Recent versions of containerd do not list a task whose shim hangs.
        if let Status::Lost { started_at } = container.status
            && self.is_running_by_history(id)
            && let Some(task) = self.task(id).await?
        {
            self.invalidate_task(id);
            container.paused = is_paused(&task);
            container.status = Status::Running {
                pid: task.pid,
                started_at,
            };
        }
        Ok(container)
    }

    /// The IDs of the images of all containers.
    pub(crate) async fn used_images(&self) -> Result<BTreeSet<String>, Error> {
        let containers = self.list().await?.into_iter();
        Ok(containers.map(|container| container.image_id).collect())
    }

    /// The containers that have a volume, whether they run or not.
    pub(crate) async fn volume_users(&self, name: &str) -> Result<Vec<String>, Error> {
        let containers = self.list().await?.into_iter();
        let users = containers.filter(|container| uses_volume(&container.spec, name));
        let mut users: BTreeSet<_> = users.map(|container| container.id).collect();
        users.extend(self.directories().users_of(name)?);
        Ok(users.iter().map(ToString::to_string).collect())
    }

    fn container(&self, id: &ContainerId, record: Record, task: Option<&Process>) -> Container {
        let directory = self.directory(id);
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
            health: None,
            health_plan: record.health,
            log_driver: record.setup.log_driver,
            log_path: Some(directory.public_log()),
            name_files: self.directory(&names_of).name_files(),
        }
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
