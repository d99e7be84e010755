//! Builds: the parameters and the reply of `POST /build`, and the build cache.

pub mod cache;
pub mod reply;
pub mod request;
