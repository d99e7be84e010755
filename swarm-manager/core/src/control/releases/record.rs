//! Writes a history. The transaction that changes a service also records it, whichever client has
//! sent the change.

use alloc::{
    boxed::Box,
    collections::{BTreeMap, BTreeSet},
    format,
    string::String,
    vec::Vec,
};

use swarm_model::{
    feature_level,
    requests::OpenedRelease,
    store::{Change, Object, ObjectId, Store, Transaction},
    time::Timestamp,
    types::{
        Meta, RELEASES_LEVEL, Release, ReleaseOutcome, ReleaseScope, ReleaseState, Revision,
        Service,
    },
};

use super::history::{History, is_empty, is_release, services_of, takes_changes};
use crate::{control::differences, orchestrator::outcome};

/// The releases that a history keeps, besides the target of a rollback.
const KEPT: usize = 10;
/// The most lines that a revision keeps of its change, and the bytes of each.
const MAX_DETAILS: usize = 30;
const LINE_BYTES: usize = 300;

/// Adds to a user's transaction the records of the services that it changes.
pub fn record_releases(store: &Store, mut transaction: Transaction) -> Transaction {
    if feature_level::of(store) < RELEASES_LEVEL {
        return transaction;
    }
    let mut recorder = Recorder {
        store,
        author: &transaction.author,
        now: transaction.now,
        numbers: BTreeMap::new(),
        changes: Vec::new(),
    };

    for change in &mut transaction.changes {
        match change {
            Change::Put {
                object: Object::Service(service),
                ..
            } => recorder.note_put(service),
            Change::Remove {
                id: ObjectId::Service(id),
                ..
            } => {
                if let Some(service) = store.service(id) {
                    recorder.note_removal(service);
                }
            }
            Change::Put { .. } | Change::Advance { .. } | Change::Remove { .. } => {}
        }
    }
    let changes = recorder.changes;
    transaction.changes.extend(changes);
    transaction
}

/// Begins a release that the author's next changes of a stack join.
pub fn open_release(
    store: &Store,
    stack: &str,
    restores: Option<u64>,
    author: &str,
    now: Timestamp,
) -> (OpenedRelease, Transaction) {
    let mut transaction = Transaction::new(now);
    if feature_level::of(store) < RELEASES_LEVEL {
        return (OpenedRelease::default(), transaction);
    }

    let scope = ReleaseScope::Stack(stack.into());
    let release = Release {
        state: ReleaseState::Open,
        restores,
        ..next_release(store, &scope, author, now, &mut transaction.changes)
    };
    let number = release.id.number;
    transaction.changes.push(put_release(release));
    (OpenedRelease { number }, transaction)
}

/// Ends the author's release, unless another one has followed it. Its later changes are part of that.
pub fn close_release(
    store: &Store,
    stack: &str,
    number: u64,
    is_complete: bool,
    author: &str,
    now: Timestamp,
) -> Transaction {
    let scope = ReleaseScope::Stack(stack.into());
    let mut transaction = Transaction::new(now);
    let latest = store.releases_of(&scope).next_back();
    let is_own = |release: &&Release| {
        release.id.number == number
            && release.state == ReleaseState::Open
            && release.author == author
    };
    let Some(release) = latest.filter(is_own) else {
        return transaction;
    };

    if is_empty(store, release) {
        // A rollback that had nothing to change stays, so that the next one goes further back.
        if release.restores.is_none() || !is_complete {
            let id = ObjectId::Release(Box::new(release.id.clone()));
            return transaction.remove(id, release.meta.version);
        }
        transaction.changes = prune(store, release, now);
    }
    if is_complete && services_of(store, &scope).is_empty() {
        transaction.changes = forget(store, &scope);
        return transaction;
    }
    let state = if is_complete {
        ReleaseState::Closed
    } else {
        ReleaseState::Abandoned
    };
    transaction.changes.push(put_release(Release {
        state,
        ..release.clone()
    }));
    transaction
}

struct Recorder<'r> {
    store: &'r Store,
    author: &'r str,
    now: Timestamp,
    /// The release that the transaction is part of, in each history that it has changed so far.
    numbers: BTreeMap<ReleaseScope, u64>,
    changes: Vec<Change>,
}

