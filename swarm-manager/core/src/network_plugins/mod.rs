//! The leader's calls to the network and IPAM plugins of the swarm's networks. They happen outside
//! its loop, one at a time for each network, and what they allocate is stored in the network's
//! [`PluginState`] before anything uses it.
//!
//! ```text
//!   a new network     ─► RequestPool, RequestAddress (gateway) ─► the allocator ─► AllocateNetwork
//!   a task waits      ─► RequestAddress ─► the spare address ─► the allocator gives it to the task
//!   a task has ended  ─► ReleaseAddress
//!   a removed network ─► kept in the cluster object until FreeNetwork and ReleasePool are done
//! ```
//!
//! The allocator takes only the spare address, so one that has lost its holder gets no other, and
//! can be released at any later time, by any leader.
//!
//! [`PluginState`]: swarm_model::types::PluginState

mod fact;
mod leftover;
mod protocol;
mod reply;
mod session;
#[cfg(test)]
mod tests;

use alloc::vec::Vec;
use core::net::Ipv4Addr;

use swarm_model::{
    assignments::AttachRequest,
    id::{NetworkId, NodeId},
    requests::find_network,
    store::Store,
    types::Network,
};

pub use self::{
    fact::Fact,
    leftover::release_of,
    protocol::{Body, Call, Purpose, Reply, Request},
    reply::Verdict,
    session::{Next, Session},
};

/// The networks for which the leader calls plugins, removed ones included.
pub fn networks(store: &Store) -> impl Iterator<Item = &Network> {
    let present = store.networks().filter(|it| it.spec.has_leader_plugins());
    present.chain(removed(store))
}

/// One of these networks.
pub fn find<'a>(store: &'a Store, id: &NetworkId) -> Option<&'a Network> {
    (store.network(id)).or_else(|| removed(store).find(|it| it.id == *id))
}

fn removed(store: &Store) -> impl Iterator<Item = &Network> {
    (store.cluster().into_iter()).flat_map(|it| &it.removed_networks)
}

/// An address that an IPAM plugin has to grant before a standalone container can attach.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Wanted {
    /// The position of the network in the request.
    pub position: usize,
    /// The network.
    pub network: NetworkId,
    /// The static address, if the container has one.
    pub address: Option<Ipv4Addr>,
}

/// The addresses that a node's request needs from plugins. A network to which the container cannot
/// attach needs none, because the leader refuses the request.
pub fn wanted_by(store: &Store, node: &NodeId, request: &AttachRequest) -> Vec<Wanted> {
    let held = |network: &NetworkId| {
        let mut containers = store.node(node)?.containers_on(network);
        let (_, attachment) = containers.find(|(it, _)| it.id == request.container)?;
        Some(attachment.address)
    };
    let all = request.networks.iter().enumerate();
    all.filter_map(|(position, wanted)| {
        let network = find_network(store, &wanted.network).ok()?;
        let is_kept = held(&network.id).is_some_and(|it| wanted.address.unwrap_or(it) == it);
        let is_open = network.spec.attachable && network.is_allocated();
        (network.spec.ipam_plugin().is_some() && is_open && !is_kept).then(|| Wanted {
            position,
            network: network.id.clone(),
            address: wanted.address,
        })
    })
    .collect()
}
