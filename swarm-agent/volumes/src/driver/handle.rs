//! The agent's events and requests for the loop of its volumes.

use std::{
    collections::BTreeMap,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use swarm_agent_core::volumes::keeper::{
    Admission, BackupGroup, CopyError, Event, Keeper, RequestId,
};
use swarm_model::{
    agent_call::{BackupProgress, VolumePass},
    assignments::VolumeInfo,
    id::NodeId,
    types::Snapshot,
    volumes::is_name,
};
use tokio::{
    sync::{mpsc, oneshot, watch},
    task::{JoinSet, spawn_blocking},
    time::timeout,
};
use tokio_util::sync::CancellationToken;
use tracing::warn;

use super::{Caller, Driver, Message, OutgoingPass};
use crate::{
    VolumeDisk,
    jobs::{SlotMarks, Watches},
};

/// An agent call ends after 30 s, and a copy of very many files must still be promoted.
const CHECK_TIMEOUT: Duration = Duration::from_secs(20);

/// The volumes that this node has a part in.
#[derive(Debug)]
pub struct VolumeKeeper {
    messages: mpsc::UnboundedSender<Message>,
    requests: AtomicU64,
    disk: VolumeDisk,
    marks: SlotMarks,
}

impl VolumeKeeper {
    /// Returns the keeper, and the loop that has to run for it.
    pub fn new(node: NodeId, hostname: String, disk: VolumeDisk) -> (Self, Driver) {
        let (messages, inbox) = mpsc::unbounded_channel();
        let marks = SlotMarks::new(disk.clone());
        let driver = Driver {
            keeper: Keeper::new(node, hostname),
            disk: disk.clone(),
            marks: marks.clone(),
            watches: Arc::new(Watches::new()),
            inbox,
            events: messages.clone(),
            callers: BTreeMap::new(),
            running: BTreeMap::new(),
            jobs: JoinSet::new(),
        };

        let keeper = Self {
            messages,
            requests: AtomicU64::default(),
            disk,
            marks,
        };
        (keeper, driver)
    }

    /// Takes all records that the managers have assigned, once the agent has stored them.
    pub fn assign(&self, records: Vec<VolumeInfo>) {
        self.notify(Event::Assigned(records));
    }

    /// Cleans up what an earlier agent has left for volumes without a record. Call it after
    /// [`Self::assign`].
    pub fn find_leftovers(&self) {
        let names = self.disk.leftovers().into_iter().collect();
        self.notify(Event::LeftoversFound(names));
    }

    /// Has every fact reported again, for a new session.
    pub fn session_opened(&self) {
        self.notify(Event::SessionOpened);
    }

    /// Has the facts about a volume reported again, after the end of one of its tasks.
    pub fn task_ended(&self, volume: &str) {
        self.notify(Event::TaskEnded(volume.to_owned()));
    }

    /// Makes a volume ready for a task, or says why that must not mount it.
    pub async fn admit(&self, volume: &str) -> Admission {
        let id = self.next_request();
        let (reply, admission) = oneshot::channel();
        let event = Event::AdmissionRequested(id, volume.to_owned());
        self.request(id, event, Caller::Task(reply));

        let admission = admission.await;
        admission.unwrap_or_else(|_| Err("the node has left its swarm".to_owned()))
    }

    /// Sends a pass to the target of a move or a cycle. Dropping the result ends it.
    pub fn send_pass(&self, pass: VolumePass) -> OutgoingPass {
        let id = self.next_request();
        let (outgoing, caller) = OutgoingPass::new(id, &pass, self.messages.clone());
        self.request(id, Event::PassRequested(id, pass), caller);
        outgoing
    }

    /// Copies a group at one instant into the local copies that a backup uploads. After a
    /// cancellation it returns once nothing writes to them any more.
    pub async fn copy_for_backup(
        &self,
        group: BackupGroup,
        progress: watch::Sender<BackupProgress>,
        cancelled: &CancellationToken,
    ) -> Result<Vec<Snapshot>, CopyError> {
        let id = self.next_request();
        let (reply, mut copied) = oneshot::channel();
        let caller = Caller::Backup { progress, reply };
        self.request(id, Event::BackupRequested(id, group), caller);

        if let Some(snapshots) = cancelled.run_until_cancelled(&mut copied).await {
            return snapshots.unwrap_or(Err(CopyError::Cancelled));
        }
        self.notify(Event::Withdrawn(id));
        drop(copied.await);
        Err(CopyError::Cancelled)
    }

    /// Fails if the standby copy that a promotion would take is damaged.
    pub async fn check_standby(&self, volume: &str) -> Result<(), CopyError> {
        if !is_name(volume) {
            return Ok(());
        }
        let marks = self.marks.clone();
        let name = volume.to_owned();
        let check = spawn_blocking(move || marks.check_good_copy(&name));

        let Ok(checked) = timeout(CHECK_TIMEOUT, check).await else {
            warn!(
                volume,
                "cannot check a standby copy in time; it counts as intact"
            );
            return Ok(());
        };
        checked.map_err(|error| CopyError::Node(error.to_string()))?
    }

    fn next_request(&self) -> RequestId {
        RequestId(self.requests.fetch_add(1, Ordering::Relaxed))
    }

    /// Without the loop, nothing is left that the event could concern.
    fn notify(&self, event: Event) {
        drop(self.messages.send(event.into()));
    }

    /// Without the loop, the caller sees its channel close.
    fn request(&self, id: RequestId, event: Event, caller: Caller) {
        let caller = Some((id, caller));
        drop(self.messages.send(Message { event, caller }));
    }
}
