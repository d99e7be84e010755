//! `seal.key`: the keys of a manager's disk, either in plain text (mode 0600) or encrypted with the
//! unlock key.

use std::{
    fs, io,
    path::{Path, PathBuf},
};

use serde::{Deserialize, Serialize};
use sha2::{Digest as _, Sha256};
use swarm_disk::Survives;
use swarm_model::{
    autolock::{InvalidUnlockKey, KeyRing, ManagerLock, SecretKey},
    feature_level,
    types::FeatureLevel,
};
use zeroize::Zeroizing;

use super::Keys;
use crate::{
    clock::SystemRandom,
    raft::types::{decode, encode},
};

/// Format versions: the first release's, and one with a required feature level, which the first
/// release refuses.
const VERSIONS: (u32, u32) = (2, 3);

/// Why the keys cannot be used. No message contains a key.
#[derive(Debug, thiserror::Error)]
pub(crate) enum KeyError {
    /// The file cannot be read or written.
    #[error("{}: {source}", path.display())]
    File { path: PathBuf, source: io::Error },
    /// The file is damaged.
    #[error("{} is not a key file: {reason}", path.display())]
    Format { path: PathBuf, reason: String },
    /// The file has a format that this release does not know.
    #[error("{} has a format that this release cannot read (version {version})", path.display())]
    Unsupported { path: PathBuf, version: u32 },
    /// A later release wrote a state that this one cannot read.
    #[error("{} belongs to a state that only version {release} or later can read; install that version again", path.display())]
    Newer { path: PathBuf, release: String },
    /// There is a state, but no key file.
    #[error("{} is missing, and without it the state beside it cannot be opened", path.display())]
    Missing { path: PathBuf },
    /// The file is encrypted with an unlock key, and none was given.
    #[error("{} is locked: it opens with the swarm's unlock key", path.display())]
    Locked { path: PathBuf },
    /// The given unlock key is wrong (Docker's text).
    #[error("{}", InvalidUnlockKey::Length)]
    WrongKey,
}

/// How the file stores the keys.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
enum Kept {
    Plain,
    Unlock,
}

#[derive(Serialize, Deserialize)]
struct Version {
    version: u32,
}

/// The requirement for a release to use this state.
#[derive(Debug, Serialize, Deserialize)]
struct Needs {
    level: FeatureLevel,
    /// The first release that can read this level.
    release: String,
}

#[derive(Serialize, Deserialize)]
struct KeyFile {
    version: u32,
    kept: Kept,
    /// Version of the cluster's lock that this file was written for.
    lock: u64,
    /// The encoded key ring as hex. If `kept` is `unlock`, it is encrypted and follows its nonce.
    keys: String,
    /// The required feature level. Missing as long as every release can read the state.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    needs: Option<Needs>,
    /// SHA-256 of the other fields as hex. It distinguishes a damaged file from a wrong unlock key.
    sum: String,
}

impl KeyFile {
    fn digest(&self) -> String {
        let needs = match &self.needs {
            Some(Needs { level, release }) => format!(" {} {release}", level.0),
            None => String::new(),
        };
        let text = format!(
            "{} {:?} {} {}{needs}",
            self.version, self.kept, self.lock, self.keys
        );
        hex::encode(Sha256::digest(text.as_bytes()))
    }
}

/// The context that the encrypted keys are bound to, so that keys from an older file cannot be put
/// into a newer one.
fn context(lock: u64) -> String {
    format!("seal.key/{lock}")
}

