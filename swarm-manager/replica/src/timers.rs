//! The timers of elections and pings. openraft's own timeouts are fixed at its start, so it gets
//! those for the slowest link, and these timers shorten them to what the real links need.

use std::time::Duration;

use futures::future::join_all;
use openraft::{
    Instant as _, ServerState, async_runtime::watch::WatchReceiver as _, errors::Fatal,
    type_config::TypeConfigExt as _,
};
use swarm_model::id::Random as _;

use crate::{
    node::RaftNode,
    platform::Platform,
    timing::{HEARTBEAT_MS, PING_INTERVAL, REACH_TIMEOUT},
    types::{Member, RaftId},
};

/// A transport that can measure its links.
pub trait Ping: Send + Sync {
    /// Makes a call that waits for neither Raft nor a disk. Returns whether the member has replied.
    fn ping(&self, id: RaftId, member: &Member) -> impl Future<Output = bool> + Send;
}

/// Runs until Raft stops.
pub async fn run<P: Platform>(raft: RaftNode<P>, transport: impl Ping) {
    tokio::select! {
        biased;
        _stopped = elections(&raft) => {}
        () = switch_timers(&raft) => {}
        () = ping_members(&raft, &transport) => {}
    }
}

/// Leaves only those of openraft's timers running that this manager's role needs.
async fn switch_timers<P: Platform>(raft: &RaftNode<P>) {
    let mut roles = raft.roles();
    loop {
        let now = roles.borrow_watched().clone();
        let (leads, members) = (now.state == ServerState::Leader, now.membership_config);
        let timers = raft.raft().runtime_config();
        // A learner counts, because it needs heartbeats.
        timers.tick(!leads || members.nodes().count() > 1);
        // openraft elects the only voter at once, and a leader again whose transfer has failed.
        timers.elect(leads || members.voter_ids().eq([raft.raft_id()]));
        if roles.changed().await.is_err() {
            return;
        }
    }
}

/// Starts an election when the leader is silent, and pauses a leader whose majority is silent.
async fn elections<P: Platform>(raft: &RaftNode<P>) -> Result<(), Fatal<P::Types>> {
    let mut roles = raft.roles();
    let draw = || raft.platform().random().below(u64::MAX);
    let (mut jitter, mut tried) = (draw(), P::Types::now());
    loop {
        let lease = raft.lease().await?;
        raft.store().links().set_paused(lease.pauses_leader());
        let wait = match lease.role {
            ServerState::Leader | ServerState::Candidate if lease.is_only_voter => None,
            ServerState::Leader => Some(lease.left().max(Duration::from_millis(HEARTBEAT_MS / 4))),
            ServerState::Follower | ServerState::Candidate | ServerState::Learner => {
                Some(lease.until_election(jitter, tried.elapsed()))
            }
            ServerState::Shutdown => return Ok(()),
        };
        if wait == Some(Duration::ZERO) {
            raft.campaign(lease.vote).await?;
            (jitter, tried) = (draw(), P::Types::now());
            continue;
        }
        tokio::select! {
            biased;
            changed = roles.changed() => if changed.is_err() { return Ok(()) },
            () = P::Types::sleep(wait.unwrap_or_default()), if wait.is_some() => {}
        }
    }
}

async fn ping_members<P: Platform>(raft: &RaftNode<P>, transport: &impl Ping) {
    let mut roles = raft.roles();
    loop {
        let members = raft.members();
        raft.store().links().retain(|id| members.contains_key(id));
        let others = members.iter().filter(|(id, _)| **id != raft.raft_id());
        let pings: Vec<_> = others
            .map(|(id, member)| ping_member(raft, transport, *id, member))
            .collect();
        let has_others = !pings.is_empty();
        let changed = async {
            while raft.members() == members {
                roles.changed().await.ok()?;
            }
            Some(())
        };
        tokio::select! {
            biased;
            changed = changed => if changed.is_none() { return },
            _never = join_all(pings), if has_others => {}
        }
    }
}

async fn ping_member<P: Platform>(
    raft: &RaftNode<P>,
    transport: &impl Ping,
    id: RaftId,
    member: &Member,
) {
    let links = raft.store().links();
    loop {
        let began = P::Types::now();
        let replied = P::Types::timeout(REACH_TIMEOUT, transport.ping(id, member)).await;
        let was_fast = links.slack().is_zero();
        links.note_ping(id, replied.unwrap_or(false).then(|| began.elapsed()));
        if was_fast && !links.slack().is_zero() {
            let (node, round_trip) = (&member.node_id, links.round_trip(id));
            tracing::info!(
                node,
                ?round_trip,
                "a slow link extends the election timeout"
            );
        }
        if links.is_measured(id) {
            P::Types::sleep_until(began + PING_INTERVAL).await;
        }
    }
}
