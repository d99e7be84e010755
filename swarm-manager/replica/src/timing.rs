//! All timeouts and intervals. They depend on each other, so they are in one place. The simulator
//! uses the same values. Those that wait for a reply grow by [`Links::slack`](crate::Links::slack).

use std::time::Duration;

/// How long a commit may take. During a compaction it waits for four syncs, of up to 2 s each.
/// Callers give up after 10 s.
pub const WRITE_TIMEOUT: Duration = Duration::from_secs(9);
/// How long one call of a joining manager waits for it to catch up. It then calls again.
pub const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(20);
/// A learner has caught up when it gets what the leader had in this time. As a voter it then delays
/// no commit for longer.
pub const CATCH_UP_ROUND: Duration = Duration::from_millis(500);
/// A learner whose manager has not asked to become a voter for this long is removed.
pub const JOIN_SILENCE: Duration = Duration::from_mins(1);
/// How long a manager may take to accept a connection and reply to a ping.
pub const REACH_TIMEOUT: Duration = Duration::from_secs(5);
/// How often the round-trip time to each member is measured.
pub const PING_INTERVAL: Duration = Duration::from_secs(1);
/// Heartbeats are frequent, so that a killed leader is replaced within a second.
pub const HEARTBEAT_MS: u64 = 100;
/// The leader's lease on fast links. It is also the timeout of a heartbeat or a pre-vote, since a
/// later reply could not renew it. An election begins after one and a half to two leases of silence.
pub const LEASE: Duration = Duration::from_millis(300);
/// The lease on the slowest links. Two of these are SwarmKit's election timeout.
pub const MAX_LEASE_MS: u64 = 5000;
/// The time for an election, as a multiple of the sync of this manager's vote. On a healthy disk
/// that is less than half a [`LEASE`], and has no effect.
pub const BACKOFF_SYNCS: u32 = 10;
/// The longest time for an election after this manager's vote: SwarmKit's election timeout.
pub const MAX_BACKOFF: Duration = Duration::from_secs(10);
/// How long a voter may take to reply. It may first have to sync votes for other candidates.
pub const VOTE_TIMEOUT: Duration = Duration::from_secs(20);
/// How long a follower may take to sync and acknowledge entries, once they have arrived. openraft's
/// default is the heartbeat interval. A busy disk exceeds that, and the entries would be sent again and again.
pub const APPEND_TIMEOUT: Duration = Duration::from_secs(1);
/// How long the transfer of a snapshot may make no progress.
pub const STALL: Duration = Duration::from_secs(15);
/// A leader that no majority has replied to for this long stops acting as the leader. The others
/// have elected a new one by then.
pub const QUORUM_SILENCE: Duration = Duration::from_secs(1);
/// How often a leader checks whether a majority still replies.
pub const QUORUM_CHECK: Duration = Duration::from_millis(250);
/// No requests are sent to a leader that has been silent for this long. They wait for its next
/// message or for a new leader.
pub const LEADER_SILENCE: Duration = Duration::from_millis(350);
/// A manager that has had no contact with a known leader for this long also accepts messages from
/// unknown members. This is far longer than any election.
pub const NON_MEMBER_SILENCE: Duration = Duration::from_secs(10);
/// A manager that has had no contact with a known leader for this long may have missed the removal
/// of a member. This is longer than an election, because elections must not wait for the replies of
/// other managers.
pub const AWAY_AFTER: Duration = Duration::from_secs(3);
/// How long a manager that was offline waits for the others' lists of removed nodes before it votes
/// or accepts messages.
pub const REMOVAL_SYNC_TIMEOUT: Duration = Duration::from_secs(1);
/// For how long these lists need not be requested again. This is enough for an election.
pub const REMOVAL_SYNC_TTL: Duration = Duration::from_secs(2);
/// The length of an election, with a pause of its winner, in leases.
pub const LEASES_PER_ELECTION: u32 = 6;
/// How long a request waits for the election of a leader.
pub const LEADER_WAIT_TIMEOUT: Duration = Duration::from_secs(5);
/// A manager that has been silent for this long counts as unreachable.
pub const UNREACHABLE_AFTER: Duration = Duration::from_secs(3);
/// Agents whose sessions were forwarded by a manager that has been silent for this long need time
/// to open others. Shorter than the silence after which a node is down.
pub const LOST_AFTER: Duration = Duration::from_secs(1);
/// How long a new leader waits for the first replies of the others.
pub const FIRST_REPLIES_TIMEOUT: Duration = Duration::from_secs(1);
/// How long a leadership transfer waits for the writes in flight. Their callers would not learn
/// whether a write took effect otherwise.
pub const WRITE_DRAIN_TIMEOUT: Duration = Duration::from_secs(1);
/// How long another manager may take to become the leader in a leadership transfer.
pub const HAND_OVER_TIMEOUT: Duration = Duration::from_secs(2);
/// A manager can take over the leadership only if it replied within this time.
pub const TRANSFER_TARGET_CONTACT: Duration = Duration::from_millis(500);
/// Pause after a refused proposal, to avoid a busy loop when other writes keep coming first.
pub const RETRY_PAUSE: Duration = Duration::from_millis(50);
/// For how long after a step of the leader heartbeats of agents cause no other one.
pub const STEP_PAUSE: Duration = Duration::from_millis(10);
/// Pause of those who watch Raft's metrics and are in no hurry. The metrics change several times in
/// each write, and waking their watchers delays it.
pub const METRICS_PAUSE: Duration = Duration::from_millis(10);
