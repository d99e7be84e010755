//! Keeps managers below the [`floor`] out of this one's quorum. Their replies
//! count neither as votes nor as acknowledgements, so a leader of this release has a majority that
//! reads the floor. They get no entries and no snapshot, which they would store without the fields
//! that they do not know.

use std::{
    io,
    sync::atomic::{AtomicU32, Ordering},
};

use swarm_model::{
    floor::{self, FLOOR},
    types::FeatureLevel,
};

use crate::raft::types::Member;

/// The feature level in a member's last reply; 0 before the first one.
#[derive(Debug, Default)]
pub(super) struct ReleaseCheck(AtomicU32);

impl ReleaseCheck {
    /// Whether the member has replied, and reads the floor.
    pub(super) fn has_passed(&self) -> bool {
        self.0.load(Ordering::Relaxed) >= FLOOR.0
    }

    /// Records the level of a reply, and fails if the reply must not count.
    pub(super) fn note_reply(&self, member: &Member, level: FeatureLevel) -> io::Result<()> {
        let before = self.0.swap(level.0, Ordering::Relaxed);
        if level >= FLOOR {
            return Ok(());
        }

        let host = format!("the manager at {}", member.addr);
        floor::check(&host, level).map_err(|too_old| {
            if before != level.0 {
                tracing::warn!("not counting a manager towards the quorum: {too_old}");
            }
            io::Error::other(too_old)
        })
    }
}
