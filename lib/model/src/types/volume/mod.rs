//! The swarm's record of a named local volume: which node has its data. It outlives tasks and
//! services.

mod backup;
mod policy;
mod standby;
mod user;

use alloc::{boxed::Box, string::String, vec::Vec};
use core::time::Duration;

use serde::{Deserialize, Serialize};

pub use self::backup::*;
pub use self::policy::*;
pub use self::standby::*;
pub use self::user::*;
use super::{Labels, Meta};
use crate::{
    id::{NodeId, ServiceId, VolumeId},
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
    /// The services that mount it.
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
    /// The copies on other nodes that writers have used, until the operator chooses one.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub other_copies: Vec<OtherCopy>,
    /// The hostname of the node with which earlier data was lost, until the operator accepts that.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub lost_on: String,
    /// The volume with data that a service had at this one's path, until the operator accepts that.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub replaces: String,
    /// Present after a restore, until every node has said whether it has a later copy.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub recheck: Option<Recheck>,
    /// Present while the volume has a standby copy, or should have one.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub standby: Option<Standby>,
    /// The home's last report about changes, while the volume is due an automatic standby copy.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub watch: Option<Watch>,
    /// The hostname of a former home with writes that an automatic promotion lacks, until the
    /// operator accepts that.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub set_aside_on: String,
    /// The cycle whose standby copy has become the data, or the number of its restore.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub promoted: Option<u64>,
    /// The record of its off-site backups.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub backup: Option<Box<Archive>>,
    /// The store's index at the last restore in place of data. Older tasks are replaced.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub restored_at: Option<u64>,
    /// Whether its data was lost with all hosts. No task mounts it until it has a home again.
    #[serde(skip_serializing_if = "core::ops::Not::not")]
    pub awaits_restore: bool,
    /// The service whose tasks inherit it, if it is anonymous.
    #[serde(skip_serializing_if = "ServiceId::is_empty")]
    pub owner: ServiceId,
    /// The storage that it is mounted in: a named volume, or `SERVICE.SLOT:SOURCE` for a bind mount
    /// or a share. That was meant to have the data, so this one lasts as long, and goes to the next
    /// service that mounts that.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub parent: String,
    /// Whether its service was removed, so that the nodes in `old_copies` delete their copies.
    #[serde(skip_serializing_if = "core::ops::Not::not")]
    pub is_discarded: bool,
    /// The number that the home is to write into its stamp. It only rises.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub checkpoint: Option<u64>,
    /// The highest checkpoint that is on the home's disk. A lower one there is from an old disk image.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub confirmed_checkpoint: Option<u64>,
    /// Whether the data is missing because the home has only such an older state.
    #[serde(skip_serializing_if = "core::ops::Not::not")]
    pub is_outdated: bool,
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
    /// A move or a promotion was committed, and the home has yet to give the copy its name.
    Arriving,
    /// The home has the data.
    Present,
    /// The home has lost the data, or has sealed it for a move that the managers do not know.
    Missing,
    /// The home's volume has driver options, so its data is elsewhere, and no task follows it.
    Shared,
}

/// A copy that is not the home's: an abandoned home, or where a writer has started without the data.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct OtherCopy {
    /// The node.
    pub node: NodeId,
    /// Whether a writer has run there. Until then one is only assigned.
    pub has_data: bool,
    /// [`Volume::aborted`] when it was the home. Its node may not have lifted that seal yet.
    pub aborted: u64,
    /// The services that have last written there, and stay with it.
    pub services: Vec<String>,
}

/// The query of a restored swarm for copies that are later than its record.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Recheck {
    /// The epoch of the restored record.
    pub epoch: u64,
    /// The nodes that have yet to reply.
    pub nodes: Vec<NodeId>,
    /// The replies that name a copy.
    pub later: Vec<LaterCopy>,
    /// Whether the home is decided, and tasks may start. Only nodes that are down are left then.
    pub is_decided: bool,
}

