//! Docker's network and IPAM plugins on this host. They get the calls of dockerd, in its order. No
//! lock of the agent is held during one, except that of the endpoint or network that it is about.
//!
//! | file | subject |
//! |---|---|
//! | `networks`, `endpoints` | creating them |
//! | `release` | undoing that, also after a failure or a crash |
//! | `ledger` | what the plugins hold |
//! | `driver`, `ipam`, `protocol` | the requests and replies |

mod driver;
mod endpoints;
mod ipam;
mod ledger;
mod networks;
mod protocol;
mod release;

use std::{
    collections::{BTreeMap, BTreeSet},
    convert::Infallible,
    io,
    net::IpAddr,
    path::PathBuf,
    sync::{Arc, Weak},
    time::Duration,
};

use parking_lot::Mutex;
use swarm_agent_core::datapath::{Grant, Owner};
use swarm_agent_net::{NetError, Netlink};
use swarm_agent_plugin::{Kind, Plugin, Plugins};
use swarm_model::types::is_plugin_named;
use tokio::{
    sync::{OwnedMutexGuard, broadcast},
    time::{sleep, timeout},
};

use self::{driver::Capabilities, ledger::Ledger, protocol::CALL_TIMEOUT};
pub(crate) use self::{
    driver::Sandbox,
    endpoints::{Begun, Request},
    networks::{Offer, on_this_node},
};
use crate::config::Options;

/// How long a start goes on waiting for a plugin when its container is to stop.
const INTERRUPT_DELAY: Duration = Duration::from_secs(2);

