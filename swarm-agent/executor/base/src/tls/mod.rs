//! What the TLS clients of registries and of syslog servers share.

pub mod pem;
mod verifier;

pub use verifier::Verifier;
