//! The container network of this host: the data path, the network namespaces and their resolvers.
//! One [`Network`] lives as long as the agent, whether or not the host is in a swarm.
//!
//! ```text
//!   connect, disconnect   one container, a task's or any other               connect
//!   adopt, resume         standalone containers of an earlier agent          standalone
//!   join, assign, leave   the overlay state of a swarm, beside the above     overlay
//!   attach_plugins        a container's endpoint at a plugin, before connect  plugins
//!   open_probes           the interfaces of a network test                   probes
//! ```
//!
//! The programs are loaded for a swarm or for the first standalone container, so a host without
//! either has nothing on its NICs. They stay for the next container. The node's address and the
//! VXLAN port are constants of the programs: joining and leaving replace the programs in place, and
//! keep maps, conntrack entries and namespaces.

mod address_conflicts;
mod announcements;
mod bans;
mod big_tcp;
mod connect;
pub(crate) mod datapath;
mod decap;
pub(crate) mod dns_standby;
mod gateway;
mod host_endpoint;
mod load;
pub(crate) mod names;
mod nics;
mod overlay;
mod parents;
pub(crate) mod plugins;
pub(crate) mod probes;
mod rings;
mod standalone;
#[cfg(test)]
mod tests;
mod vxlan_device;

use std::{
    collections::BTreeMap,
    io,
    net::Ipv4Addr,
    sync::{Arc, OnceLock, atomic::AtomicBool},
};

use parking_lot::{Mutex, MutexGuard};
use swarm_agent_core::datapath::Owner;
use swarm_agent_net::{NetError, Netlink, Sandboxes};
use swarm_agent_plugin::Plugins;
use swarm_model::{
    assignments::Assignments,
    local_networks::{ConfigPools, LocalAllocator, LocalNetwork},
    types::Announcements,
};
use tokio::sync::watch;

use self::{
    announcements::Announcer,
    bans::Bans,
    connect::Connection,
    datapath::DataPlaneError,
    dns_standby::Standby,
    gateway::Gateway,
    load::Loaded,
    plugins::{NetworkPlugins, PluginError},
};
pub(crate) use self::{
    connect::{Dns, Endpoint},
    datapath::DataPlane,
};
use crate::{config::Options, state::StateDir};

