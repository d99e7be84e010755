//! This node's certificate. A new one is written to disk together with its key and root, and all
//! connections use it from then on. It is renewed before it expires, when the managers ask for it,
//! and when its private key was on disk unsealed before the swarm was locked.
//! [`swarm_model::ca::Renewal`] decides when to renew. A manager whose certificate is not valid by
//! its host's clock signs the next one itself.

use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use swarm_model::{
    backoff::Backoff,
    ca::Renewal,
    error::ControlError,
    id::Random,
    types::{CertificateIssuer, NodeTls, Role},
};
use swarm_proto::{
    client::{CaClient, Trust},
    now,
    tls::{self, Credentials, CredentialsError, CsrError, Identity, Peer, TlsError, new_csr},
};
use tokio::{
    sync::{Mutex, watch},
    time::{Instant, sleep},
};
use tracing::{debug, error, info, warn};

use crate::{
    cluster::node_key::{IdentityError, NodeKey},
    config::Options,
    state::KnownManager,
};

/// Longest sleep before the clock is read again: it may have been set, or the host suspended,
/// meanwhile.
const POLL_INTERVAL: Duration = Duration::from_secs(10);
/// Pauses between attempts to replace a certificate that is not valid. The manager may be starting.
const REPLACE_RETRY: Backoff = Backoff::new(Duration::from_millis(200), POLL_INTERVAL);
/// Pause after a replacement that is not valid yet either, because the leader's clock is ahead.
const SKEWED_PAUSE: Duration = Duration::from_mins(10);
/// Pause before this host's manager is asked again to reload the files.
const RELOAD_INTERVAL: Duration = Duration::from_secs(2);
/// How a text about an expired certificate begins (Docker's).
const EXPIRED: &str = "Swarm certificates have expired";

