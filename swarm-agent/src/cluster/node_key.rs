//! The files with the node's private key, certificate and trusted roots. On a manager of a locked
//! swarm the private key is sealed. Only the manager's process knows the key that opens it, and
//! only after the operator has unlocked the manager; it then sends that key to the agent.

use std::{fs, io, path::PathBuf, sync::Arc, time::Duration};

use futures::StreamExt as _;
use parking_lot::{Mutex, MutexGuard};
use rustls::pki_types::{CertificateDer, pem::PemObject as _};
use swarm_model::{error::ControlError, types::Role};
use swarm_proto::{
    client::LocalClient,
    tls::{
        self, Credentials, CredentialsError, Identity, NodeKeys, Peer, TlsError, reseal_key,
        was_key_exposed,
    },
};
use tokio::{sync::watch, time::sleep};
use tracing::{debug, error, info, warn};

use crate::state::RECOVERY;

/// Pause before the manager is asked again after it went away.
const RECONNECT_PAUSE: Duration = Duration::from_millis(200);
/// Pause before a file that could not be written is written again.
const RETRY_PAUSE: Duration = Duration::from_secs(5);

/// Why the node has no identity.
#[derive(Debug, thiserror::Error)]
pub(crate) enum IdentityError {
    /// The files cannot be read, or the private key is sealed.
    #[error(transparent)]
    Credentials(#[from] CredentialsError),
    /// A file is missing.
    #[error("no certificate in {0}. {RECOVERY}")]
    Missing(String),
    /// A file is missing, empty or truncated.
    #[error("{} is {problem}. {RECOVERY}", path.display())]
    Damaged {
        /// Which file.
        path: PathBuf,
        /// What is wrong with it.
        problem: &'static str,
    },
    /// The files do not belong together or cannot be used.
    #[error(transparent)]
    Tls(#[from] TlsError),
}

impl IdentityError {
    /// Whether the private key is sealed and the manager has not been unlocked yet.
    pub(crate) fn is_locked(&self) -> bool {
        matches!(self, Self::Credentials(error) if error.is_locked())
    }
}

/// Whether every PEM block of a text is complete, and there is one.
fn ends_a_pem_block(pem: &[u8]) -> bool {
    let text = String::from_utf8_lossy(pem);
    let last = text.lines().rfind(|line| line.starts_with("-----"));
    last.is_some_and(|line| line.starts_with("-----END ") && line.trim_end().ends_with("-----"))
}

/// Reads and writes the files.
#[derive(Debug)]
pub(crate) struct NodeKey {
    dir: PathBuf,
    /// The keys that the private key may be sealed with. Locked while the files are written, so
    /// that only one writer is at work.
    keys: Mutex<NodeKeys>,
    /// The role in the certificate on disk. A worker's key must not be sealed, because a worker has
    /// no manager that could open it; so what a manager says that is about to end is ignored.
    /// Changes only while `keys` is locked.
    role: watch::Sender<Role>,
    /// Counts the messages in which the manager named keys.
    updates: watch::Sender<u64>,
}

impl NodeKey {
    pub(crate) fn new(dir: PathBuf) -> Arc<Self> {
        Arc::new(Self {
            dir,
            keys: Mutex::default(),
            role: watch::Sender::new(Role::Manager),
            updates: watch::Sender::default(),
        })
    }

    fn keys(&self) -> MutexGuard<'_, NodeKeys> {
        self.keys.lock()
    }

    /// The node's identity, and its trusted root as PEM.
    pub(crate) fn identity(&self) -> Result<(Arc<Identity>, String), IdentityError> {
        let credentials = self.credentials()?;
        Ok((Identity::new(&credentials)?, credentials.ca_pem))
    }

    /// Whether the private key was on disk unsealed before it was sealed, and therefore must be
    /// replaced.
    pub(crate) fn was_exposed(&self) -> Result<bool, CredentialsError> {
        let _written = self.keys();
        was_key_exposed(&self.dir)
    }

    /// Changes whenever the manager named keys, after which the private key may be sealed
    /// differently.
    pub(crate) fn updates(&self) -> watch::Receiver<u64> {
        self.updates.subscribe()
    }

    /// The content of the files, with the private key opened.
    pub(crate) fn credentials(&self) -> Result<Credentials, IdentityError> {
        let missing = || IdentityError::Missing(self.dir.display().to_string());
        Credentials::load_with(&self.dir, &self.keys())?.ok_or_else(missing)
    }

    /// The node's identity. Waits until the private key can be opened.
    pub(crate) async fn unlocked(&self) -> Result<(Arc<Identity>, String), IdentityError> {
        let mut updates = self.updates.subscribe();
        loop {
            updates.mark_unchanged();
            match self.identity() {
                Err(error) if error.is_locked() => {
                    info!(
                        "the node's private key is encrypted, waiting for the swarm to be unlocked"
                    );
                }
                identity => return identity,
            }
            if updates.changed().await.is_err() {
                return self.identity(); // cannot happen: `self` holds the sender
            }
        }
    }

    /// Fails with the name of a file that is missing, empty or truncated. The parsers do not say
    /// which file they read, and a sealed key is not parsed before the swarm is unlocked.
    pub(crate) fn check_files(&self) -> Result<(), IdentityError> {
        Credentials::recover(&self.dir)?;
        for name in [tls::CERT_FILE, tls::KEY_FILE, tls::CA_FILE] {
            let path = self.dir.join(name);
            let problem = match fs::read(&path) {
                Ok(pem) if ends_a_pem_block(&pem) => continue,
                Ok(_) => "damaged",
                Err(error) if error.kind() == io::ErrorKind::NotFound => "missing",
                Err(source) => return Err(CredentialsError { path, source }.into()),
            };
            return Err(IdentityError::Damaged { path, problem });
        }
        Ok(())
    }

    /// Node and role in the certificate, which needs no private key.
    pub(crate) fn peer(&self) -> Result<Peer, IdentityError> {
        Credentials::recover(&self.dir)?;
        let path = self.dir.join(tls::CERT_FILE);
        let pem = match fs::read(&path) {
            Ok(pem) => pem,
            Err(error) if error.kind() == io::ErrorKind::NotFound => {
                return Err(IdentityError::Missing(self.dir.display().to_string()));
            }
            Err(source) => return Err(CredentialsError { path, source }.into()),
        };
        let leaf = CertificateDer::from_pem_slice(&pem);
        let leaf = leaf.map_err(|error| TlsError::Certificate(error.to_string()))?;
        Ok(Peer::from_der(&leaf)?)
    }

    /// Writes the files. The private key of a worker is not sealed.
    pub(crate) fn save(
        &self,
        credentials: &Credentials,
        role: Role,
    ) -> Result<(), CredentialsError> {
        let mut keys = self.keys();
        if role == Role::Worker {
            *keys = NodeKeys::default();
        }
        self.set_role(role);
        credentials.save_with(&self.dir, &keys)
    }

    /// Forgets the keys after the node left the swarm.
    pub(crate) fn forget(&self) {
        let mut keys = self.keys();
        *keys = NodeKeys::default();
        self.set_role(Role::Manager);
    }

    fn set_role(&self, role: Role) {
        self.role.send_if_modified(|known| {
            let changed = *known != role;
            *known = role;
            changed
        });
    }

    /// Seals the private key with the key that this host's manager names, while the node is a
    /// manager.
    pub(crate) async fn follow(self: Arc<Self>, manager: LocalClient) {
        let mut role = self.role.subscribe();
        while role.wait_for(|role| *role == Role::Manager).await.is_ok() {
            tokio::select! {
                // After another promotion the manager is asked for its keys again.
                _ = role.changed() => {}
                ended = self.listen(&manager) => if let Err(error) = ended {
                    debug!(%error, "cannot watch the manager's encryption keys");
                },
            }
            sleep(RECONNECT_PAUSE).await;
        }
    }

    async fn listen(&self, manager: &LocalClient) -> Result<(), ControlError> {
        let mut all = manager.watch_node_keys().await?;
        while let Some(updates) = all.next().await {
            let updates = updates?;
            let seal_with = updates.seal_with;
            match self.adopt(updates) {
                Ok(true) => manager.node_key_sealed(seal_with).await?,
                Ok(false) => break,
                Err(error) => {
                    error!(finding = "retry", %error, "cannot reseal the node's private key; retrying");
                    sleep(RETRY_PAUSE).await;
                    break; // on the next connection the manager repeats the message
                }
            }
        }
        Ok(())
    }

    /// Seals the private key with the key that the manager named. Returns `false` on a worker,
    /// where nothing is done.
    fn adopt(&self, updates: NodeKeys) -> Result<bool, CredentialsError> {
        let mut keys = self.keys();
        if *self.role.borrow() == Role::Worker {
            return Ok(false);
        }
        *keys = updates;
        let sealed = reseal_key(&self.dir, &keys);
        drop(keys);
        self.updates
            .send_modify(|count| *count = count.wrapping_add(1));
        if !sealed? {
            warn!(dir = %self.dir.display(), "there is no private key to encrypt");
        }
        Ok(true)
    }
}

#[cfg(test)]
mod tests {
    use swarm_model::autolock::KeyId;

