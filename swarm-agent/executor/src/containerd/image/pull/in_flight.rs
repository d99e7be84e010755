//! Pulls that are in progress, and registries that are down. Equal requests share one pull and its
//! outcome: the tasks of one service often start together.

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

use futures::FutureExt;
use futures::future::{BoxFuture, Shared, WeakShared};
use parking_lot::{Mutex, MutexGuard};
use swarm_agent_images::registry::Repository;

use super::Purpose;
use crate::spec::{PullRequest, RegistryCredentials};
use crate::{Error, ImageReference, PullFailure, PullOutcome};

/// How long after its last failure a registry counts as down, unless it responds earlier.
const OUTAGE: Duration = Duration::from_mins(5);

type Pull = BoxFuture<'static, Result<PullOutcome, Error>>;
/// Requests differ by their credentials too: a registry may refuse one and accept another.
type Key = (PullRequest, Purpose);

#[derive(Debug, Default)]
pub(crate) struct Pulls {
    running: Mutex<Vec<(Key, WeakShared<Pull>)>>,
    /// The clients of the running pulls, by the requested image.
    clients: Mutex<Vec<(String, Weak<Repository>)>>,
    /// By registry: its last failure, and when that was.
    outages: Mutex<BTreeMap<String, (Instant, PullFailure)>>,
    /// By repository: those of the last task that had any. They are only in memory.
    credentials: Mutex<BTreeMap<String, RegistryCredentials>>,
}

impl Pulls {
    /// Has [`Self::last_failure`] ask this client while it exists.
    pub(super) fn observe(&self, image: &str, client: &Arc<Repository>) {
        let mut all = self.clients.lock();
        all.retain(|(_, client)| client.strong_count() > 0);
        all.push((image.to_owned(), Arc::downgrade(client)));
    }

    pub(crate) fn last_failure(&self, image: &str) -> Option<PullFailure> {
        let all = self.clients.lock();
        let mut own = all.iter().filter(|(other, _)| other == image);
        own.find_map(|(_, client)| client.upgrade()?.last_failure())
    }

    /// Keeps a task's credentials, with which the garbage collector asks for the task's image.
    pub(super) fn remember(&self, image: &ImageReference, credentials: &RegistryCredentials) {
        let mut all = self.credentials.lock();
        all.insert(image.familiar_name(), credentials.clone());
    }

    pub(crate) fn credentials(&self, image: &ImageReference) -> Option<RegistryCredentials> {
        let all = self.credentials.lock();
        all.get(&image.familiar_name()).cloned()
    }

    /// Notes how a request to a registry has ended. Any proper response ends an outage.
    pub(super) fn record(&self, registry: &str, failure: Option<&PullFailure>) {
        match failure {
            Some(down @ (PullFailure::Unreachable { .. } | PullFailure::Unavailable { .. })) => {
                let outage = (Instant::now(), down.clone());
                self.outages().insert(registry.to_owned(), outage)
            }
            Some(_) | None => self.outages().remove(registry),
        };
    }

    /// The last failure of a registry that is down.
    pub(super) fn outage(&self, registry: &str) -> Option<PullFailure> {
        let outages = self.outages();
        outages.get(registry).map(|(_, failure)| failure.clone())
    }

    fn outages(&self) -> MutexGuard<'_, BTreeMap<String, (Instant, PullFailure)>> {
        let mut outages = self.outages.lock();
        outages.retain(|_, (since, _)| since.elapsed() < OUTAGE);
        outages
    }

    /// The pull that is in progress for an equal request, else a new one. A pull is dropped with
    /// the last caller that waits for it.
    pub(super) fn join(&self, key: Key, start: impl FnOnce() -> Pull) -> Shared<Pull> {
        let mut running = self.running.lock();
        running.retain(|(_, pull)| pull.upgrade().is_some());
        let same = running.iter().find(|(other, _)| *other == key);
        if let Some(pull) = same.and_then(|(_, pull)| pull.upgrade()) {
            return pull;
        }
        let pull = start().shared();
        running.extend(pull.downgrade().map(|pull| (key, pull)));
        pull
    }
}
