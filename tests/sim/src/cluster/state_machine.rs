//! The managers' state machine, wrapped so that the history sees every applied entry, and so that
//! planted bugs can change what is applied.

use std::{io, sync::Arc};

use futures::{Stream, TryStreamExt as _};
use openraft::{
    EntryPayload, OptionalSend,
    storage::{EntryResponder, RaftStateMachine},
};
use swarm_manager_replica::{Builder, SharedStore, StateMachine, types::Snapshot};

use crate::{
    cluster::sabotage,
    env::{Sabotage, lock},
    invariants::history::{Applied, SharedHistory},
};
use crate::{
    raft_types::{Command, Entry, LogId, RaftId, SnapshotMeta, StoredMembership, TypeConfig},
    storage::{disk::StateDb, snapshot::SnapshotData},
};

/// What is observed.
type Machine = StateMachine<StateDb>;

/// What openraft drives.
#[derive(Debug)]
pub(crate) struct Observed {
    machine: Machine,
    db: StateDb,
    member: RaftId,
    history: Arc<SharedHistory>,
    sabotage: Option<Sabotage>,
}

impl Observed {
    /// From what is on the disk.
    pub(crate) fn open(
        db: StateDb,
        member: RaftId,
        history: Arc<SharedHistory>,
        sabotage: Option<Sabotage>,
    ) -> io::Result<Self> {
        let machine = Machine::open(db.clone())?;
        Ok(Self {
            machine,
            db,
            member,
            history,
            sabotage,
        })
    }

    pub(crate) fn shared(&self) -> SharedStore {
        self.machine.shared()
    }

    /// The machine as openraft sees it.
    fn inner(
        &mut self,
    ) -> &mut impl RaftStateMachine<
        TypeConfig,
        SnapshotData = SnapshotData,
        SnapshotBuilder = Builder<StateDb>,
    > {
        &mut self.machine
    }

    /// An entry as it is applied here and on every other member.
    fn sabotaged(&self, mut entry: Entry) -> Entry {
        if let (Some(bug), EntryPayload::Normal(command)) =
            (self.sabotage.and_then(sabotage::bug), &mut entry.payload)
        {
            bug(Arc::make_mut(&mut command.0), &self.shared().read());
        }
        entry
    }

    fn check_alive(&self) -> io::Result<()> {
        if self.db.is_alive() {
            return Ok(());
        }
        Err(io::Error::new(
            io::ErrorKind::BrokenPipe,
            "the process is dead",
        ))
    }
}

impl RaftStateMachine<TypeConfig> for Observed {
    type SnapshotData = SnapshotData;
    type SnapshotBuilder = Builder<StateDb>;

    async fn applied_state(&mut self) -> io::Result<(Option<LogId>, StoredMembership)> {
        self.inner().applied_state().await
    }

    async fn apply<Strm>(&mut self, mut entries: Strm) -> io::Result<()>
    where
        Strm: Stream<Item = Result<EntryResponder<TypeConfig>, io::Error>> + Unpin + OptionalSend,
    {
        while let Some((entry, responder)) = entries.try_next().await? {
            self.check_alive()?;
            let committed = command(&entry).cloned();
            let is_normal = committed.is_some();
            let entry = self.sabotaged(entry);
            let committed = Applied {
                id: entry.log_id,
                command: committed,
            };
            lock(&self.history.inner).applied(self.member, committed, command(&entry));
            let one = futures::stream::iter([Ok((entry, responder))]);
            self.inner().apply(one).await?;
            if is_normal {
                let shared = self.machine.shared();
                let store = shared.read();
                lock(&self.history.inner).changed(self.member, &store);
            }
        }
        Ok(())
    }

    async fn get_snapshot_builder(&mut self) -> Builder<StateDb> {
        {
            let shared = self.machine.shared();
            lock(&self.history.inner).whole_state(self.member, &shared.read());
        }
        self.inner().get_snapshot_builder().await
    }

    async fn install_snapshot(
        &mut self,
        meta: &SnapshotMeta,
        data: SnapshotData,
    ) -> io::Result<()> {
        self.check_alive()?;
        self.inner().install_snapshot(meta, data).await?;
        let shared = self.machine.shared();
        lock(&self.history.inner).whole_state(self.member, &shared.read());
        Ok(())
    }

    async fn get_current_snapshot(&mut self) -> io::Result<Option<Snapshot<SnapshotData>>> {
        self.inner().get_current_snapshot().await
    }
}

fn command(entry: &Entry) -> Option<&Command> {
    match &entry.payload {
        EntryPayload::Normal(command) => Some(command),
        EntryPayload::Blank | EntryPayload::Membership(_) => None,
    }
}
