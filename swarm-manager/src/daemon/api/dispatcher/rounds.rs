//! Gives the sessions their turns to send changes of the store. A round wakes only the sessions
//! that a change may concern, and only a batch at a time: thousands of runnable tasks would delay
//! Raft and the replies to heartbeats, which wait in the same queues.

use std::{
    collections::BTreeMap,
    convert::Infallible,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use bytes::Bytes;
use swarm_core::{
    dispatch::{Feed, RoundPace},
    id::NodeId,
    leader::SessionId,
};
use swarm_manager_replica::SharedStore;
use swarm_proto::client::session::encode;
use tokio::{
    sync::{mpsc, watch},
    time::{Instant, timeout, timeout_at},
};

/// Sessions that have their turn together.
const BATCH: usize = 64;
/// How long a round waits for a batch. A session may be blocked by its agent; it takes its turn
/// later.
const BATCH_TIMEOUT: Duration = Duration::from_millis(20);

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
    feed: Mutex<Feed<Bytes>>,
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
    pub(crate) fn new(store: SharedStore) -> Self {
        Self {
            store,
            feed: Mutex::new(Feed::new(encode)),
            sessions: Mutex::default(),
        }
    }

    /// Locks the feed. The store has to be locked first.
    pub(super) fn feed(&self) -> MutexGuard<'_, Feed<Bytes>> {
        self.feed.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn sessions(&self) -> MutexGuard<'_, BTreeMap<SessionKey, mpsc::Sender<Turn>>> {
        self.sessions.lock().unwrap_or_else(PoisonError::into_inner)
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
            self.pause(pace.pause_after(began, start.elapsed(), due.len()))
                .await;
        }
    }

    /// The sessions that the changes after the index `since` may concern. Advances that index.
    fn due(&self, since: &mut u64, is_for_all: bool) -> Vec<mpsc::Sender<Turn>> {
        let Some(index) = self.sync() else {
            return Vec::new();
        };
        let (feed, sessions) = (self.feed(), self.sessions());
        let is_concerned = feed.audience(std::mem::replace(since, index));
        let due = sessions.iter();
        let due = due.filter(|((node, _), _)| is_for_all || is_concerned(node));
        due.map(|(_, turns)| turns.clone()).collect()
    }

    /// Lets the feed read the store, and returns its index. A manager without sessions needs no
    /// feed.
    fn sync(&self) -> Option<u64> {
        if self.sessions().is_empty() {
            return None;
        }
        let store = self.store.read();
        self.feed().sync(&store);
        Some(store.index())
    }

    /// The feed keeps up meanwhile. If it missed changes, every node would get a snapshot.
    async fn pause(&self, pause: Duration) {
        let (end, mut applied) = (Instant::now() + pause, self.store.watch());
        while Instant::now() < end {
            self.sync();
            drop(timeout_at(end, applied.changed()).await);
        }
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
