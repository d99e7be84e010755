//! Converts the names of a task's networks for its resolver.

use swarm_agent_net::dns::{NameTable, NetworkNames};
use swarm_core::{datapath, dispatch::Assignments, model::Task};

/// The names that a task resolves.
pub(super) fn names(assignments: &Assignments, task: &Task) -> NameTable {
    let views = datapath::names(assignments, task).into_iter();
    let networks = views.map(|view| NetworkNames {
        network: view.network,
        names: view
            .names
            .into_iter()
            .map(|(name, addresses)| (name, addresses.into_iter().map(Into::into).collect()))
            .collect(),
        reverse: view
            .reverse
            .into_iter()
            .map(|(address, name)| (address.into(), name))
            .collect(),
    });
    NameTable {
        networks: networks.collect(),
    }
}
