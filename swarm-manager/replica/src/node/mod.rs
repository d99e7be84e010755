//! A manager as a member of Raft: it knows the leader, proposes transactions and reads the
//! committed state.

pub(crate) mod compatibility;
mod elections;
mod errors;
pub(crate) mod join;
mod membership;
pub(crate) mod write;

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use openraft::{
    Config, ConfigError, Instant as _, LinearizerOption, ReadPolicy, SnapshotPolicy,
    WatchSender as _,
    alias::{InstantOf, WatchReceiverOf, WatchSenderOf},
    async_runtime::watch::WatchReceiver as _,
    errors::Fatal,
    raft::{AppendEntriesRequest, SnapshotResponse, TransferLeaderRequest, TransferLeaderResponse},
    type_config::TypeConfigExt as _,
};
use parking_lot::{Mutex, MutexGuard};
use swarm_model::{
    error::{Code, ControlError},
    id::NodeId,
    store::Transaction,
    time::Timestamp,
    types::RemovedNodes,
};

use crate::{
    admission::{Admission, Message},
    backoff::ElectionBackoff,
    messages::AppendReply,
    node::errors::{moving, timed_out, unreadable},
    platform::{Platform, Raft, SnapshotOf},
    store::SharedStore,
    timing::{
        AWAY_AFTER, HEARTBEAT_MS, LEADER_SILENCE, LEADER_WAIT_TIMEOUT, LEASE, LEASES_PER_ELECTION,
        MAX_LEASE_MS, METRICS_PAUSE, NON_MEMBER_SILENCE, QUORUM_CHECK, QUORUM_SILENCE,
        REMOVAL_SYNC_TTL, WRITE_TIMEOUT,
    },
    types::{Member, Membership, RaftId, Vote},
};

/// The configuration of openraft.
pub fn config() -> Result<Arc<Config>, Box<ConfigError>> {
    let config = Config {
        cluster_name: "swarm".to_owned(),
        heartbeat_interval: HEARTBEAT_MS,
        // Upper bounds: `timers` starts the elections.
        election_timeout_min: MAX_LEASE_MS / 2,
        election_timeout_max: MAX_LEASE_MS,
        enable_pre_vote: Some(true),
        // A restarted leader may have been replaced meanwhile, so it has to win an election like
        // every other member.
        enable_leader_restore: Some(false),
        // Both are settings of the cluster and can change while the manager runs: see `compaction`.
        snapshot_policy: SnapshotPolicy::Never,
        max_in_snapshot_log_to_keep: u64::MAX,
        ..Config::default()
    };
    Ok(Arc::new(config.validate()?))
}

/// Who the leader is, as this manager knows it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Leadership {
    /// This manager is the leader in this term.
    Here {
        /// Number of the Raft term.
        term: u64,
    },
    /// Another manager is the leader.
    Elsewhere(Member),
    /// No leader is known.
    Unknown,
}

/// How far this manager's log is: the term, and indexes of entries.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Progress {
    /// The election that the present leader won, or that is under way.
    pub term: u64,
    /// The last entry.
    pub last: u64,
    /// The last entry that was applied.
    pub applied: u64,
    /// The last entry in the snapshot.
    pub snapshot: u64,
}

/// The running Raft instance of this manager. Cheap to clone.
#[derive(Clone)]
pub struct RaftNode<P: Platform> {
    raft: Raft<P>,
    roles: elections::Roles<P>,
    backoff: ElectionBackoff<P::Types>,
    store: SharedStore,
    raft_id: RaftId,
    member: Member,
    platform: P,
    started: InstantOf<P::Types>,
    /// Held during a membership change, so that only one happens at a time.
    pub(crate) changing: Arc<tokio::sync::Mutex<()>>,
    /// The uptime at which each learner has last asked to become a voter.
    joining: Arc<Mutex<BTreeMap<RaftId, Duration>>>,
    /// Shared by the writes in flight. A leadership transfer waits until it has this for itself.
    pub(crate) writing: Arc<tokio::sync::RwLock<()>>,
    contact: Arc<Mutex<ContactSender<P>>>,
    /// The last leader that announced a leadership transfer.
    retiring: Arc<Mutex<Option<Contact<P>>>>,
    silence: Arc<Mutex<LeaderContact<InstantOf<P::Types>>>>,
}

