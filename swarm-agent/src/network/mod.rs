//! The container network of this host: the data path, the network namespaces and their resolvers.
//! One [`Network`] lives as long as the agent, whether or not the host is in a swarm.
//!
//! ```text
//!   connect, disconnect   one container, a task's or any other               connect
//!   join, assign, leave   the overlay state of a swarm, beside the above     overlay
//! ```
//!
//! The programs are loaded while a container or a swarm needs them, so an idle host has nothing on
//! its NICs. The node's address and the VXLAN port are constants of the programs: joining and
//! leaving replace the programs in place, and keep maps, conntrack entries and namespaces.

mod big_tcp;
mod connect;
pub(crate) mod datapath;
pub(crate) mod dns_standby;
mod host_endpoint;
mod load;
mod nics;
mod overlay;
#[cfg(test)]
mod tests;
mod vxlan_device;

use std::{
    collections::BTreeMap,
    io,
    net::Ipv4Addr,
    sync::{Mutex, MutexGuard, OnceLock, PoisonError},
};

use swarm_agent_net::{NetError, Netlink, Sandboxes, dns::Resolver};
use swarm_core::{
    allocator::{LocalAllocator, LocalNetwork},
    datapath::Owner,
};
use tokio::sync::watch;

pub(crate) use self::connect::{Dns, Endpoint};
use self::{
    datapath::{DataPlane, DataPlaneError},
    dns_standby::Standby,
    load::Loaded,
};
use crate::config::Options;

/// Why a container was not connected, or the data path not loaded.
#[derive(Debug, thiserror::Error)]
pub(crate) enum NetworkError {
    /// Interfaces and namespaces.
    #[error(transparent)]
    Net(#[from] NetError),
    /// Programs and maps.
    #[error(transparent)]
    DataPath(#[from] DataPlaneError),
}

/// The container network of this host.
#[derive(Debug)]
pub(crate) struct Network {
    options: Options,
    netlink: Netlink,
    plane: DataPlane,
    standby: Standby,
    /// Opened at the first use, because that creates a directory.
    sandboxes: OnceLock<Sandboxes>,
    /// The connected containers with their resolvers. Entries are added only while `loaded` is
    /// locked, so that the programs are not unloaded under a new one.
    endpoints: Mutex<BTreeMap<Owner, Option<Resolver>>>,
    addresses: Mutex<LocalAllocator<Owner>>,
    loaded: tokio::sync::Mutex<Option<Loaded>>,
    host_address: watch::Sender<Option<Ipv4Addr>>,
}

impl Network {
    /// A network without containers or overlay. It changes nothing on the host.
    pub(crate) fn new(options: &Options, netlink: Netlink, standby: Standby) -> io::Result<Self> {
        Ok(Self {
            plane: DataPlane::start(options.datapath_verify_period())?,
            options: options.clone(),
            netlink,
            standby,
            sandboxes: OnceLock::new(),
            endpoints: Mutex::default(),
            addresses: Mutex::new(LocalAllocator::new(LocalNetwork::DEFAULT)),
            loaded: tokio::sync::Mutex::default(),
            host_address: watch::Sender::default(),
        })
    }

    /// The programs and their maps.
    pub(crate) const fn plane(&self) -> &DataPlane {
        &self.plane
    }

    /// The resolver that takes over while no agent runs.
    pub(crate) const fn standby(&self) -> &Standby {
        &self.standby
    }

    /// The leases of the node-local network. [`Self::disconnect`] ends an owner's.
    pub(crate) fn addresses(&self) -> MutexGuard<'_, LocalAllocator<Owner>> {
        lock(&self.addresses)
    }

    /// The address of `swhost0`. It also counts as changed when the interface is recreated.
    pub(crate) fn host_address(&self) -> watch::Receiver<Option<Ipv4Addr>> {
        self.host_address.subscribe()
    }

    fn sandboxes(&self) -> Result<&Sandboxes, NetError> {
        if let Some(sandboxes) = self.sandboxes.get() {
            return Ok(sandboxes);
        }
        let opened = Sandboxes::open(self.options.namespaces_dir())?;
        Ok(self.sandboxes.get_or_init(|| opened))
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
