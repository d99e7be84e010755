//! The Docker Engine HTTP API: the one API for our command line and for every other client.
//!
//! Handlers decode and encode with `swarm-api`, and call [`ControlPlane`] (the cluster, through a
//! manager) or the traits of this node: [`Swarm`], [`Containers`], [`Lifecycle`], [`Images`],
//! [`Volumes`], [`Networks`], [`Bans`], [`System`], [`Builder`]. Decisions are pure functions in
//! `swarm-api` or in [`preconditions`]. Nothing here knows containerd, gRPC or Raft.
//!
//! A module imports only from the rows below its own.
//!
//! | module | subject |
//! |---|---|
//! | `read_only`, `tls`, `page`, `metrics` | the read-only socket; the TLS port; the web page's port; the Prometheus endpoint |
//! | `remote` | what the TLS port and the page's have in common |
//! | `server` | the Engine API's socket, and the middleware of all routes |
//! | `routes` | the handlers, and how to add one |
//! | `access` | callers, the permissions of routes, and the audit log |
//! | `state`, `preconditions` | what handlers extract; checks of the membership |
//! | `http` | requests, responses and errors |
//! | `host` | the traits of this node |
//! | `control_plane` | the traits of the cluster |
#![forbid(unsafe_code)]

mod access;
mod control_plane;
mod host;
mod http;
mod metrics;
mod page;
pub mod preconditions;
mod read_only;
mod remote;
mod routes;
mod server;
mod state;
mod tls;

pub use access::{Role, Route, audit::TARGET as AUDIT_TARGET, current_author};
pub use control_plane::{ControlCalls, ControlPlane, LogSelector, LogStream, ServerIdentity};
pub use host::{
    AttachSession, Bans, Builder, BuiltImage, CommandLine, Containers, ExecSession, FileStream,
    Host, HostError, HostInit, HostJoin, HostRestore, Images, ImportSource, Lifecycle, Networks,
    PluginChange, PluginTarget, Plugins, PullEvent, PushEvent, RemoveOptions, StopOptions, Swarm,
    System, Volumes, WaitCondition,
};
pub use metrics::serve_metrics;
pub use page::Bundle;
pub use read_only::serve_read_only;
pub use routes::list_routes;
pub use server::{ServeError, bind, serve};
pub use state::Api;
pub use tls::serve_tls;
