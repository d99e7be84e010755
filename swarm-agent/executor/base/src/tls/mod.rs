//! What the TLS clients of registries and of log servers share.

pub mod pem;

pub use swarm_http::Verifier;