/// Why a container was not connected, or the data path not loaded.
#[derive(Debug, thiserror::Error)]
pub(crate) enum NetworkError {
    /// Interfaces and namespaces.
    #[error(transparent)]
    Net(#[from] NetError),
    /// Programs and maps.
    #[error(transparent)]
    DataPath(#[from] DataPlaneError),
    /// The parent interface of a macvlan or ipvlan network.
    #[error("{0}")]
    Parent(String),
    /// A network or IPAM plugin.
    #[error(transparent)]
    Plugin(#[from] PluginError),
    /// The node-local network is full.
    #[error("a network plugin names no gateway, and the task gets no other: {0}")]
    NoGateway(String),
    /// An interface has no other addresses.
    #[error("a network of the container has only IPv6, but {0}")]
    NoIpv6(&'static str),
    /// A plan without them would cut them off.
    #[error(
        "tasks are running, but this node has not started or has lost its assignments, so the network cannot be changed; see the error in `docker info`"
    )]
    UnknownTasks,
}

/// The container network of this host.
#[derive(Debug)]
pub(crate) struct Network {
    options: Options,
    netlink: Netlink,
    plane: DataPlane,
    bans: Bans,
    standby: Standby,
    plugins: Arc<NetworkPlugins>,
    /// Opened at the first use, because that creates a directory.
    sandboxes: OnceLock<Sandboxes>,
    /// The connected containers with their resolvers. Entries are added only while `loaded` is
    /// locked, so that the programs are not unloaded under a new one.
    endpoints: Mutex<BTreeMap<Owner, Connection>>,
    addresses: Mutex<LocalAllocator<Owner>>,
    pools: Mutex<ConfigPools<Owner>>,
    loaded: tokio::sync::Mutex<Option<Loaded>>,
    host_address: watch::Sender<Option<Ipv4Addr>>,
    gateway: Gateway,
    announcer: Announcer,
    pub(crate) wakes: rings::Wakes,
    /// Those of the last plan; empty outside a swarm.
    assignments: watch::Sender<Arc<Assignments>>,
    /// Whether an earlier agent has connected tasks of which this one has no plan.
    has_unknown_tasks: AtomicBool,
}

impl Network {
    /// A network without containers or overlay. It changes nothing on the host.
    pub(crate) fn new(
        options: &Options,
        netlink: Netlink,
        standby: Standby,
        plugins: Plugins,
    ) -> io::Result<Self> {
        let plane = DataPlane::start(options)?;
        let bans = Bans::open(StateDir::at(&options.state_dir), plane.clone());
        Ok(Self {
            bans: bans.map_err(io::Error::other)?,
            gateway: Gateway::new(netlink.clone(), plane.clone()),
            plugins: Arc::new(NetworkPlugins::open(options, plugins, netlink.clone())?),
            announcer: Announcer::default(),
            wakes: rings::Wakes::new(),
            assignments: watch::Sender::default(),
            has_unknown_tasks: AtomicBool::default(),
            plane,
            options: options.clone(),
            netlink,
            standby,
            sandboxes: OnceLock::new(),
            endpoints: Mutex::default(),
            addresses: Mutex::new(LocalAllocator::new(LocalNetwork::DEFAULT)),
            pools: Mutex::default(),
            loaded: tokio::sync::Mutex::default(),
            host_address: watch::Sender::default(),
        })
    }

    /// The programs and their maps.
    pub(crate) const fn plane(&self) -> &DataPlane {
        &self.plane
    }

    /// The clients that reach no published port of this host.
    pub(crate) const fn bans(&self) -> &Bans {
        &self.bans
    }

    /// The resolver that takes over while no agent runs.
    pub(crate) const fn standby(&self) -> &Standby {
        &self.standby
    }

    /// What network and IPAM plugins hold. [`Self::disconnect`] releases an owner's.
    pub(crate) const fn plugins(&self) -> &Arc<NetworkPlugins> {
        &self.plugins
    }

    /// The leases of the node-local network. [`Self::disconnect`] ends an owner's.
    pub(crate) fn addresses(&self) -> MutexGuard<'_, LocalAllocator<Owner>> {
        self.addresses.lock()
    }

    /// The config-only networks and their leases. [`Self::disconnect`] ends an owner's.
    pub(crate) fn pools(&self) -> MutexGuard<'_, ConfigPools<Owner>> {
        self.pools.lock()
    }

    /// The address of `swhost0`. It also counts as changed when the interface is recreated.
    pub(crate) fn host_address(&self) -> watch::Receiver<Option<Ipv4Addr>> {
        self.host_address.subscribe()
    }

    /// The MTU of `swhost0`, which is that of the ingress network; 0 while it is missing.
    pub(crate) async fn host_mtu(&self) -> usize {
        let link = self
            .netlink
            .link_by_name(swarm_agent_net::host_pair::HOST_NAME)
            .await;
        link.ok().flatten().map_or(0, |link| link.mtu as usize)
    }

    /// The node's assignments, as the maps have them. They are empty outside a swarm.
    pub(crate) fn assignments(&self) -> watch::Receiver<Arc<Assignments>> {
        self.assignments.subscribe()
    }

    /// The multicast groups and floating addresses of the containers on the swarm's networks.
    pub(crate) fn announcements(&self) -> watch::Receiver<Announcements> {
        self.announcer.subscribe()
    }

    fn sandboxes(&self) -> Result<&Sandboxes, NetError> {
        if let Some(sandboxes) = self.sandboxes.get() {
            return Ok(sandboxes);
        }
        let opened = Sandboxes::open(self.options.namespaces_dir())?;
        Ok(self.sandboxes.get_or_init(|| opened))
    }
}
