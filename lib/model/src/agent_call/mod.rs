//! The call from a manager to the agent of one node: its requests, the items of a reply, and how
//! it fails. `reports` has the rows, which are also the JSON of the Engine API.
//!
//! A new kind of call is a variant of [`AgentRequest`], and of [`ReplyItem`] if it needs one. An
//! agent that does not know a request replies [`CallFailure::Unsupported`].

mod backup;
mod capture;
mod containers;
mod diagnostics;
mod exec;
mod import;
mod plugin;
mod policy_traffic;
mod probes;
mod reports;
mod usage;
mod volumes;

use alloc::{boxed::Box, string::String, vec::Vec};

pub use backup::{
    BackupCall, BackupJob, BackupOutcome, BackupProgress, CHECK_PARTS, Lane, PruneTarget, Pruned,
};
pub use capture::{CaptureBatch, CaptureRequest, CapturedFrame};
pub use containers::StandaloneContainer;
pub use diagnostics::DiagnosticFile;
pub use exec::{CallInput, ExecRequest, STDIN_CHUNK_BYTES, STDIN_WINDOW, exec_container};
pub use import::{
    ImportReply, ImportRequest, Survey, SurveyedContainer, SurveyedImage, SurveyedVolume,
};
pub use plugin::{
    MAX_PLUGIN_REPLY_BYTES, PLUGIN_TIMEOUT, PluginCall, PluginFailure, PluginFault, PluginMethod,
};
pub use policy_traffic::PolicyTraffic;
pub use probes::{
    LostBurst, NetworkProblem, NetworkTestReport, PROBE_PORT, ProbeLink, ProbeObservations,
    ProbePartner, ProbePath, ProbeRequest, ProbeResult, UntestedNode,
};
pub use reports::{
    Connection, ConnectionState, DropReport, MapDifference, ServiceTraffic, Verification,
};
use serde::{Deserialize, Serialize};
pub use usage::{HostUsage, TaskUsage};
pub use volumes::{VolumeCopy, VolumePass};

use crate::{
    matrix::{Coverage, EdgeRow, MatrixQuery, Sample},
    types::LocalImage,
};

/// What a manager requests of an agent.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum AgentRequest {
    /// The node's conntrack entries: [`ReplyItem::Connection`] and [`ReplyItem::Omitted`].
    Flows {
        /// Only the connections to the service with this name.
        service: Option<String>,
        /// Maximal number of connections in the reply.
        limit: u64,
    },
    /// The counters of each service and backend: [`ReplyItem::Traffic`].
    Traffic,
    /// The dropped packets by reason: [`ReplyItem::Drops`].
    Drops,
    /// The verdicts of policies: [`ReplyItem::Policy`].
    Policy,
    /// The traffic matrix: one [`ReplyItem::Coverage`], then [`ReplyItem::Edge`] or
    /// [`ReplyItem::EdgeSample`].
    Matrix(MatrixQuery),
    /// Compare the eBPF maps with the plan and repair them: one [`ReplyItem::Verification`].
    Verify,
    /// Run a command: [`ReplyItem::NotStarted`], or [`ReplyItem::Started`], its output and
    /// [`ReplyItem::Exited`]. It takes [`CallInput`].
    Exec(ExecRequest),
    /// One [`ReplyItem::Image`] if the node has all of an image. A digest goes before the name.
    FindImage { reference: String },
    /// The manifest, the configuration or a layer of an image, from `offset` on:
    /// [`ReplyItem::Data`]. A blob that is no part of that image is refused.
    ReadBlob {
        reference: String,
        digest: String,
        offset: u64,
    },
    /// A step of `import docker`: [`ReplyItem::Import`].
    Import(ImportRequest),
    /// The node's named volumes with their sizes: [`ReplyItem::Volume`].
    Volumes {
        /// Only this one, and without its size.
        name: Option<String>,
    },
    /// One pass of a move: the copier's stream as [`ReplyItem::Data`].
    ReadVolume(VolumePass),
    /// Probe whether an ingress address is free: one [`ReplyItem::Address`].
    ProbeAddress(core::net::IpAddr),
    /// A part in a network test: [`ReplyItem::ProbeStep`] when the node is prepared, another one
    /// when it has sent its probes after [`CallInput::StartProbes`], and [`ReplyItem::Probes`]
    /// after [`CallInput::EndProbes`].
    Probe(ProbeRequest),
    /// Call a plugin: its JSON as [`ReplyItem::Data`], or one [`ReplyItem::PluginFailure`]. Only the
    /// leader requests this, and only of its own agent.
    Plugin(PluginCall),
    /// CPU and memory: one [`ReplyItem::HostUsage`], and [`ReplyItem::TaskUsage`] for each task.
    Usage,
    /// The containers that belong to no task: [`ReplyItem::Container`].
    Containers,
    /// The node's files for a bug report: [`ReplyItem::Diagnostic`]. It includes a `Verify`.
    Diagnostics {
        /// Maximal size of each log.
        max_log_bytes: u64,
    },
    /// A service's packets, until the call is cancelled: [`ReplyItem::Captured`].
    Capture(CaptureRequest),
    /// A job of the off-site backups: [`ReplyItem::BackupProgress`], then one
    /// [`ReplyItem::BackupOutcome`]. Only the leader requests this.
    Backup(Box<BackupCall>),
}

