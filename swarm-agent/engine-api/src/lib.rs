//! The Docker Engine HTTP API on a unix socket: the one API for people, for our command line and for everybody else's
//! clients.
//!
//! ```text
//!   docker, swarm-manager, Portainer ─► unix socket ─► handlers ─► ControlPlane (the cluster, over a manager)
//!                                                              └─► Host (this node: containers, images, membership)
//! ```
//!
//! Handlers parse with `swarm-api`, ask one of the two traits and print with `swarm-api`; decisions are pure functions
//! there or in [`gate`]. Nothing here knows containerd, gRPC or Raft.
#![forbid(unsafe_code)]

mod control_plane;
mod host;
mod http;
mod metrics;
pub mod preconditions;
mod routes;
mod server;
mod state;

pub use control_plane::{ControlPlane, LogSelector, LogStream, TaskScope, TokenRotation};
pub use host::{
    Containers, ExecSession, FileStream, Host, HostError, HostInit, HostJoin, HostRestore, Images,
    Networks, PullEvent, Swarm, System, Volumes,
};
pub use metrics::serve_metrics;
pub use server::{ServeError, bind, serve};
pub use state::Api;
