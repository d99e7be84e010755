//! The call from a manager to the agent of one node: its requests, the items of a reply, and how
//! it fails. `reports` has the rows, which are also the JSON of the Engine API.
//!
//! A new kind of call is a variant of [`AgentRequest`], and of [`ReplyItem`] if it needs one. An
//! agent that does not know a request replies [`CallFailure::Unsupported`].

mod reports;

use alloc::{string::String, vec::Vec};

pub use reports::{
    Connection, ConnectionState, DropReport, MapDifference, ServiceTraffic, Verification,
};
use serde::{Deserialize, Serialize};

/// What a manager requests of an agent.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum AgentRequest {
    /// The node's conntrack entries: [`ReplyItem::Connection`] and [`ReplyItem::Omitted`].
    Flows {
        /// Only the connections to the service with this name.
        service: Option<String>,
        /// Maximal number of connections in the reply.
        limit: u64,
    },
    /// The counters of each service and backend: [`ReplyItem::Traffic`].
    Traffic,
    /// The dropped packets by reason: [`ReplyItem::Drops`].
    Drops,
    /// Compare the eBPF maps with the plan and repair them: one [`ReplyItem::Verification`].
    Verify,
}

/// An element of a reply. A reply is a stream of them, so that no message grows with a table.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ReplyItem {
    Connection(Connection),
    /// The number of rows beyond the request's limit.
    Omitted(u64),
    Traffic(ServiceTraffic),
    Drops(DropReport),
    Verification(Verification),
}

/// Why a call has no complete reply.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub enum CallFailure {
    /// The agent has no connection to the leader, or lost it during the call.
    #[error("its agent is not connected")]
    NotConnected,
    /// The agent did not accept or finish the call in time.
    #[error("its agent did not reply in time")]
    Timeout,
    /// The agent, or a manager between it and the caller, is of an earlier release.
    #[error("its agent or the leader is too old for this request: upgrade it")]
    Unsupported,
    /// The agent could not carry the request out, or the manager could not relay it.
    #[error("{0}")]
    Error(String),
}

/// The outcome of a call.
pub type Reply = Result<Vec<ReplyItem>, CallFailure>;
