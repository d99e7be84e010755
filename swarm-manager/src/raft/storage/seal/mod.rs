//! Encryption of everything that is written to disk ("sealing"): XChaCha20-Poly1305 with a random
//! nonce per value. Each value is bound to the place where it is stored, so that values cannot be
//! swapped. A sealed value begins with the identifier of its key, because keys are replaced while
//! old values still exist. The keys are in `seal.key` ([`key_file`]). `swarm_model::autolock`
//! decides when a key is made or deleted.

mod key_file;
#[cfg(test)]
mod tests;

use std::{
    collections::BTreeSet,
    io,
    path::{Path, PathBuf},
    sync::{Arc, Weak},
};

use arc_swap::ArcSwap;
use parking_lot::Mutex;
use swarm_model::{
    autolock::{KeyId, KeyRing, ManagerLock, SecretKey},
    types::FeatureLevel,
};
use swarm_proto::tls::NodeKeys;

pub(crate) use key_file::KeyError;

/// Name of the key's file in the state directory.
pub(crate) const KEY_FILE: &str = "seal.key";
const ID_BYTES: usize = 8;

/// The keys at one point in time, ready for use. No key is deleted while a write holds them. A
/// write must therefore hold them until its value is on disk, and a read until it has decrypted
/// everything.
#[derive(Debug)]
pub(crate) struct Keys {
    lock: ManagerLock,
    ring: KeyRing,
    /// The feature level that a release must support to use the state.
    level: FeatureLevel,
}

impl Keys {
    /// Encrypts a value that is stored at `context`.
    pub(crate) fn seal(&self, context: &str, plain: &[u8]) -> io::Result<Vec<u8>> {
        let sealed = self.ring.data.first().and_then(|key| {
            let sealed = swarm_cipher::seal(key.key.bytes(), context.as_bytes(), plain)?;
            Some([key.id.0.to_le_bytes().as_slice(), &sealed].concat())
        });
        sealed.ok_or_else(|| io::Error::other(format!("{context} cannot be encrypted")))
    }

    /// Decrypts a value that was encrypted for `context`.
    pub(crate) fn unseal(&self, context: &str, sealed: &[u8]) -> io::Result<Vec<u8>> {
        let plain = key_of(sealed).and_then(|id| {
            let key = self.ring.data.iter().find(|key| key.id == id)?;
            swarm_cipher::unseal(key.key.bytes(), context.as_bytes(), sealed.get(ID_BYTES..)?)
        });
        plain.ok_or_else(|| {
            let text = format!("{context} is damaged or encrypted with another key");
            io::Error::new(io::ErrorKind::InvalidData, text)
        })
    }

    /// The key that [`Keys::seal`] uses.
    pub(crate) fn first(&self) -> Option<KeyId> {
        self.ring.data.first().map(|key| key.id)
    }
}

/// The identifier of the key that a value is encrypted with.
pub(crate) fn key_of(sealed: &[u8]) -> Option<KeyId> {
    let id = sealed.first_chunk::<ID_BYTES>()?;
    Some(KeyId(u64::from_le_bytes(*id)))
}

/// Encrypts and decrypts values. Cheap to clone. All clones use new keys immediately.
#[derive(Clone)]
pub(crate) struct Sealer {
    shared: Arc<Shared>,
}

struct Shared {
    path: PathBuf,
    keys: ArcSwap<Keys>,
    /// Earlier keys that a write may still hold. This is also locked while the key file is written.
    earlier: Mutex<Vec<Weak<Keys>>>,
}

impl std::fmt::Debug for Sealer {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Sealer").finish_non_exhaustive()
    }
}

impl Sealer {
    /// Reads the keys of `dir`, with the unlock key if they are locked. Creates them if `fresh` is
    /// set, which means that there is no state yet.
    pub(crate) fn open(
        dir: &Path,
        fresh: bool,
        unlock: Option<&SecretKey>,
    ) -> Result<Self, KeyError> {
        let path = dir.join(KEY_FILE);
        let keys = match key_file::read(&path, unlock) {
            Err(KeyError::Missing { .. }) if fresh => key_file::create(&path)?,
            read => read?,
        };
        Ok(Self {
            shared: Arc::new(Shared {
                path,
                keys: ArcSwap::from_pointee(keys),
                earlier: Mutex::default(),
            }),
        })
    }

    /// The current keys, for one read or write: see [`Keys`].
    pub(crate) fn keys(&self) -> Arc<Keys> {
        self.shared.keys.load_full()
    }

    /// The lock that the key file was written for, and its keys.
    pub(crate) fn held(&self) -> (ManagerLock, KeyRing) {
        let keys = self.shared.keys.load();
        (keys.lock.clone(), keys.ring.clone())
    }

    /// Whether all writes that use keys from before the last change have ended. Only then can it be
    /// determined which keys are in use.
    pub(crate) fn is_settled(&self) -> bool {
        let mut earlier = self.earlier();
        earlier.retain(|keys| keys.strong_count() > 0);
        earlier.is_empty()
    }

    /// Replaces the key file, syncs it, and uses the new keys from then on. After an error the
    /// earlier keys stay in use.
    pub(crate) fn replace(&self, lock: ManagerLock, ring: KeyRing) -> Result<(), KeyError> {
        self.change(|keys| Keys {
            lock,
            ring,
            level: keys.level,
        })
    }

    /// The feature level that the key file is written for.
    pub(crate) fn level(&self) -> FeatureLevel {
        self.shared.keys.load().level
    }

    /// Records in the key file that earlier releases cannot use this state. A manager reads that
    /// file before everything else.
    pub(crate) fn raise(&self, level: FeatureLevel) -> Result<(), KeyError> {
        self.change(|keys| Keys {
            lock: keys.lock.clone(),
            ring: keys.ring.clone(),
            level,
        })
    }

    fn change(&self, change: impl FnOnce(&Keys) -> Keys) -> Result<(), KeyError> {
        let mut earlier = self.earlier();
        let keys = change(&self.shared.keys.load());
        key_file::write(&self.shared.path, &keys)?;
        let before = self.shared.keys.swap(Arc::new(keys));
        earlier.push(Arc::downgrade(&before));
        Ok(())
    }

    /// The keys that encrypt the node's private key.
    pub(crate) fn node_keys(&self) -> NodeKeys {
        let keys = self.shared.keys.load();
        let first = keys.ring.node.first().map(|key| key.id);
        NodeKeys {
            keys: keys.ring.node.clone(),
            seal_with: first.filter(|_| keys.lock.key.is_some()),
        }
    }

    fn earlier(&self) -> parking_lot::MutexGuard<'_, Vec<Weak<Keys>>> {
        self.shared.earlier.lock()
    }
}

/// A set of key identifiers.
pub(crate) type KeyIds = BTreeSet<KeyId>;
