//! The state machine: `swarm_model::store::Store` in memory. At a start, the entries after the last
//! snapshot are replayed from the log. Readers share the store, and can wait for a change of the
//! applied index.

use std::{fmt::Debug, io};

use futures::{Stream, TryStreamExt as _};
use openraft::{
    EntryPayload, OptionalSend, RaftSnapshotBuilder,
    storage::{EntryResponder, RaftStateMachine},
};
use swarm_model::{
    author,
    error::ControlError,
    feature_level,
    store::{Change, ObjectId, Store, Transaction, size_of},
    types::RemovedNodes,
};

use crate::{
    snapshot_encoding::too_new,
    store::SharedStore,
    types::{LogId, Reply, Snapshot, SnapshotMeta, StoredMembership, Types},
};

/// Storage for snapshots, and for the removed nodes, which must be known before the log is
/// replayed. Writes are on the disk before a method returns. Cheap to clone.
pub trait Snapshots: Clone + Debug + Send + Sync + 'static {
    /// A snapshot's content.
    type Data: Send + 'static;

    /// The newest valid snapshot.
    fn newest(&self) -> io::Result<Option<(SnapshotMeta, Self::Data)>>;

    /// Reads and checks the whole content of a snapshot.
    fn load(&self, data: &Self::Data) -> io::Result<Store>;

    /// Writes a store as the newest snapshot and keeps `keep_old` older ones.
    fn write(
        &self,
        meta: SnapshotMeta,
        store: Store,
        keep_old: u64,
    ) -> impl Future<Output = io::Result<Self::Data>> + Send;

    /// Reads a received snapshot completely, then makes it the newest one and returns its store.
    fn install(
        &self,
        meta: SnapshotMeta,
        data: Self::Data,
        keep_old: u64,
    ) -> impl Future<Output = io::Result<Store>> + Send;

    /// The removed nodes that were stored last.
    fn removed(&self) -> io::Result<RemovedNodes>;

    /// Stores the removed nodes. `current` is called when the write begins, so that of two waiting
    /// writes the later one includes what the earlier one wrote.
    fn note_removed(
        &self,
        current: impl FnOnce() -> RemovedNodes + Send + 'static,
    ) -> impl Future<Output = io::Result<()>> + Send;
}

/// The state machine that openraft drives.
#[derive(Debug)]
pub struct StateMachine<S> {
    snapshots: S,
    shared: SharedStore,
    last_applied: Option<LogId>,
    membership: StoredMembership,
}

impl<S: Snapshots> StateMachine<S> {
    /// Starts from the last snapshot, or from an empty store.
    pub fn open(snapshots: S) -> io::Result<Self> {
        let (meta, store) = match snapshots.newest()? {
            Some((meta, data)) => (meta, snapshots.load(&data)?),
            None => (SnapshotMeta::default(), Store::new()),
        };
        let removed = snapshots.removed()?;
        Ok(Self {
            snapshots,
            shared: SharedStore::new(store, removed),
            last_applied: meta.last_log_id,
            membership: meta.last_membership,
        })
    }

    /// The store, for readers.
    pub fn shared(&self) -> SharedStore {
        self.shared.clone()
    }

    /// Applies a transaction to the store. Removed nodes are synced to the disk before the
    /// transaction is announced as applied. After a restart the store is that of the last snapshot,
    /// and the messages of nodes removed since then must be refused even before the log is
    /// replayed.
    async fn change(&self, index: u64, transaction: Transaction) -> io::Result<Reply> {
        let now = transaction.now;
        let removes = removes_nodes(&transaction).then_some(now);
        let size = size_of(&transaction);
        self.shared.log_sizes().add(index, size);
        let author = author::shown(&transaction.author, &self.shared.read());
        let mut applied = Ok(Vec::new());
        self.shared
            .write(|store| applied = store.apply(index, transaction));
        let reply = applied
            .map(|events| self.shared.publish(now, author, events))
            .map_err(ControlError::from);
        // If the feature level is too high for this release, it may misread the entries that
        // follow.
        feature_level::check_state(&self.shared.read()).map_err(too_new)?;
        if let Some(now) = removes
            && reply.is_ok()
            && self.shared.merge_applied_removals(now)
        {
            let shared = self.shared.clone();
            let noted = self.snapshots.note_removed(move || shared.removed_nodes());
            noted.await?;
        }
        Ok(reply)
    }
}

