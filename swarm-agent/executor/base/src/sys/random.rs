//! Random bytes, and random names for temporary files and for objects in containerd.

use std::io;

use crate::Error;

/// Bytes from the kernel's generator.
pub fn random<const N: usize>() -> io::Result<[u8; N]> {
    let mut bytes = [0; N];
    getrandom::fill(&mut bytes).map_err(|error| io::Error::other(error.to_string()))?;
    Ok(bytes)
}

/// 16 random bytes as text, for names that must not meet.
pub fn random_hex() -> Result<String, Error> {
    let bytes = random::<16>().map_err(Error::file("read", "/dev/urandom"))?;
    Ok(hex::encode(bytes))
}