impl AgentRequest {
    /// Whether the reply can be slower to read than to make, for any length of time. Such a call
    /// needs connections of its own, because it uses up their HTTP/2 windows.
    pub fn is_stream(&self) -> bool {
        matches!(
            self,
            Self::Exec(_)
                | Self::ReadBlob { .. }
                | Self::ReadVolume(_)
                | Self::Capture(_)
                | Self::Backup(_)
        )
    }
}

/// An element of a reply. A reply is a stream of them, so that no message grows with a table.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ReplyItem {
    Connection(Connection),
    /// The number of rows beyond the request's limit.
    Omitted(u64),
    Traffic(ServiceTraffic),
    Drops(DropReport),
    Verification(Verification),
    Policy(PolicyTraffic),
    Coverage(Coverage),
    Edge(Box<EdgeRow>),
    EdgeSample(Sample),
    /// The command runs, with this process identifier on its node.
    Started(u32),
    /// The command cannot be executed. `code` is Docker's exit code for the reason.
    NotStarted {
        code: u32,
        reason: String,
    },
    Stdout(Vec<u8>),
    Stderr(Vec<u8>),
    /// One [`CallInput::Stdin`] has left the agent's queue.
    StdinTaken,
    /// The command's exit code.
    Exited(u32),
    Image(ImageInfo),
    /// The next bytes of a blob, of a volume or of a plugin's reply.
    Data(Vec<u8>),
    Import(ImportReply),
    Volume(VolumeCopy),
    /// The node's standby copy of the volume that was named.
    Standby(crate::types::Generation),
    Address(crate::types::AddressReport),
    /// The node waits for the next step of a network test.
    ProbeStep,
    Probes(ProbeObservations),
    PluginFailure(PluginFailure),
    HostUsage(HostUsage),
    TaskUsage(TaskUsage),
    Container(StandaloneContainer),
    Diagnostic(DiagnosticFile),
    Captured(CaptureBatch),
    BackupProgress(BackupProgress),
    BackupOutcome(BackupOutcome),
}

/// An image that a node has.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ImageInfo {
    /// The caller fills in the node and its role.
    pub image: LocalImage,
    /// Whether it has this name from a registry.
    pub pulled: bool,
    /// Whether the node has pushed it under this name.
    pub pushed: bool,
}

/// Why a call has no complete reply.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub enum CallFailure {
    /// The agent has no connection to the leader, or lost it during the call.
    #[error("its agent is not connected")]
    NotConnected,
    /// The agent did not accept or finish the call in time.
    #[error("its agent did not reply in time")]
    Timeout,
    /// The agent, or a manager between it and the caller, is of an earlier release.
    #[error("its agent or the leader is too old for this request: upgrade it")]
    Unsupported,
    /// The agent could not carry the request out, or the manager could not relay it.
    #[error("{0}")]
    Error(String),
}

/// The outcome of a call.
pub type Reply = Result<Vec<ReplyItem>, CallFailure>;
