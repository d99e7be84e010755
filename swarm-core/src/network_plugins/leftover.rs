//! Allocations of plugins that no network uses: those in invalid replies, and those that a leader
//! could not store before an election. Only the leader calls plugins, so a deposed one sends its
//! leftovers to its successor.

use alloc::string::String;
use core::net::Ipv4Addr;

use super::{Call, Request, find};
use crate::{
    id::NetworkId,
    model::{Network, NetworkDriver, PluginPool},
    store::Store,
};

/// An allocation to return to its plugin.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Leftover {
    /// The network for which it was requested.
    pub network: NetworkId,
    /// The plugin's name.
    pub plugin: String,
    /// The identifier of an IPAM plugin's pool. It is empty for a driver's allocation.
    pub pool: String,
    /// An address of that pool, or `None` for the pool itself.
    pub address: Option<Ipv4Addr>,
}

impl Leftover {
    /// The call that returns it. `None` if the network has it after all: its commit has succeeded,
    /// or the plugin has given the same to the next leader.
    pub fn release(&self, store: &Store) -> Option<Request> {
        let stored = find(store, &self.network);
        let pool = stored.and_then(|it| it.plugins.pool.as_ref());
        let (call, is_stored) = match self.address {
            Some(address) => (
                Call::ReleaseAddress(address),
                pool.is_some_and(|it| it.granted.contains(&address)),
            ),
            None if self.pool.is_empty() => (
                Call::FreeNetwork,
                stored.is_some_and(|it| it.spec.has_global_driver),
            ),
            None => (Call::ReleasePool, pool.is_some_and(|it| it.id == self.pool)),
        };
        (!is_stored).then(|| call.request(&self.as_network()))
    }

    /// A network that has only this allocation. The real one may be gone.
    fn as_network(&self) -> Network {
        let mut network = Network {
            id: self.network.clone(),
            ..Network::default()
        };
        network.spec.driver = NetworkDriver::Plugin(self.plugin.clone());
        network.spec.ipam_driver.clone_from(&self.plugin);
        network.plugins.pool = Some(PluginPool {
            id: self.pool.clone(),
            ..PluginPool::default()
        });
        network
    }
}
