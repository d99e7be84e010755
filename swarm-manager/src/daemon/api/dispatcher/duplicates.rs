//! The machines that have the identity of a node that runs elsewhere. Each reports itself while it
//! runs, so a new leader learns of it, and the problem ends with it.

use std::{
    collections::BTreeMap,
    net::IpAddr,
    time::{Duration, Instant},
};

use parking_lot::{Mutex, MutexGuard};
use swarm_model::id::NodeId;

/// A duplicate reports every 10 s.
const SILENCE: Duration = Duration::from_secs(25);

/// The last duplicate of each node, and when it was heard.
#[derive(Debug, Default)]
pub(crate) struct Duplicates(Mutex<BTreeMap<NodeId, (IpAddr, Instant)>>);

impl Duplicates {
    pub(super) fn note(&self, node: &NodeId, addr: Option<IpAddr>) {
        if let Some(addr) = addr
            && self
                .recent()
                .insert(node.clone(), (addr, Instant::now()))
                .is_none()
        {
            tracing::warn!(%node, %addr, "a second machine has the identity of this node; it gets no session");
        }
    }

    pub(crate) fn addresses(&self) -> BTreeMap<NodeId, IpAddr> {
        self.recent()
            .iter()
            .map(|(node, (addr, _))| (node.clone(), *addr))
            .collect()
    }

    fn recent(&self) -> MutexGuard<'_, BTreeMap<NodeId, (IpAddr, Instant)>> {
        let mut heard = self.0.lock();
        heard.retain(|_, (_, at)| at.elapsed() < SILENCE);
        heard
    }
}
