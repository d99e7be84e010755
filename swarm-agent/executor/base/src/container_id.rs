//! The identifier of a container.

use std::fmt;

use serde::{Deserialize, Serialize};

use crate::Error;

/// Longest identifier containerd accepts.
const MAX_ID_LENGTH: usize = 76;

/// A container's identifier: 64 hexadecimal digits when generated, any name containerd accepts
/// else.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(transparent)]
pub struct ContainerId(String);

impl ContainerId {
    /// Checks containerd's rule: letters and digits, `.`, `_`, `-` between them, at most 76 bytes.
    pub fn new(id: impl Into<String>) -> Result<Self, Error> {
        let id = id.into();
        let edges = id.starts_with(|c: char| c.is_ascii_alphanumeric())
            && id.ends_with(|c: char| c.is_ascii_alphanumeric());
        let inner = id
            .bytes()
            .all(|b| b.is_ascii_alphanumeric() || b"._-".contains(&b));
        if edges && inner && id.len() <= MAX_ID_LENGTH {
            Ok(Self(id))
        } else {
            Err(Error::InvalidContainerId { id })
        }
    }

    /// An identifier of Docker's form, from 32 random bytes.
    pub fn from_random(bytes: [u8; 32]) -> Self {
        Self(hex::encode(bytes))
    }

    pub fn as_str(&self) -> &str {
        &self.0
    }

    /// The first twelve characters: what tables show and what the default host name is.
    pub fn short(&self) -> &str {
        self.0.get(..12).unwrap_or(&self.0)
    }
}

impl fmt::Display for ContainerId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn container_ids_follow_containerds_rule() {
        for good in ["a", "web.1.abc", "A-b_c.9", &"a".repeat(76)] {
            assert_eq!(ContainerId::new(good).unwrap().as_str(), good);
        }
        for bad in ["", "-a", "a-", "a/b", "a b", "../x", &"a".repeat(77)] {
            assert!(ContainerId::new(bad).is_err(), "{bad:?}");
        }
        let id = ContainerId::from_random([0xab; 32]);
        assert_eq!((id.as_str().len(), id.short()), (64, "abababababab"));
        assert_eq!(ContainerId::new("abc").unwrap().short(), "abc");
    }
}