impl Recorder<'_> {
    fn note_put(&mut self, service: &mut Service) {
        let scope = ReleaseScope::of(service);
        let mut old = self.store.service(&service.id);
        if let Some(moved) = old.take_if(|old| ReleaseScope::of(old) != scope) {
            self.note_removal(moved);
        }

        if let Some(old) = old.filter(|old| !is_release(self.store, &old.spec, &service.spec)) {
            // The request clears the status of the update, which is the proof of its outcome.
            let outcome = outcome::of_service(self.store, old, self.now);
            let is_final = matches!(
                outcome,
                ReleaseOutcome::Completed | ReleaseOutcome::RolledBack
            );
            service.release_outcome = is_final.then_some(outcome);
            return;
        }

        let number = self.add_revision(&scope, old, Some(service));
        service.release_outcome = None;
        if let Some(trial) = &mut service.trial {
            trial.release = number;
        }
        if let Some(old) = old {
            service.rollback_image = self.rollback_image(&scope, old, number);
        }
    }

    fn note_removal(&mut self, service: &Service) {
        let scope = ReleaseScope::of(service);
        let is_last = services_of(self.store, &scope).len() == 1;
        // A deployment may remove the last service before it creates the next.
        let joined = self.joined_release(&scope, &service.spec.annotations.name);
        if is_last && !joined.is_some_and(|release| release.state == ReleaseState::Open) {
            self.changes.extend(forget(self.store, &scope));
        } else {
            self.add_revision(&scope, Some(service), None);
        }
    }

    /// The release that takes this author's change of a service.
    fn joined_release(&self, scope: &ReleaseScope, service: &str) -> Option<&Release> {
        let latest = self.store.releases_of(scope).next_back()?;
        let is_joined = latest.author == self.author
            && takes_changes(self.store, latest, self.now)
            && !self.store.has_revision(&latest.id, service);
        is_joined.then_some(latest)
    }

    /// The number of the release for a change of a service. The first change of a release prunes.
    fn release_for(&mut self, scope: &ReleaseScope, service: &str) -> u64 {
        if let Some(number) = self.numbers.get(scope) {
            return *number;
        }
        let store = self.store;
        let release = self
            .joined_release(scope, service)
            .cloned()
            .unwrap_or_else(|| {
                let new = next_release(store, scope, self.author, self.now, &mut self.changes);
                self.changes.push(put_release(new.clone()));
                new
            });

        if store.revisions_in(&release.id).next().is_none() {
            self.changes.extend(prune(store, &release, self.now));
        }
        self.numbers.insert(scope.clone(), release.id.number);
        release.id.number
    }

    /// Returns the number of the revision's release.
    fn add_revision(
        &mut self,
        scope: &ReleaseScope,
        old: Option<&Service>,
        new: Option<&Service>,
    ) -> u64 {
        let store = self.store;
        let annotations = old.or(new).map(|service| &service.spec.annotations);
        let name = annotations.map_or_default(|annotations| annotations.name.clone());
        let number = self.release_for(scope, &name);

        let short = match scope {
            ReleaseScope::Stack(stack) => name.strip_prefix(&format!("{stack}_")),
            ReleaseScope::Service(_) => None,
        };
        let short = short.unwrap_or(&name);
        let summary = match (old, new) {
            (Some(old), Some(new)) => {
                format!(
                    "{short}: {}",
                    differences::summary(&old.spec, &new.spec).join(", ")
                )
            }
            (None, _) => format!("+{short}"),
            (_, None) => format!("-{short}"),
        };
        let details = new.map_or_default(|new| differences::between(old, new, [store, store]));
        let attachments = old.iter().flat_map(|old| &old.spec.task.networks);
        let networks = attachments.filter_map(|attachment| store.network(&attachment.network));

        let revision = Revision {
            release: scope.release(number),
            meta: Meta::default(),
            before: old.map(|old| old.spec.clone()),
            before_outcome: old.map_or_default(|old| outcome::of_service(store, old, self.now)),
            networks: networks.cloned().collect(),
            summary: shortened(summary),
            details: details
                .into_iter()
                .take(MAX_DETAILS)
                .map(shortened)
                .collect(),
            service: name,
        };
        self.changes.push(Change::Put {
            object: Object::Revision(Box::new(revision)),
            expect: None,
        });
        number
    }

    /// The local image that a service needs if the release with this number is rolled back.
    fn rollback_image(&self, scope: &ReleaseScope, old: &Service, number: u64) -> String {
        if old.spec.task.local_image.is_none() && old.rollback_image.is_empty() {
            return String::new();
        }
        let history = History::of(self.store, scope, self.now);
        let Some(target) = history.last_working(number) else {
            // Before a history has a baseline, the present state becomes that.
            let image = old.spec.task.local_image.as_ref();
            return image.map_or_default(|image| image.digest.clone());
        };

        let mut services = history.after(target.id.number);
        let own = services.find(|(name, _)| *name == old.spec.annotations.name);
        let image = own.and_then(|(_, released)| released.spec?.task.local_image.as_ref());
        image.map_or_default(|image| image.digest.clone())
    }
}

