//! The control service: requests of users. Every call runs on the leader (see `middleware`). Reads
//! wait until everything is applied that was committed before them. Writes are decided by core and
//! committed.
//!
//! `dispatch` passes each call of [`swarm_model::requests::calls`] to its handler: the method of
//! [`Reader`] or [`Writer`] with the name of its row, in the module of its kind of object.

mod backups;
mod bans;
mod cluster;
mod dispatch;
mod events;
mod networks;
mod nodes;
mod releases;
mod secrets_configs;
mod services;
mod tasks;
mod users;
mod volumes;

use std::{pin::Pin, sync::Arc};

use futures::Stream;
use swarm_manager_core::control::record_releases;
use swarm_manager_replica::write;
use swarm_model::{
    error::{Code, ControlError},
    store::{Store, Transaction},
    time::Timestamp,
};
use tonic::{Response, Status};

pub(crate) use self::dispatch::ControlApi;
use crate::daemon::Running;

type Reply<T> = Result<Response<T>, Status>;
type Items<T> = Pin<Box<dyn Stream<Item = Result<T, Status>> + Send>>;

/// The access to the store for one call that reads.
struct Reader {
    running: Arc<Running>,
}

impl Reader {
    /// Reads a state that contains every write acknowledged before the call.
    async fn read<T>(
        &self,
        query: impl FnOnce(&Store) -> Result<T, ControlError>,
    ) -> Result<T, ControlError> {
        self.running.raft.linearize().await?;
        query(&self.running.raft.store().read())
    }

    /// Runs a long query without the store's lock, so that it delays no write.
    async fn read_copy<T: Send + 'static>(
        &self,
        query: impl FnOnce(&Store) -> Result<T, ControlError> + Send + 'static,
    ) -> Result<T, ControlError> {
        let store = self.read(|store| Ok(store.clone())).await?; // the clone shares the objects
        let done = tokio::task::spawn_blocking(move || query(&store)).await;
        done.map_err(|error| ControlError::new(Code::Unknown, error.to_string()))?
    }
}

/// The access to the store for one call that writes. Every transaction gets the call's author, and
/// is recorded in the histories of its services.
struct Writer {
    reader: Reader,
    author: String,
}

impl Writer {
    fn running(&self) -> &Arc<Running> {
        &self.reader.running
    }

    /// Commits the transaction of a decision.
    async fn commit(
        &self,
        decide: impl Fn(&Store, Timestamp) -> Result<Transaction, ControlError> + Send + Sync,
    ) -> Result<(), ControlError> {
        self.write(|store, now| Ok(((), decide(store, now)?))).await
    }

    /// Commits the transaction of a decision that also has a result, and returns that.
    async fn write<T: Send>(
        &self,
        decide: impl Fn(&Store, Timestamp) -> Result<(T, Transaction), ControlError> + Send + Sync,
    ) -> Result<T, ControlError> {
        let written = write(&self.running().raft, |store, now| {
            let (result, transaction) = decide(store, now)?;
            Ok((result, record_releases(store, transaction.by(&self.author))))
        });
        let written = written.await;
        let written = written.inspect_err(|reason| tracing::info!(%reason, "a change is refused"));
        Ok(written?.result)
    }

    /// Returns an object that this call has just written.
    fn stored<T>(&self, pick: impl FnOnce(&Store) -> Option<T>) -> Result<T, ControlError> {
        let store = self.running().raft.store().read();
        pick(&store).ok_or_else(|| {
            ControlError::new(
                Code::NotFound,
                "the object was removed right after it was written",
            )
        })
    }
}
