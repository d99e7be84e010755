//! Authentication of nodes: keys and certificates, mutual TLS between machines, and the first
//! connection of a node that has only a join token.
//!
//! Every certificate contains the node's identifier (CN, and a DNS name equal to it), its role (OU,
//! and the DNS name `swarm-worker` or `swarm-manager`) and its cluster (O). A client accepts a
//! server by one of these names: "any manager" or "exactly this node". A server learns the node and
//! the role of its caller. `swarm_model::ca` decides which calls a role may make.
//!
//! Session resumption is disabled on both sides. Otherwise a removed node could reconnect with its
//! old identity.
//!
//! `credentials` has the files on disk, `identity` their form in memory, and `connect` the
//! channels.

mod clock_skew;
mod connect;
mod credentials;
mod identity;
mod issuer;
mod verify;

pub use clock_skew::{handshake_error, utc};
pub(crate) use connect::first_manager;
pub use connect::{anonymous, anonymous_to, any_manager, exact_node, unix, unverified};
pub use credentials::csr::{Csr, CsrError, new_csr};
pub use credentials::node_keys::{NodeKeys, SealedKeyError};
pub use credentials::{
    CA_FILE, CERT_FILE, Credentials, CredentialsError, KEY_FILE, is_key_sealed, reseal_key,
    was_key_exposed,
};
pub use identity::{Identity, Peer};
pub use issuer::{issuer_of, root_expiry, root_issuer};
pub use verify::TlsError;

/// DNS name and organisational unit of managers' certificates.
pub const MANAGER_NAME: &str = "swarm-manager";
/// DNS name and organisational unit of workers' certificates.
pub const WORKER_NAME: &str = "swarm-worker";
/// Common name of the root certificate.
pub const CA_NAME: &str = "swarm-ca";

/// SHA-256 of a root certificate's PEM text, as join tokens contain it.
pub fn digest(ca_pem: &str) -> [u8; 32] {
    use sha2::Digest;
    sha2::Sha256::digest(ca_pem.as_bytes()).into()
}

/// The digest as 64 hexadecimal digits.
pub fn digest_hex(ca_pem: &str) -> String {
    hex::encode(digest(ca_pem))
}
