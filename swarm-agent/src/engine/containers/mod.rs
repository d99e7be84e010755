//! [`Containers`]: passes the API's requests on to the executor.

mod archive;
mod attach;
mod convert;
mod events;
mod exec;
mod standalone;

use async_trait::async_trait;
use bytes::Bytes;
use futures::stream::BoxStream;
use swarm_agent_core::datapath::Owner;
use swarm_agent_engine_api::{
    AttachSession, Containers, ExecSession, FileStream, HostError, LogStream, Volumes as _,
};
use swarm_agent_executor::{self as executor, ContainerId};
use swarm_api::{
    HttpError,
    container::{
        Container, ContainerState,
        archive::{CopyOptions, PathChange, PathStat},
        attach::AttachOptions,
        exec::ExecCreate,
        find_by,
        stats::{ResourceUsage, Top},
    },
    json::enum_names::EnumName as _,
    logs::LogQuery,
    system::events::Event,
};
use swarm_model::{
    assignments::{Assignment, AssignmentKey, Assignments},
    id::TaskId,
    types::Task,
};
use tokio::sync::mpsc;

use self::convert::container;
use super::LocalHost;
use crate::{
    cluster::membership::failed,
    host::container_usage::{processes, read_usage},
    standalone::containers::error::container_error,
};

impl LocalHost {
    /// PID of a container's init process, if it runs.
    async fn init_pid(&self, id: &str) -> Result<Option<u32>, HostError> {
        let found = self.executor().inspect(&container_id(id)?).await;
        match found.map_err(container_error)?.status {
            executor::Status::Running { pid, .. } => Ok(Some(pid)),
            executor::Status::Created
            | executor::Status::Exited { .. }
            | executor::Status::Lost { .. } => Ok(None),
        }
    }

    /// The container that a client means by a name, an identifier or the beginning of one.
    async fn resolve(&self, reference: &str) -> Result<ContainerId, HostError> {
        if let Some(entry) = self.containers.find(reference) {
            return Ok(entry.id().clone());
        }
        let names = self.executor().names().await;
        let names = names.map_err(|error| failed("listing containers", &error))?;
        let mut known = Vec::from_iter(names);
        known.retain(|(id, _)| !self.containers.is_being_created(id));
        for (id, name) in &mut known {
            // A standalone container may have been renamed.
            if let Some(entry) = self.containers.get(id) {
                *name = entry.read(|state| state.record.name.clone());
            }
        }
        let (id, _) = find_by(&known, reference, |(id, name)| [id.as_str(), name])?;
        Ok(id.clone())
    }

    /// A container with what its task or its definition says about it.
    fn describe(&self, found: executor::Container, assigned: &Assignments) -> Container {
        if let Some(entry) = self.containers.get(&found.id) {
            return self.with_plugin_endpoints(standalone::container(found, &entry));
        }
        let label = found.spec.labels.get(swarm_api::container::TASK_ID_LABEL);
        let id: Option<TaskId> = label.and_then(|id| id.parse().ok());
        let task = id.as_ref().and_then(|id| self.assigned_task(assigned, id));

        let mut shown = container(found, task.as_ref(), assigned);
        let on_bridge = id.and_then(|id| self.on_bridge(&shown, &Owner::Task(id)));
        shown.networks.extend(on_bridge);
        if shown.networks.is_empty() && shown.state != ContainerState::Created {
            let name = shown.node_network.api_name();
            shown.network_ids = [(name.to_owned(), self.network_id(name))].into();
        }
        self.with_plugin_endpoints(shown)
    }

    /// A task with the addresses that this node has chosen for it.
    fn assigned_task(&self, assigned: &Assignments, id: &TaskId) -> Option<Task> {
        let Assignment::Task(task) = assigned.get(&AssignmentKey::Task(id.clone()))? else {
            return None;
        };
        let mut task = task.clone();
        let pools = self.member.parts().network.pools();
        pools.complete(&Owner::Task(id.clone()), &mut task);
        Some(task)
    }

    /// Says where the volumes of containers are on this host.
    async fn find_volumes(&self, containers: &mut [Container]) -> Result<(), HostError> {
        let mounts = containers
            .iter_mut()
            .flat_map(|container| &mut container.mounts);
        let mounts: Vec<_> = mounts.filter(|mount| mount.kind == "volume").collect();
        if mounts.is_empty() {
            return Ok(());
        }
        let volumes = self.volumes().await?;
        for mount in mounts {
            let volume = volumes.iter().find(|volume| volume.name == mount.name);
            mount.source = volume.map_or_else(String::new, |volume| volume.mountpoint.clone());
        }
        Ok(())
    }
}

