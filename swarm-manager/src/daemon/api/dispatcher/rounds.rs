//! Gives the sessions their turns to send changes of the store. A round wakes only the sessions
//! that a change may concern, and only a batch at a time: thousands of runnable tasks would delay
//! Raft and the replies to heartbeats, which wait in the same queues.

use std::{collections::BTreeMap, convert::Infallible, sync::Arc, time::Duration};

use bytes::Bytes;
use parking_lot::{Mutex, MutexGuard};
use swarm_manager_core::{
    dispatch::{Feed, RoundPace},
    leader::SessionId,
};
use swarm_manager_replica::SharedStore;
use swarm_model::{assignments::digest, id::NodeId};
use swarm_proto::client::session::encode;
use tokio::{
    sync::{OwnedSemaphorePermit, Semaphore, mpsc, watch},
    time::{Instant, sleep, timeout},
};

/// Sessions that have their turn together.
const BATCH: usize = 64;
/// How long a round waits for a batch. A session may be blocked by its agent; it takes its turn
/// later.
const BATCH_TIMEOUT: Duration = Duration::from_millis(20);

/// Sessions that are opened at the same time. Each costs a round of Raft messages, a registration
/// and perhaps a snapshot. Registrations are committed every 100 ms, so 1,280 begin each second.
const MAX_OPENING: usize = 128;

/// The turn of a session, which drops it when it has read the store.
#[derive(Clone, Debug)]
pub(super) struct Turn {
    _batch: mpsc::Sender<Infallible>,
}

type SessionKey = (NodeId, SessionId);

/// The open sessions, and what they send.
#[derive(Debug)]
pub(crate) struct Rounds {
    store: SharedStore,
    feed: Arc<Mutex<Feed<Bytes>>>,
    opening: Arc<Semaphore>,
    sessions: Mutex<BTreeMap<SessionKey, mpsc::Sender<Turn>>>,
}

/// The turns of one session. It gets none after this is dropped.
#[derive(Debug)]
pub(super) struct Turns {
    rounds: Arc<Rounds>,
    key: SessionKey,
    receiver: mpsc::Receiver<Turn>,
}

impl Turns {
    /// Cancel safe.
    pub(super) async fn next(&mut self) -> Option<Turn> {
        self.receiver.recv().await
    }
}

impl Drop for Turns {
    fn drop(&mut self) {
        self.rounds.sessions().remove(&self.key);
    }
}

impl Rounds {
    /// The feed follows every entry, also on a follower: as the next leader, it can then resume
    /// sessions from any index.
    pub(crate) fn new(store: SharedStore) -> Self {
        let feed = Feed::new(encode).with_digests(|item: &Bytes| digest(item));
        let feed = Arc::new(Mutex::new(feed));
        let observed = Arc::clone(&feed);
        store.observe(move |store| {
            let mut feed = observed.lock();
            feed.sync(store);
        });
        Self {
            store,
            feed,
            opening: Arc::new(Semaphore::new(MAX_OPENING)),
            sessions: Mutex::default(),
        }
    }

    /// Locks the feed. The store has to be locked first.
    pub(super) fn feed(&self) -> MutexGuard<'_, Feed<Bytes>> {
        self.feed.lock()
    }

    fn sessions(&self) -> MutexGuard<'_, BTreeMap<SessionKey, mpsc::Sender<Turn>>> {
        self.sessions.lock()
    }

    /// Waits until another session may be opened. An agent that gives up meanwhile costs nothing.
    pub(super) async fn admit(&self) -> Option<OwnedSemaphorePermit> {
        Arc::clone(&self.opening).acquire_owned().await.ok() // it is never closed
    }

    /// Adds a session. It has to read the store once by itself afterwards.
    pub(super) fn join(self: &Arc<Self>, node: NodeId, session: SessionId) -> Turns {
        let (sender, receiver) = mpsc::channel(1);
        let key = (node, session);
        self.sessions().insert(key.clone(), sender);
        Turns {
            rounds: Arc::clone(self),
            key,
            receiver,
        }
    }

    /// Runs rounds until the manager stops. When the leader begins to wait for an index, which is
    /// `awaited`, every session gets a turn: a node has also reached what did not concern it.
    pub(crate) async fn run(self: Arc<Self>, mut awaited: watch::Receiver<u64>) {
        let mut applied = self.store.watch();
        let (start, mut pace) = (Instant::now(), RoundPace::default());
        let mut since = 0;
        loop {
            let (changed, is_new_wait) = tokio::select! {
                biased;
                changed = awaited.changed() => (changed, true),
                changed = applied.changed() => (changed, false),
            };
            if changed.is_err() {
                return;
            }
            applied.mark_unchanged();
            let is_for_all = is_new_wait && *awaited.borrow() > 0;
            let due = self.due(&mut since, is_for_all);
            let began = start.elapsed();
            for batch in due.chunks(BATCH) {
                give_turns(batch).await;
            }
            let pause = pace.pause_after(began, start.elapsed(), due.len());
            if !pause.is_zero() {
                sleep(pause).await;
            }
        }
    }

    /// The sessions that the changes after the index `since` may concern. Advances that index.
    fn due(&self, since: &mut u64, is_for_all: bool) -> Vec<mpsc::Sender<Turn>> {
        let store = self.store.read();
        let mut feed = self.feed();
        feed.sync(&store);
        let is_concerned = feed.audience(std::mem::replace(since, store.index()));
        drop(store);
        let sessions = self.sessions();
        let due = sessions.iter();
        let due = due.filter(|((node, _), _)| is_for_all || is_concerned(node));
        due.map(|(_, turns)| turns.clone()).collect()
    }
}

/// Returns when these sessions have had their turn.
async fn give_turns(batch: &[mpsc::Sender<Turn>]) {
    let (sender, mut over) = mpsc::channel(1);
    let turn = Turn { _batch: sender };
    for session in batch {
        // A session that has not taken its last turn yet will then see these changes, too.
        drop(session.try_send(turn.clone()));
    }
    drop(turn);
    if timeout(BATCH_TIMEOUT, over.recv()).await.is_err() {
        tracing::trace!("not all sessions have taken their turn in time");
    }
}
