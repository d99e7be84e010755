//! The write path of a request on the leader: decide, then commit.

use openraft::type_config::TypeConfigExt as _;
use swarm_model::{
    error::{Code, ControlError},
    floor,
    store::{Store, Transaction},
    time::Timestamp,
};

use crate::{
    node::{
        RaftNode,
        errors::{refused, timed_out},
    },
    platform::Platform,
    timing::WRITE_TIMEOUT,
    types::Command,
};

/// How often a request is decided again because other writes changed the same objects.
const ATTEMPTS: u32 = 4;

/// The result of a committed request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Written<T> {
    /// What the decision returned besides its transaction.
    pub result: T,
    /// Index of the log entry. `None` if there was nothing to write.
    pub index: Option<u64>,
}

/// Decides and commits, and decides again if another write changed the same objects first. `decide`
/// itself must detect that a specification has been changed by another writer.
///
/// The first attempt decides from the local store without asking the other managers whether this
/// one is still the leader. That is safe: a deposed leader cannot commit, and the versions that a
/// transaction expects are checked when it is applied, so every manager refuses a decision that was
/// made from an old state. An error, or a decision that nothing has to change, is never checked in
/// that way. Such a result is returned only after `decide` has seen everything that was committed
/// before.
pub async fn write<P: Platform, T: Send>(
    raft: &RaftNode<P>,
    decide: impl Fn(&Store, Timestamp) -> Result<(T, Transaction), ControlError> + Send + Sync,
) -> Result<Written<T>, ControlError> {
    let decide_now = || decide(&raft.store().read(), raft.now());
    let mut decided = decide_now();
    let writes = |decided: &Result<(T, Transaction), _>| {
        let transaction = decided.as_ref().map(|(_result, transaction)| transaction);
        transaction.is_ok_and(|transaction| !transaction.is_empty())
    };
    if !writes(&decided) {
        raft.linearize().await?;
        decided = decide_now();
    }
    let mut attempt = 1;
    loop {
        let (result, transaction) = decided?;
        match raft.commit(transaction).await {
            Ok(index) => return Ok(Written { result, index }),
            Err(error) if error.code == Code::Aborted && attempt < ATTEMPTS => {
                attempt += 1;
            }
            Err(error) => return Err(error),
        }
        raft.linearize().await?;
        decided = decide_now();
    }
}

impl<P: Platform> RaftNode<P> {
    /// Raises the level of an older release's state to the floor. This precedes every other write,
    /// because none of them respects a lower level.
    pub(crate) async fn raise_to_floor(&self) -> Result<(), ControlError> {
        let raise = || floor::raise(&self.store().read(), self.now());
        let Some(raised) = raise() else {
            return Ok(());
        };
        match self.append(raised).await {
            // Another write may have raised the level first.
            Err(error) if raise().is_some() => Err(error),
            Ok(_) | Err(_) => Ok(()),
        }
    }

    /// Commits a transaction that every member can read, and returns the index of its entry.
    pub(super) async fn append(&self, transaction: Transaction) -> Result<u64, ControlError> {
        self.check_lease()?;
        let write = self.raft.client_write(Command::new(transaction));
        match P::Types::timeout(WRITE_TIMEOUT, write).await {
            Ok(Ok(written)) => written.data.map(|()| written.log_id.index),
            Ok(Err(error)) => Err(refused(&error)),
            Err(_elapsed) => Err(timed_out()),
        }
    }
}
