//! Ends containers that run on this node although no task asks for them. They stay behind when an
//! agent is killed, or containerd does not respond, while a task is being removed. Only containers
//! with our label, in our containerd namespace, are considered.

use std::sync::Arc;

use futures::future::join_all;
use swarm_agent_core::worker::{Stray as Action, stray};
use swarm_agent_executor::{Container, ContainerId, Error as ExecutorError, Executor, Status};
use tokio::sync::{mpsc, oneshot};
use tracing::{debug, warn};

use super::{Report, runner::has_ended, spec::TASK_LABEL};
use crate::state::LocalTasks;

/// A container that is to end.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Stray {
    id: ContainerId,
    action: Action,
}

/// Lists the containers, has the worker choose the strays and ends them. The worker chooses after
/// the list was made: a container that was created meanwhile is not on it, and the task of every
/// other one is known to the worker.
pub(super) async fn run(executor: Arc<dyn Executor>, worker: mpsc::UnboundedSender<Report>) {
    let found = match executor.list().await {
        Ok(found) => found,
        Err(error) => {
            debug!(%error, "cannot list the containers; the next sweep retries");
            return;
        }
    };
    let (reply, choice) = oneshot::channel();
    if worker.send(Report::Containers(found, reply)).is_err() {
        return;
    }
    let strays = choice.await.unwrap_or_default();
    join_all(strays.iter().map(|stray| end(executor.as_ref(), stray))).await;
}

/// The containers that are to end, of those that are there.
pub(super) fn strays(found: &[Container], tasks: &LocalTasks) -> Vec<Stray> {
    let decide = |container: &Container| {
        let id = container.id.clone();
        let task = tasks.get(container.spec.labels.get(TASK_LABEL)?.as_str());
        let task = task.filter(|task| task.container_id == id.as_str());
        let is_running = matches!(container.status, Status::Running { .. });
        let action = stray(task.map(|task| task.status.state), is_running)?;
        Some(Stray { id, action })
    };
    found.iter().filter_map(decide).collect()
}

/// Stops a container as its task would have been stopped, with its grace period.
async fn end(executor: &dyn Executor, stray: &Stray) {
    let (id, remove) = (&stray.id, stray.action == Action::Remove);
    // Its task may have ended it since the list was made.
    match executor.inspect(id).await {
        Ok(found) if remove || matches!(found.status, Status::Running { .. }) => {
            warn!(container = %id, name = found.name, "ending a stray container");
        }
        Ok(_) | Err(ExecutorError::NoSuchContainer { .. }) => return,
        Err(error) => {
            return warn!(container = %id, %error, "cannot inspect a stray container");
        }
    }
    let stopped = match executor.stop(id, None).await {
        Err(error) if !has_ended(&error) => Err(error),
        Ok(_) | Err(_) => Ok(()),
    };
    let ended = match stopped {
        Ok(()) if remove => executor.delete(id, true).await,
        stopped => stopped,
    };
    match ended {
        Ok(()) | Err(ExecutorError::NoSuchContainer { .. }) => {}
        Err(error) => {
            warn!(finding = "retry", container = %id, %error, "cannot end a stray container; the next sweep retries");
        }
    }
}

/// Stops the containers of all tasks, each with its signal and grace period. Returns what went
/// wrong.
pub(crate) async fn stop_containers(executor: &dyn Executor) -> Vec<String> {
    let containers = match executor.list().await {
        Ok(containers) => containers,
        Err(error) => return vec![format!("cannot list the containers: {error}")],
    };
    let running = containers.iter().filter(|container| {
        container.spec.labels.contains_key(TASK_LABEL)
            && matches!(container.status, Status::Running { .. })
    });
    let stops = running.map(async |Container { id, .. }| {
        let error = executor.stop(id, None).await.err()?;
        (!has_ended(&error)).then(|| format!("container {id}: {error}"))
    });
    join_all(stops).await.into_iter().flatten().collect()
}

/// Removes the containers of all tasks. Returns what went wrong.
pub(crate) async fn remove_containers(executor: &dyn Executor) -> Vec<String> {
    let containers = match executor.list().await {
        Ok(containers) => containers,
        Err(error) => return vec![format!("cannot list the containers: {error}")],
    };
    let mut problems = Vec::new();
    for container in containers {
        if !container.spec.labels.contains_key(TASK_LABEL) {
            continue;
        }
        let id = container.id;
        match executor.delete(&id, true).await {
            Ok(()) | Err(ExecutorError::NoSuchContainer { .. }) => {}
            Err(error) => problems.push(format!("container {id}: {error}")),
        }
    }
    problems
}
