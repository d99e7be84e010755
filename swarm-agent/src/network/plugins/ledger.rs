//! `network-plugins.json`: what plugins hold for this host, or may hold. A request is recorded
//! before it is sent, and forgotten after the plugin has been told to undo it.

use std::{collections::BTreeMap, fs, io, net::IpAddr, path::PathBuf, sync::Arc};

use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use swarm_agent_core::datapath::Grant;
use swarm_disk::Survives;
use tokio::sync::watch;
use tracing::warn;

use super::protocol::Cidr;

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Entries {
    pub(super) networks: BTreeMap<String, NetworkEntry>,
    pub(super) endpoints: BTreeMap<String, EndpointEntry>,
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct NetworkEntry {
    pub(super) name: String,
    /// The names of its plugins.
    pub(super) driver: Option<String>,
    pub(super) ipam: Option<String>,
    pub(super) ipam_options: BTreeMap<String, String>,
    /// At most one for each IP family; none if the agent allocates the addresses.
    pub(super) pools: Vec<Pool>,
    /// The identifiers of further pools, which the network does not use.
    pub(super) spare_pools: Vec<String>,
    /// The gateways and auxiliary addresses to release.
    pub(super) held: Vec<IpAddr>,
    /// Whether it is the swarm's, and so exists here only while it has endpoints.
    pub(super) is_swarm: bool,
    /// Whether the driver may have it.
    pub(super) is_created: bool,
    /// Whether it can get endpoints.
    pub(super) is_ready: bool,
    /// Whether a local network is gone, or was never complete.
    pub(super) is_removed: bool,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(super) struct Pool {
    pub(super) id: String,
    pub(super) address_space: String,
    pub(super) subnet: Cidr,
    /// Empty for all of the subnet.
    pub(super) range: String,
    pub(super) gateway: Option<Cidr>,
    pub(super) reserved: BTreeMap<String, Cidr>,
}

impl Pool {
    /// A pool without a plugin's identifier or any address in use.
    pub(super) fn new(address_space: &str, subnet: Cidr) -> Self {
        Self {
            id: String::new(),
            address_space: address_space.to_owned(),
            subnet,
            range: String::new(),
            gateway: None,
            reserved: BTreeMap::new(),
        }
    }

    pub(super) const fn is_ipv6(&self) -> bool {
        self.subnet.0.is_ipv6()
    }

    /// Whether an address is of its IP family.
    pub(super) const fn is_for(&self, address: IpAddr) -> bool {
        self.is_ipv6() == address.is_ipv6()
    }
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct EndpointEntry {
    /// The identifier of its network.
    pub(super) network: String,
    /// The identifier of its task or container, which names the network namespace.
    pub(super) owner: String,
    pub(super) is_task: bool,
    pub(super) driver: Option<String>,
    /// What it has so far.
    pub(super) grant: Grant,
    /// The addresses to release at the network's IPAM plugin.
    pub(super) held: Vec<IpAddr>,
    /// The options of `Join`, which `ProgramExternalConnectivity` repeats.
    pub(super) sandbox_options: Value,
    /// Whether the driver may have followed `CreateEndpoint`, `Join` and
    /// `ProgramExternalConnectivity`.
    pub(super) is_created: bool,
    pub(super) is_joined: bool,
    pub(super) is_programmed: bool,
    /// Whether its interface is set up.
    pub(super) is_complete: bool,
    /// Whether its owner has given it up, so that only the plugins have to be told.
    pub(super) is_released: bool,
}

impl EndpointEntry {
    /// Its addresses, also one that is only requested so far.
    pub(super) fn addresses(&self) -> impl Iterator<Item = IpAddr> {
        self.grant.addresses().chain(self.held.iter().copied())
    }
}

impl Entries {
    /// The endpoints on a network, also the released ones.
    pub(super) fn on<'a>(&'a self, network: &'a str) -> impl Iterator<Item = &'a EndpointEntry> {
        (self.endpoints.values()).filter(move |it| it.network == network)
    }

    /// Whether a network or one of its owned endpoints other than `except` has an address.
    pub(super) fn is_in_use(&self, network: &str, address: IpAddr, except: &str) -> bool {
        let mut others =
            (self.on(network)).filter(|it| !it.is_released && it.grant.endpoint != except);
        others.any(|it| it.grant.addresses().any(|own| own == address))
            || (self.networks.get(network)).is_some_and(|it| it.held.contains(&address))
    }
}

/// The entries and their file. A change is in memory until the next save.
#[derive(Debug)]
pub(super) struct Ledger {
    entries: watch::Sender<Entries>,
    /// Locked while it is written.
    path: Arc<Mutex<PathBuf>>,
}

impl Ledger {
    pub(super) fn open(path: PathBuf) -> io::Result<Self> {
        let entries = match fs::read(&path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Entries::default(),
            text => serde_json::from_slice(&text?).unwrap_or_else(|error| {
                let consequence =
                    "create the networks of plugins again, and restart their containers";
                swarm_disk::set_aside(&path, &error, consequence);
                Entries::default()
            }),
        };
        Ok(Self {
            entries: watch::Sender::new(entries),
            path: Arc::new(Mutex::new(path)),
        })
    }

    pub(super) fn read<T>(&self, read: impl FnOnce(&Entries) -> T) -> T {
        read(&self.entries.borrow())
    }

    pub(super) fn network(&self, id: &str) -> Option<NetworkEntry> {
        self.read(|all| all.networks.get(id).cloned())
    }

    pub(super) fn endpoint(&self, id: &str) -> Option<EndpointEntry> {
        self.read(|all| all.endpoints.get(id).cloned())
    }

    pub(super) fn change(&self, change: impl FnOnce(&mut Entries)) {
        self.entries.send_modify(change);
    }

    pub(super) fn change_network(&self, id: &str, change: impl FnOnce(&mut NetworkEntry)) {
        self.change(|all| all.networks.get_mut(id).map_or((), change));
    }

    pub(super) fn change_endpoint(&self, id: &str, change: impl FnOnce(&mut EndpointEntry)) {
        self.change(|all| all.endpoints.get_mut(id).map_or((), change));
    }

    pub(super) async fn until(&self, holds: impl FnMut(&Entries) -> bool) {
        // The sender is `self`'s.
        drop(self.entries.subscribe().wait_for(holds).await);
    }

    /// Makes all changes so far survive a power cut.
    pub(super) async fn save(&self) -> io::Result<()> {
        let (path, entries) = (Arc::clone(&self.path), self.entries.subscribe());
        let write = move || {
            let path = path.lock();
            let text = serde_json::to_vec(&*entries.borrow())?;
            swarm_disk::replace(&path, &text, 0o600, Survives::PowerCut)
        };
        tokio::task::spawn_blocking(write).await?
    }

    /// A full disk must not keep anything from being released.
    pub(super) async fn try_save(&self) {
        if let Err(error) = self.save().await {
            warn!(%error, "cannot record a release at a network plugin; the next agent repeats it");
        }
    }
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use swarm_agent_core::datapath::{PluginLink, StaticRoute};
    use swarm_samples::{copy_release, lost_from, releases_and_present};

    use super::*;

    const FILE: &str = "network-plugins.json";

    /// It has every field. The generator of samples cannot make the JSON of `sandbox_options`.
    fn sample() -> Entries {
        let subnet = (IpAddr::from([10, 66, 0, 0]), 24);
        let network = NetworkEntry {
            pools: vec![Pool::new("local", subnet)],
            ..NetworkEntry::default()
        };
        let mut endpoint = EndpointEntry::default();
        endpoint.grant.link = Some(PluginLink {
            routes: vec![StaticRoute {
                to: subnet,
                via: None,
            }],
            ..PluginLink::default()
        });
        Entries {
            networks: [("network".to_owned(), network)].into(),
            endpoints: [("endpoint".to_owned(), endpoint)].into(),
        }
    }

    #[test]
    fn the_ledger_of_every_release_keeps_its_entries() {
        let write =
            |directory: &Path| fs::write(directory.join(FILE), serde_json::to_vec(&sample())?);
        let present = tempfile::tempdir().unwrap();
        for release in releases_and_present("network-plugins", present.path(), write).unwrap() {
            let copy = tempfile::tempdir().unwrap();
            copy_release(&release, copy.path()).unwrap();
            let ledger = Ledger::open(copy.path().join(FILE)).unwrap();
            let lost = ledger.read(|entries| lost_from(&release.join(FILE), entries));
            assert_eq!(lost.unwrap(), None);
        }
    }
}
