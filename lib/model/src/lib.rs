//! The model that managers and agents share, without I/O: the stored objects, the store, the
//! messages between them, and the rules of specifications. The decisions are in
//! `swarm-manager-core` and `swarm-agent-core`.
//!
//! Modules import only from their own row and the rows below it:
//!
//! | layer | modules |
//! |---|---|
//! | messages | `requests`, `assignments`, `agent_call`, `author`, `ca`, `import`, `local_images`, `rollout`, `volumes` |
//! | rules of specs | `feature_level`, `floor`, `labels`, `local_networks`, `logs`, `network`, `spec`, `spec_templates` |
//! | helpers | `backoff`, `backup_store`, `bans`, `error`, `limits`, `matrix`, `netfilter`, `spelling`, `standalone` |
//! | replicated state | `store`, `types`, `autolock`, `id`, `time`, `hash` |
#![no_std]
#![forbid(unsafe_code)]

extern crate alloc;
#[cfg(test)]
extern crate std;
// The cores share `fixtures`, which therefore names this crate as they do.
#[cfg(test)]
extern crate self as swarm_model;

pub mod agent_call;
pub mod assignments;
pub mod author;
pub mod autolock;
pub mod backoff;
pub mod backup_store;
pub mod bans;
pub mod ca;
pub mod error;
pub mod feature_level;
#[cfg(test)]
mod fixtures;
pub mod floor;
pub mod hash;
pub mod id;
pub mod import;
pub mod labels;
pub mod limits;
pub mod local_images;
pub mod local_networks;
pub mod logs;
pub mod matrix;
pub mod netfilter;
mod network;
pub mod requests;
pub mod rollout;
mod spec;
pub mod spec_templates;
pub mod spelling;
pub mod standalone;
pub mod store;
pub mod time;
pub mod types;
pub mod volumes;

pub use network::{exposure, host_routes, network_options, sub_interface};
pub use spec::{constraint, devices, drivers, health_check, image_reference};