/// Reads the file. An encrypted file needs its unlock key.
pub(super) fn read(path: &Path, unlock: Option<&SecretKey>) -> Result<Keys, KeyError> {
    let text = match fs::read_to_string(path) {
        Ok(text) => Zeroizing::new(text),
        Err(error) if error.kind() == io::ErrorKind::NotFound => {
            return Err(KeyError::Missing {
                path: path.to_owned(),
            });
        }
        Err(source) => {
            return Err(KeyError::File {
                path: path.to_owned(),
                source,
            });
        }
    };
    let format = |reason: &str| KeyError::Format {
        path: path.to_owned(),
        reason: reason.to_owned(),
    };
    let file = parse(path, &text)?;
    let level = match file.needs {
        None => feature_level::FIRST,
        Some(Needs { level, .. }) if level <= feature_level::CURRENT => level,
        Some(Needs { release, .. }) => {
            return Err(KeyError::Newer {
                path: path.to_owned(),
                release,
            });
        }
    };
    let stored = hex::decode(&file.keys).map_err(|_| format("the keys are not hex"))?;
    let stored = Zeroizing::new(stored);
    let (key, plain) = match (file.kept, unlock) {
        (Kept::Plain, _) => (None, stored),
        (Kept::Unlock, None) => {
            return Err(KeyError::Locked {
                path: path.to_owned(),
            });
        }
        (Kept::Unlock, Some(key)) => {
            let plain = swarm_cipher::unseal(key.bytes(), context(file.lock).as_bytes(), &stored);
            let plain = plain.ok_or(KeyError::WrongKey)?;
            (Some(key.clone()), Zeroizing::new(plain))
        }
    };
    let ring: KeyRing = decode(&plain).map_err(|_| format("the keys cannot be read"))?;
    if ring.data.is_empty() {
        return Err(format("it holds no key"));
    }
    let version = file.lock;
    Ok(Keys {
        lock: ManagerLock { version, key },
        ring,
        level,
    })
}

fn parse(path: &Path, text: &str) -> Result<KeyFile, KeyError> {
    // the text of a parse error could contain a key, so only the position is reported
    let format = |error: &serde_json::Error| KeyError::Format {
        path: path.to_owned(),
        reason: format!("line {} column {}", error.line(), error.column()),
    };
    let Version { version } = serde_json::from_str(text).map_err(|error| format(&error))?;
    if version != VERSIONS.0 && version != VERSIONS.1 {
        return Err(KeyError::Unsupported {
            path: path.to_owned(),
            version,
        });
    }
    let file: KeyFile = serde_json::from_str(text).map_err(|error| format(&error))?;
    if file.sum != file.digest() {
        return Err(KeyError::Format {
            path: path.to_owned(),
            reason: "its checksum is wrong".to_owned(),
        });
    }
    Ok(file)
}

/// Creates the keys of a new manager.
pub(super) fn create(path: &Path) -> Result<Keys, KeyError> {
    let keys = Keys {
        lock: ManagerLock::default(),
        ring: KeyRing::new(&mut SystemRandom),
        level: feature_level::FIRST,
    };
    write(path, &keys)?;
    Ok(keys)
}

/// Replaces the file. The keys are encrypted if the lock has an unlock key.
pub(super) fn write(path: &Path, keys: &Keys) -> Result<(), KeyError> {
    let Keys { lock, ring, level } = keys;
    let failed = |source| KeyError::File {
        path: path.to_owned(),
        source,
    };
    let plain = Zeroizing::new(encode(ring).map_err(failed)?);
    let (kept, keys) = match &lock.key {
        None => (Kept::Plain, hex::encode(&*plain)),
        Some(key) => {
            let sealed = swarm_cipher::seal(key.bytes(), context(lock.version).as_bytes(), &plain);
            let refused = || failed(io::Error::other("the keys cannot be encrypted"));
            (Kept::Unlock, hex::encode(sealed.ok_or_else(refused)?))
        }
    };
    let needs = (*level > feature_level::FIRST).then(|| Needs {
        level: *level,
        release: feature_level::release(*level).to_owned(),
    });
    let mut file = KeyFile {
        version: if needs.is_some() {
            VERSIONS.1
        } else {
            VERSIONS.0
        },
        kept,
        lock: lock.version,
        keys,
        needs,
        sum: String::new(),
    };
    file.sum = file.digest();
    let text = serde_json::to_string(&file).map_err(|error| failed(error.into()))?;
    let text = Zeroizing::new(text);
    swarm_disk::replace(path, text.as_bytes(), 0o600, Survives::PowerCut).map_err(failed)
}
