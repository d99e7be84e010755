//! Keeps the encryption of this manager's disk in step with the cluster's lock.
//! `swarm_model::autolock` decides each step, and this module executes it. It also gives the agent
//! the key that encrypts the node's private key. The key file contains the cluster's feature level,
//! too.

use std::{io, sync::Arc, time::Duration};

use futures::{Stream, StreamExt as _, future};
pub(crate) use swarm_model::autolock::{LOCKED, NOT_LOCKED};
use swarm_model::{
    autolock::{DiskKeys, KeyId, ManagerLock, NodeKeySeal, Step, next_step},
    types::{Cluster, FeatureLevel},
};
use swarm_proto::tls::NodeKeys;
use tokio::sync::watch;
use tokio_stream::wrappers::WatchStream;

use crate::{
    clock::SystemRandom,
    daemon::{Manager, Running},
    raft::{
        node::RaftNode,
        storage::{StateDb, blocking},
    },
};

/// Pause after a failed step (on a full disk, for example), and while a write still uses earlier
/// keys.
const RETRY_PAUSE: Duration = Duration::from_secs(5);
/// How long init and join wait until the disk is locked.
const FIRST_LOCK: Duration = Duration::from_secs(5);

/// Passes messages between the state's keys and the agent.
#[derive(Debug, Default)]
pub(crate) struct NodeKeyChannel {
    /// The keys for the agent. `None` while no state is open.
    keys: watch::Sender<Option<NodeKeys>>,
    /// The key that the private key is encrypted with, once the agent has reported it.
    sealed: watch::Sender<Option<NodeKeySeal>>,
    /// The version of the cluster's lock that the disk has reached.
    followed: watch::Sender<u64>,
}

impl NodeKeyChannel {
    /// The keys that encrypt the private key: the current ones, and new ones after each change.
    pub(crate) fn watch(&self) -> impl Stream<Item = NodeKeys> + use<> {
        WatchStream::new(self.keys.subscribe()).filter_map(future::ready)
    }

    /// Records that the agent has encrypted the private key with this key, or decrypted it.
    pub(crate) fn sealed(&self, with: Option<KeyId>) {
        self.sealed.send_replace(Some(with));
    }

    /// Resets everything because the state was closed.
    pub(crate) fn close(&self) {
        self.keys.send_replace(None);
        self.sealed.send_replace(None);
        self.followed.send_replace(0);
    }

    fn publish(&self, keys: NodeKeys) {
        self.keys.send_if_modified(|current| {
            let new = current.as_ref() != Some(&keys);
            *current = Some(keys);
            new
        });
    }
}

/// Follows the cluster's lock until it is cancelled.
pub(crate) async fn keep(manager: Arc<Manager>, running: Arc<Running>) {
    let db = running.raft.db();
    let channel = &manager.node_keys;
    let mut applied = running.raft.store().watch();
    let mut sealed = channel.sealed.subscribe();
    loop {
        applied.mark_unchanged();
        let wanted = wanted(&running.raft);
        channel.publish(db.sealer().node_keys());
        let reported = *sealed.borrow_and_update();
        let waiting = match advance(db, &wanted, reported).await {
            Ok(Progress::Step) => continue,
            Ok(Progress::Rest) => None,
            Ok(Progress::Wait) => Some(RETRY_PAUSE),
            Err(error) => {
                tracing::error!(%error, "cannot apply the cluster's autolock setting to the keys on disk; retrying");
                Some(RETRY_PAUSE)
            }
        };
        channel.followed.send_replace(db.sealer().held().0.version);
        let change = async {
            tokio::select! {
                () = lock_changed(&running.raft, &wanted, &mut applied) => {}
                _ = sealed.changed() => {}
            }
        };
        match waiting {
            None => change.await,
            Some(pause) => drop(tokio::time::timeout(pause, change).await),
        }
    }
}

/// Waits until the disk has reached the cluster's lock as this manager knows it. The wait is
/// limited, because an operator may be waiting, too.
pub(crate) async fn followed(manager: &Manager, running: &Running) {
    let version = wanted(&running.raft).lock.version;
    let mut followed = manager.node_keys.followed.subscribe();
    let reached = followed.wait_for(|followed| *followed >= version);
    if tokio::time::timeout(FIRST_LOCK, reached).await.is_err() {
        tracing::warn!("the state on disk is not locked yet");
    }
}

/// What the key file should contain.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
struct Wanted {
    lock: ManagerLock,
    level: FeatureLevel,
}

fn wanted(raft: &RaftNode) -> Wanted {
    let store = raft.store().read();
    let of = |cluster: &Cluster| Wanted {
        lock: cluster.lock.clone(),
        level: cluster.feature_level,
    };
    store.cluster().map_or_default(of)
}

/// Returns when the key file should contain something other than `seen`.
async fn lock_changed(raft: &RaftNode, seen: &Wanted, applied: &mut watch::Receiver<u64>) {
    while wanted(raft) == *seen {
        if applied.changed().await.is_err() {
            return future::pending().await; // the manager stops
        }
    }
}

/// The result of one round.
enum Progress {
    /// A step was executed. Continue with the next one.
    Step,
    /// Nothing has to be done until something changes.
    Rest,
    /// A write still uses earlier keys. Try again later.
    Wait,
}

/// Executes the next step, if there is one.
async fn advance(
    db: &StateDb,
    wanted: &Wanted,
    node_key: Option<NodeKeySeal>,
) -> io::Result<Progress> {
    if wanted.level > db.sealer().level() {
        let (sealer, level) = (db.sealer().clone(), wanted.level);
        blocking(move || sealer.raise(level).map_err(io::Error::other)).await?;
        return Ok(Progress::Step);
    }
    let held = read_disk_state(db, node_key).await?;
    let Some(step) = next_step(&held, &wanted.lock) else {
        let unknown = held.in_use.is_none();
        return Ok(if unknown {
            Progress::Wait
        } else {
            Progress::Rest
        });
    };
    match step {
        Step::Rewrap { lock, renew } => {
            let ring = if renew {
                held.ring.renewed(&mut SystemRandom)
            } else {
                held.ring
            };
            let (locked, version) = (lock.key.is_some(), lock.version);
            replace(db, lock, ring).await?;
            tracing::info!(locked, version, "the keys on disk match the cluster's lock");
        }
        Step::Forget { data, node } => {
            let state = db.clone();
            blocking(move || state.erase_stale_records()).await?;
            let ring = held.ring.without(&data, &node);
            replace(db, held.lock, ring).await?;
            tracing::info!(data = data.len(), node = node.len(), "deleted older keys");
        }
        Step::Reseal => {
            let state = db.clone();
            blocking(move || state.reseal()).await?;
            let after = read_disk_state(db, node_key).await?;
            if after.in_use == held.in_use {
                return Ok(Progress::Wait);
            }
        }
    }
    Ok(Progress::Step)
}

async fn read_disk_state(db: &StateDb, node_key: Option<NodeKeySeal>) -> io::Result<DiskKeys> {
    let (lock, ring) = db.sealer().held();
    let in_use = if let [only] = &ring.data[..] {
        Some([only.id].into())
    } else {
        let db = db.clone();
        blocking(move || db.keys_in_use()).await?
    };
    Ok(DiskKeys {
        lock,
        ring,
        in_use,
        node_key,
    })
}

async fn replace(
    db: &StateDb,
    lock: ManagerLock,
    ring: swarm_model::autolock::KeyRing,
) -> io::Result<()> {
    let sealer = db.sealer().clone();
    blocking(move || sealer.replace(lock, ring).map_err(io::Error::other)).await
}
