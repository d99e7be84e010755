//! Ends containers that run on this node although no task asks for them. They stay behind when an agent is killed, or containerd does
//! not answer, while a task is being removed. Only containers with our label, in our containerd namespace, are looked at.

use std::sync::Arc;

use futures::future::join_all;
use swarm_agent_executor::{Container, ContainerId, Error as ExecutorError, Executor, Status};
use swarm_agent_net::Sandboxes;
use tokio::sync::{mpsc, oneshot};
use tracing::{debug, warn};

use super::{LocalTasks, Report, runner::lifecycle::has_ended, spec::TASK_LABEL};

/// A container that is to end.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Stray {
    id: ContainerId,
    /// Whether it is removed as well. The container of a task that has ended stays until the task is forgotten, for its log.
    remove: bool,
}

/// Lists the containers, has the worker choose the strays and ends them. The worker chooses after the list was made: a container that
/// was created meanwhile is not on it, and the task of every other one is known to the worker.
pub(super) async fn run(executor: Arc<dyn Executor>, worker: mpsc::UnboundedSender<Report>) {
    let found = match executor.list().await {
        Ok(found) => found,
        Err(error) => {
            debug!(%error, "containers not listed, looking again later");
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
    let stray = |container: &Container| {
        let id = &container.id;
        let task = container.spec.labels.get(TASK_LABEL)?;
        let task = tasks.get(task.as_str());
        let remove = match task.filter(|task| task.container_id == id.as_str()) {
            None => true,
            Some(task) => {
                let runs = matches!(container.status, Status::Running { .. });
                if !runs || !task.status.state.is_terminal() {
                    return None;
                }
                false
            }
        };
        Some(Stray {
            id: id.clone(),
            remove,
        })
    };
    found.iter().filter_map(stray).collect()
}

/// Stops a container as its task would have been stopped, with its grace period.
async fn end(executor: &dyn Executor, stray: &Stray) {
    let Stray { id, remove } = stray;
    // Its task may have ended it since the list was made.
    match executor.inspect(id).await {
        Ok(found) if *remove || matches!(found.status, Status::Running { .. }) => {
            warn!(container = %id, name = found.name, "ending a container that no task asks for");
        }
        Ok(_) | Err(ExecutorError::NoSuchContainer { .. }) => return,
        Err(error) => {
            return warn!(container = %id, %error, "a container that no task asks for is still there");
        }
    }
    let stopped = match executor.stop(id, None).await {
        Err(error) if !has_ended(&error) => Err(error),
        Ok(_) | Err(_) => Ok(()),
    };
    let ended = match stopped {
        Ok(()) if *remove => executor.delete(id, true).await,
        stopped => stopped,
    };
    match ended {
        Ok(()) | Err(ExecutorError::NoSuchContainer { .. }) => {}
        Err(error) => warn!(container = %id, %error, "container not ended, trying again later"),
    }
}

/// Stops the containers of all tasks, each with its signal and grace period. Returns what went wrong.
pub(crate) async fn stop_containers(executor: &dyn Executor) -> Vec<String> {
    let containers = match executor.list().await {
        Ok(containers) => containers,
        Err(error) => return vec![format!("containers not listed: {error}")],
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
        Err(error) => return vec![format!("containers not listed: {error}")],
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

/// Removes these namespaces of tasks. Returns what went wrong.
pub(crate) async fn remove_namespaces(
    sandboxes: &Sandboxes,
    unwanted: impl Fn(&str) -> bool,
) -> Vec<String> {
    let names = match sandboxes.list() {
        Ok(names) => names,
        Err(error) => return vec![format!("namespaces not listed: {error}")],
    };
    let mut problems = Vec::new();
    for name in names.iter().filter(|name| unwanted(name)) {
        if let Err(error) = sandboxes.remove(name).await {
            problems.push(format!("namespace {name}: {error}"));
        }
    }
    problems
}
