//! The history of a run as an outside observer sees it: the committed entries, the state that
//! results from them, and the responses that clients got. The invariants are checked whenever it
//! grows.

use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex},
};

use swarm_model::{assignments::Assignments, id::NodeId, store::Store};

use crate::{
    env::{Env, lock},
    invariants::{
        acknowledged_writes_stay, addresses_are_unique, linearizable, moves_end, one_leader,
        reachable_nodes_stay_up, removed_nodes_rejected, same_state, scheduling::Scheduling,
        stopped_get_no_traffic, volume_writes_stay,
    },
    raft_types::{Command, LogId, RaftId},
};

/// The history, shared by all parts of the simulation.
#[derive(Debug)]
pub(crate) struct SharedHistory {
    pub(crate) inner: Mutex<History>,
}

/// An entry that some member has applied.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Applied {
    pub(crate) id: LogId,
    /// `None` if it is one of openraft's own.
    pub(crate) command: Option<Command>,
}

/// See the module.
#[derive(Debug)]
pub(crate) struct History {
    env: Arc<Env>,
    /// By index, without holes from 0.
    pub(crate) entries: Vec<Applied>,
    /// The state after `entries`.
    pub(crate) store: Store,
    /// States at some indexes, as the first member there had them.
    pub(crate) milestones: BTreeMap<u64, Store>,
    pub(crate) leaders: one_leader::Leaders,
    pub(crate) order: linearizable::Order,
    pub(crate) acknowledged: acknowledged_writes_stay::Acknowledged,
    pub(crate) removals: removed_nodes_rejected::Removals,
    reach: Arc<Mutex<reachable_nodes_stay_up::Reach>>,
    /// What each node has in its data path.
    pub(crate) programmed: BTreeMap<NodeId, Assignments>,
    /// Sessions that began without a snapshot.
    pub(crate) resumed_sessions: u64,
    pub(crate) volume_writes: volume_writes_stay::Acknowledged,
    pub(crate) moves: moves_end::Moves,
    pub(crate) scheduling: Scheduling,
    violation: Option<String>,
}

impl SharedHistory {
    pub(crate) fn new(
        env: Arc<Env>,
        reach: Arc<Mutex<reachable_nodes_stay_up::Reach>>,
    ) -> Arc<Self> {
        Arc::new(Self {
            inner: Mutex::new(History {
                env,
                entries: Vec::new(),
                store: Store::new(),
                milestones: BTreeMap::new(),
                leaders: one_leader::Leaders::default(),
                order: linearizable::Order::default(),
                acknowledged: acknowledged_writes_stay::Acknowledged::default(),
                removals: removed_nodes_rejected::Removals::default(),
                reach,
                programmed: BTreeMap::new(),
                resumed_sessions: 0,
                volume_writes: BTreeMap::new(),
                moves: moves_end::Moves::default(),
                scheduling: Scheduling::default(),
                violation: None,
            }),
        })
    }

    /// The first invariant that broke, if any.
    pub(crate) fn violation(&self) -> Option<String> {
        lock(&self.inner).violation().cloned()
    }
}

impl History {
    /// The first invariant that broke, if any.
    pub(crate) fn violation(&self) -> Option<&String> {
        self.violation.as_ref()
    }

    /// Notes the first violation; later ones follow from it.
    pub(crate) fn record_verdict(&mut self, verdict: Result<(), String>) {
        if let Err(violation) = verdict {
            self.env.trace(format_args!("VIOLATION {violation}"));
            self.violation.get_or_insert(violation);
        }
    }

    /// A member is about to apply a committed entry as `command`. The two differ only where a
    /// planted bug changes the entry's effect, and clients were promised the committed one.
    pub(crate) fn applied(&mut self, member: RaftId, entry: Applied, command: Option<&Command>) {
        let id = entry.id;
        let verdict = same_state::check_entry(self, member, id, entry.command.as_ref());
        self.record_verdict(verdict);
        if id.index != self.entries.len() as u64 {
            return;
        }
        let changes = command.map_or(0, |command| command.0.changes.len());
        self.env
            .trace(format_args!("committed {} {changes} changes", id.index));
        self.entries.push(entry);
        let verdict = one_leader::check_entry(self);
        self.record_verdict(verdict);
        if let Some(command) = command {
            let verdict = reachable_nodes_stay_up::check(&lock(&self.reach), &self.store, command);
            self.record_verdict(verdict);
            // A transaction may be refused; then it is refused everywhere.
            let outcome = self
                .store
                .apply(id.index, command.clone().into_transaction());
            match outcome {
                Ok(events) => {
                    self.removals.committed(id.index, command);
                    self.moves.note(&self.env, &events);
                    let verdict =
                        self.scheduling
                            .check(&self.env, &self.store, &events, &command.0);
                    self.record_verdict(verdict);
                    let verdict =
                        stopped_get_no_traffic::check(&self.store, &events, &self.programmed);
                    self.record_verdict(verdict);
                }
                Err(refusal) => self
                    .env
                    .trace(format_args!("refused {} {refusal}", id.index)),
            }
            let verdict = addresses_are_unique::check(&self.store);
            self.record_verdict(verdict);
        }
    }

    /// A member has applied an entry that changes objects.
    pub(crate) fn changed(&mut self, member: RaftId, store: &Store) {
        self.removals.knows(member, store.index());
        let verdict = same_state::check_changes(self, member, store);
        self.record_verdict(verdict);
    }

    /// A member's whole state, when it makes or gets a snapshot.
    pub(crate) fn whole_state(&mut self, member: RaftId, store: &Store) {
        self.removals.knows(member, store.index());
        let verdict = same_state::check_whole(self, member, store);
        self.record_verdict(verdict);
    }
}
