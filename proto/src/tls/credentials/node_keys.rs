//! Encryption of a node's private key on disk while managers are locked. Only the unlocked manager
//! knows the key for it.

use swarm_model::autolock::{KeyId, NamedKey, SecretKey};
use zeroize::Zeroizing;

use crate::{ConvertError, Wire, wire};

const BEGIN: &str = "-----BEGIN SEALED PRIVATE KEY-----\nKey: ";
/// A header line after the key's identifier. It says that the private key was in plain text before.
/// It is authenticated with the rest.
const EXPOSED: &str = "\nExposed: yes";
const END: &str = "\n-----END SEALED PRIVATE KEY-----\n";
/// The associated data (AEAD) of an encrypted private key, so that it cannot replace another kind
/// of value.
const AAD: &[u8] = b"node.key";

/// Why a private key cannot be encrypted or decrypted. No message contains key material.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum SealedKeyError {
    /// The manager is locked and has not provided the keys.
    #[error("the private key is encrypted, and the manager that has the key for it is locked")]
    Locked,
    /// The manager does not have the key.
    #[error(
        "the private key is encrypted with a key that the manager does not have; save the swarm with `swarm-manager recover --backup FILE` before the node leaves and joins again"
    )]
    UnknownKey,
    /// The text was truncated or changed.
    #[error(
        "the encrypted private key is damaged; save the swarm with `swarm-manager recover --backup FILE` before the node leaves and joins again"
    )]
    Damaged,
}

/// The keys that the node's private key may be encrypted with, and the one to encrypt it with now.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct NodeKeys {
    /// Keys for decryption.
    pub keys: Vec<NamedKey>,
    /// The key for encryption. `None` leaves the private key in plain text.
    pub seal_with: Option<KeyId>,
}

impl NodeKeys {
    /// The identifier of the key that the text of a key file is encrypted with. `None` if the text
    /// is not encrypted.
    pub fn sealed_with(text: &str) -> Option<KeyId> {
        let id = text.strip_prefix(BEGIN)?.get(..16)?;
        u64::from_str_radix(id, 16).ok().map(KeyId)
    }

    /// Whether an encrypted private key was in plain text before. An attacker who has read the disk
    /// then knows it, so it should be replaced. Returns `false` for a private key that is still in
    /// plain text.
    pub fn was_exposed(text: &str) -> bool {
        let header = text.split_once("\n\n").map_or("", |(header, _)| header);
        Self::sealed_with(text).is_some() && header.ends_with(EXPOSED)
    }

    /// Encrypts a new private key for the disk.
    pub fn seal(&self, key_pem: &str) -> Result<Zeroizing<String>, SealedKeyError> {
        self.seal_as(key_pem, false)
    }

    /// Encrypts a private key that replaces `before` on the disk. `before` may be the same key in
    /// plain text.
    pub(super) fn seal_over(
        &self,
        key_pem: &str,
        before: &str,
    ) -> Result<Zeroizing<String>, SealedKeyError> {
        let was_plain = Self::sealed_with(before).is_none() || Self::was_exposed(before);
        let is_same = || self.open(before).is_ok_and(|before| before == key_pem);
        self.seal_as(key_pem, was_plain && is_same())
    }

    fn seal_as(&self, key_pem: &str, exposed: bool) -> Result<Zeroizing<String>, SealedKeyError> {
        let Some(id) = self.seal_with else {
            return Ok(Zeroizing::new(key_pem.to_owned()));
        };
        let sealed = swarm_cipher::seal(self.key(id)?, &aad(exposed), key_pem.as_bytes());
        let (id, sealed) = (id.0, hex::encode(sealed.ok_or(SealedKeyError::Damaged)?));
        let exposed = if exposed { EXPOSED } else { "" };
        Ok(Zeroizing::new(format!(
            "{BEGIN}{id:016x}{exposed}\n\n{sealed}{END}"
        )))
    }

    /// Decrypts the text of a key file. The text may also be in plain text.
    pub fn open(&self, text: &str) -> Result<String, SealedKeyError> {
        let Some(id) = Self::sealed_with(text) else {
            return if text.starts_with(BEGIN) {
                Err(SealedKeyError::Damaged)
            } else {
                Ok(text.to_owned())
            };
        };
        open(self.key(id)?, text).ok_or(SealedKeyError::Damaged)
    }

    fn key(&self, id: KeyId) -> Result<&[u8], SealedKeyError> {
        let unknown = if self.keys.is_empty() {
            SealedKeyError::Locked
        } else {
            SealedKeyError::UnknownKey
        };
        let key = self.keys.iter().find(|key| key.id == id).ok_or(unknown)?;
        Ok(key.key.bytes())
    }
}

/// The associated data of an encrypted text.
fn aad(exposed: bool) -> Vec<u8> {
    let exposed = if exposed { EXPOSED } else { "" };
    [AAD, exposed.as_bytes()].concat()
}

fn open(key: &[u8], text: &str) -> Option<String> {
    let (header, body) = text.split_once("\n\n")?;
    let exposed = match header.get(BEGIN.len() + 16..)? {
        "" => false,
        EXPOSED => true,
        _ => return None,
    };
    let sealed = hex::decode(body.strip_suffix(END)?).ok()?;
    String::from_utf8(swarm_cipher::unseal(key, &aad(exposed), &sealed)?).ok()
}

