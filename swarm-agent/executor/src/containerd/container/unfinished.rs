//! Completes or undoes the operations in which a call has got no reply, once containerd replies
//! again. The list is only in memory, because the next agent cleans up at its start.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use containerd_client::services::v1::DeleteContainerRequest;
use futures::future::join_all;
use tokio::sync::watch;

use crate::Error;
use crate::containerd::client::unless_missing;
use crate::containerd::{Engine, tolerate};
use crate::spec::ContainerId;

/// The pause before each attempt. It lets containerd finish the cancelled call first.
const PAUSE: Duration = Duration::from_secs(1);

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Unfinished {
    /// The container is half made or half deleted, and is to be removed.
    Removal { snapshotter: String },
    /// A task may have been made or started.
    Start,
    /// A commit may have left the container paused.
    Commit,
}

pub(crate) type UnfinishedSet = watch::Sender<BTreeSet<(ContainerId, Unfinished)>>;

impl Engine {
    /// Notes an operation if this error leaves its outcome open. Returns whether it does.
    pub(crate) fn finish_later(&self, id: &ContainerId, what: Unfinished, error: &Error) -> bool {
        let is_open = matches!(error, Error::Unreachable { .. });
        self.unfinished
            .send_if_modified(|all| is_open && all.insert((id.clone(), what)));
        is_open
    }

    pub(crate) async fn finish_operations(self: Arc<Self>) {
        let mut unfinished = self.unfinished.subscribe();
        while unfinished.wait_for(|all| !all.is_empty()).await.is_ok() {
            let replies = self.runtime().await.is_ok();
            tokio::time::sleep(PAUSE).await;
            if replies {
                let all = unfinished.borrow().clone();
                join_all(all.into_iter().map(|(id, what)| self.finish(id, what))).await;
            }
        }
    }

    async fn finish(&self, id: ContainerId, what: Unfinished) {
        let finished = match &what {
            Unfinished::Removal { snapshotter } => {
                let _removing = self.containers.lock(&id).await;
                self.finish_removal(&id, snapshotter).await
            }
            Unfinished::Start => self.attempt(&id, what, self.finish_start(&id)).await,
            Unfinished::Commit => {
                let _alone = self.lock_commit(&id).await;
                self.attempt(&id, what, self.end_pause(&id)).await
            }
        };
        drop(tolerate(&format!("clean up container {id}"), finished));
    }

    /// Does `work` if the operation is noted. It stays so if containerd does not reply.
    async fn attempt(
        &self,
        id: &ContainerId,
        what: Unfinished,
        work: impl Future<Output = Result<(), Error>>,
    ) -> Result<(), Error> {
        if !self
            .unfinished
            .send_if_modified(|all| all.remove(&(id.clone(), what.clone())))
        {
            return Ok(());
        }
        work.await.inspect_err(|error| {
            self.finish_later(id, what, error);
        })
    }

    /// Removes a container if it is noted for that. The caller holds its lock.
    pub(super) async fn finish_removal(
        &self,
        id: &ContainerId,
        snapshotter: &str,
    ) -> Result<(), Error> {
        let what = Unfinished::Removal {
            snapshotter: snapshotter.to_owned(),
        };
        let removal = async {
            self.remove_object_and_files(id, snapshotter).await?;
            self.mounts.remove_task_volumes(id).await;
            self.health.forget(id);
            Ok(())
        };
        self.attempt(id, what, Box::pin(removal)).await
    }

    pub(super) async fn remove_object_and_files(
        &self,
        id: &ContainerId,
        snapshotter: &str,
    ) -> Result<(), Error> {
        let delete = DeleteContainerRequest { id: id.to_string() };
        let delete = async { self.api.containers().delete(self.api.request(delete)).await };
        unless_missing(self.containers.change_record(id, delete).await)
            .map_err(self.api.failed("delete container"))?;
        self.remove_files(id, snapshotter).await
    }

    /// Discards a task that was only made, and checks the health of one that runs.
    async fn finish_start(&self, id: &ContainerId) -> Result<(), Error> {
        self.undo_start(id).await?;
        let _alone = self.containers.lock(id).await;
        if self.containers.known_task(id).await?.is_some() {
            self.health.monitor(id, self.containers.record(id).await?);
        }
        Ok(())
    }
}
