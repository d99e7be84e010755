//! Removes what a node leaves on its host: the manager's process, containers, the overlay state of
//! the network, and files. This needs no running node, and can be repeated.

use swarm_agent_executor::{Error as ExecutorError, Executor};
use tracing::{error, warn};

use crate::{
    cluster::{context::Parts, manager_process::ManagerCommand, wireguard},
    state::StateError,
    worker::{
        self,
        spec::{SERVICE_LABEL, TASK_LABEL},
    },
};

/// Removes as much as possible and returns what went wrong. The files go last, so that after a
/// crash the next agent finds that there is something left to remove.
pub(crate) async fn remove(parts: &Parts) -> Vec<String> {
    stop_manager(parts).await;
    let mut problems = match keep_volumes(parts.executor.as_ref(), None).await {
        Ok(()) => worker::remove_containers(parts.executor.as_ref()).await,
        Err(error) => vec![format!(
            "cannot keep the anonymous volumes of tasks: {error}"
        )],
    };
    problems.extend(parts.network.leave().await);
    if let Err(error) = wireguard::forget_keys(&parts.options.run_dir) {
        problems.push(format!("keys of encrypted networks: {error}"));
    }
    parts.key.forget();
    if let Err(error) = parts.options.volume_disk().forget_local_copies() {
        problems.push(format!("the local copies of backups: {error}"));
    }
    if let Err(error) = parts.state.forget() {
        problems.push(format!("the swarm's files: {error}"));
    }
    for problem in &problems {
        error!(problem, "cannot remove all of the swarm from this host");
    }
    problems
}

/// Lets the anonymous volumes of all tasks, or of one service's, outlive their containers, as when
/// Docker leaves a swarm.
pub(crate) async fn keep_volumes(
    executor: &dyn Executor,
    service: Option<&String>,
) -> Result<(), ExecutorError> {
    let mut tasks = executor.list().await?;
    tasks.retain(|found| {
        let labels = &found.spec.labels;
        labels.contains_key(TASK_LABEL)
            && service.is_none_or(|id| labels.get(SERVICE_LABEL) == Some(id))
    });
    for task in tasks {
        match executor.keep_anonymous_volumes(&task.id).await {
            Ok(()) | Err(ExecutorError::NoSuchContainer { .. }) => {}
            Err(error) => return Err(error),
        }
    }
    Ok(())
}

/// Sets a Raft state aside that belongs to no node. An interrupted init or join leaves one, but it
/// may as well be the only copy of a swarm.
pub(crate) async fn keep_manager_state(parts: &Parts) -> Result<(), StateError> {
    let directory = parts.options.manager_state_dir();
    if !parts.state.has_manager_state() {
        return Ok(());
    }
    stop_manager(parts).await;
    let aside = directory.with_extension(format!("old-{}", swarm_proto::now().0));
    let renamed = std::fs::rename(&directory, &aside);
    let path = directory;
    renamed.map_err(|source| StateError::Io { path, source })?;
    warn!(directory = %aside.display(), "the Raft state of an earlier swarm is set aside; delete it unless `swarm-manager recover` is to read it");
    Ok(())
}

/// Ends the manager's process, also one that an earlier agent started.
pub(crate) async fn stop_manager(parts: &Parts) {
    // This fails only if the manager's user does not exist, and then there was no manager.
    if let Ok(command) = ManagerCommand::new(&parts.options, &parts.state) {
        command.stop_running().await;
    }
}
