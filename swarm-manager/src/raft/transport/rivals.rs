//! The managers of a second cluster with the same swarm, as `--force-new-cluster` leaves one beside
//! managers that still run. The old leader goes on sending heartbeats to the forced manager, and so
//! each side hears of the other.

use std::{
    collections::BTreeMap,
    sync::Arc,
    time::{Duration, Instant},
};

use parking_lot::{Mutex, MutexGuard};
use swarm_model::id::NodeId;

/// A rival that has been silent for this long is forgotten.
const SILENCE: Duration = Duration::from_secs(10);

/// When each rival was last heard. Clones share the record.
#[derive(Clone, Debug, Default)]
pub(crate) struct Rivals(Arc<Mutex<BTreeMap<NodeId, Instant>>>);

impl Rivals {
    pub(crate) fn note(&self, node: &NodeId) {
        if self.recent().insert(node.clone(), Instant::now()).is_none() {
            tracing::error!(%node, "the swarm is split: this node is a manager of a second cluster; see `swarm-manager swarm join`");
        }
    }

    pub(crate) fn nodes(&self) -> Vec<NodeId> {
        self.recent().keys().cloned().collect()
    }

    fn recent(&self) -> MutexGuard<'_, BTreeMap<NodeId, Instant>> {
        let mut heard = self.0.lock();
        heard.retain(|_, at| at.elapsed() < SILENCE);
        heard
    }
}
