//! Refusals of requests: a code as in gRPC, which the Engine API maps to an HTTP status, and a
//! message for users.

use alloc::string::String;
use core::fmt;

use serde::{Deserialize, Serialize};

/// Docker's text for a cluster without a leader.
pub const NO_LEADER: &str = "The swarm does not have a leader. It's possible that too few managers are online. Make sure more than half of the managers are online.";

/// The kind of a refusal. The names and numbers are gRPC's.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Code {
    /// The request is invalid, whatever the state of the cluster.
    InvalidArgument = 3,
    /// No such object.
    NotFound = 5,
    /// The name or port is taken.
    AlreadyExists = 6,
    /// The caller's role may not do this.
    PermissionDenied = 7,
    /// The caller has no valid certificate or token.
    Unauthenticated = 16,
    /// The current state of the cluster does not allow the request.
    FailedPrecondition = 9,
    /// The object has changed since the caller read it. The caller should read it again and retry.
    /// SwarmKit has no code for this.
    Aborted = 10,
    /// The cluster does not offer this.
    Unimplemented = 12,
    /// There is no leader, or this node is locked or not a manager.
    Unavailable = 14,
    /// The request took too long.
    DeadlineExceeded = 4,
    /// Any other refusal; SwarmKit's "Unknown".
    Unknown = 2,
}

impl Code {
    /// The name as SwarmKit's texts print it after `code = `.
    pub fn name(self) -> &'static str {
        match self {
            Self::InvalidArgument => "InvalidArgument",
            Self::NotFound => "NotFound",
            Self::AlreadyExists => "AlreadyExists",
            Self::PermissionDenied => "PermissionDenied",
            Self::Unauthenticated => "Unauthenticated",
            Self::FailedPrecondition => "FailedPrecondition",
            Self::Unimplemented => "Unimplemented",
            Self::Unavailable => "Unavailable",
            Self::DeadlineExceeded => "DeadlineExceeded",
            Self::Aborted | Self::Unknown => "Unknown",
        }
    }
}

/// The cause of a refusal, for callers that are programs. They decide by code and reason, never by
/// the text.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Reason {
    /// The manager that was asked knows of no leader.
    NoLeader,
    /// Another manager leads.
    LeaderMoved,
    /// The node is not, or no longer, in the list of nodes.
    NotMember,
    /// The root certificate is not the one that the join token names.
    OtherAuthority,
    /// Several objects match the given name.
    Ambiguous,
    /// The cluster has an ingress network already and cannot have a second one.
    IngressPresent,
    /// This host's manager cannot listen on the port that it was given.
    CannotListen,
    /// The manager belongs to a cluster that `--force-new-cluster` has split off.
    OtherCluster,
    /// Another machine runs with the identity of this node.
    DuplicateNode,
    /// Another service, or the swarm itself, has a port that the service would publish.
    PortInUse,
    /// The update would change the service's mode.
    ModeChange,
    /// Another node has the data path address of this one.
    AddressTaken,
}

impl Reason {
    /// All reasons.
    pub const ALL: [Self; 12] = [
        Self::NoLeader,
        Self::LeaderMoved,
        Self::NotMember,
        Self::OtherAuthority,
        Self::Ambiguous,
        Self::IngressPresent,
        Self::CannotListen,
        Self::OtherCluster,
        Self::DuplicateNode,
        Self::PortInUse,
        Self::ModeChange,
        Self::AddressTaken,
    ];

    /// The name of the reason in messages.
    pub fn name(self) -> &'static str {
        match self {
            Self::NoLeader => "no-leader",
            Self::LeaderMoved => "leader-moved",
            Self::NotMember => "not-member",
            Self::OtherAuthority => "other-authority",
            Self::Ambiguous => "ambiguous",
            Self::IngressPresent => "ingress-present",
            Self::CannotListen => "cannot-listen",
            Self::OtherCluster => "other-cluster",
            Self::DuplicateNode => "duplicate-node",
            Self::PortInUse => "port-in-use",
            Self::ModeChange => "mode-change",
            Self::AddressTaken => "address-taken",
        }
    }
}

/// A refused request.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub struct ControlError {
    /// The kind of the refusal.
    pub code: Code,
    /// What was wrong and what to do, without SwarmKit's `rpc error: ...` prefix.
    pub message: String,
    /// The cause, where programs need to know more than the code.
    #[serde(default)]
    pub reason: Option<Reason>,
}

impl ControlError {
    /// A refusal with this code and text.
    pub fn new(code: Code, message: impl Into<String>) -> Self {
        Self {
            code,
            message: message.into(),
            reason: None,
        }
    }

    /// The refusal with a reason.
    #[must_use]
    pub fn because(self, reason: Reason) -> Self {
        Self {
            reason: Some(reason),
            ..self
        }
    }

    /// The refusal of a manager that knows of no leader. It has not changed anything.
    pub fn no_leader() -> Self {
        Self::new(Code::Unavailable, NO_LEADER).because(Reason::NoLeader)
    }

    /// Whether the manager that was asked does not lead and has not changed anything.
    pub fn is_not_leading(&self) -> bool {
        let elsewhere = matches!(self.reason, Some(Reason::NoLeader | Reason::LeaderMoved));
        elsewhere && self.code == Code::Unavailable
    }

    /// SwarmKit's form of the text, which Docker passes on to users.
    pub fn rpc_text(&self) -> String {
        alloc::format!(
            "rpc error: code = {} desc = {}",
            self.code.name(),
            self.message
        )
    }
}

impl fmt::Display for ControlError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.message)
    }
}
