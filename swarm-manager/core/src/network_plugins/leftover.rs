//! Allocations of plugins that no network uses: those in invalid replies, and those that a leader
//! could not store before an election. Only the leader calls plugins, so a deposed one sends its
//! leftovers to its successor.

use swarm_model::{
    requests::Leftover,
    store::Store,
    types::{Network, NetworkDriver, PluginPool},
};

use super::{Call, Request, find};

/// The call that returns a leftover. `None` if the network has it after all: its commit has
/// succeeded, or the plugin has given the same to the next leader.
pub fn release_of(leftover: &Leftover, store: &Store) -> Option<Request> {
    let stored = find(store, &leftover.network);
    let pool = stored.and_then(|it| it.plugins.pool.as_ref());
    let (call, is_stored) = match leftover.address {
        Some(address) => (
            Call::ReleaseAddress(address),
            pool.is_some_and(|it| it.granted.contains(&address)),
        ),
        None if leftover.pool.is_empty() => (
            Call::FreeNetwork,
            stored.is_some_and(|it| it.spec.has_global_driver),
        ),
        None => (
            Call::ReleasePool,
            pool.is_some_and(|it| it.id == leftover.pool),
        ),
    };
    (!is_stored).then(|| call.request(&as_network(leftover)))
}

/// A network that has only this allocation. The real one may be gone.
fn as_network(leftover: &Leftover) -> Network {
    let mut network = Network {
        id: leftover.network.clone(),
        ..Network::default()
    };
    network.spec.driver = NetworkDriver::Plugin(leftover.plugin.clone());
    network.spec.ipam_driver.clone_from(&leftover.plugin);
    network.plugins.pool = Some(PluginPool {
        id: leftover.pool.clone(),
        ..PluginPool::default()
    });
    network
}
