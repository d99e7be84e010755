//! The protocols between machines. The `.proto` files in `swarm/v1` are the specification. This
//! crate makes no decisions about the cluster. Each layer imports only those below it:
//!
//! | module | content |
//! |---|---|
//! | [`client`] | a client for each gRPC service, with core types instead of messages |
//! | [`tls`] | a node's identity, its key and certificate files, and channels with mutual TLS |
//! | [`status`] | errors as gRPC statuses and back |
//! | [`convert`] | messages as core types and back |
//! | [`wire`] | the generated code; only the manager's API uses it, to implement the servers |
//! | `clock` | [`now`] |
#![forbid(unsafe_code)]

pub mod client;
mod clock;
pub mod convert;
mod redacted;
pub mod status;
pub mod tls;

/// Messages, clients and servers that are generated from the `.proto` files.
#[allow(
    clippy::all,
    clippy::allow_attributes_without_reason,
    clippy::pedantic,
    clippy::wildcard_enum_match_arm,
    clippy::use_self,
    clippy::or_fun_call,
    missing_debug_implementations,
    unreachable_pub,
    unused_qualifications,
    elided_lifetimes_in_paths,
    let_underscore_drop,
    reason = "generated code"
)]
pub mod wire {
    tonic::include_proto!("swarm.v1");
}

pub use clock::now;
pub use convert::{ConvertError, Wire};

/// Maximal size of a message that either side accepts. Lists are streamed and snapshots are sent in
/// chunks, so the largest message contains one object or one Raft entry.
pub const MAX_MESSAGE_BYTES: usize = 16 * 1024 * 1024;
/// The file beside a manager's unix socket in which it leaves the reason why it has ended.
pub const MANAGER_FAILURE_FILE: &str = "manager.failure";
/// Size of a snapshot chunk in bytes.
pub const SNAPSHOT_CHUNK_BYTES: usize = 512 * 1024;
/// Maximal number of assignments in one message.
pub const MAX_ASSIGNMENTS_PER_MESSAGE: usize = 256;
/// Maximal size of the assignments in one message, in bytes.
pub const MAX_ASSIGNMENT_BYTES_PER_MESSAGE: usize = 1024 * 1024;