/// Why a network or an endpoint of a plugin was not made.
#[derive(Debug, thiserror::Error)]
pub(crate) enum PluginError {
    #[error(transparent)]
    Call(#[from] swarm_agent_plugin::Error),
    #[error("plugin {0}: no reply to an earlier call")]
    Busy(String),
    #[error(
        "plugin {0} requires a MAC address of each container's own, which this network's driver cannot give"
    )]
    NeedsMac(String),
    #[error("this host has lost what the plugins of network {0} hold: create the network again")]
    Unknown(String),
    #[error("the container was stopped while it waited for a network plugin")]
    Interrupted,
    #[error("cannot record a call to a network plugin: {0}")]
    Record(#[from] io::Error),
    #[error(transparent)]
    Net(#[from] NetError),
}

impl PluginError {
    /// Whether the plugin is not there, as after a boot.
    pub(crate) const fn is_absent(&self) -> bool {
        matches!(self, Self::Call(error) if error.is_absent())
    }
}

/// The address by which other nodes know this one, and the one on its interface.
type NodeAddresses = (IpAddr, IpAddr);

/// The networks and endpoints that this host has at plugins.
#[derive(Debug)]
pub(crate) struct NetworkPlugins {
    plugins: Plugins,
    ledger: Ledger,
    namespaces: PathBuf,
    netlink: Netlink,
    locks: Locks,
    /// By name, each with the node that it has been told of.
    drivers: Mutex<BTreeMap<String, (Capabilities, Option<NodeAddresses>)>>,
    /// Whether each requires MAC addresses, by name.
    ipams: Mutex<BTreeMap<String, bool>>,
    node: Mutex<Option<NodeAddresses>>,
    interrupts: broadcast::Sender<Owner>,
}

impl NetworkPlugins {
    /// Reads the ledger. It calls no plugin.
    pub(super) fn open(options: &Options, plugins: Plugins, netlink: Netlink) -> io::Result<Self> {
        Ok(Self {
            plugins,
            ledger: Ledger::open(options.state_dir.join("network-plugins.json"))?,
            namespaces: std::path::absolute(options.namespaces_dir())?,
            netlink,
            locks: Locks::default(),
            drivers: Mutex::default(),
            ipams: Mutex::default(),
            node: Mutex::default(),
            interrupts: broadcast::Sender::new(64),
        })
    }

    /// Sets what drivers learn by `DiscoverNew` before their next call; `None` outside a swarm.
    pub(super) fn set_node(&self, node: Option<NodeAddresses>) {
        *self.node.lock() = node;
    }

    /// Asks a network plugin whether its scope is `global`.
    pub(crate) async fn is_global(&self, name: &str) -> Result<bool, PluginError> {
        Ok(self.driver(name, true).await?.1.is_global)
    }

    /// The names of the networks that use a plugin on this host.
    pub(crate) fn networks_of(&self, plugin: &str) -> Vec<String> {
        self.ledger.read(|all| {
            let used = all.networks.iter().filter(|(id, it)| {
                let mut plugins = it.driver.iter().chain(&it.ipam);
                let has_endpoints = || all.on(id).any(|it| !it.is_released);
                plugins.any(|name| is_plugin_named(name, plugin))
                    && !it.is_removed
                    && (!it.is_swarm || has_endpoints())
            });
            used.map(|(_, it)| it.name.clone()).collect()
        })
    }

    /// What a task or container has got, by the identifier of the network.
    pub(crate) fn grants(&self, owner: &str) -> BTreeMap<String, Grant> {
        self.ledger.read(|all| {
            let own = all.endpoints.values().filter(|it| it.owner == owner);
            let owned = own.filter(|it| !it.is_released);
            owned
                .map(|it| (it.network.clone(), it.grant.clone()))
                .collect()
        })
    }

    /// The tasks and containers that are on a network, or are joining it.
    pub(crate) fn owners_on(&self, network: &str) -> BTreeSet<String> {
        self.ledger.read(|all| {
            let owned = all.on(network).filter(|it| !it.is_released);
            owned.map(|it| it.owner.clone()).collect()
        })
    }

    /// The addresses that the agent must not allocate on a network, with the placeholders. One that
    /// waits for its release is free only for a container that asks for it.
    pub(crate) fn taken_on(&self, network: &str, asked: &[IpAddr]) -> Vec<IpAddr> {
        let mut taken = Vec::new();
        self.ledger.read(|all| {
            for entry in all.on(network) {
                let own = entry.addresses().chain([entry.grant.address.into()]);
                taken.extend(own.filter(|it| !entry.is_released || !asked.contains(it)));
            }
        });
        taken
    }

    /// Makes the owner give up on plugins that are slow, for as long as this is awaited.
    pub(crate) async fn interrupt(&self, owner: Owner) -> Infallible {
        loop {
            sleep(INTERRUPT_DELAY).await;
            drop(self.interrupts.send(owner.clone())); // it may wait for no plugin
        }
    }

    async fn unless_interrupted<T>(
        &self,
        owner: &Owner,
        work: impl Future<Output = T>,
    ) -> Result<T, PluginError> {
        let mut interrupts = self.interrupts.subscribe();
        let interrupted = async { while interrupts.recv().await.as_ref() != Ok(owner) {} };
        tokio::select! {
            done = work => Ok(done),
            () = interrupted => Err(PluginError::Interrupted),
        }
    }

    /// Finds a network plugin, and asks for its capabilities at its first use or `again`.
    async fn driver(&self, name: &str, again: bool) -> Result<(Plugin, Capabilities), PluginError> {
        let found = self.plugins.get(name, Kind::Network).await;
        let forget = |_: &_| {
            self.drivers
                .lock()
                .retain(|known, _| !is_plugin_named(known, name));
        };
        let plugin = found.inspect_err(forget)?;
        let known = self.drivers.lock().get(plugin.name()).copied();
        let capabilities = match known.filter(|_| !again) {
            Some((known, _)) => known,
            None => driver::capabilities(&plugin).await?,
        };
        let node = *self.node.lock();
        if let Some(own) = node.filter(|_| known.is_none_or(|(_, told)| told != node)) {
            driver::notify(&plugin, "NetworkDriver.DiscoverNew", driver::discovery(own)).await;
        }
        self.drivers
            .lock()
            .insert(plugin.name().to_owned(), (capabilities, node));
        Ok((plugin, capabilities))
    }
}

/// One lock for each key that is in use.
#[derive(Debug, Default)]
struct Locks(Mutex<BTreeMap<String, Weak<tokio::sync::Mutex<()>>>>);

impl Locks {
    async fn take(&self, key: &str) -> OwnedMutexGuard<()> {
        let own = {
            let mut all = self.0.lock();
            all.retain(|_, it| it.strong_count() > 0);
            let own = all.get(key).and_then(Weak::upgrade).unwrap_or_default();
            all.insert(key.to_owned(), Arc::downgrade(&own));
            own
        };
        own.lock_owned().await
    }

    /// Those who queue behind calls to a `plugin` that hangs do not wait for all their timeouts.
    async fn take_soon(&self, key: &str, plugin: &str) -> Result<OwnedMutexGuard<()>, PluginError> {
        let taken = timeout(CALL_TIMEOUT, self.take(key)).await;
        taken.map_err(|_| PluginError::Busy(plugin.to_owned()))
    }
}
