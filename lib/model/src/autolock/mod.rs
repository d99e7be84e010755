//! Autolock: the unlock key that an operator enters at a restarted manager, and the keys that
//! encrypt the data on its disk.
//!
//! ```text
//!   unlock key (in the cluster object; the operator keeps a copy)
//!      └─ wraps seal.key, which holds
//!            ├─ data keys:  seal every value of the Raft state; the first one seals new values
//!            └─ node keys:  seal the private key of the node's certificate; the first one is the current one
//! ```
//!
//! The unlock key encrypts one file only, so changing it is one atomic replacement of that file. At
//! every moment exactly one unlock key opens the whole disk. Afterwards the data is sealed again
//! with new keys, step by step ([`next_step`]); the old keys stay in `seal.key` until no data needs
//! them.

mod key;
mod step;
#[cfg(test)]
mod tests;

/// The response of a locked manager to every request except unlocking. Docker's text.
pub const LOCKED: &str = "Swarm is encrypted and needs to be unlocked before it can be used. Please use \"docker swarm unlock\" to unlock it.";
/// The response to an unlock key of a manager that is not locked. Docker's text.
pub const NOT_LOCKED: &str = "swarm is not locked";

pub use key::{InvalidUnlockKey, KeyId, ManagerLock, NamedKey, SecretKey};
pub use step::{DiskKeys, KeyRing, NodeKeySeal, Step, next_step};