/// A history's next release, which takes the place of an empty one. Before the first, the services
/// that exist become a baseline in `changes`.
fn next_release(
    store: &Store,
    scope: &ReleaseScope,
    author: &str,
    now: Timestamp,
    changes: &mut Vec<Change>,
) -> Release {
    let new = |number: u64, meta: Meta| Release {
        id: scope.release(number),
        meta,
        author: author.into(),
        at: now,
        state: ReleaseState::Implicit,
        restores: None,
    };
    match store.releases_of(scope).next_back() {
        Some(latest) if is_empty(store, latest) => return new(latest.id.number, latest.meta),
        Some(latest) => return new(latest.id.number.saturating_add(1), Meta::default()),
        None => {}
    }

    let services = services_of(store, scope).into_iter();
    let Some(at) = services.map(|service| service.meta.updated_at).max() else {
        return new(1, Meta::default());
    };
    changes.push(put_release(Release {
        author: String::new(),
        at,
        state: ReleaseState::Baseline,
        ..new(1, Meta::default())
    }));
    new(2, Meta::default())
}

/// Stores a release unless another writer has since. A new one has version 0.
fn put_release(release: Release) -> Change {
    Change::Put {
        expect: Some(release.meta.version),
        object: Object::Release(release),
    }
}

/// Removes the releases that `new` pushes out, and the revisions that no other release needs.
fn prune(store: &Store, new: &Release, now: Timestamp) -> Vec<Change> {
    let scope = &new.id.scope;
    let earlier = store
        .releases_of(scope)
        .filter(|release| release.id != new.id);
    let earlier: Vec<u64> = earlier.map(|release| release.id.number).collect();
    if earlier.len() < KEPT {
        return Vec::new();
    }

    let history = History::of(store, scope, now);
    let position = new
        .restores
        .map_or(new.id.number, |number| history.origin(number));
    let target = history
        .last_working(position)
        .map(|release| release.id.number);
    let mut kept: BTreeSet<u64> = earlier.iter().rev().take(KEPT - 1).copied().collect();
    kept.extend(target.into_iter().chain(new.restores));

    let dropped = earlier.iter().filter(|number| !kept.contains(number));
    let dropped = dropped.map(|number| ObjectId::Release(Box::new(scope.release(*number))));
    let mut removed: Vec<ObjectId> = dropped.collect();
    // A kept release needs the next revision of each service, which has the state that it left.
    let mut needed = BTreeSet::new();
    for revision in store.revisions_of(scope) {
        let number = revision.release.number;
        let before = kept.range(..number).next_back();
        let is_next = before.is_some_and(|before| needed.insert((before, &revision.service)));
        if !is_next && !kept.contains(&number) {
            removed.push(revision_id(revision));
        }
    }
    removed.into_iter().map(removal).collect()
}

/// Removes a whole history.
fn forget(store: &Store, scope: &ReleaseScope) -> Vec<Change> {
    let releases = store.releases_of(scope);
    let releases = releases.map(|release| ObjectId::Release(Box::new(release.id.clone())));
    let revisions = store.revisions_of(scope).map(revision_id);
    releases.chain(revisions).map(removal).collect()
}

fn revision_id(revision: &Revision) -> ObjectId {
    ObjectId::Revision(Box::new((
        revision.release.clone(),
        revision.service.clone(),
    )))
}

const fn removal(id: ObjectId) -> Change {
    Change::Remove { id, expect: None }
}

fn shortened(mut line: String) -> String {
    if line.len() > LINE_BYTES {
        line.truncate(line.floor_char_boundary(LINE_BYTES));
        line.push_str("...");
    }
    line
}