fn removes_nodes(transaction: &Transaction) -> bool {
    transaction.changes.iter().any(|change| match change {
        Change::Remove { id, .. } => matches!(id, ObjectId::Node(_)),
        Change::Put { .. } | Change::Advance { .. } => false,
    })
}

impl<C: Types, S: Snapshots> RaftStateMachine<C> for StateMachine<S> {
    type SnapshotData = S::Data;
    type SnapshotBuilder = Builder<S>;

    async fn applied_state(&mut self) -> io::Result<(Option<LogId>, StoredMembership)> {
        Ok((self.last_applied, self.membership.clone()))
    }

    async fn apply<Strm>(&mut self, mut entries: Strm) -> io::Result<()>
    where
        Strm: Stream<Item = Result<EntryResponder<C>, io::Error>> + Unpin + OptionalSend,
    {
        while let Some((entry, responder)) = entries.try_next().await? {
            let index = entry.log_id.index;
            self.last_applied = Some(entry.log_id);
            let mut reply = Ok(());
            match entry.payload {
                EntryPayload::Blank => {}
                EntryPayload::Normal(command) => {
                    reply = self.change(index, command.into_transaction()).await?;
                }
                EntryPayload::Membership(membership) => {
                    self.membership = StoredMembership::new(Some(entry.log_id), membership);
                }
            }
            self.shared.notify(index);
            if let Some(responder) = responder {
                responder.send(reply);
            }
            self.shared.show_observer();
        }
        Ok(())
    }

    async fn get_snapshot_builder(&mut self) -> Builder<S> {
        Builder {
            snapshots: self.snapshots.clone(),
            store: self.shared.read().clone(),
            meta: SnapshotMeta {
                last_log_id: self.last_applied,
                last_membership: self.membership.clone(),
            },
            keep_old: self.shared.keep_old_snapshots(),
        }
    }

    async fn install_snapshot(&mut self, meta: &SnapshotMeta, data: S::Data) -> io::Result<()> {
        let keep_old = self.shared.keep_old_snapshots();
        let installed = self.snapshots.install(meta.clone(), data, keep_old);
        let store = installed.await?;
        let index = meta.last_log_id.map_or(0, |id| id.index);
        self.shared.write(|current| *current = store);
        self.last_applied = meta.last_log_id;
        self.membership = meta.last_membership.clone();
        self.shared.notify(index);
        self.shared.show_observer();
        Ok(())
    }

    async fn get_current_snapshot(&mut self) -> io::Result<Option<Snapshot<S::Data>>> {
        let newest = self.snapshots.newest()?;
        Ok(newest.map(|(meta, snapshot)| Snapshot { meta, snapshot }))
    }
}

/// Writes a copy of the state to the disk while further entries are applied.
#[derive(Debug)]
pub struct Builder<S> {
    snapshots: S,
    /// Shares its objects with the live store.
    store: Store,
    meta: SnapshotMeta,
    keep_old: u64,
}

impl<C: Types, S: Snapshots> RaftSnapshotBuilder<C> for Builder<S> {
    type SnapshotData = S::Data;

    async fn build_snapshot(&mut self) -> io::Result<Snapshot<S::Data>> {
        let (meta, store) = (self.meta.clone(), self.store.clone());
        let snapshot = self.snapshots.write(meta.clone(), store, self.keep_old);
        Ok(Snapshot {
            meta,
            snapshot: snapshot.await?,
        })
    }
}
