//! A repository on all servers that may have it. Each request goes to the mirrors and then to the
//! registry until one succeeds, and after a pause again to those whose failure may be transient.

use std::sync::atomic::{AtomicUsize, Ordering};

use swarm_executor_base::PullFailure;
use swarm_model::image_reference::ImageReference;
use tokio::sync::{OnceCell, watch};

use super::manifest::{Descriptor, Manifest};
use super::retry::{Attempts, Fault, Retry};
use super::session::Session;
use super::settings::{Endpoint, Registries};
use crate::RegistryCredentials;

/// Attempts for a manifest, with 15 s of pauses.
pub(super) const ATTEMPTS: u32 = 5;
/// Attempts in a row that bring no byte of a layer, with 47 s of pauses: a registry may restart.
const DOWNLOAD_ATTEMPTS: u32 = 7;

#[derive(Debug)]
pub struct Repository {
    settings: Registries,
    /// `None` for a login.
    path: Option<String>,
    is_push: bool,
    credentials: Option<RegistryCredentials>,
    servers: Vec<(Endpoint, OnceCell<Session>)>,
    /// The server of the last success. Those before it have failed and are not waited for again.
    current: AtomicUsize,
    last_failure: watch::Sender<Option<PullFailure>>,
}

impl Repository {
    /// Connects to nothing yet.
    pub fn new(
        settings: &Registries,
        image: &ImageReference,
        credentials: Option<&RegistryCredentials>,
    ) -> Result<Self, PullFailure> {
        Ok(Self {
            path: Some(image.path().to_owned()),
            ..Self::on(settings, settings.endpoints(image.domain())?, credentials)
        })
    }

    /// On the registry itself, with the right to write.
    pub fn to_push(
        settings: &Registries,
        image: &ImageReference,
        credentials: Option<&RegistryCredentials>,
    ) -> Result<Self, PullFailure> {
        let registry = Endpoint::registry(image.domain())?;
        Ok(Self {
            path: Some(image.path().to_owned()),
            is_push: true,
            ..Self::on(settings, vec![registry], credentials)
        })
    }

    /// The servers without a repository.
    pub(super) fn on(
        settings: &Registries,
        endpoints: Vec<Endpoint>,
        credentials: Option<&RegistryCredentials>,
    ) -> Self {
        let servers = endpoints.into_iter();
        Self {
            settings: settings.clone(),
            path: None,
            is_push: false,
            credentials: credentials.cloned(),
            servers: servers.map(|server| (server, OnceCell::new())).collect(),
            current: AtomicUsize::new(0),
            last_failure: watch::Sender::new(None),
        }
    }

    /// The failure after which a request is being repeated, unless there was progress since.
    pub fn last_failure(&self) -> Option<PullFailure> {
        self.last_failure.borrow().clone()
    }

    /// Notes that a request has succeeded, or that more of a layer has arrived.
    pub fn note_progress(&self) {
        self.last_failure.send_replace(None);
    }

    pub(super) async fn log_in(&self) -> Result<(), PullFailure> {
        self.retry(ATTEMPTS, Session::log_in).await
    }

    /// The digest that a tag has now, if the server reports it without sending the manifest.
    pub async fn digest(&self, tag: &str) -> Result<Option<String>, PullFailure> {
        self.retry(ATTEMPTS, |session| session.digest(tag)).await
    }

    /// The manifest or index with a tag or a digest.
    pub async fn manifest(&self, version: &str) -> Result<Manifest, PullFailure> {
        self.retry(ATTEMPTS, |session| session.manifest(version))
            .await
    }

    /// An image's configuration.
    pub async fn config(&self, blob: &Descriptor) -> Result<Vec<u8>, PullFailure> {
        self.retry(ATTEMPTS, |session| session.config(blob)).await
    }

    /// Repeats `attempt`, which continues the download of a layer, until the layer is complete.
    pub async fn download<'a, F: Future<Output = Result<(), Fault>>>(
        &'a self,
        attempt: impl Fn(&'a Session) -> F,
    ) -> Result<(), PullFailure> {
        self.retry(DOWNLOAD_ATTEMPTS, attempt).await
    }

    pub(super) async fn retry<'a, T, F: Future<Output = Result<T, Fault>>>(
        &'a self,
        attempts: u32,
        attempt: impl Fn(&'a Session) -> F,
    ) -> Result<T, PullFailure> {
        let mut backoff = Attempts::new(self.settings.timeouts.backoff, attempts);
        let current = self.current.load(Ordering::Relaxed);
        let mut servers: Vec<usize> = (current..self.servers.len()).collect();
        loop {
            let Fault { failure, retry } = match self.round(&mut servers, &attempt).await {
                Ok(value) => return Ok(value),
                Err(fault) => fault,
            };
            let jitter = getrandom::u32().unwrap_or_default().to_le_bytes()[0];
            let Some(pause) = backoff.pause(retry, jitter) else {
                return Err(failure);
            };
            tracing::info!(repository = self.path, %failure, ?pause, "retrying a request");
            self.last_failure.send_replace(Some(failure));
            tokio::time::sleep(pause).await;
        }
    }

    /// Tries each of `servers` once, and removes those that are not worth another attempt.
    async fn round<'a, T, F: Future<Output = Result<T, Fault>>>(
        &'a self,
        servers: &mut Vec<usize>,
        attempt: &impl Fn(&'a Session) -> F,
    ) -> Result<T, Fault> {
        let mut last = Fault::from(PullFailure::NotFound);
        for index in servers.clone() {
            let result = match self.session(index).await {
                Ok(session) => attempt(session).await.map_err(once_reached),
                Err(fault) => Err(fault),
            };
            let Fault { failure, retry } = match result {
                Ok(value) => {
                    self.note_progress();
                    self.current.store(index, Ordering::Relaxed);
                    return Ok(value);
                }
                Err(fault) => fault,
            };
            if retry == Retry::Resume || matches!(failure, PullFailure::Store(_)) {
                return Err(Fault { failure, retry });
            }
            let (endpoint, _) = &self.servers[index];
            if endpoint.is_mirror {
                let mirror = &endpoint.name;
                tracing::info!(%mirror, repository = self.path, %failure, "a mirror failed");
            }
            if retry.is_possible() {
                last.retry = last.retry.max(retry);
            } else {
                servers.retain(|other| *other != index);
            }
            last.failure = failure;
        }
        Err(last)
    }

    async fn session(&self, index: usize) -> Result<&Session, Fault> {
        let (endpoint, session) = &self.servers[index];
        let (path, user) = (self.path.as_deref(), self.credentials.as_ref());
        let open = || Session::open(&self.settings, endpoint, path, user, self.is_push);
        session.get_or_try_init(open).await
    }
}

/// A server that cannot be reached at all is given up at once, but one that has responded before
/// is probably restarting.
fn once_reached(mut fault: Fault) -> Fault {
    if matches!(fault.failure, PullFailure::Unreachable { .. }) {
        fault.retry = fault.retry.max(Retry::Backoff);
    }
    fault
}
