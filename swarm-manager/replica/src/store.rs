//! The replicated state, for readers in the whole process.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{Arc, OnceLock},
    time::Duration,
};

use parking_lot::{Mutex, MutexGuard, RwLock, RwLockReadGuard};
use swarm_manager_core::log_compaction::LogSizes;
use swarm_model::{
    id::NodeId,
    store::{Event, Store},
    time::Timestamp,
    types::{FeatureLevel, RemovedNodes},
};
use tokio::sync::{broadcast, watch};

use crate::{links::Links, types::RaftId};

/// Transactions that a slow listener may be behind before it misses some.
const BACKLOG: usize = 1024;

/// What an applied transaction changed.
#[derive(Clone, Debug)]
pub struct Applied {
    /// The time by the clock of the manager that proposed it.
    pub at: Timestamp,
    /// Who made it, if that is known.
    pub author: Option<String>,
    /// The changes, in order.
    pub events: Arc<[Event]>,
}

/// See [`SharedStore::observe`] and [`SharedStore::record`].
struct Observer<T>(Box<dyn Fn(&T) + Send + Sync>);

impl<T> std::fmt::Debug for Observer<T> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Observer")
    }
}

/// The store and notifications of its changes. Cheap to clone.
#[derive(Clone, Debug)]
pub struct SharedStore {
    store: Arc<RwLock<Store>>,
    applied: Arc<watch::Sender<u64>>,
    changes: broadcast::Sender<Applied>,
    /// Removed nodes that this manager knows about for certain, as they are on the disk: it applied
    /// the removal before a restart, or got the list when it joined. The store may not contain them
    /// yet.
    confirmed: Arc<RwLock<RemovedNodes>>,
    /// Removed nodes that other managers reported after this one was offline. They are less
    /// certain, because a reporting manager may itself have been removed.
    reported: Arc<RwLock<RemovedNodes>>,
    /// The feature levels that the other members can read, according to their latest replies.
    /// Members that do not reply are missing.
    levels: Arc<watch::Sender<BTreeMap<RaftId, FeatureLevel>>>,
    /// Members whose hosts refused the last connection.
    refusing: Arc<Mutex<BTreeSet<RaftId>>>,
    /// The time that the disks of the other members need for a sync, by their latest replies.
    sync_times: Arc<Mutex<BTreeMap<RaftId, Duration>>>,
    links: Arc<Links>,
    log_sizes: Arc<Mutex<LogSizes>>,
    observer: Arc<OnceLock<Observer<Store>>>,
    recorder: Arc<OnceLock<Observer<Applied>>>,
}

impl SharedStore {
    pub(crate) fn new(store: Store, confirmed: RemovedNodes) -> Self {
        let index = store.index();
        Self {
            store: Arc::new(RwLock::new(store)),
            applied: Arc::new(watch::Sender::new(index)),
            changes: broadcast::Sender::new(BACKLOG),
            confirmed: Arc::new(RwLock::new(confirmed)),
            reported: Arc::default(),
            levels: Arc::default(),
            refusing: Arc::default(),
            sync_times: Arc::default(),
            links: Arc::default(),
            log_sizes: Arc::default(),
            observer: Arc::default(),
            recorder: Arc::default(),
        }
    }

