//! What the TLS clients of registries and of log servers share.

pub mod pem;
mod verifier;

pub use verifier::Verifier;