type ContactSender<P> = WatchSenderOf<<P as Platform>::Types, Option<Contact<P>>>;
type ContactReceiver<P> = WatchReceiverOf<<P as Platform>::Types, Option<Contact<P>>>;

/// The last contact with a known leader.
#[derive(Clone, Copy)]
struct LeaderContact<I> {
    /// When this manager last had contact with a leader in its membership, or was the leader
    /// itself. The time of its start if neither has happened.
    contact_at: I,
    /// Whether either has happened.
    had_contact: bool,
    /// When the other managers were last asked for the removed nodes.
    queried_at: Option<I>,
}

impl<I> LeaderContact<I> {
    fn known_at(&mut self, now: I) {
        self.contact_at = now;
        self.had_contact = true;
    }
}

/// The last message from a leader.
struct Contact<P: Platform> {
    leader: RaftId,
    at: InstantOf<P::Types>,
}

impl<P: Platform> std::fmt::Debug for RaftNode<P> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("RaftNode")
            .field("raft_id", &self.raft_id)
            .field("member", &self.member)
            .finish_non_exhaustive()
    }
}

impl<P: Platform> RaftNode<P> {
    /// Wraps a Raft instance that was started with [`config`] and a state machine over `store`, and
    /// that runs as this member.
    pub async fn new(
        platform: P,
        raft: Raft<P>,
        backoff: ElectionBackoff<P::Types>,
        store: SharedStore,
        raft_id: RaftId,
        member: Member,
    ) -> Result<Self, Fatal<P::Types>> {
        // openraft replies once it has read its state. Before that it seems to have no members, and
        // this manager would accept messages from any node.
        raft.with_raft_state(|_state| ()).await?;
        let (contact, _receiver) = P::Types::watch_channel(None);
        Ok(Self {
            roles: elections::watch_roles::<P>(&raft),
            backoff,
            raft,
            store,
            raft_id,
            member,
            platform,
            started: P::Types::now(),
            changing: Arc::default(),
            joining: Arc::default(),
            writing: Arc::default(),
            contact: Arc::new(Mutex::new(contact)),
            retiring: Arc::default(),
            silence: Arc::new(Mutex::new(LeaderContact {
                contact_at: P::Types::now(),
                had_contact: false,
                queried_at: None,
            })),
        })
    }

    /// Makes this manager the only member of a new cluster.
    pub async fn initialize(&self) -> Result<(), ControlError> {
        let members = BTreeMap::from([(self.raft_id, self.member.clone())]);
        let refused = |error| ControlError::new(Code::FailedPrecondition, format!("raft: {error}"));
        let made = self.raft.initialize(members).await;
        made.map_err(|error| refused(error.to_string()))
    }

    /// The openraft instance.
    pub fn raft(&self) -> &Raft<P> {
        &self.raft
    }

    /// The replicated state.
    pub fn store(&self) -> &SharedStore {
        &self.store
    }

    /// The Raft ID of this manager.
    pub fn raft_id(&self) -> RaftId {
        self.raft_id
    }

    /// The current time by this host's clock.
    pub fn now(&self) -> Timestamp {
        self.platform.now()
    }

    /// The time since this manager was started, by a monotonic clock.
    pub fn uptime(&self) -> Duration {
        self.started.elapsed()
    }

    /// The platform that this manager runs on.
    pub fn platform(&self) -> &P {
        &self.platform
    }

    /// The present leader as this manager knows it. A leader to which no majority replies does not
    /// count.
    pub fn leadership(&self) -> Leadership {
        let metrics = self.raft.server_metrics().borrow_watched().clone();
        let Some(leader) = metrics.current_leader else {
            return Leadership::Unknown;
        };
        if leader == self.raft_id {
            return match metrics.state {
                openraft::ServerState::Leader if self.has_quorum() => Leadership::Here {
                    term: metrics.vote.leader_id.term,
                },
                openraft::ServerState::Leader
                | openraft::ServerState::Learner
                | openraft::ServerState::Follower
                | openraft::ServerState::Candidate
                | openraft::ServerState::Shutdown => Leadership::Unknown,
            };
        }
        let member = metrics.membership_config.membership().get_node(&leader);
        member
            .cloned()
            .map_or(Leadership::Unknown, Leadership::Elsewhere)
    }

