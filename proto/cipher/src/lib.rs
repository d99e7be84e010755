//! Encryption of what managers and agents write to disk.
//!
//! Values are encrypted with XChaCha20-Poly1305 and a random nonce, which precedes the encrypted
//! value. The location where a value is stored is its associated data, so that values cannot be
//! swapped.
//!
//! The cipher is generic, and so compiled where it is used. Without optimisation it encrypts 4 MB
//! in a second; this crate is always optimised.

use chacha20poly1305::{
    KeyInit, XChaCha20Poly1305, XNonce,
    aead::{Aead, Generate, Payload},
};

const NONCE_BYTES: usize = 24;

/// Encrypts a value whose location is `aad`. `None` if the key does not have 32 bytes.
pub fn seal(key: &[u8], aad: &[u8], plain: &[u8]) -> Option<Vec<u8>> {
    let nonce = XNonce::generate();
    let payload = Payload { msg: plain, aad };
    let cipher = XChaCha20Poly1305::new_from_slice(key).ok()?;
    let sealed = cipher.encrypt(&nonce, payload).ok()?;
    Some([nonce.as_slice(), &sealed].concat())
}

/// Decrypts a value. `None` if it is damaged, or was encrypted with another key or for another
/// location.
pub fn unseal(key: &[u8], aad: &[u8], sealed: &[u8]) -> Option<Vec<u8>> {
    let (nonce, sealed) = sealed.split_at_checked(NONCE_BYTES)?;
    let payload = Payload { msg: sealed, aad };
    let cipher = XChaCha20Poly1305::new_from_slice(key).ok()?;
    cipher.decrypt(&XNonce::try_from(nonce).ok()?, payload).ok()
}
