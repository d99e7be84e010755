//! The keys of Docker's Raft files. They are in the PEM headers of the node's key file, sealed with
//! the unlock key if the swarm has autolock.

use std::fs;
use std::path::Path;

use base64::Engine as _;
use base64::prelude::{BASE64_STANDARD, BASE64_STANDARD_NO_PAD};
use crypto_secretbox::aead::{Aead as _, KeyInit as _};
use crypto_secretbox::{Nonce, XSalsa20Poly1305};
use prost::Message as _;

use super::error::Error;
use super::messages::Envelope;

pub(super) const KEY_FILE: &str = "certificates/swarm-node.key";
/// The second one exists during a rotation.
const HEADERS: [&str; 2] = ["raft-dek", "raft-dek-pending"];
const PLAIN: i32 = 0;
pub(super) const SECRETBOX: i32 = 1;
pub(super) const FERNET: i32 = 2;

pub(super) struct Keys(Vec<XSalsa20Poly1305>);

impl Keys {
    /// `unlock_key` is empty without autolock.
    pub(super) fn read(directory: &Path, unlock_key: &str) -> Result<Self, Error> {
        let path = directory.join(KEY_FILE);
        let pem = fs::read_to_string(&path).map_err(Error::file(&path))?;
        let unlock = unlock_key.strip_prefix("SWMKEY-1-").and_then(|text| {
            XSalsa20Poly1305::new_from_slice(&BASE64_STANDARD_NO_PAD.decode(text).ok()?).ok()
        });
        let unlock = Self(Vec::from_iter(unlock));
        let damaged = || Error::damaged(&path, "it has no valid header raft-dek");
        let mut keys = Vec::new();
        let headers = pem.lines().filter_map(|line| line.split_once(": "));
        for (_, value) in headers.filter(|(name, _)| HEADERS.contains(name)) {
            let sealed = BASE64_STANDARD.decode(value).map_err(|_| damaged())?;
            let key = unlock.open(&sealed)?.ok_or(Error::WrongKey)?;
            keys.push(XSalsa20Poly1305::new_from_slice(&key).map_err(|_| damaged())?);
        }
        if keys.is_empty() {
            return Err(damaged());
        }
        Ok(Self(keys))
    }

    /// The content of an [`Envelope`]; `None` if no key fits.
    pub(super) fn open(&self, sealed: &[u8]) -> Result<Option<Vec<u8>>, Error> {
        let Ok(envelope) = Envelope::decode(sealed) else {
            return Ok(None);
        };
        Ok(
            match (envelope.algorithm, Nonce::from_exact_iter(envelope.nonce)) {
                (PLAIN, _) => Some(envelope.data),
                (SECRETBOX, Some(nonce)) => {
                    let mut keys = self.0.iter();
                    keys.find_map(|key| key.decrypt(&nonce, &*envelope.data).ok())
                }
                (FERNET, _) => return Err(Error::Fips),
                (_, _) => None,
            },
        )
    }
}
