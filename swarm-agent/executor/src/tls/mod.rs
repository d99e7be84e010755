//! What the TLS clients of registries and of syslog servers share.

pub(crate) mod pem;
mod verifier;

pub(crate) use verifier::Verifier;
