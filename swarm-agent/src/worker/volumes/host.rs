//! The node's containers and its leader, as the jobs of volumes use them.

use std::{future::ready, path::PathBuf, time::Duration};

use anyhow::{Context as _, ensure};
use async_trait::async_trait;
use futures::{StreamExt as _, TryStreamExt as _, stream::BoxStream};
use swarm_agent_core::volumes::{User, keeper::CopyError};
use swarm_agent_executor::{ContainerId, Error, Executor, Status, rules::uses_volume};
use swarm_agent_volumes::{Containers, Leader};
use swarm_model::{
    agent_call::{CallFailure, ReplyItem, VolumePass},
    types::Task,
    volumes::VolumeReport,
};
use swarm_proto::client::AgentEvent;
use tokio::runtime::Handle;
use tracing::debug;

use super::writes_to;
use crate::{
    host::{container_usage, freezer},
    worker::{WorkerContext, runner::pull_image, spec::TASK_LABEL},
};

/// The containers that mount a volume.
pub(crate) async fn users_of(executor: &dyn Executor, volume: &str) -> Result<Vec<User>, Error> {
    let mut containers = executor.list().await?;
    containers.retain(|container| uses_volume(&container.spec, volume));

    let users = containers.into_iter().map(|container| User {
        is_task: container.spec.labels.contains_key(TASK_LABEL),
        is_running: matches!(container.status, Status::Running { .. }),
        name: container.name,
    });
    Ok(users.collect())
}

#[async_trait]
impl Containers for WorkerContext {
    async fn users(&self, volume: &str) -> Result<Vec<User>, CopyError> {
        let users = users_of(&*self.executor, volume).await;
        users.map_err(|error| CopyError::Node(error.to_string()))
    }

    async fn pull_image(&self, task: &Task) -> Result<(), CopyError> {
        let pulled = pull_image(self, task).await;
        pulled.map_err(|error| CopyError::Image {
            task: task.name(),
            reason: error.to_string(),
        })
    }

    fn while_frozen(
        &self,
        group: &[String],
        limit: Duration,
        work: &mut dyn FnMut(),
    ) -> Result<Option<Duration>, CopyError> {
        freeze(self, group, limit, work).map_err(|error| CopyError::Node(format!("{error:#}")))
    }
}

/// Keeps tasks from starting, and freezes the containers that write to the group. Blocks.
fn freeze(
    host: &WorkerContext,
    group: &[String],
    limit: Duration,
    work: &mut dyn FnMut(),
) -> anyhow::Result<Option<Duration>> {
    let run_dir = host.volumes.freezer_dir.lock();
    let lock_start = |name: &String| Handle::current().block_on(host.volumes.starting.lock(name));
    let _no_start: Vec<_> = group.iter().map(lock_start).collect();

    let before = writers(host, group)?;
    let (ids, cgroups): (Vec<_>, Vec<_>) = before.iter().cloned().unzip();
    let frozen = host.executor.freezes().during(&ids, || {
        freezer::while_frozen(&run_dir, &cgroups, limit, work)
    })?;
    let Some(((), length)) = frozen else {
        return Ok(None);
    };

    let after = writers(host, group)?;
    ensure!(
        after.iter().all(|writer| before.contains(writer)),
        "a container has started during the freeze"
    );
    Ok(Some(length))
}

/// The containers that can write to the group, with their cgroups. A paused one stays as it is.
fn writers(host: &WorkerContext, group: &[String]) -> anyhow::Result<Vec<(ContainerId, PathBuf)>> {
    let mut found = Vec::new();
    for container in Handle::current().block_on(host.executor.list())? {
        if let Status::Running { pid, .. } = container.status
            && !container.paused
            && group.iter().any(|name| writes_to(&container, name))
        {
            let cgroup = container_usage::freezer(container.id.as_str(), pid)
                .with_context(|| format!("cannot find the cgroup of {}", container.name))?;
            found.push((container.id, cgroup));
        }
    }
    Ok(found)
}

#[async_trait]
impl Leader for WorkerContext {
    async fn fetch(
        &self,
        pass: &VolumePass,
    ) -> Result<BoxStream<'static, Result<Vec<u8>, CallFailure>>, CallFailure> {
        self.leader.until_open().await;
        let leader = self.leader.connect();
        let leader = leader.map_err(|error| CallFailure::Error(error.message))?;

        let chunks = leader.fetch_volume(pass).await?.try_filter_map(|item| {
            let ReplyItem::Data(chunk) = item else {
                return ready(Ok(None));
            };
            ready(Ok(Some(chunk)))
        });
        Ok(chunks.boxed())
    }

    fn report(&self, report: VolumeReport) {
        let volume = report.name.clone();
        let session = self.volumes.session.lock();
        let event = AgentEvent::Volume(report);
        if session
            .as_ref()
            .is_none_or(|session| session.send(event).is_err())
        {
            debug!(volume, "report kept for the next session");
        }
    }
}