/// A node's copy from after a backup.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct LaterCopy {
    /// The node.
    pub node: NodeId,
    /// The epoch in which the node became the home.
    pub epoch: u64,
    /// Whether a still later home has taken its place.
    pub is_superseded: bool,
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
    /// Whether the last attempt has found no target, or another obstacle, and has begun no move.
    #[serde(skip_serializing_if = "core::ops::Not::not")]
    pub is_blocked: bool,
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
    /// Whether that other copy was a standby. The node then also sets this one aside.
    #[serde(skip_serializing_if = "core::ops::Not::not")]
    pub is_newer: bool,
    /// The [`Watch::fingerprint`] of the state that was promoted automatically. A copy that still has
    /// it is deleted.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub fingerprint: Option<u64>,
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
    /// Whether the nodes are searched for data that a home was known to have.
    pub fn is_lost(&self) -> bool {
        self.node.is_empty() && self.data != VolumeData::Expected
    }

    /// Whether runs of the off-site backup save it.
    pub fn is_backed_up(&self) -> bool {
        self.backup.as_ref().is_some_and(|it| it.is_covered)
    }

    /// Its latest off-site snapshot.
    pub fn snapshot(&self) -> Option<&Snapshot> {
        self.backup.as_ref()?.snapshot.as_ref()
    }

    /// What is recorded about a service.
    pub fn user(&self, service: &str) -> Option<&VolumeUser> {
        self.users.iter().find(|user| user.service == service)
    }

    /// The first service that wants tasks with the volume.
    pub fn active_user(&self) -> Option<&VolumeUser> {
        self.users.iter().find(|user| user.is_active)
    }

    /// The copy of a node that is not the home.
    pub fn other_copy(&self, node: &NodeId) -> Option<&OtherCopy> {
        self.other_copies.iter().find(|copy| copy.node == *node)
    }

    /// The node of a service that stays with another copy than the home's.
    pub fn own_copy(&self, service: &str) -> Option<&NodeId> {
        let mut copies = self.other_copies.iter();
        let found = copies.find(|copy| copy.services.iter().any(|it| it == service));
        found.map(|copy| &copy.node)
    }

    /// The node whose copy a service follows.
    pub fn node_of(&self, service: &str) -> &NodeId {
        self.own_copy(service).unwrap_or(&self.node)
    }

    /// Has a service stay with the copy on this node, which is the home or one of the others.
    pub fn bind(&mut self, service: &str, node: &NodeId) {
        for copy in &mut self.other_copies {
            copy.services.retain(|it| it != service);
            (copy.services).extend((copy.node == *node).then(|| service.into()));
        }
    }

    /// The services whose data is the home's copy.
    pub fn residents(&self) -> impl Iterator<Item = &VolumeUser> {
        self.users.iter().filter(|it| {
            it.access != VolumeAccess::ReadOnly
                && !it.is_newcomer
                && self.own_copy(&it.service).is_none()
        })
    }

    /// Records a copy that a writer uses or has used, so that no prune removes it.
    pub fn add_other_copy(&mut self, node: &NodeId, has_data: bool) {
        (self.old_copies).retain(|copy| copy.node != *node || !copy.is_replaced);
        match self.other_copies.iter_mut().find(|copy| copy.node == *node) {
            Some(known) => known.has_data |= has_data,
            None => self.other_copies.push(OtherCopy {
                node: node.clone(),
                has_data,
                ..OtherCopy::default()
            }),
        }
    }

    /// Whether a restored swarm has yet to learn which copy is the latest.
    pub fn is_unconfirmed(&self) -> bool {
        self.recheck.as_ref().is_some_and(|it| !it.is_decided)
    }

    /// The phase of the move that is under way.
    pub fn phase(&self) -> Option<MovePhase> {
        self.moving.as_ref().map(|it| it.phase)
    }

    /// The nodes that have a part in it. An empty identifier stands for all, during a search.
    pub fn nodes(&self) -> impl Iterator<Item = &NodeId> {
        let replicas = self.users.iter().flat_map(|it| &it.replicas);
        self.nodes_with_name()
            .chain(replicas.map(|it| &it.node))
            .chain(self.standby.iter().flat_map(Standby::nodes))
    }

    /// The standby's cycle that is under way, if `target` is its target.
    pub fn cycle_to(&self, target: &NodeId) -> Option<u64> {
        let standby = self.standby.as_ref().filter(|it| it.node == *target)?;
        standby
            .running()
            .filter(|_| self.moving.is_none() && !self.is_unconfirmed())
    }

    /// The [`Self::nodes`] whose own volume of this name matters. A standby has no name, and the node
    /// of a further replica only keeps its writers apart.
    pub fn nodes_with_name(&self) -> impl Iterator<Item = &NodeId> {
        let target = self.moving.iter().map(|it| &it.target);
        let old = self.old_copies.iter().map(|it| &it.node);
        let others = self.other_copies.iter().map(|it| &it.node);
        let asked = self.recheck.iter().flat_map(|it| &it.nodes);
        let all = [&self.node].into_iter().chain(target).chain(old);
        all.chain(others).chain(asked)
    }
}