    /// How far this manager's log is.
    pub fn progress(&self) -> Progress {
        let metrics = self.raft.metrics();
        let metrics = metrics.borrow_watched();
        Progress {
            term: metrics.current_term,
            last: metrics.last_log_index.unwrap_or_default(),
            applied: metrics.last_applied.map_or(0, |id| id.index),
            snapshot: metrics.snapshot.map_or(0, |id| id.index),
        }
    }

    /// Whether a majority replied to this leader recently. A new leader has not received any
    /// replies yet.
    fn has_quorum(&self) -> bool {
        self.quorum_silence()
            .is_none_or(|silence| silence < QUORUM_SILENCE + self.slack())
    }

    /// See [`Links::slack`](crate::Links::slack).
    pub fn slack(&self) -> Duration {
        self.store.links().slack()
    }

    fn contact(&self) -> MutexGuard<'_, ContactSender<P>> {
        self.contact.lock()
    }

    /// Whether the leader was in contact recently. Always true if this manager is the leader.
    fn has_recent_contact(&self) -> bool {
        let Some(leader) = self.raft.server_metrics().borrow_watched().current_leader else {
            return false;
        };
        let sender = self.contact();
        let contact = sender.borrow_watched();
        let lately = |last: &Contact<P>| {
            last.leader == leader && last.at.elapsed() < LEADER_SILENCE + self.slack()
        };
        leader == self.raft_id || contact.as_ref().is_some_and(lately)
    }

    /// The leader that this manager follows or is, if that is in contact and has its quorum.
    pub fn live_leader(&self) -> Option<RaftId> {
        let is_live = self.leadership() != Leadership::Unknown && self.has_recent_contact();
        let leader = self.raft.server_metrics().borrow_watched().current_leader;
        leader.filter(|_| is_live)
    }

    /// The uptime at which another manager was last in contact as the leader.
    pub(crate) fn last_leader_contact(&self) -> Option<Duration> {
        let sender = self.contact();
        let contact = sender.borrow_watched();
        let silence = contact.as_ref().map(|last| last.at.elapsed());
        silence.map(|silence| self.uptime().saturating_sub(silence))
    }

    /// Waits until there is a leader, at most for `limit`, and returns the leadership at that time.
    pub async fn await_leader(&self, limit: Duration) -> Leadership {
        self.await_leader_if(limit, |_leadership| true).await
    }

    /// Waits for a leader that sends heartbeats. A silent leader is about to be replaced, and
    /// requests sent to it may be lost.
    pub async fn await_live_leader(&self, limit: Duration) -> Leadership {
        self.await_leader_if(limit, |leadership| match leadership {
            Leadership::Here { .. } => true,
            Leadership::Elsewhere(_) => self.has_recent_contact(),
            Leadership::Unknown => false,
        })
        .await
    }

    async fn await_leader_if(
        &self,
        limit: Duration,
        good: impl Fn(&Leadership) -> bool + Send + Sync,
    ) -> Leadership {
        let mut metrics = self.raft.metrics();
        let mut contact: ContactReceiver<P> = self.contact().subscribe();
        let wait = async {
            loop {
                let leadership = self.leadership();
                if leadership != Leadership::Unknown && good(&leadership) {
                    return leadership;
                }
                let open = tokio::select! {
                    biased;
                    changed = metrics.changed() => changed.is_ok(),
                    changed = contact.changed() => changed.is_ok(),
                };
                if !open {
                    return Leadership::Unknown;
                }
            }
        };
        P::Types::timeout(limit, wait)
            .await
            .unwrap_or(Leadership::Unknown)
    }

    /// Returns when `leader` is no longer the leader, as far as this manager knows.
    pub async fn until_replaced(&self, leader: &Member) {
        let mut metrics = self.roles();
        let led = Leadership::Elsewhere(leader.clone());
        while self.leadership() == led && metrics.changed().await.is_ok() {}
    }

    /// Returns when this manager is no longer the leader in `term`, or when no majority replies to
    /// it. Until then it learns of every removal, so it does not count as having been offline.
    pub async fn until_deposed(&self, term: u64) {
        let mut metrics = self.raft.server_metrics();
        while self.leadership() == (Leadership::Here { term }) {
            self.silence().known_at(P::Types::now());
            // The only voter cannot lose its quorum, and every open stream of an agent waits here.
            let has_peers = metrics
                .borrow_watched()
                .membership_config
                .voter_ids()
                .count()
                > 1;
            tokio::select! {
                biased;
                changed = metrics.changed() => if changed.is_err() { return },
                () = P::Types::sleep(QUORUM_CHECK), if has_peers => {}
            }
        }
    }

    /// Commits a transaction and applies it. Works only on the leader.
    pub async fn propose(&self, transaction: Transaction) -> Result<(), ControlError> {
        self.commit(transaction).await.map(drop)
    }

    /// Like [`propose`](Self::propose), but returns the index of the entry. `None` if there was
    /// nothing to write.
    pub async fn commit(&self, transaction: Transaction) -> Result<Option<u64>, ControlError> {
        if transaction.is_empty() {
            return Ok(None);
        }
        // The leadership transfer has not begun to wait for this write, so the next leader gets it.
        let _writing = self.writing.try_read().map_err(|_handing_over| moving())?;
        self.raise_to_floor().await?;
        compatibility::check(&self.store.read(), &transaction)?;
        self.append(transaction).await.map(Some)
    }

    /// Returns once this store contains everything that was committed before the call. Works only
    /// on the leader.
    pub async fn linearize(&self) -> Result<(), ControlError> {
        let policy =
            LinearizerOption::from(ReadPolicy::ReadIndex).with_wait_timeout(LEASE + self.slack());
        let read = self.raft.ensure_linearizable(policy);
        match P::Types::timeout(WRITE_TIMEOUT, read).await {
            Ok(Ok(read)) => {
                self.backoff.note_commit(read.log_id().leader_id);
                Ok(())
            }
            Ok(Err(error)) => Err(unreadable(&error)),
            Err(_elapsed) => Err(timed_out()),
        }
    }

    /// Handles entries or a heartbeat of a leader, and records that the leader was in contact.
    pub async fn append_entries(
        &self,
        entries: AppendEntriesRequest<P::Types>,
    ) -> Result<AppendReply, ControlError> {
        let (leader, committed) = (entries.vote.leader_id.node_id, entries.leader_commit);
        let response = self.raft.append_entries(entries).await;
        let failed = |error| ControlError::new(Code::Unavailable, format!("raft: {error}"));
        let response = AppendReply::from(response.map_err(|error| failed(error.to_string()))?);
        match response {
            AppendReply::HigherVote(_) => {}
            AppendReply::Success | AppendReply::Conflict => {
                let at = P::Types::now();
                self.contact().send_if_modified(|contact| {
                    *contact = Some(Contact { leader, at });
                    true
                });
                self.note_member_leader(leader);
                if let Some(entry) = committed {
                    self.backoff.note_commit(entry.leader_id);
                }
            }
        }
        Ok(response)
    }

    /// Handles the announcement of a leader that hands over.
    pub async fn transfer_leader(
        &self,
        transfer: TransferLeaderRequest<P::Types>,
    ) -> Result<TransferLeaderResponse<P::Types>, Fatal<P::Types>> {
        let leader = transfer.from_leader().leader_id.node_id;
        let at = P::Types::now();
        *self.retiring() = Some(Contact { leader, at });
        self.raft.handle_transfer_leader(transfer).await
    }

    /// Whether `leader` has just announced a leadership transfer. It still serves the calls that
    /// it has received.
    pub fn is_transferring(&self, leader: &Member) -> bool {
        self.retiring().as_ref().is_some_and(|contact| {
            contact.at.elapsed() < LEADER_WAIT_TIMEOUT
                && self.membership().get_node(&contact.leader) == Some(leader)
        })
    }

    fn retiring(&self) -> MutexGuard<'_, Option<Contact<P>>> {
        self.retiring.lock()
    }

    /// Handles a snapshot from a leader.
    pub async fn install_snapshot(
        &self,
        vote: Vote,
        snapshot: SnapshotOf<P>,
    ) -> Result<SnapshotResponse<P::Types>, ControlError> {
        let installed = self.raft.install_full_snapshot(vote, snapshot).await;
        let failed = |error| ControlError::new(Code::Unavailable, format!("raft: {error}"));
        let installed = installed.map_err(|error| failed(error.to_string()))?;
        self.note_member_leader(vote.leader_id.node_id);
        Ok(installed)
    }

    fn note_member_leader(&self, leader: RaftId) {
        if self.membership().get_node(&leader).is_some() {
            self.silence().known_at(P::Types::now());
        }
    }

    fn silence(&self) -> MutexGuard<'_, LeaderContact<InstantOf<P::Types>>> {
        self.silence.lock()
    }

    /// Whether the other managers must be asked for the removed nodes before this one accepts
    /// messages or requests votes (rule 9). This is so if no leader that this manager knows has
    /// been in contact since its start, or recently.
    pub fn needs_removal_sync(&self) -> bool {
        let silence = *self.silence();
        let was_away = !silence.had_contact || silence.contact_at.elapsed() >= AWAY_AFTER;
        let is_fresh = |asked: InstantOf<P::Types>| {
            asked.elapsed() < REMOVAL_SYNC_TTL + self.slack() * LEASES_PER_ELECTION
        };
        was_away
            && !silence.queried_at.is_some_and(is_fresh)
            && !matches!(self.leadership(), Leadership::Here { .. })
    }

    /// Stores the removed nodes that other managers reported. Returns whether some were new and
    /// have to be written to disk.
    pub fn finish_removal_sync(&self, removed: &RemovedNodes) -> bool {
        let is_new = self.store.add_reported_removals(removed);
        self.silence().queried_at = Some(P::Types::now());
        is_new
    }

    /// Whether any message from this node may be accepted.
    pub fn admits_sender(&self, sender: &NodeId) -> bool {
        self.admission(sender).admits_sender(sender)
    }

    /// Whether this message is accepted from node `sender`, which sends it as Raft member `number`.
    pub fn admits(&self, sender: &NodeId, number: RaftId, message: Message) -> bool {
        self.admission(sender).accepts(sender, number, message)
    }

    fn admission(&self, sender: &NodeId) -> Admission {
        let membership = self.membership();
        Admission {
            silence: self.is_silent(&membership),
            removed: self.store.was_removed(sender),
            membership,
        }
    }

    /// Whether no leader in the membership has been in contact for a long time.
    fn is_silent(&self, membership: &Membership) -> bool {
        // Raft IDs are never reused. A membership without this manager's number is therefore from
        // before it joined, and does not show who the leader is.
        let is_joining = membership.get_node(&self.raft_id).is_none();
        let is_late = self.silence().contact_at.elapsed() >= NON_MEMBER_SILENCE;
        is_joining || is_late && !matches!(self.leadership(), Leadership::Here { .. })
    }

    pub(crate) fn membership(&self) -> Membership {
        let metrics = self.raft.server_metrics();
        let metrics = metrics.borrow_watched();
        metrics.membership_config.membership().clone()
    }

    /// The reason, if Raft has stopped because of an error: the disk refused a write, or its data
    /// is damaged.
    pub fn failure(&self) -> Option<String> {
        match &self.raft.metrics().borrow_watched().running_state {
            Err(fatal @ (Fatal::StorageError(_) | Fatal::Panicked)) => Some(fatal.to_string()),
            Ok(()) | Err(Fatal::Stopped) => None,
        }
    }

    /// Returns the reason when Raft stops because of an error.
    pub async fn until_failed(&self) -> String {
        let mut metrics = self.raft.metrics();
        loop {
            if let Some(reason) = self.failure() {
                return reason;
            }
            P::Types::sleep(METRICS_PAUSE).await;
            if metrics.changed().await.is_err() {
                return std::future::pending().await; // Raft was stopped on purpose
            }
        }
    }

    /// Stops Raft. The state on disk stays.
    pub async fn stop(&self) {
        if let Err(error) = self.raft.shutdown().await {
            tracing::warn!(%error, "raft did not stop cleanly");
        }
    }
}
