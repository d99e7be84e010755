//! Stores what plugins have allocated and released.

use alloc::string::String;
use core::net::Ipv4Addr;

use swarm_model::{
    id::NetworkId,
    store::{Object, Store, Transaction},
    time::Timestamp,
    types::{DriverState, Network, PluginPool},
};

use super::Purpose;

/// A change of what plugins hold for a network. Storing it twice changes no more than storing it
/// once, because a commit that has timed out is repeated.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Fact {
    /// The network has this pool. One that it had before keeps all but its identifier.
    Pool(PluginPool),
    /// The network has this address.
    Granted(Purpose, Ipv4Addr),
    /// The gateway that the user has named belongs to another user of the pool.
    SharedGateway(Ipv4Addr),
    /// The driver knows the network.
    Allocated(DriverState),
    /// Nothing waits for the spare address any more.
    SpareUnneeded,
    /// The network no longer has this address.
    Released(Ipv4Addr),
    /// The network no longer has its pool.
    PoolReleased,
    /// The driver no longer knows the network.
    Freed,
    /// Plugins hold nothing for this removed network.
    Gone,
    /// Nothing has changed, and no call is failing.
    Confirmed,
    /// A call has failed for this reason.
    Failed(String),
}

impl Fact {
    /// The transaction that stores it. It is empty if nothing changes.
    pub fn record(&self, store: &Store, id: &NetworkId, now: Timestamp) -> Transaction {
        let transaction = Transaction::new(now);
        if let Some(before) = store.network(id) {
            let mut network = before.clone();
            self.apply(&mut network);
            if network != *before {
                return transaction.put(Object::Network(network), before.meta.version);
            }
        } else if let Some(before) = store.cluster() {
            let mut cluster = before.clone();
            let removed = &mut cluster.removed_networks;
            if *self == Self::Gone {
                removed.retain(|it| it.id != *id);
            } else if let Some(network) = removed.iter_mut().find(|it| it.id == *id) {
                self.apply(network);
            }
            if cluster != *before {
                return transaction.put(Object::Cluster(cluster), before.meta.version);
            }
        }
        transaction
    }

    fn apply(&self, network: &mut Network) {
        let state = &mut network.plugins;
        state.error.clear();
        match (self, &mut state.pool) {
            (Self::Pool(new), Some(pool)) => pool.id.clone_from(&new.id),
            (Self::Pool(new), pool @ None) => *pool = Some(new.clone()),
            (Self::Granted(purpose, address), Some(pool)) => grant(pool, *purpose, *address),
            (Self::SharedGateway(address), Some(pool)) => pool.gateway = Some(*address),
            (Self::SpareUnneeded, Some(pool)) => pool.spare = None,
            (Self::Released(address), Some(pool)) => pool.granted.retain(|it| it != address),
            (Self::PoolReleased, pool) => *pool = None,
            // Nodes may have the first reply already.
            (Self::Allocated(new), _) => {
                state.driver.get_or_insert_with(|| new.clone());
            }
            (Self::Freed, _) => network.spec.has_global_driver = false,
            (Self::Failed(error), _) => state.error.clone_from(error),
            (
                Self::Granted(..)
                | Self::SharedGateway(_)
                | Self::SpareUnneeded
                | Self::Released(_),
                None,
            )
            | (Self::Gone | Self::Confirmed, _) => {}
        }
    }
}

fn grant(pool: &mut PluginPool, purpose: Purpose, address: Ipv4Addr) {
    if !pool.granted.insert(address) {
        return;
    }
    match purpose {
        Purpose::Gateway => pool.gateway = Some(address),
        // The other user of a shared gateway may have released it.
        Purpose::Spare if pool.gateway != Some(address) => pool.spare = Some(address),
        Purpose::Spare | Purpose::Other => {}
    }
}