/// Why the certificate is not in use, or not renewed.
#[derive(Debug, thiserror::Error)]
pub(crate) enum CertificateError {
    /// The files cannot be written.
    #[error(transparent)]
    Files(#[from] CredentialsError),
    /// The files cannot be read.
    #[error(transparent)]
    Read(#[from] IdentityError),
    /// The certificate expired, for example while the host was off.
    #[error(
        "{EXPIRED}. To replace them, leave the swarm and join again. (This node's certificate was valid until {until}; the clock of this host says {now}.)"
    )]
    Expired {
        /// When it expired.
        until: String,
        /// The time on this host.
        now: String,
    },
    /// The certificate cannot be used.
    #[error(transparent)]
    Tls(#[from] TlsError),
    /// No key could be made for a new certificate.
    #[error(transparent)]
    Key(#[from] CsrError),
    /// No manager responded, or one refused.
    #[error(transparent)]
    Refused(#[from] ControlError),
}

/// This node's certificate.
#[derive(Debug)]
pub(crate) struct Certificates {
    options: Options,
    /// Reads and writes its files.
    key: Arc<NodeKey>,
    identity: Arc<Identity>,
    /// Held during a change, so that a key is never stored with another key's certificate.
    changing: Mutex<()>,
    /// What the node reports to the managers about its certificate.
    facts: watch::Sender<NodeTls>,
    /// Whether this host's manager may still use older files. It reads them only when it starts and
    /// when it is asked to.
    manager_behind: AtomicBool,
}

impl Certificates {
    /// Manages an identity that was read from disk. Fails if it is a worker's and has expired.
    pub(crate) fn of(
        options: &Options,
        key: &Arc<NodeKey>,
        identity: Arc<Identity>,
    ) -> Result<Arc<Self>, CertificateError> {
        check(&identity.this_node())?;
        let (facts, _) = watch::channel(identity.facts());
        Ok(Arc::new(Self {
            options: options.clone(),
            key: Arc::clone(key),
            identity,
            changing: Mutex::new(()),
            facts,
            // An earlier agent may have ended after it had written the files and before the manager
            // reloaded them.
            manager_behind: AtomicBool::new(true),
        }))
    }

    /// The identity that all connections share.
    pub(crate) fn identity(&self) -> &Arc<Identity> {
        &self.identity
    }

    /// What the node reports to the managers about its certificate, now and after each change.
    pub(crate) fn facts(&self) -> watch::Receiver<NodeTls> {
        self.facts.subscribe()
    }

    /// Whether it has expired.
    pub(crate) fn expired(&self) -> bool {
        self.identity.this_node().validity().expired(now())
    }

    fn is_valid(&self) -> bool {
        self.identity.this_node().validity().contains(now())
    }

    /// Gets a certificate for a new key from this host's manager and uses it.
    async fn renew_locally(&self) -> Result<(), CertificateError> {
        let _alone = self.changing.lock().await;
        let (csr, manager) = (new_csr()?, self.options.local_manager());
        let issued = manager.renew_own_certificate(&csr.csr_pem).await?;
        let role = issued.role;
        self.keep(&issued.into_credentials(csr.key_pem), role)
            .await?;
        info!("certificate renewed by this host's manager");
        Ok(())
    }

    /// Gets a certificate for a new key from a manager (`host:port`) and uses it. Returns the role
    /// that it names.
    pub(crate) async fn renew(&self, manager: &str) -> Result<Role, CertificateError> {
        let _alone = self.changing.lock().await;
        let csr = new_csr()?;
        let issued = CaClient::renew_at(manager, &self.identity, &csr).await?;
        let role = issued.role;
        self.keep(&issued.into_credentials(csr.key_pem), role)
            .await?;
        Ok(role)
    }

    /// Trusts these root certificates (PEM) from now on, instead of the earlier ones.
    async fn trust(&self, ca_pem: &str) -> Result<(), CertificateError> {
        let _alone = self.changing.lock().await;
        if self.identity.ca_pem() == ca_pem {
            return Ok(());
        }
        let next = Credentials {
            ca_pem: ca_pem.to_owned(),
            ..self.key.credentials()?
        };
        self.keep(&next, self.identity.this_node().role).await
    }

    /// Writes a certificate to disk, uses it, has this host's manager use it, and reports it to the
    /// cluster, in this order.
    async fn keep(&self, credentials: &Credentials, role: Role) -> Result<(), CertificateError> {
        Identity::new(credentials)?; // fails before anything is written
        self.key.save(credentials, role)?;
        self.identity.replace(credentials)?;
        self.manager_behind.store(true, Ordering::Release);
        if let Err(error) = self.reload_manager().await {
            warn!(%error, "cannot make this host's manager reload its certificate; retrying");
        }
        self.facts.send_replace(self.identity.facts());
        Ok(())
    }

    /// Has this host's manager read the files again, unless it has done so since they changed. A
    /// manager that does not run reads them when it starts, and the manager of a node that has
    /// become a worker is about to end.
    async fn reload_manager(&self) -> Result<(), ControlError> {
        if !self.manager_behind.load(Ordering::Acquire) {
            return Ok(());
        }
        let reloaded = if self.options.manager_socket().exists() {
            self.options.local_manager().reload_certificates().await
        } else {
            Ok(())
        };
        let behind = reloaded.is_err() && self.identity.this_node().role == Role::Manager;
        self.manager_behind.store(behind, Ordering::Release);
        reloaded
    }

    /// Repeats a reload that has failed. Returns the time until the next check.
    async fn catch_up(&self) -> Duration {
        let _alone = self.changing.lock().await;
        if let Err(error) = self.reload_manager().await {
            debug!(%error, "this host's manager does not use the new certificate yet");
        }
        if self.manager_behind.load(Ordering::Acquire) {
            RELOAD_INTERVAL
        } else {
            POLL_INTERVAL
        }
    }
}

/// Fails if a worker's certificate has expired. A manager renews its own.
pub(crate) fn check(peer: &Peer) -> Result<(), CertificateError> {
    let now = now();
    if peer.role == Role::Manager || !peer.validity().expired(now) {
        return Ok(());
    }
    Err(CertificateError::Expired {
        until: tls::utc(peer.not_after_secs),
        now: tls::utc(i64::try_from(now.0 / 1_000_000_000).unwrap_or(i64::MAX)),
    })
}

/// Renews a certificate whenever that is due.
#[derive(Debug)]
pub(crate) struct Renewer {
    /// The certificate.
    pub(crate) certificates: Arc<Certificates>,
    /// Managers to ask, in this order.
    pub(crate) managers: watch::Receiver<Vec<KnownManager>>,
    /// The roots and the issuer that the managers want.
    pub(crate) desired: watch::Receiver<Option<Trust>>,
}

impl Renewer {
    /// Runs until `stop` becomes true.
    pub(crate) async fn run(self, mut stop: watch::Receiver<bool>) {
        tokio::select! {
            () = self.keep_valid() => {}
            ended = stop.wait_for(|stop| *stop) => drop(ended),
        }
    }

    async fn keep_valid(mut self) {
        let mut facts = self.certificates.facts();
        let mut sealed = self.certificates.key.updates();
        let mut renewal = self.fresh();
        let (mut last_reading, mut replace_from) = (now(), Instant::now());
        loop {
            if replace_from <= Instant::now() && !self.replace_invalid().await {
                replace_from = Instant::now() + SKEWED_PAUSE;
            }
            if std::mem::replace(&mut last_reading, now()) > last_reading {
                renewal = self.fresh(); // the clock was set back, and the plan went by the old one
            }
            let idle = self.certificates.catch_up().await;
            let issuer = self.trust_roots().await;
            if facts.has_changed().unwrap_or(false) {
                facts.mark_unchanged();
                renewal = self.fresh(); // the certificate was replaced, so its times are others
            }
            sealed.mark_unchanged();
            if issuer.is_some_and(|issuer| self.is_of_another(&issuer)) || self.key_was_exposed() {
                renewal.request_early(now(), &mut SystemRandom);
            }
            if renewal.due() <= now() {
                if let Err(error) = self.renew().await {
                    renewal.fail(now(), &mut SystemRandom);
                    self.report(&error, &renewal);
                }
                continue;
            }
            let pause = renewal.due().since(now()).min(idle);
            tokio::select! {
                () = sleep(pause) => {}
                changed = self.desired.changed() => if changed.is_err() { return },
                changed = sealed.changed() => if changed.is_err() { return },
                changed = facts.changed() => match changed {
                    Ok(()) => facts.mark_changed(),
                    Err(_ended) => return,
                },
            }
        }
    }

    /// Replaces a certificate that is not valid by this host's clock. Returns whether the node has
    /// a valid one afterwards.
    async fn replace_invalid(&self) -> bool {
        let (own, mut pauses) = (&self.certificates, REPLACE_RETRY);
        while !own.is_valid() {
            let is_manager = own.identity.this_node().role == Role::Manager;
            let renewed = if is_manager {
                own.renew_locally().await
            } else {
                self.renew().await
            };
            match renewed {
                Ok(()) => return own.is_valid(),
                Err(error) if own.expired() && !is_manager => {
                    error!(%error, "{EXPIRED}. To replace them, leave the swarm and join again.");
                }
                Err(error) => {
                    warn!(%error, "cannot replace a certificate that is not valid by this host's clock; retrying");
                }
            }
            sleep(pauses.pause()).await;
        }
        true
    }

    fn fresh(&self) -> Renewal {
        let peer = self.certificates.identity.this_node();
        Renewal::new(peer.validity(), now(), &mut SystemRandom)
    }

    /// Trusts the roots that the managers name. Returns who must have issued our certificate, if
    /// they said so.
    async fn trust_roots(&self) -> Option<CertificateIssuer> {
        let wanted = self.desired.borrow().clone()?;
        if let Err(error) = self.certificates.trust(&wanted.ca_pem).await {
            error!(finding = "retry", %error, "cannot replace the trusted root");
            return None;
        }
        Some(wanted.issuer)
    }

    /// Whether the private key was on disk unsealed before it was sealed. Whoever read it then
    /// still has it, so it must be replaced.
    fn key_was_exposed(&self) -> bool {
        self.certificates.key.was_exposed().unwrap_or_else(|error| {
            error!(%error, "cannot check whether the node's private key was stored unencrypted");
            false
        })
    }

    fn is_of_another(&self, issuer: &CertificateIssuer) -> bool {
        !swarm_model::ca::is_issued_by(&self.certificates.identity.facts(), issuer)
    }

    /// Asks the managers in turn until one issues a certificate.
    async fn renew(&self) -> Result<(), CertificateError> {
        let managers = self.managers.borrow().clone();
        let none = ControlError::new(swarm_model::error::Code::Unavailable, "no manager is known");
        let mut failure = CertificateError::from(none);
        for manager in managers {
            match self.certificates.renew(&manager.addr.to_string()).await {
                Ok(_role) => {
                    let until = self.certificates.identity.this_node().not_after_secs;
                    info!(until = tls::utc(until), "certificate renewed");
                    return Ok(());
                }
                Err(error) => failure = error,
            }
        }
        Err(failure)
    }

    fn report(&self, error: &CertificateError, renewal: &Renewal) {
        let again = renewal.due().since(now());
        let until = tls::utc(self.certificates.identity.this_node().not_after_secs);
        warn!(%error, %until, ?again, "cannot renew the certificate; retrying");
    }
}

struct SystemRandom;

impl Random for SystemRandom {
    fn fill(&mut self, bytes: &mut [u8]) {
        // This only spreads the renewals of many nodes over time; no secret depends on it.
        if let Err(error) = getrandom::fill(bytes) {
            warn!(%error, "cannot get random numbers; the renewal has no jitter");
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::{self, Authority, FakeCa, FakeManager};

    /// Runs the renewal with these managers until the returned value is dropped.
    fn renew(certificates: &Arc<Certificates>, managers: Vec<KnownManager>) -> impl Sized {
        let (wanted, desired) = watch::channel(None);
        let (known, managers) = watch::channel(managers);
        let (stop, stopped) = watch::channel(false);
        let renewing = Renewer {
            certificates: Arc::clone(certificates),
            managers,
            desired,
        };
        tokio::spawn(renewing.run(stopped));
        (wanted, known, stop)
    }

    fn certificates(options: &Options) -> Arc<Certificates> {
        drop(swarm_http::crypto_provider().install_default());
        std::fs::create_dir_all(options.certificates_dir()).unwrap();
        let key = NodeKey::new(options.certificates_dir());
        let credentials = testing::credentials(Role::Manager, testing::FUTURE);
        key.save(&credentials, Role::Manager).unwrap();
        let (identity, _) = key.identity().unwrap();
        Certificates::of(options, &key, identity).unwrap()
    }

    #[tokio::test]
    async fn a_manager_that_may_use_older_files_is_made_to_reload_them() {
        let dir = tempfile::tempdir().unwrap();
        let options = testing::options(dir.path(), &[]);
        let manager = FakeManager {
            refused_reloads: 2,
            ..FakeManager::default()
        };
        let manager = manager.serve(&options);
        let certificates = certificates(&options);
        let _renewing = renew(&certificates, Vec::new());
        // An earlier agent may have written the files without telling the manager.
        testing::until(&manager.reloads, "the third call", |count| *count == 3).await;
        let until_reloaded = async {
            while certificates.catch_up().await != POLL_INTERVAL {
                tokio::task::yield_now().await;
            }
        };
        let reloaded = tokio::time::timeout(RELOAD_INTERVAL * 5, until_reloaded).await;
        assert!(reloaded.is_ok(), "the manager stays behind");
        assert_eq!(*manager.reloads.borrow(), 3, "once is enough");
        // It is notified of every later change as well.
        let other = testing::credentials(Role::Manager, testing::FUTURE);
        certificates.keep(&other, Role::Manager).await.unwrap();
        assert_eq!(*manager.reloads.borrow(), 4);
    }

    /// Locking the swarm seals a key that was on disk unsealed until then.
    #[tokio::test]
    async fn a_key_that_was_on_disk_unsealed_is_replaced_after_it_is_sealed() {
        drop(swarm_http::crypto_provider().install_default());
        let dir = tempfile::tempdir().unwrap();
        let options = testing::options(dir.path(), &[]);
        std::fs::create_dir_all(options.certificates_dir()).unwrap();
        let authority = Authority::new();
        let first = authority.credentials(Role::Manager, testing::FUTURE);
        let (ca, addr) = FakeCa::serve(authority, &first).await;
        let key = NodeKey::new(options.certificates_dir());
        key.save(&first, Role::Manager).unwrap();
        let manager = FakeManager::default();
        manager.keys.send_replace(testing::keys());
        let _manager = manager.serve(&options);
        let (identity, _) = key.identity().unwrap();
        let certificates = Certificates::of(&options, &key, identity).unwrap();
        let mut facts = certificates.facts();
        let known = KnownManager {
            node_id: swarm_model::id::NodeId::default(),
            addr,
        };
        let _renewing = renew(&certificates, vec![known]);
        assert!(
            !key.was_exposed().unwrap(),
            "the swarm is not locked, so an unsealed key is fine"
        );
        assert_eq!(*ca.renewed.borrow(), 0);
        tokio::spawn(Arc::clone(&key).follow(options.local_manager()));
        testing::until(&ca.renewed, "the renewal", |count| *count == 1).await;
        let kept = tokio::time::timeout(Duration::from_secs(20), facts.changed()).await;
        kept.unwrap().unwrap();
        let now = key.credentials().unwrap();
        assert_ne!(now.key_pem, first.key_pem);
        assert!(!key.was_exposed().unwrap(), "the new one was never exposed");
        assert_eq!(*ca.renewed.borrow(), 1);
    }

    #[test]
    fn an_expired_certificate_is_refused_in_dockers_words() {
        for (year, holds) in [(testing::PAST, false), (testing::FUTURE, true)] {
            let credentials = testing::credentials(Role::Worker, year);
            let identity = Identity::new(&credentials).unwrap();
            let checked = check(&identity.this_node());
            assert_eq!(checked.is_ok(), holds, "{checked:?}");
            if let Err(error) = checked {
                let said = error.to_string();
                assert!(said.starts_with("Swarm certificates have expired. To replace them, leave the swarm and join again."), "{said}");
            }
        }
    }
}
