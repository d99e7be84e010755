//! Random names for temporary files and for objects in containerd.

use std::io;

use crate::Error;

/// 16 random bytes as text, for names that must not meet.
pub fn random_hex() -> Result<String, Error> {
    let mut bytes = [0; 16];
    getrandom::fill(&mut bytes).map_err(|error| {
        Error::file("read", "/dev/urandom")(io::Error::other(error.to_string()))
    })?;
    Ok(hex::encode(bytes))
}