    /// The sizes of the applied entries.
    pub(crate) fn log_sizes(&self) -> MutexGuard<'_, LogSizes> {
        self.log_sizes.lock()
    }

    /// Stores the feature level that a member can read. `None` if the member does not reply.
    pub fn set_member_level(&self, member: RaftId, level: Option<FeatureLevel>) {
        self.levels.send_if_modified(|levels| {
            let before = match level {
                Some(level) => levels.insert(member, level),
                None => levels.remove(&member),
            };
            before != level
        });
    }

    /// Stores whether a member's host refused the last connection: the host is alive, but no
    /// manager listens there.
    pub fn set_connection_refused(&self, member: RaftId, is_refused: bool) {
        let mut refusing = self.refusing.lock();
        if is_refused {
            refusing.insert(member);
        } else {
            refusing.remove(&member);
        }
    }

    /// Stores the sync time that a member has reported.
    pub fn set_sync_time(&self, member: RaftId, time: Duration) {
        let mut times = self.sync_times.lock();
        times.insert(member, time);
    }

    /// The sync time of another member. Zero if it has reported none.
    pub fn sync_time(&self, member: RaftId) -> Duration {
        let times = self.sync_times.lock();
        times.get(&member).copied().unwrap_or_default()
    }

    /// The links to the other members.
    pub fn links(&self) -> &Links {
        &self.links
    }

    /// The time after which a member acknowledges a small entry.
    pub fn latency(&self, member: RaftId) -> Duration {
        self.sync_time(member) + self.links.round_trip(member)
    }

    /// The members whose hosts refused the last connection.
    pub(crate) fn refusing(&self) -> BTreeSet<RaftId> {
        let refusing = self.refusing.lock();
        refusing.clone()
    }

    /// The feature levels that the other members can read, with notification of changes.
    pub(crate) fn levels(&self) -> watch::Receiver<BTreeMap<RaftId, FeatureLevel>> {
        self.levels.subscribe()
    }

    /// Locks the store for reading. Release it quickly and never hold it across an await, because
    /// applying entries waits for it.
    pub fn read(&self) -> RwLockReadGuard<'_, Store> {
        // A panic while an entry is applied is a bug that stops Raft. The state applied before it
        // stays readable.
        self.store.read()
    }

    /// Whether this manager knows for certain that a node was removed. Unlike the applied state,
    /// which falls back to the last snapshot at a restart, this knowledge is never lost.
    pub fn knows_removed(&self, node: &NodeId) -> bool {
        let confirmed = self.confirmed.read();
        let store = self.read();
        let applied = store.cluster().map(|cluster| &cluster.removed);
        confirmed.contains(node) || applied.is_some_and(|removed| removed.contains(node))
    }

    /// Whether messages from a node must be refused: this manager knows that it was removed, or
    /// another one reported it.
    pub fn was_removed(&self, node: &NodeId) -> bool {
        let reported = || self.reported.read();
        self.knows_removed(node) || reported().contains(node)
    }

    /// The removed nodes that this manager knows about for certain. Only these are reported to
    /// others.
    pub fn removed_nodes(&self) -> RemovedNodes {
        let mut all = self.confirmed.read().clone();
        if let Some(cluster) = self.read().cluster() {
            all.learn(&cluster.removed);
        }
        all
    }

    /// The removed nodes that other managers reported.
    pub fn reported_removals(&self) -> RemovedNodes {
        self.reported.read().clone()
    }

    /// Adds removed nodes that another manager reported. Returns whether some were new.
    pub fn add_reported_removals(&self, removed: &RemovedNodes) -> bool {
        let mut reported = self.reported.write();
        reported.learn(removed)
    }

    /// Called after a removal was applied at `now`. Drops the entries whose certificates have
    /// expired, and returns whether the rest has to be written to disk. That is not necessary
    /// during a replay of the log.
    pub(crate) fn merge_applied_removals(&self, now: Timestamp) -> bool {
        let mut reported = self.reported.write();
        reported.forget_ended(now);
        drop(reported);
        let mut confirmed = self.confirmed.write();
        confirmed.forget_ended(now);
        let store = self.read();
        store
            .cluster()
            .is_some_and(|cluster| confirmed.learn(&cluster.removed))
    }

    /// Notifies the receiver with the index of every applied change.
    pub fn watch(&self) -> watch::Receiver<u64> {
        self.applied.subscribe()
    }

    /// Calls `observer` with the present state, and then with every later one before the next entry
    /// is applied. A [watcher](Self::watch) may skip states. A store has only one observer.
    pub fn observe(&self, observer: impl Fn(&Store) + Send + Sync + 'static) {
        self.observer.get_or_init(|| Observer(Box::new(observer)));
        self.show_observer();
    }

    pub(crate) fn show_observer(&self) {
        if let Some(Observer(observer)) = self.observer.get() {
            observer(&self.read());
        }
    }

    /// The changes that are applied from now on. What a snapshot of another manager brings is not
    /// among them.
    pub fn changes(&self) -> broadcast::Receiver<Applied> {
        self.changes.subscribe()
    }

    /// Calls `recorder` with all those changes. A [subscriber](Self::changes) would miss some while
    /// the log is replayed. A store has only one recorder.
    pub fn record(&self, recorder: impl Fn(&Applied) + Send + Sync + 'static) {
        self.recorder.get_or_init(|| Observer(Box::new(recorder)));
    }

    /// Publishes what a transaction changed.
    pub(crate) fn publish(&self, at: Timestamp, author: Option<String>, events: Vec<Event>) {
        let events = events.into();
        let applied = Applied { at, author, events };
        if let Some(Observer(recorder)) = self.recorder.get() {
            recorder(&applied);
        }
        // There may be no subscriber.
        drop(self.changes.send(applied));
    }

    /// The number of old snapshots to keep beside the newest (`--max-snapshots`).
    pub(crate) fn keep_old_snapshots(&self) -> u64 {
        let store = self.read();
        store
            .cluster()
            .map_or(0, |cluster| cluster.spec.keep_old_snapshots)
    }

    pub(crate) fn write(&self, change: impl FnOnce(&mut Store)) {
        let mut store = self.store.write();
        change(&mut store);
    }

    /// Announces that everything up to `index` has been applied.
    pub(crate) fn notify(&self, index: u64) {
        self.applied.send_replace(index);
    }
}
