//! Removes what a node leaves on its host: the manager's process, containers, the overlay state of
//! the network, and files. This needs no running node, and can be repeated.

use tracing::error;

use crate::{
    cluster::{context::Parts, manager_process::ManagerCommand, wireguard},
    worker,
};

/// Removes as much as possible and returns what went wrong. The files go last, so that after a
/// crash the next agent finds that there is something left to remove.
pub(crate) async fn remove(parts: &Parts) -> Vec<String> {
    stop_manager(parts).await;
    let mut problems = worker::remove_containers(parts.executor.as_ref()).await;
    problems.extend(parts.network.leave().await);
    if let Err(error) = wireguard::forget_keys(&parts.options.run_dir) {
        problems.push(format!("keys of encrypted networks: {error}"));
    }
    parts.key.forget();
    if let Err(error) = parts.state.forget() {
        problems.push(format!("the swarm's files: {error}"));
    }
    for problem in &problems {
        error!(problem, "cannot remove all of the swarm from this host");
    }
    problems
}

/// Ends the manager's process, also one that an earlier agent started.
pub(crate) async fn stop_manager(parts: &Parts) {
    // This fails only if the manager's user does not exist, and then there was no manager.
    if let Ok(command) = ManagerCommand::new(&parts.options, &parts.state) {
        command.stop_running().await;
    }
}
