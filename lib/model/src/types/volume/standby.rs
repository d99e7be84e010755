//! The record of a volume's standby copy.

use alloc::{string::String, vec::Vec};
use core::time::Duration;

use serde::{Deserialize, Serialize};

use super::{Volume, VolumeData};
use crate::{
    id::{NodeId, VolumeId},
    time::Timestamp,
    types::{Node, NodeState},
};

/// The standby copy of a volume, and the cycles that renew it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Standby {
    /// The service whose label asks for it. Empty if the volume is only mounted beside such a one.
    pub service: String,
    /// Whether no label asks for it. Its cycles follow the volume's changes, and freeze nothing.
    #[serde(skip_serializing_if = "core::ops::Not::not")]
    pub is_automatic: bool,
    /// The target of the cycles. Empty until a node fits.
    pub node: NodeId,
    /// The volumes of the last cycle, ordered by name.
    pub group: Vec<String>,
    /// The last cycle that has begun. The numbers follow the leader's clock, as epochs do.
    pub cycle: u64,
    /// The start of that cycle.
    pub started: Timestamp,
    /// The limit of that cycle's freeze.
    pub max_freeze: Duration,
    /// The last cycle that has ended, with or without a copy.
    pub ended: u64,
    /// The error of the last cycle that has ended, or empty.
    pub error: String,
    /// Cycles that have failed in a row.
    pub failures: u32,
    /// The end of the last failed cycle.
    pub failed_at: Timestamp,
    /// The obstacle to the next cycle, or empty.
    pub obstacle: String,
    /// Whether `volume sync` waits for a cycle to begin.
    pub is_requested: bool,
    /// Whether that cycle may copy a source that looks wiped.
    pub is_forced: bool,
    /// The newest complete copy.
    pub copy: Option<Generation>,
    /// The node that has it.
    pub copy_node: NodeId,
    /// Earlier targets, until they have deleted what a newer copy replaces.
    pub former: Vec<NodeId>,
    /// The targets that have had no room since the last copy, the latest last.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub full_nodes: Vec<NodeId>,
    /// Whether the last cycle has ended with [`CycleFault::SourceWiped`].
    #[serde(skip_serializing_if = "core::ops::Not::not")]
    pub looks_wiped: bool,
    /// The images of the group's services at the last cycle. Prunes spare them.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub images: Vec<String>,
}

/// A home's report about the changes of a volume that is due an automatic standby copy.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Watch {
    pub state: WatchState,
    /// The hash of the names, sizes and times of a quiet volume's files.
    pub fingerprint: u64,
    /// The first cycle that has read the files in this state, or 0.
    pub unchanged_since: u64,
}

/// The size and the activity of a watched volume.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum WatchState {
    /// No agent watches it, while its containers may write.
    #[default]
    Unknown,
    /// It has just changed.
    Changing,
    /// It is small, and changes less than once a minute.
    Quiet,
    /// It changes more often, or cannot be watched.
    Busy,
    /// It exceeds [`Watch::MAX_BYTES`] or [`Watch::MAX_FILES`].
    Large,
}

impl Watch {
    /// The size of the largest volume that is copied automatically.
    pub const MAX_BYTES: u64 = 16 << 20;
    /// The most files and directories of such a volume.
    pub const MAX_FILES: u64 = 256;
}

/// The errors of a cycle on which the leader acts.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum CycleFault {
    /// Any other error, or none.
    #[default]
    Other,
    /// The target has no room.
    TargetFull,
    /// The source looks wiped, so only a forced cycle replaces the copy.
    SourceWiped,
}

impl Standby {
    /// The cycle that is under way.
    pub fn running(&self) -> Option<u64> {
        Some(self.cycle).filter(|cycle| *cycle > self.ended)
    }

    /// Whether an automatic copy is no longer needed, so that its nodes delete it.
    pub fn is_retired(&self) -> bool {
        self.is_automatic && self.node.is_empty() && self.copy.is_none()
    }

    /// The nodes that have a copy, or get one.
    pub fn nodes(&self) -> impl Iterator<Item = &NodeId> {
        let all = [&self.node, &self.copy_node]
            .into_iter()
            .chain(&self.former);
        all.filter(|id| !id.is_empty())
    }

    /// The reason why the standby copy is not renewed, or empty.
    pub fn message(&self) -> &str {
        if self.obstacle.is_empty() {
            &self.error
        } else {
            &self.obstacle
        }
    }
}

impl Volume {
    /// Whether `home`, its node, is up and has not lost the data. Otherwise `status` advises a
    /// promotion, which then needs no `--force`.
    pub fn is_served_by(&self, home: Option<&Node>) -> bool {
        home.is_some_and(|it| it.status.state != NodeState::Down)
            && self.data != VolumeData::Missing
    }

    /// The state of its watch.
    pub fn watch_state(&self) -> WatchState {
        self.watch.unwrap_or_default().state
    }

    /// The automatic standby copy, if the home's last report knew no later change.
    pub fn current_copy(&self) -> Option<&Generation> {
        let watch = self
            .watch
            .filter(|watch| watch.state == WatchState::Quiet)?;
        let standby = self.standby.as_ref()?;
        let copy = standby.copy.as_ref()?;

        let has_last_change = (1..=copy.cycle).contains(&watch.unchanged_since);
        let is_elsewhere = standby.copy_node != self.node;
        (standby.is_automatic && has_last_change && is_elsewhere).then_some(copy)
    }
}

/// A volume's state at one freeze.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Generation {
    /// See [`super::Volume::id`].
    pub id: VolumeId,
    /// The cycle that has made it. 0 in the report of a node that has none.
    pub cycle: u64,
    /// The volumes that were frozen with it, and itself.
    pub group: Vec<String>,
    pub frozen_at: Timestamp,
    /// The length of the freeze.
    pub freeze: Duration,
    pub bytes: u64,
    /// The part of `bytes` in SQLite's journals, which go when a database is closed.
    pub journal_bytes: u64,
    pub files: u64,
    /// Identifies the source's directory, for as long as `arrived` stays the same.
    pub directory: u64,
    /// See [`super::Volume::arrived`].
    pub arrived: u64,
}

impl Generation {
    /// The copy's age as messages show it: `4m12s`.
    pub fn age(&self, now: Timestamp) -> String {
        let seconds = now.since(self.frozen_at).as_secs().cast_signed();
        swarm_go::duration::format(seconds.saturating_mul(1_000_000_000))
    }
}
