//! Lookups in the histories of stacks.

use alloc::string::String;

use super::Store;
use crate::types::{Release, ReleaseId, ReleaseScope, Revision};

impl Store {
    /// The releases of a history, the oldest first.
    pub fn releases_of<'s>(
        &'s self,
        scope: &ReleaseScope,
    ) -> impl DoubleEndedIterator<Item = &'s Release> + use<'s> {
        let releases = &self.tables.releases;
        releases.range(scope.release(0)..scope.release(u64::MAX))
    }

    /// The revisions of all histories.
    pub fn revisions(&self) -> impl Iterator<Item = &Revision> {
        self.tables.revisions.values()
    }

    /// The revisions of a history, ordered by release and then by service.
    pub fn revisions_of<'s>(
        &'s self,
        scope: &ReleaseScope,
    ) -> impl DoubleEndedIterator<Item = &'s Revision> + use<'s> {
        self.revisions_between(scope.release(0), scope.release(u64::MAX))
    }

    /// The revisions of one release, ordered by service.
    pub fn revisions_in<'s>(
        &'s self,
        release: &ReleaseId,
    ) -> impl DoubleEndedIterator<Item = &'s Revision> + use<'s> {
        let next = release.scope.release(release.number.saturating_add(1));
        self.revisions_between(release.clone(), next)
    }

    /// Whether a release has changed the service with this name.
    pub fn has_revision(&self, release: &ReleaseId, service: &str) -> bool {
        let key = (release.clone(), service.into());
        self.tables.revisions.get(&key).is_some()
    }

    /// The revisions that a rollback can return to. Those of a history's oldest release hold a state
    /// that is no longer part of it.
    pub fn restorable_revisions(&self) -> impl Iterator<Item = &Revision> {
        self.revisions().filter(|revision| {
            let oldest = self.releases_of(&revision.release.scope).next();
            oldest.is_some_and(|oldest| oldest.id.number < revision.release.number)
        })
    }

    fn revisions_between(
        &self,
        first: ReleaseId,
        end: ReleaseId,
    ) -> impl DoubleEndedIterator<Item = &Revision> {
        let revisions = &self.tables.revisions;
        revisions.range((first, String::new())..(end, String::new()))
    }
}
