//! The three files of a node's identity on disk: private key, certificate chain and trusted root.

mod atomic;
pub(super) mod csr;
pub(super) mod node_keys;

use std::{
    io,
    path::{Path, PathBuf},
};

use swarm_disk::Survives;
use zeroize::Zeroizing;

use super::{NodeKeys, SealedKeyError};

/// Private key, PKCS #8 PEM. Either in plain text or encrypted by [`NodeKeys::seal`].
pub const KEY_FILE: &str = "node.key";
/// Certificate chain with the node's certificate first, PEM.
pub const CERT_FILE: &str = "node.crt";
/// Trusted root certificate, PEM.
pub const CA_FILE: &str = "ca.crt";

/// A node's identity as PEM texts.
#[derive(Clone, derive_more::Debug, PartialEq, Eq)]
pub struct Credentials {
    /// Private key.
    #[debug(skip)]
    pub key_pem: String,
    /// Certificate chain with the node's certificate first.
    pub cert_chain_pem: String,
    /// Trusted root certificate.
    pub ca_pem: String,
}

/// Why a file of the identity cannot be read or written.
#[derive(Debug, thiserror::Error)]
#[error("{}: {source}", path.display())]
pub struct CredentialsError {
    /// The file.
    pub path: PathBuf,
    /// The operating system's error, or why the private key cannot be decrypted.
    pub source: io::Error,
}

impl CredentialsError {
    /// Whether the private key is encrypted and the key for it is not known.
    pub fn is_locked(&self) -> bool {
        let inner = self.source.get_ref();
        inner.and_then(|inner| inner.downcast_ref()) == Some(&SealedKeyError::Locked)
    }
}

impl Credentials {
    /// Reads the three files in `dir`. The private key must be in plain text. `None` if a file does
    /// not exist.
    pub fn load(dir: &Path) -> Result<Option<Self>, CredentialsError> {
        Self::load_with(dir, &NodeKeys::default())
    }

    /// Reads the three files in `dir`. The private key may be in plain text or encrypted with one
    /// of `keys`. The files always belong together.
    pub fn load_with(dir: &Path, keys: &NodeKeys) -> Result<Option<Self>, CredentialsError> {
        let [key, cert, ca] = atomic::read_together(dir, [KEY_FILE, CERT_FILE, CA_FILE])?;
        Ok(match (key, cert, ca) {
            (Some(key), Some(cert_chain_pem), Some(ca_pem)) => Some(Self {
                key_pem: keys.open(&key).map_err(|source| sealed(dir, source))?,
                cert_chain_pem,
                ca_pem,
            }),
            (_, _, _) => None,
        })
    }

    /// Writes the three files like [`Credentials::save_with`], with the private key in plain text.
    pub fn save(&self, dir: &Path) -> Result<(), CredentialsError> {
        self.save_with(dir, &NodeKeys::default())
    }

    /// Writes the three files. `keys` determines how the private key is encrypted. Its file has
    /// mode 0640, so that the manager's group can read it. The files change together: a crash
    /// leaves either all old or all new ones.
    pub fn save_with(&self, dir: &Path, keys: &NodeKeys) -> Result<(), CredentialsError> {
        atomic::finish(dir)?;
        let before = match read_key(dir) {
            // A file that is not text cannot be a key and is replaced.
            Err(error) if error.source.kind() == io::ErrorKind::InvalidData => None,
            read => read?,
        };
        let key = match &before {
            Some(before) => keys.seal_over(&self.key_pem, before),
            None => keys.seal(&self.key_pem),
        };
        let key = key.map_err(|source| sealed(dir, source))?;
        atomic::replace_together(
            dir,
            &[
                (KEY_FILE, key.as_str(), 0o640),
                (CA_FILE, &self.ca_pem, 0o644),
                (CERT_FILE, &self.cert_chain_pem, 0o644),
            ],
        )
    }

    /// Completes a change of the files that a crash interrupted. The process that writes the files
    /// must call this first.
    pub fn recover(dir: &Path) -> Result<(), CredentialsError> {
        atomic::finish(dir)
    }
}

