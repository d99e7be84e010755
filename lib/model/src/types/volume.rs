//! The swarm's record of a named local volume: which node has its data. It outlives tasks and
//! services.

use alloc::{string::String, vec::Vec};
use core::time::Duration;

use serde::{Deserialize, Serialize};

use super::{Labels, Meta};
use crate::{
    id::{NodeId, VolumeId},
    time::Timestamp,
};

/// A volume and its home.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Volume {
    /// The name, with its templates expanded.
    pub name: String,
    /// Version and times.
    pub meta: Meta,
    /// Identifies the data. A move keeps it; a failover and `volume adopt` make a new one.
    pub id: VolumeId,
    /// The home. Empty while the nodes are searched.
    pub node: NodeId,
    /// The hostname of the last home, which may have been removed.
    pub hostname: String,
    /// What the home is known to have.
    pub data: VolumeData,
    /// Rises with each new home, and with the start and the end of a move. Reports name it.
    pub epoch: u64,
    /// The epoch of the last move that was committed. A copy from before it is outdated.
    pub arrived: u64,
    /// The epoch of the last move that was aborted after its seal. Only that seal may be lifted.
    pub aborted: u64,
    /// The store's index at the last `volume adopt`. Older tasks on other nodes are replaced.
    pub adopted_at: u64,
    /// The services that mount it. The first one takes the home along when it fails over.
    pub users: Vec<VolumeUser>,
    /// Whether it is kept although no service has a policy. An import sets this.
    pub is_pinned: bool,
    /// The replies to the search, ordered by node.
    pub search: Vec<SearchReply>,
    /// The move that is under way.
    pub moving: Option<VolumeMove>,
    /// The moves that were aborted in a row.
    pub retry: MoveRetry,
    /// The copies that moves and adoptions have left, until their nodes are done with them.
    pub old_copies: Vec<OldCopy>,
    /// What the operator should know: why a move was aborted, or who started without the data.
    pub message: String,
}

/// What the home of a volume is known to have.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum VolumeData {
    /// Nothing yet. The home uses the volume that it has, or its first task creates one.
    #[default]
    Expected,
    /// The operator has chosen the home's copy, even if it is sealed.
    Chosen,
    /// The operator has chosen to begin with an empty volume.
    Empty,
    /// A move was committed, and the home has yet to give the copy its name.
    Arriving,
    /// The home has the data.
    Present,
    /// The home has lost the data, or has sealed it for a move that the managers do not know.
    Missing,
    /// The home's volume has driver options, so its data is elsewhere, and no task follows it.
    Shared,
}

/// The value of the label `swarm.volume.policy`, from the least strict to the strictest.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum VolumePolicy {
    /// Tasks are placed without regard to the volume.
    Cache,
    /// No label: tasks go to the home if it can take them.
    #[default]
    Prefer,
    /// Tasks run only at the home, and a drain moves the data.
    Move,
    /// Tasks run only at the home.
    Keep,
}

impl VolumePolicy {
    /// Whether tasks never run without the data.
    pub fn is_strict(self) -> bool {
        self >= Self::Move
    }

    /// The value of the label.
    pub fn name(self) -> &'static str {
        match self {
            Self::Cache => "cache",
            Self::Prefer => "",
            Self::Move => "move",
            Self::Keep => "keep",
        }
    }
}

/// A service that mounts a volume, or did until it was removed.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct VolumeUser {
    /// The service's name, which a new deployment has too.
    pub service: String,
    /// Its policy.
    pub policy: VolumePolicy,
}

/// A node's reply to the search for a volume.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct SearchReply {
    /// The node.
    pub node: NodeId,
    /// Whether it has the volume.
    pub has_copy: bool,
}

/// The move of a volume from its home to another node. All moves from one home are a group, which
/// passes the phases together.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct VolumeMove {
    /// The new home.
    pub target: NodeId,
    /// The phase of the group.
    pub phase: MovePhase,
    /// Whether this volume's part of the phase is done.
    pub is_done: bool,
    /// Whether the leader has begun it, for a drain or a constraint.
    pub is_automatic: bool,
    /// When the move is aborted, if tasks were stopped for it.
    pub deadline: Option<Timestamp>,
    /// Whether tasks were stopped for it.
    pub has_stopped_tasks: bool,
    /// The labels of the source's volume.
    pub labels: Labels,
    /// The space that the volume takes at the source.
    pub total_bytes: u64,
    /// How much of it the present pass has covered.
    pub done_bytes: u64,
    /// How long the last pass before the stop took.
    pub estimate: Duration,
    /// Why a node has given up.
    pub error: String,
}

/// The phases of a move, in order.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum MovePhase {
    /// The source measures the volume.
    #[default]
    Checking,
    /// The target copies it while the tasks run.
    Copying,
    /// The tasks stop.
    Stopping,
    /// The source forbids mounts, durably.
    Sealing,
    /// The target runs the last pass, and syncs.
    Final,
}

impl MovePhase {
    /// The name in the API.
    pub fn name(self) -> &'static str {
        match self {
            Self::Checking => "checking",
            Self::Copying => "copying",
            Self::Stopping => "stopping",
            Self::Sealing => "sealing",
            Self::Final => "final",
        }
    }
}

/// When the leader tries a move again.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct MoveRetry {
    /// Moves that were aborted in a row.
    pub failures: u32,
    /// The earliest time of the next one.
    pub not_before: Timestamp,
    /// Whether the operator has cancelled it. The leader then begins no other for the same drain.
    pub is_cancelled: bool,
    /// The last target, which is chosen last.
    pub target: NodeId,
}

/// The copy at a former home.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct OldCopy {
    /// The former home.
    pub node: NodeId,
    /// The epoch of its seal.
    pub epoch: u64,
    /// When it may be deleted. `None` until a task has run on the new copy.
    pub expires: Option<Timestamp>,
    /// Whether the node is to delete it.
    pub is_due: bool,
    /// Whether `volume adopt` has chosen another copy instead. The node only marks this one.
    pub is_replaced: bool,
}

impl OldCopy {
    /// The copy of a node that was not chosen.
    pub fn replaced(node: NodeId) -> Self {
        Self {
            node,
            is_replaced: true,
            ..Self::default()
        }
    }
}

impl Volume {
    /// The strictest policy of its users.
    pub fn policy(&self) -> VolumePolicy {
        let strictest = self.users.iter().map(|user| user.policy).max();
        let policy = strictest.unwrap_or_default();
        if policy == VolumePolicy::Prefer && self.is_pinned {
            VolumePolicy::Keep
        } else {
            policy
        }
    }

    /// Whether the nodes are searched for data that a home was known to have.
    pub fn is_lost(&self) -> bool {
        self.node.is_empty() && self.data != VolumeData::Expected
    }

    /// The phase of the move that is under way.
    pub fn phase(&self) -> Option<MovePhase> {
        self.moving.as_ref().map(|it| it.phase)
    }

    /// The nodes that have a part in it. An empty identifier stands for all, during a search.
    pub fn nodes(&self) -> impl Iterator<Item = &NodeId> {
        let target = self.moving.iter().map(|it| &it.target);
        let old = self.old_copies.iter().map(|it| &it.node);
        [&self.node].into_iter().chain(target).chain(old)
    }
}
