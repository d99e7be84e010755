//! Converts messages to core types and back. `build/conversions.rs` generates the conversion of
//! every message from the `.proto` files. This module contains the rules for single fields, and the
//! few conversions that are written by hand.
//!
//! Peers of neighbouring versions understand each other. A field that the sender does not know is
//! read as its default, and a field that the receiver does not know is ignored. A value that a core
//! type cannot represent is refused, and the error contains the path of the field.

mod control;
pub mod field;
mod mount;
mod scalar;
#[cfg(test)]
mod tests;

use swarm_model::{
    id::TaskId,
    types::{RemovedNodes, TaskStatus},
};

use crate::wire;
use field::{Choice, Field, read};

/// Why a message cannot be converted to a core type.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ConvertError {
    /// An error in a field of the message.
    #[error("{path}: {error}")]
    In {
        /// The fields from the outermost to the innermost, with their names in the `.proto` files:
        /// `task.container.mounts`.
        path: String,
        /// The error in the innermost field.
        error: Box<Self>,
    },
    /// A required message or `oneof` is missing, or the receiver does not know the variant.
    #[error("a value is missing or of an unknown kind")]
    Missing,
    /// The receiver does not know this enum value.
    #[error("{value} is not a known {name}")]
    UnknownEnum {
        /// The name of the enum.
        name: &'static str,
        /// The number in the message.
        value: i32,
    },
    /// The number is too large for the core type.
    #[error("{0} is out of range")]
    OutOfRange(u64),
    /// The address does not have 4 or 16 bytes.
    #[error("an address of {len} bytes is not an IP address")]
    Address {
        /// Number of bytes in the message.
        len: usize,
    },
    /// The text is not of the form `address:port`.
    #[error("{text:?} is not an address with a port")]
    SocketAddress {
        /// The text in the message.
        text: String,
    },
    /// The bytes are no message.
    #[error(transparent)]
    Encoding(#[from] prost::DecodeError),
    /// The text is not an identifier.
    #[error(transparent)]
    Id(#[from] swarm_model::id::InvalidId),
}

impl ConvertError {
    /// Adds the field that contains the error.
    #[must_use]
    pub(crate) fn within(self, field: &str) -> Self {
        let (path, error) = if let Self::In { path, error } = self {
            (format!("{field}.{path}"), error)
        } else {
            (field.to_owned(), Box::new(self))
        };
        Self::In { path, error }
    }
}

/// A core type that can be sent in a message.
pub trait Wire: Sized {
    /// The type in the message.
    type Message;

    /// Converts the value for sending.
    fn to_wire(&self) -> Self::Message;

    /// Converts a received value.
    fn from_wire(message: Self::Message) -> Result<Self, ConvertError>;
}

/// Converts a list for sending.
pub(crate) fn list<T: Wire>(items: &[T]) -> Vec<T::Message> {
    items.iter().map(T::to_wire).collect()
}

/// Converts a received list.
pub(crate) fn from_list<T: Wire>(messages: Vec<T::Message>) -> Result<Vec<T>, ConvertError> {
    messages.into_iter().map(T::from_wire).collect()
}

/// Converts a received value that must be present.
pub fn required<T: Wire>(message: Option<T::Message>, field: &str) -> Result<T, ConvertError> {
    message
        .ok_or(ConvertError::Missing)
        .and_then(T::from_wire)
        .map_err(|error| error.within(field))
}

#[allow(
    clippy::all,
    clippy::pedantic,
    clippy::use_self,
    reason = "generated code"
)]
mod generated {
    use super::{Choice, ConvertError, Field, Wire, read, wire};

    include!(concat!(env!("OUT_DIR"), "/conversions.rs"));
}

impl Wire for RemovedNodes {
    type Message = wire::RemovedNodes;

    fn to_wire(&self) -> wire::RemovedNodes {
        let nodes = self.iter().map(|(node, until)| wire::RemovedNode {
            node_id: node.to_wire(),
            until_ns: until.to_wire(),
        });
        wire::RemovedNodes {
            nodes: nodes.collect(),
        }
    }

    fn from_wire(message: wire::RemovedNodes) -> Result<Self, ConvertError> {
        let nodes = message.nodes.into_iter();
        nodes
            .map(|node| {
                Ok((
                    read("node_id", node.node_id)?,
                    read("until_ns", node.until_ns)?,
                ))
            })
            .collect()
    }
}

/// The state of a task in an agent's report.
impl Wire for (TaskId, TaskStatus) {
    type Message = wire::TaskReport;

    fn to_wire(&self) -> wire::TaskReport {
        wire::TaskReport {
            task: self.0.to_wire(),
            status: Some(self.1.to_wire()),
        }
    }

    fn from_wire(message: wire::TaskReport) -> Result<Self, ConvertError> {
        Ok((
            read("task", message.task)?,
            required(message.status, "status")?,
        ))
    }
}
