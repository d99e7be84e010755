//! Removes what a node leaves on its host: the manager's process, containers, namespaces, pinned programs, interfaces and files. This
//! needs no running node, and can be repeated.

use swarm_agent_datapath::DataPath;
use swarm_agent_net::{Sandboxes, host_pair, tunnel};
use tracing::error;

use crate::{
    cluster::{manager_process::ManagerCommand, node::Parts, wireguard},
    worker,
};

/// Removes as much as possible and returns what went wrong. The files go last, so that after a crash the next agent finds that there
/// is something left to remove.
pub(crate) async fn remove(parts: &Parts) -> Vec<String> {
    stop_manager(parts).await;
    let mut problems = worker::remove_containers(parts.executor.as_ref()).await;
    problems.extend(remove_network(parts).await);
    if let Err(error) = wireguard::forget_keys(&parts.options.run_dir) {
        problems.push(format!("keys of encrypted networks: {error}"));
    }
    parts.key.forget();
    if let Err(error) = parts.state.forget() {
        problems.push(format!("the swarm's files: {error}"));
    }
    for problem in &problems {
        error!(problem, "something of the swarm stays on this host");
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

/// Removes namespaces, pinned programs and interfaces. Returns what went wrong.
pub(crate) async fn remove_network(parts: &Parts) -> Vec<String> {
    let mut problems = match Sandboxes::open(parts.options.namespaces_dir()) {
        Ok(sandboxes) => worker::remove_namespaces(&sandboxes, |_| true).await,
        Err(error) => vec![format!("namespaces: {error}")],
    };
    if let Err(error) = DataPath::remove(&parts.options.bpffs) {
        problems.push(format!("data path: {error}"));
    }
    if let Err(error) = host_pair::remove(&parts.netlink).await {
        problems.push(format!("this host's own interfaces: {error}"));
    }
    if let Err(error) = tunnel::remove(&parts.netlink).await {
        problems.push(format!("this host's end of the tunnel: {error}"));
    }
    problems
}