#[async_trait]
impl Containers for LocalHost {
    async fn containers(&self) -> Result<Vec<Container>, HostError> {
        let mut found = self
            .executor()
            .list()
            .await
            .map_err(|error| failed("listing containers", &error))?;
        found.retain(|container| !self.containers.is_being_created(&container.id));
        let assigned = self.assigned();
        let describe = |found| self.describe(found, &assigned);
        let mut all: Vec<Container> = found.into_iter().map(describe).collect();
        all.sort_by_key(|container| std::cmp::Reverse(container.created_at));
        self.find_volumes(&mut all).await?;
        Ok(all)
    }

    async fn container(&self, reference: &str) -> Result<Container, HostError> {
        let found = self
            .executor()
            .inspect(&self.resolve(reference).await?)
            .await;
        let mut shown = self.describe(found.map_err(container_error)?, &self.assigned());
        self.find_volumes(std::slice::from_mut(&mut shown)).await?;
        Ok(shown)
    }

    async fn container_logs(&self, id: &str, query: LogQuery) -> Result<LogStream, HostError> {
        attach::logs(self, &container_id(id)?, &query).await
    }

    async fn container_stats(&self, id: &str) -> Result<ResourceUsage, HostError> {
        let pid = self.init_pid(id).await?;
        Ok(pid.map_or_else(ResourceUsage::default, |pid| read_usage(id, pid)))
    }

    fn dropped_log_lines(&self, id: &str) -> u64 {
        container_id(id).map_or(0, |id| self.executor().log_losses(&id).dropped)
    }

    async fn top(&self, id: &str, arguments: &str) -> Result<Top, HostError> {
        let first = self.init_pid(id).await?;
        let processes = first.map_or_else(Vec::new, |pid| processes(id, pid));
        let mut ps = tokio::process::Command::new("ps");
        let printed = ps.args(arguments.split_whitespace()).output().await;
        let printed = printed.map_err(|error| failed("running ps", &error))?;
        if !printed.status.success() {
            let reason = String::from_utf8_lossy(&printed.stderr);
            return Err(HttpError::new(500, format!("error running ps: {}", reason.trim())).into());
        }
        let top = Top::from_ps(&String::from_utf8_lossy(&printed.stdout), &processes);
        top.ok_or_else(|| HttpError::new(500, "couldn't find PID field in ps output").into())
    }

    async fn exec(&self, id: &str, request: ExecCreate) -> Result<ExecSession, HostError> {
        exec::run(self.executor(), &container_id(id)?, request).await
    }

    async fn attach(&self, id: &str, options: &AttachOptions) -> Result<AttachSession, HostError> {
        attach::attach(self, &container_id(id)?, options).await
    }

    async fn resize(&self, id: &str, size: [u16; 2]) -> Result<(), HostError> {
        let resized = self.executor().resize(&container_id(id)?, size).await;
        resized.map_err(container_error)
    }

    async fn path_stat(&self, container: &Container, path: &str) -> Result<PathStat, HostError> {
        archive::stat(self.executor(), container, path).await
    }

    async fn read_archive(
        &self,
        container: &Container,
        path: &str,
    ) -> Result<(PathStat, FileStream), HostError> {
        archive::read(self.executor(), container, path).await
    }

    async fn export(&self, container: &Container) -> Result<FileStream, HostError> {
        archive::export(self.executor(), container).await
    }

    async fn write_archive(
        &self,
        container: &Container,
        directory: &str,
        archive: mpsc::Receiver<Bytes>,
        options: CopyOptions,
    ) -> Result<(), HostError> {
        archive::write(self.executor(), container, directory, archive, options).await
    }

    async fn changes(&self, container: &Container) -> Result<Vec<PathChange>, HostError> {
        archive::changes(self.executor(), container).await
    }

    fn events(&self) -> BoxStream<'static, Event> {
        events::events(self.clone())
    }
}

pub(super) fn container_id(id: &str) -> Result<ContainerId, HostError> {
    ContainerId::new(id).map_err(|_| HttpError::new(404, format!("No such container: {id}")).into())
}
