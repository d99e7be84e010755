//! The names that a task can resolve: a list of networks in lookup order, each with its names.
//!
//! This module contains only data. The code that fills it decides whether a name means a virtual IP
//! or the addresses of tasks. A name is found as it is, or with the name of its network appended
//! (`web.backend`).

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use ipnet::IpNet;
use parking_lot::{RwLock, RwLockReadGuard};
use serde::{Deserialize, Serialize};

/// Looks up names for the resolver. Names are in lower case and have no trailing dot.
pub trait Names: Send + Sync + 'static {
    /// The addresses of a name. The list may be empty. `None` if the name does not belong to the
    /// swarm.
    fn addresses(&self, name: &str) -> Option<Vec<IpAddr>>;
    /// The name that an address belongs to. `None` if the address does not belong to the swarm.
    fn name_of(&self, address: IpAddr) -> Option<String>;
    /// Whether the task's policy forbids the outside, and with it the host's name servers.
    fn is_confined(&self) -> bool;
    /// The identifier of the task's service. Empty for a standalone container.
    fn service(&self) -> String;
    /// The task's `--dns-search` domains.
    fn search(&self) -> Vec<String>;
    /// The task's overlay network whose subnet has this address, if no task or service has it.
    fn network_hiding(&self, address: IpAddr) -> Option<String>;
}

/// The names on one network.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct NetworkNames {
    /// Name of the network. Both `NAME` and `NAME.network` are found.
    pub network: String,
    /// Addresses by name in lower case: services, `tasks.NAME`, aliases, container names and
    /// identifiers.
    pub names: BTreeMap<String, Vec<IpAddr>>,
    /// Names by address, for reverse lookups.
    pub reverse: BTreeMap<IpAddr, String>,
}

/// All names that a task can resolve.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct NameTable {
    /// Names that are looked up before those of the networks.
    pub preferred: BTreeMap<String, Vec<IpAddr>>,
    /// The networks in lookup order. The first network that has a name determines the reply.
    pub networks: Vec<NetworkNames>,
    /// See [`Names::is_confined`].
    #[serde(default)]
    pub is_confined: bool,
    /// See [`Names::service`].
    #[serde(default)]
    pub service: String,
    /// See [`Names::search`].
    #[serde(default)]
    pub search: Vec<String>,
    /// The subnets of the task's overlay networks, by their names. The standby resolver needs none.
    #[serde(skip)]
    pub subnets: BTreeMap<String, IpNet>,
}

/// A table of names that can be changed while resolvers read it.
#[derive(Debug, Default)]
pub struct SharedNames {
    table: RwLock<Arc<NameTable>>,
    has_changed: AtomicBool,
}

impl NetworkNames {
    /// Adds a name in any letter case. If the name exists, the addresses are added to it.
    pub fn insert(&mut self, name: &str, addresses: impl IntoIterator<Item = IpAddr>) {
        let entry = self.names.entry(name.to_ascii_lowercase()).or_default();
        for address in addresses {
            if !entry.contains(&address) {
                entry.push(address);
            }
        }
    }

    /// The addresses of `NAME.network`.
    fn qualified(&self, name: &str) -> Option<&Vec<IpAddr>> {
        let (short, network) =
            name.split_at_checked(name.len().checked_sub(self.network.len())?)?;
        let is_ours = network.eq_ignore_ascii_case(&self.network);
        self.names.get(short.strip_suffix('.').filter(|_| is_ours)?)
    }
}

impl Names for NameTable {
    fn addresses(&self, name: &str) -> Option<Vec<IpAddr>> {
        let networks = || self.networks.iter();
        self.preferred
            .get(name)
            .or_else(|| networks().find_map(|network| network.names.get(name)))
            .or_else(|| networks().find_map(|network| network.qualified(name)))
            .cloned()
    }

    fn name_of(&self, address: IpAddr) -> Option<String> {
        self.networks
            .iter()
            .find_map(|network| network.reverse.get(&address))
            .cloned()
    }

    fn is_confined(&self) -> bool {
        self.is_confined
    }

    fn service(&self) -> String {
        self.service.clone()
    }

    fn search(&self) -> Vec<String> {
        self.search.clone()
    }

    fn network_hiding(&self, address: IpAddr) -> Option<String> {
        let (network, _) = self
            .subnets
            .iter()
            .find(|(_, subnet)| subnet.contains(&address))?;
        self.name_of(address).is_none().then(|| network.clone())
    }
}

