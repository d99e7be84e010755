//! Stops openraft's heartbeat timer while this manager leads and has no other member.

use openraft::{ServerState, async_runtime::watch::WatchReceiver as _};

use crate::{node::RaftNode, platform::Platform};

/// Follows the role and the membership until Raft stops.
pub async fn run<P: Platform>(raft: RaftNode<P>) {
    let mut metrics = raft.roles();
    loop {
        let is_alone = {
            let now = metrics.borrow_watched();
            // A learner counts, because it needs heartbeats.
            now.state == ServerState::Leader && now.membership_config.nodes().count() == 1
        };
        raft.raft().runtime_config().tick(!is_alone);
        if metrics.changed().await.is_err() {
            return;
        }
    }
}