impl Wire for NodeKeys {
    type Message = wire::NodeKeys;

    fn to_wire(&self) -> wire::NodeKeys {
        let key = |key: &NamedKey| wire::NodeKey {
            id: key.id.0,
            key: key.key.bytes().to_vec(),
        };
        wire::NodeKeys {
            keys: self.keys.iter().map(key).collect(),
            seal_with: self.seal_with.map_or(0, |id| id.0),
        }
    }

    fn from_wire(message: wire::NodeKeys) -> Result<Self, ConvertError> {
        let key = |key: wire::NodeKey| {
            let secret = SecretKey::from_slice(&key.key);
            let secret = secret.ok_or(ConvertError::OutOfRange(key.key.len() as u64));
            secret.map(|secret| NamedKey {
                id: KeyId(key.id),
                key: secret,
            })
        };
        Ok(Self {
            keys: message
                .keys
                .into_iter()
                .map(key)
                .collect::<Result<_, _>>()?,
            seal_with: Some(KeyId(message.seal_with)).filter(|id| id.0 != 0),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const PEM: &str = "-----BEGIN PRIVATE KEY-----\nMIGH\n-----END PRIVATE KEY-----\n";

    fn key(id: u64) -> NamedKey {
        NamedKey {
            id: KeyId(id),
            key: SecretKey::from_slice(&[u8::try_from(id).unwrap(); 32]).unwrap(),
        }
    }

    fn keys(ids: &[u64], seal_with: Option<u64>) -> NodeKeys {
        NodeKeys {
            keys: ids.iter().map(|id| key(*id)).collect(),
            seal_with: seal_with.map(KeyId),
        }
    }

    #[test]
    fn a_sealed_private_key_needs_its_key_and_a_plain_one_needs_none() {
        let sealed = keys(&[7, 8], Some(7)).seal(PEM).unwrap();
        assert!(!sealed.contains("MIGH"), "{}", *sealed);
        assert_eq!(NodeKeys::sealed_with(&sealed), Some(KeyId(7)));
        assert_eq!(keys(&[8, 7], Some(8)).open(&sealed).unwrap(), PEM);
        assert_eq!(keys(&[], None).open(&sealed), Err(SealedKeyError::Locked));
        assert_eq!(
            keys(&[8], None).open(&sealed),
            Err(SealedKeyError::UnknownKey)
        );
        let mut wrong = keys(&[7], None);
        wrong.keys[0].key = key(9).key;
        assert_eq!(wrong.open(&sealed), Err(SealedKeyError::Damaged));
        assert_eq!(keys(&[], None).open(PEM).unwrap(), PEM);
        assert_eq!(*keys(&[7], None).seal(PEM).unwrap(), PEM);
        assert_eq!(NodeKeys::sealed_with(PEM), None);
    }

    /// An encrypted private key keeps the mark that it was in plain text, however often it is
    /// encrypted again, until another private key replaces it.
    #[test]
    fn a_private_key_that_was_in_plain_text_is_marked_until_it_is_replaced() {
        let (one, two) = (keys(&[7], Some(7)), keys(&[8, 7], Some(8)));
        let fresh = one.seal(PEM).unwrap();
        assert!(!NodeKeys::was_exposed(PEM) && !NodeKeys::was_exposed(&fresh));
        let exposed = one.seal_over(PEM, PEM).unwrap();
        let again = two.seal_over(PEM, &exposed).unwrap();
        for text in [&exposed, &again] {
            assert!(NodeKeys::was_exposed(text));
            assert_eq!(two.open(text).unwrap(), PEM);
            let unmarked = text.replace(EXPOSED, "");
            assert_eq!(two.open(&unmarked), Err(SealedKeyError::Damaged));
        }
        let rewrapped = two.seal_over(PEM, &fresh).unwrap();
        let replaced = two.seal_over("another", &again).unwrap();
        assert!(!NodeKeys::was_exposed(&rewrapped) && !NodeKeys::was_exposed(&replaced));
        let unlocked = keys(&[8], None).seal_over(PEM, &again).unwrap();
        assert_eq!(*unlocked, PEM);
    }

    /// Every truncated or changed text is detected.
    #[test]
    fn damaged_private_keys_are_refused() {
        let keys = keys(&[7], Some(7));
        for sealed in [keys.seal(PEM).unwrap(), keys.seal_over(PEM, PEM).unwrap()] {
            for len in BEGIN.len()..sealed.len() {
                assert!(keys.open(&sealed[..len]).is_err(), "cut at {len}");
            }
            for offset in BEGIN.len()..sealed.len() - END.len() {
                let mut flipped = sealed.as_bytes().to_vec();
                flipped[offset] ^= 1;
                let text = String::from_utf8(flipped).unwrap();
                assert!(keys.open(&text).is_err(), "flipped at {offset}");
            }
        }
    }

    #[test]
    fn keys_are_sent_unchanged_and_not_printed() {
        let keys = keys(&[7, 8], Some(8));
        assert_eq!(NodeKeys::from_wire(keys.to_wire()).unwrap(), keys);
        let printed = format!("{keys:?} {:?}", keys.to_wire());
        assert!(!printed.contains("7, 7, 7"), "{printed}");
        let plain = NodeKeys::default();
        assert_eq!(NodeKeys::from_wire(plain.to_wire()).unwrap(), plain);
    }
}
