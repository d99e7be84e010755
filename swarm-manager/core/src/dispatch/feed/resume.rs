//! Resumes a session from what its agent has, on any manager.
//!
//! An index alone proves nothing: after a restore or a forced new cluster it names another state.
//! So each delta carries a digest of the node's shared assignments, and a session resumes only from
//! an index at which this feed's logs give the same digest. The node's own assignments have no log.
//! They are compared one by one.

use alloc::collections::BTreeMap;

use swarm_model::{
    assignments::{Delta, Resume, digest},
    id::NodeId,
    store::Store,
};

use super::{Cursor, Feed, NodeView, delta};

/// Another release may derive other assignments from the same objects.
const RELEASE: &str = env!("CARGO_PKG_VERSION");

impl<T> Cursor<T> {
    /// The position of a new session whose agent may have named what it has.
    pub fn new(resume: Option<Resume>) -> Self {
        Self {
            resume,
            ..Self::default()
        }
    }
}

impl<T: Clone + PartialEq> Feed<T> {
    /// The same feed, with which sessions can resume. It has to [`sync`](Self::sync) at every index
    /// of the store, or those that were at another one get a snapshot.
    #[must_use]
    pub fn with_digests(self, digest: fn(&T) -> u64) -> Self {
        Self {
            digest: Some(digest),
            ..Self::new(self.encode)
        }
    }

    /// The digest that goes with the delta that [`next`](Self::next) has just returned.
    pub fn digest(&self, cursor: &Cursor<T>) -> Option<u64> {
        self.digest_at(&cursor.own, cursor.index?)
    }

    /// The digest of the shared assignments at `index`, for a node with these networks and
    /// services. `None` if a log does not reach back that far.
    fn digest_at(&self, own: &NodeView<T>, index: u64) -> Option<u64> {
        let release = self.digest.map(|_| digest(RELEASE.as_bytes()))?;
        let mut sum = release
            .wrapping_add(self.peers.digest_at(index)?)
            .wrapping_add(self.bans.digest_at(index)?)
            .wrapping_add(self.published.digest_at(index)?);
        for id in &own.networks {
            let on = self.networks.get(id)?;
            sum = sum
                .wrapping_add(on.items.digest_at(index)?)
                .wrapping_add(on.services.digest_at(index)?);
        }
        for id in &own.services {
            sum = sum.wrapping_add(self.services.digest_of(id, index)?);
        }
        Some(sum)
    }

    /// The first delta of a resumed session; `None` if it needs a snapshot. There is one even if
    /// nothing has changed, because the drain barrier of a new leader waits for its
    /// acknowledgement.
    pub(super) fn resume(
        &self,
        store: &Store,
        node: &NodeId,
        cursor: &mut Cursor<T>,
    ) -> Option<Delta<T>> {
        let held = cursor.resume.take()?;
        let before = NodeView {
            items: BTreeMap::new(),
            networks: held.networks.into_iter().collect(),
            services: held.services.into_iter().collect(),
        };
        // The logs of a manager that has just started do not reach back, but often nothing shared
        // has changed.
        let mut candidates = [held.index.min(store.index()), store.index()].into_iter();
        let since = candidates.find(|at| self.digest_at(&before, *at) == Some(held.digest))?;
        let now = self.own(store, node, &before);
        let mut changes = self.changes(node, since, &before, Some(&now))?;
        for own in held.own {
            match now.items.get(&own.key) {
                Some(item) if item.fingerprint.digest() == own.digest => {
                    changes.remove(&own.key);
                }
                Some(_) => {}
                None => drop(changes.insert(own.key, None)),
            }
        }
        (cursor.index, cursor.own) = (Some(store.index()), now);
        Some(Delta {
            index: store.index(),
            ..delta(changes)
        })
    }
}
