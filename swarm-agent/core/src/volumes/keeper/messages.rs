//! The events that the keeper takes, and the commands that it returns.

use alloc::{boxed::Box, collections::BTreeMap, string::String, vec::Vec};
use core::time::Duration;

use swarm_model::{
    agent_call::{BackupProgress, VolumePass},
    assignments::VolumeInfo,
    id::VolumeId,
    types::{Snapshot, Volume},
    volumes::VolumeReport,
};

use super::job::{CopyError, Job, JobId, Outcome, RequestId};

/// Something that has happened on the node.
#[derive(Clone, Debug, PartialEq)]
pub enum Event {
    /// All records that the managers have assigned. The agent has stored them.
    Assigned(Vec<VolumeInfo>),
    /// The volumes of which an earlier agent has left files. Follows the first [`Self::Assigned`].
    LeftoversFound(Vec<String>),
    /// A session has begun, in which every fact is reported again.
    SessionOpened,
    /// A task with this volume has ended. The leader keeps the record of a volume that does not
    /// exist for as long as a task may create it, so the node reports again.
    TaskEnded(String),
    /// A file of this volume has changed since its last [`super::Action::Survey`] began.
    Changed(String),
    /// A task is about to mount this volume. The reply is [`Command::Admitted`].
    AdmissionRequested(RequestId, String),
    /// The target of a move or a cycle asks for a pass. The reply is [`Command::Sent`].
    PassRequested(RequestId, VolumePass),
    /// A backup needs the copies of a group at one instant. The reply is [`Command::Copied`].
    BackupRequested(RequestId, BackupGroup),
    /// The caller of a pass or a backup has given up. The request still gets its reply.
    Withdrawn(RequestId),
    /// A pass has covered so many bytes. Each such event may become a write to the Raft log.
    Progress(JobId, u64),
    /// A job has ended, and touches its directory no more. A cancelled job ends too.
    Finished(JobId, Result<Outcome, CopyError>),
    /// The time of [`super::Keeper::wake_at`] has come.
    Timer,
}

/// The volumes that a backup saves together.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BackupGroup {
    pub volumes: BTreeMap<String, VolumeId>,
    pub max_freeze: Duration,
}

/// The reply to a task: the volume's record if this node's copy is a local directory, or the reason
/// why the task must not mount it.
pub type Admission = Result<Option<Box<Volume>>, String>;

/// Something for the shell to do, in this order.
#[derive(Clone, Debug, PartialEq)]
pub enum Command {
    /// Run a job beside the others, and report [`Event::Finished`].
    Start(JobId, Job),
    /// End a job early.
    Cancel(JobId),
    /// Send a fact to the leader, if there is a session.
    Report(VolumeReport),
    Admitted(RequestId, Admission),
    Sent(RequestId, Result<(), CopyError>),
    BackupProgress(RequestId, BackupProgress),
    /// The copies of a backup are ready for the upload. The snapshots lack their run.
    Copied(RequestId, Result<Vec<Snapshot>, CopyError>),
}