impl SharedNames {
    pub fn new(table: NameTable) -> Self {
        Self {
            table: RwLock::new(Arc::new(table)),
            has_changed: AtomicBool::default(),
        }
    }

    /// Replaces the table.
    pub fn replace(&self, table: NameTable) {
        *self.table.write() = Arc::new(table);
        self.has_changed.store(true, Ordering::Release);
    }

    /// Changes the table in place; lookups see all of the change or none. `change` returns whether
    /// it has made a difference. The table is copied only while [`Self::current`] is held.
    pub fn update(&self, change: impl FnOnce(&mut NameTable) -> bool) {
        let mut table = self.table.write();
        (self.has_changed).fetch_or(change(Arc::make_mut(&mut table)), Ordering::Release);
    }

    /// Whether the table has changed since the last call.
    pub fn take_changed(&self) -> bool {
        self.has_changed.swap(false, Ordering::Acquire)
    }

    /// The present table.
    pub fn current(&self) -> Arc<NameTable> {
        Arc::clone(&self.read())
    }

    fn read(&self) -> RwLockReadGuard<'_, Arc<NameTable>> {
        self.table.read()
    }
}

impl Names for SharedNames {
    fn addresses(&self, name: &str) -> Option<Vec<IpAddr>> {
        self.read().addresses(name)
    }

    fn name_of(&self, address: IpAddr) -> Option<String> {
        self.read().name_of(address)
    }

    fn is_confined(&self) -> bool {
        self.read().is_confined
    }

    fn service(&self) -> String {
        self.read().service()
    }

    fn search(&self) -> Vec<String> {
        self.read().search()
    }

    fn network_hiding(&self, address: IpAddr) -> Option<String> {
        self.read().network_hiding(address)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn ip(text: &str) -> IpAddr {
        text.parse().unwrap()
    }

    fn table() -> NameTable {
        let mut front = NetworkNames {
            network: "front.v1".to_owned(),
            ..Default::default()
        };
        front.insert("Web", [ip("10.0.1.2")]);
        front.insert(
            "tasks.web",
            [ip("10.0.1.3"), ip("10.0.1.4"), ip("10.0.1.3")],
        );
        front
            .reverse
            .insert(ip("10.0.1.3"), "web.1.abc.front.v1".to_owned());
        let mut back = NetworkNames {
            network: "back".to_owned(),
            ..Default::default()
        };
        back.insert("web", [ip("10.0.2.2")]);
        back.insert("db", []);
        front.insert("cache", [ip("10.0.1.9")]);
        NameTable {
            preferred: [("cache".to_owned(), vec![ip("10.0.2.9")])].into(),
            networks: vec![front, back],
            ..NameTable::default()
        }
    }

    #[test]
    fn a_name_is_found_on_the_first_network_or_on_the_named_one() {
        let table = table();
        for (name, expected) in [
            ("web", Some(vec!["10.0.1.2"])),
            ("web.back", Some(vec!["10.0.2.2"])),
            ("web.front.v1", Some(vec!["10.0.1.2"])),
            ("tasks.web", Some(vec!["10.0.1.3", "10.0.1.4"])),
            ("tasks.web.front.v1", Some(vec!["10.0.1.3", "10.0.1.4"])),
            ("db", Some(vec![])),
            ("cache", Some(vec!["10.0.2.9"])),
            ("cache.front.v1", Some(vec!["10.0.1.9"])),
            ("webback", None),
            (".back", None),
            ("back", None),
            ("web.other", None),
            ("", None),
        ] {
            let expected = expected.map(|list| list.into_iter().map(ip).collect::<Vec<_>>());
            assert_eq!(table.addresses(name), expected, "{name:?}");
        }
    }

    #[test]
    fn a_shared_table_can_be_replaced() {
        let shared = SharedNames::new(table());
        assert_eq!(
            shared.name_of(ip("10.0.1.3")).as_deref(),
            Some("web.1.abc.front.v1")
        );
        shared.replace(NameTable::default());
        assert_eq!(shared.addresses("web"), None);
        assert_eq!(shared.name_of(ip("10.0.1.3")), None);
    }

    #[test]
    fn an_update_is_noted_once_and_leaves_a_table_alone_that_is_being_saved() {
        let shared = SharedNames::new(table());
        let saved = shared.current();
        for is_different in [true, false] {
            shared.update(|table| table.preferred.remove("cache").is_some());
            assert_eq!(shared.take_changed(), is_different);
        }
        assert_eq!(shared.addresses("cache"), Some(vec![ip("10.0.1.9")]));
        assert_eq!(*saved, table());
    }
}