/// Encrypts the private key on disk again as `keys` demands. Returns `false` if there is no key. A
/// crash leaves the key file either in its old or in its new form.
pub fn reseal_key(dir: &Path, keys: &NodeKeys) -> Result<bool, CredentialsError> {
    atomic::finish(dir)?;
    let path = dir.join(KEY_FILE);
    let Some(text) = read_key(dir)? else {
        return Ok(false);
    };
    if NodeKeys::sealed_with(&text) == keys.seal_with {
        return Ok(true);
    }
    let plain = Zeroizing::new(keys.open(&text).map_err(|source| sealed(dir, source))?);
    let text = keys
        .seal_over(&plain, &text)
        .map_err(|source| sealed(dir, source))?;
    swarm_disk::replace(&path, text.as_bytes(), 0o640, Survives::PowerCut)
        .map_err(|source| CredentialsError { path, source })?;
    Ok(true)
}

/// Whether the private key on disk is encrypted, as on a manager with autolock.
pub fn is_key_sealed(dir: &Path) -> Result<bool, CredentialsError> {
    Ok(read_key(dir)?.is_some_and(|text| NodeKeys::sealed_with(&text).is_some()))
}

/// Whether the private key on disk is encrypted now but was in plain text before.
pub fn was_key_exposed(dir: &Path) -> Result<bool, CredentialsError> {
    Ok(read_key(dir)?.is_some_and(|text| NodeKeys::was_exposed(&text)))
}

/// Reads the file of the private key without decrypting it.
fn read_key(dir: &Path) -> Result<Option<Zeroizing<String>>, CredentialsError> {
    let seen = atomic::read(&dir.join(KEY_FILE))?;
    Ok(seen.map(|seen| Zeroizing::new(seen.text)))
}

fn sealed(dir: &Path, source: SealedKeyError) -> CredentialsError {
    CredentialsError {
        path: dir.join(KEY_FILE),
        source: io::Error::new(io::ErrorKind::PermissionDenied, source),
    }
}

#[cfg(test)]
mod tests {
    use std::{
        fs,
        sync::atomic::{AtomicBool, Ordering},
    };

    use super::*;

    fn named(name: &str) -> Credentials {
        Credentials {
            key_pem: format!("key of {name}"),
            cert_chain_pem: format!("certificate of {name}"),
            ca_pem: format!("root of {name}"),
        }
    }

    /// A reader always gets a key with its own certificate, however reads and writes are
    /// interleaved.
    #[test]
    fn a_reader_never_gets_files_of_two_identities() {
        // The files are in memory, so that writing is not much slower than reading.
        let dir = tempfile::tempdir_in("/dev/shm").unwrap();
        let identities = [named("a"), named("b")];
        identities[0].save(dir.path()).unwrap();
        let ended = AtomicBool::new(false);
        let mut seen = [0, 0];
        std::thread::scope(|scope| {
            scope.spawn(|| {
                for identity in identities.iter().cycle().skip(1).take(5000) {
                    identity.save(dir.path()).unwrap();
                }
                ended.store(true, Ordering::SeqCst);
            });
            while !ended.load(Ordering::SeqCst) {
                let found = Credentials::load(dir.path()).unwrap().unwrap();
                let position = identities.iter().position(|identity| *identity == found);
                seen[position.expect("files of different identities")] += 1;
            }
        });
        assert!(seen.iter().all(|count| *count > 0), "{seen:?}");
    }

    #[test]
    fn a_key_file_that_is_not_text_is_replaced() {
        let dir = tempfile::tempdir().unwrap();
        fs::write(dir.path().join(KEY_FILE), [0xff, 0xfe]).unwrap();
        assert!(was_key_exposed(dir.path()).is_err(), "the file is damaged");
        named("a").save(dir.path()).unwrap();
        assert_eq!(Credentials::load(dir.path()).unwrap(), Some(named("a")));
    }
}
