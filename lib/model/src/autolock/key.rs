//! The operator's unlock key with its printed form, and the keys that it protects.

use alloc::{string::String, vec::Vec};
use core::{fmt, str::FromStr};

use serde::{Deserialize, Serialize};
use zeroize::Zeroize;

use crate::{id::Random, time::Timestamp};

/// Length of every key here.
const KEY_BYTES: usize = 32;
/// How a printed unlock key begins (SwarmKit's form).
const PREFIX: &str = "SWMKEY-1-";
const ALPHABET: &[u8; 64] = b"ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789+/";

/// Why a text is not an unlock key. The messages are Docker's. They do not quote the text, which
/// may be a secret.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum InvalidUnlockKey {
    /// The text does not have the form of an unlock key.
    #[error("invalid key string")]
    Form,
    /// The text has the form of an unlock key but does not encode 32 bytes, so it cannot be the
    /// right key.
    #[error("swarm could not be unlocked: invalid key provided")]
    Length,
}

/// A secret of 32 bytes. Wiped when dropped, never printed by `Debug`.
#[derive(Clone, Serialize, Deserialize)]
#[serde(transparent)]
pub struct SecretKey([u8; KEY_BYTES]);

impl SecretKey {
    /// A new key from the caller's randomness.
    pub fn random(rng: &mut dyn Random) -> Self {
        let mut key = Self([0; KEY_BYTES]);
        rng.fill(&mut key.0);
        key
    }

    /// The key with these bytes; `None` for any other number of bytes.
    pub fn from_slice(bytes: &[u8]) -> Option<Self> {
        bytes.try_into().ok().map(Self)
    }

    /// The bytes, for a cipher.
    pub fn bytes(&self) -> &[u8; KEY_BYTES] {
        &self.0
    }

    /// As an operator reads and types it: `SWMKEY-1-` and raw standard base64. Not `Display`, so
    /// that it is not printed by accident.
    pub fn to_human(&self) -> String {
        let mut text = String::from(PREFIX);
        for group in self.0.chunks(3) {
            let mut bits = 0u32;
            for position in 0..3 {
                bits = (bits << 8) | u32::from(group.get(position).copied().unwrap_or(0));
            }
            // n bytes need n + 1 digits; nothing is padded
            for position in 0..=group.len() {
                let shift = 18usize.saturating_sub(position.saturating_mul(6));
                let digit = (bits >> shift) & 0x3f;
                text.push(char::from(ALPHABET[digit as usize]));
            }
        }
        text
    }
}

impl FromStr for SecretKey {
    type Err = InvalidUnlockKey;

    /// Reads [`SecretKey::to_human`]'s form.
    fn from_str(text: &str) -> Result<Self, InvalidUnlockKey> {
        let digits = text.strip_prefix(PREFIX).ok_or(InvalidUnlockKey::Form)?;
        let mut bytes = decode(digits).ok_or(InvalidUnlockKey::Form)?;
        let key = Self::from_slice(&bytes).ok_or(InvalidUnlockKey::Length);
        bytes.zeroize();
        key
    }
}

/// Raw standard base64; `None` for other characters or an impossible length.
fn decode(digits: &str) -> Option<Vec<u8>> {
    let mut bytes = Vec::with_capacity(KEY_BYTES);
    for group in digits.as_bytes().chunks(4) {
        let mut bits = 0u32;
        for digit in group {
            let value = ALPHABET.iter().position(|known| known == digit)?;
            bits = (bits << 6) | u32::try_from(value).ok()?;
        }
        let missing = 4usize.saturating_sub(group.len());
        bits <<= missing.saturating_mul(6);
        let whole = match missing {
            0 => 3,
            1 => 2,
            2 => 1,
            _ => return None,
        };
        bytes.extend(bits.to_be_bytes().iter().skip(1).take(whole));
    }
    Some(bytes)
}

impl Drop for SecretKey {
    fn drop(&mut self) {
        self.0.zeroize();
    }
}

impl PartialEq for SecretKey {
    /// Always compares every byte, so that the time it takes says nothing about the key.
    fn eq(&self, other: &Self) -> bool {
        let differing = self.0.iter().zip(&other.0);
        differing.fold(0u8, |sum, (a, b)| sum | (a ^ b)) == 0
    }
}

impl Eq for SecretKey {}

impl fmt::Debug for SecretKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("SecretKey(..)")
    }
}

/// Identifies a key without revealing it. Random, so that the keys of a node have different
/// identifiers. Never 0, which means "no key".
#[derive(
    Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize,
)]
#[serde(transparent)]
pub struct KeyId(pub u64);

/// A key with its identifier.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct NamedKey {
    /// The identifier.
    pub id: KeyId,
    /// The key.
    pub key: SecretKey,
}

impl NamedKey {
    /// A new key with a new identifier.
    pub fn random(rng: &mut dyn Random) -> Self {
        let mut id = [0; 8];
        rng.fill(&mut id);
        Self {
            id: KeyId(u64::from_le_bytes(id).max(1)),
            key: SecretKey::random(rng),
        }
    }
}

/// The key that managers must be locked with (SwarmKit's `Cluster.UnlockKeys`). It is part of the
/// cluster object, which is sealed on every manager's disk, and is sent to members of Raft only.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct ManagerLock {
    /// Grows with each change of the key. It is a time in nanoseconds, so that it also grows after
    /// an old state was restored.
    pub version: u64,
    /// The unlock key; `None` while managers are not locked.
    pub key: Option<SecretKey>,
}

impl ManagerLock {
    /// The lock after an update of the cluster. There is a new key when locking is turned on or the
    /// key is rotated, and none when locking is turned off.
    #[must_use]
    pub fn updated(self, wanted: bool, rotate: bool, now: Timestamp, rng: &mut dyn Random) -> Self {
        let key = match (wanted, &self.key) {
            (false, None) => return self,
            (true, Some(_)) if !rotate => return self,
            (false, Some(_)) => None,
            (true, _) => Some(SecretKey::random(rng)),
        };
        Self {
            version: now.0.max(self.version.saturating_add(1)),
            key,
        }
    }
}