    use super::*;
    use crate::testing::{self, FakeManager, keys};

    fn sealed_with(key: &NodeKey) -> Option<KeyId> {
        let text = fs::read_to_string(key.dir.join(tls::KEY_FILE)).unwrap();
        NodeKeys::sealed_with(&text)
    }

    #[tokio::test]
    async fn the_private_key_is_sealed_on_managers_only() {
        let dir = tempfile::tempdir().unwrap();
        let options = testing::options(dir.path(), &[]);
        let manager = FakeManager::default();
        manager.keys.send_replace(keys());
        let _manager = manager.serve(&options);
        fs::create_dir_all(options.certificates_dir()).unwrap();
        let key = NodeKey::new(options.certificates_dir());
        let save = |role| {
            let credentials = testing::credentials(role, testing::FUTURE);
            key.save(&credentials, role).unwrap();
        };
        save(Role::Manager);
        tokio::spawn(Arc::clone(&key).follow(options.local_manager()));
        let updates =
            |count| testing::until(&key.updates, "the keys", move |updates| *updates >= count);
        updates(1).await;
        assert_eq!(sealed_with(&key), keys().seal_with);
        // After a demotion the manager still runs for a moment and names its keys.
        save(Role::Worker);
        assert_eq!(sealed_with(&key), None);
        assert!(!key.adopt(keys()).unwrap());
        assert_eq!(sealed_with(&key), None);
        assert_eq!(key.peer().unwrap().role, Role::Worker);
        key.identity().unwrap();
        // The node is promoted again.
        save(Role::Manager);
        updates(2).await;
        assert_eq!(sealed_with(&key), keys().seal_with);
    }

    #[test]
    fn the_certificate_is_read_while_the_key_is_sealed() {
        let dir = tempfile::tempdir().unwrap();
        let key = NodeKey::new(dir.path().to_owned());
        assert!(matches!(key.peer(), Err(IdentityError::Missing(_))));
        let credentials = testing::credentials(Role::Manager, testing::FUTURE);
        key.save(&credentials, Role::Manager).unwrap();
        assert!(key.adopt(keys()).unwrap());
        key.forget();
        assert!(key.identity().unwrap_err().is_locked());
        let peer = key.peer().unwrap();
        assert_eq!(
            (peer.role, peer.node_id.as_str()),
            (Role::Manager, testing::NODE)
        );
    }
}
