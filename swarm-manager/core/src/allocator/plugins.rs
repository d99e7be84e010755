//! Takes subnets and addresses from what [plugins](crate::network_plugins) have granted.

use alloc::format;
use core::net::Ipv4Addr;

use swarm_model::types::{Network, PluginPool};

use super::AllocationError;

/// Whether the network has an IPAM plugin that has not granted its pool, gateway and reserved
/// addresses yet.
pub(super) fn awaits_pool(network: &Network) -> bool {
    let is_complete = |pool: &PluginPool| {
        let is_set_aside = |it| pool.granted.contains(&it) || pool.gateway == Some(it);
        pool.gateway.is_some() && network.spec.reserved().all(is_set_aside)
    };
    network.spec.ipam_plugin().is_some() && !network.plugins.pool.as_ref().is_some_and(is_complete)
}

/// The error of what waits for one of the network's plugins.
pub(super) fn waiting(network: &Network) -> AllocationError {
    let (spec, state) = (&network.spec, &network.plugins);
    let awaits_driver = spec.has_global_driver && state.driver.is_none() && !awaits_pool(network);
    let reason = if !state.error.is_empty() {
        state.error.clone()
    } else if awaits_driver {
        format!("waiting for the plugin {}", spec.driver)
    } else {
        format!("waiting for the IPAM plugin {}", spec.ipam_driver)
    };
    AllocationError::Plugin {
        name: spec.annotations.name.clone(),
        reason,
    }
}

/// The spare address, and the network without it.
pub(super) fn take_spare(network: &Network) -> Result<(Network, Ipv4Addr), AllocationError> {
    let mut taken = network.clone();
    let spare = (taken.plugins.pool.as_mut()).and_then(|pool| pool.spare.take());
    Ok((taken, spare.ok_or_else(|| waiting(network))?))
}

/// Whether a standalone container can have this address: the plugin has granted it, and not for a
/// task.
pub(super) fn is_granted(network: &Network, address: Ipv4Addr) -> bool {
    let pool = network.plugins.pool.as_ref();
    pool.is_none_or(|it| it.granted.contains(&address) && it.spare != Some(address))
}
