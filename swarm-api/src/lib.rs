//! The types of the Docker Engine API and their conversions from and to core types. This crate does no I/O.
//!
//! The types are not those of `bollard-stubs`. Go's encoder omits some empty fields and writes others as `{}` or `null`, which
//! is visible to clients and to users of `inspect`. The generated stubs cannot express this, and they misspell `Healthcheck`.
//! Tests decode every answer with the stubs, so that both descriptions agree.
//!
//! Each kind of object has its own file. `#[docker]` ([`swarm_derive`]) generates a struct's conversions in both directions,
//! and the exceptions are written by hand next to it. A setting that core does not support causes an error with its name.
//! Nothing that a user requested is ignored silently.
#![forbid(unsafe_code)]

pub mod absent;
pub mod address;
pub mod archive;
pub mod backup;
pub mod container;
pub mod container_spec;
pub mod container_view;
pub mod endpoint;
pub mod error;
pub mod events;
pub mod exec;
mod fields;
pub mod file;
pub mod filters;
pub mod image;
pub mod info;
pub mod json;
pub mod login;
pub mod logs;
pub mod metrics;
pub mod mount;
pub mod network;
pub mod node;
pub mod node_network;
pub mod pull;
mod read;
pub mod service;
pub mod service_spec;
pub mod stats;
pub mod swarm;
pub mod swarm_network;
pub mod system;
pub mod task;
pub mod task_spec;
pub mod traffic;
pub mod ulimit;
mod unsupported;
pub mod usage;
pub mod version;
pub mod volume;
pub mod words;

pub use error::Refusal;
