//! Standalone containers, from `create` to `rm`. The executor has their files and processes, and
//! `networks` their interfaces. This module has their names and definitions, and supervises them.
//!
//! ```text
//!              start                exit, policy restarts
//!   Stopped ──────────► Running ◄──────────────────────► Restarting
//!    │   ▲                 │                                 │
//!    │   └──── exit ───────┴─────────────── stop ────────────┘
//!    └─► Removed
//! ```
//!
//! Each change of a container holds its [`Entry::operation`] lock, and runs to its end even if the
//! client goes away.

mod change;
mod connect;
mod create;
mod entry;
pub(crate) mod error;
mod links;
mod names;
mod recover;
mod remove;
mod start;
pub(crate) mod stop;
mod store;
mod supervisor;

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use parking_lot::{Mutex, MutexGuard};
use swarm_agent_executor::{self as executor, ContainerId, Executor};
use swarm_model::standalone::networking::{ConnectedEndpoint, EndpointConfig};
use swarm_model::types::{LogDriver, VolumeDriver};
use tokio::sync::broadcast;
use tokio_util::sync::CancellationToken;

pub(crate) use self::entry::{Entry, Phase, State};
use self::store::Store;
use super::networks::Networks;

/// Notices that a slow listener may be behind before it misses some.
const BACKLOG: usize = 1024;

/// The standalone containers of this host.
#[derive(Debug)]
pub(crate) struct Containers {
    executor: Arc<dyn Executor>,
    networks: Arc<Networks>,
    store: Store,
    /// The node's default.
    log_driver: Option<LogDriver>,
    index: Mutex<Index>,
    notices: broadcast::Sender<Notice>,
    /// Cancelled when the host goes down. Exits then leave a container as wanted as it was.
    shutting_down: CancellationToken,
}

#[derive(Debug, Default)]
struct Index {
    entries: BTreeMap<ContainerId, Arc<Entry>>,
    /// Also of containers that are being created or renamed.
    names: BTreeMap<String, ContainerId>,
}

/// Something that has happened to a container.
#[derive(Clone, Debug)]
pub(crate) struct Notice {
    pub(crate) entry: Arc<Entry>,
    pub(crate) change: Change,
}

/// The changes that the executor does not report, or not when they are complete.
#[derive(Clone, Debug)]
pub(crate) enum Change {
    Created,
    Connected(ConnectedEndpoint),
    Disconnected(ConnectedEndpoint),
    Started,
    Exited { code: u32, seconds: u64 },
    Stopped,
    Restarted,
    Renamed { old_name: String },
    Updated,
    VolumeRemoved(String, VolumeDriver),
    Removed,
}

impl Containers {
    /// The container with this identifier.
    pub(crate) fn get(&self, id: &ContainerId) -> Option<Arc<Entry>> {
        self.index().entries.get(id).cloned()
    }

    /// The container with this whole identifier or this name.
    pub(crate) fn find(&self, reference: &str) -> Option<Arc<Entry>> {
        let index = self.index();
        let id = ContainerId::new(reference).ok();
        let named = || index.names.get(reference.trim_start_matches('/'));
        let by_id = id.and_then(|id| index.entries.get(&id));
        by_id.or_else(|| index.entries.get(named()?)).cloned()
    }

    /// Whether a container of the executor is a standalone one, or is about to be.
    pub(crate) fn is_standalone(&self, id: &ContainerId) -> bool {
        self.is_being_created(id) || self.get(id).is_some()
    }

    /// Whether a container of the executor is one that `create` has not finished yet.
    pub(crate) fn is_being_created(&self, id: &ContainerId) -> bool {
        let index = self.index();
        !index.entries.contains_key(id) && index.names.values().any(|named| named == id)
    }

    /// What happens from now on.
    pub(crate) fn notices(&self) -> broadcast::Receiver<Notice> {
        self.notices.subscribe()
    }

    fn all(&self) -> Vec<Arc<Entry>> {
        self.index().entries.values().cloned().collect()
    }

    fn index(&self) -> MutexGuard<'_, Index> {
        self.index.lock()
    }

    /// Keeps the static addresses of all containers from the others. Follows each change of the
    /// containers or of their networks.
    fn reserve_addresses(&self) {
        // Held to the end, so that an older set cannot replace a newer one.
        let index = self.index();
        let mut addresses = BTreeSet::new();
        for entry in index.entries.values() {
            entry.read(|state| {
                let endpoints = state.record.networking.endpoints.iter();
                addresses.extend(endpoints.flat_map(EndpointConfig::static_addresses));
            });
        }
        self.networks.set_requested(addresses);
    }

    fn notify(&self, entry: &Arc<Entry>, change: Change) {
        let entry = Arc::clone(entry);
        // There may be no listener.
        drop(self.notices.send(Notice { entry, change }));
    }

    /// The standalone container or task container that a setting of another one names.
    async fn referenced(&self, reference: &str) -> Result<executor::Container, executor::Error> {
        if let Some(entry) = self.find(reference) {
            return self.executor.inspect(entry.id()).await;
        }
        let id = ContainerId::new(reference)?;
        let mut all = self.executor.list().await?;
        all.retain(|found| {
            let is_task = self.get(&found.id).is_none();
            (is_task && found.name == reference) || found.id.as_str().starts_with(reference)
        });
        match (all.pop(), all.is_empty()) {
            (Some(only), true) => Ok(only),
            (_, _) => Err(executor::Error::NoSuchContainer { id }),
        }
    }
}
