//! What the executor shares with its crates for images, logs and volumes.
//!
//! | module | subject |
//! |---|---|
//! | `proxy`, `tls` | the proxies of the environment; certificates |
//! | `sys` | files, mounts, decompression, locks, time and random names |
//! | `container_id`, `error` | what callers pass in and get back |

mod container_id;
mod error;
pub mod proxy;
pub mod sys;
pub mod tls;

pub use swarm_model::time::Timestamp;

pub use container_id::ContainerId;
pub use error::{Error, PullFailure, UserError, root_cause};
