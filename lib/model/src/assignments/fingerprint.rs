//! What may change in an assignment that only one node has.

use alloc::{boxed::Box, vec::Vec};

use serde::Serialize;

use super::{Assignment, Peer};
use crate::{
    hash,
    types::{AttachedContainer, Attachment, Endpoint, GenericResource, Task, TaskState, Volume},
};

/// Assignments with the same key and fingerprint are equal for their node.
#[derive(Clone, Debug, PartialEq, Serialize)]
pub enum Fingerprint {
    /// The specification of a task never changes, and its node has itself reported its states. All
    /// that the node has to know of them is that the managers have seen the task run: a task that
    /// its node forgets must not run twice.
    Task {
        desired: TaskState,
        has_run: bool,
        attachments: Vec<Attachment>,
        /// This and the next differ only if a restored swarm has placed the task again.
        endpoint: Option<Box<Endpoint>>,
        generic_resources: Vec<GenericResource>,
    },
    /// The content of secrets and configs never changes.
    File,
    Address(Attachment),
    Container(AttachedContainer),
    Volume(Box<Volume>),
    ThisNode(Box<Peer>),
}

impl Fingerprint {
    pub fn of_task(task: &Task) -> Self {
        Self::Task {
            desired: task.desired_state,
            has_run: task.status.state >= TaskState::Running,
            attachments: task.attachments.clone(),
            endpoint: task.endpoint.clone().map(Box::new),
            generic_resources: task.generic_resources.clone(),
        }
    }

    /// `None` for an assignment that nodes share.
    pub fn of(item: &Assignment) -> Option<Self> {
        match item {
            Assignment::Task(task) => Some(Self::of_task(task)),
            Assignment::File(_) => Some(Self::File),
            Assignment::IngressAddress(address) => Some(Self::Address(address.clone())),
            Assignment::Container(container) => Some(Self::Container(container.clone())),
            Assignment::Volume(info) => Some(Self::Volume(Box::new(info.volume.clone()))),
            Assignment::ThisNode(own) => Some(Self::ThisNode(Box::new(own.clone()))),
            Assignment::Network(_)
            | Assignment::Endpoint(_)
            | Assignment::Service(_)
            | Assignment::Peer(_)
            | Assignment::Holder(_)
            | Assignment::Bans(_) => None,
        }
    }

    pub fn digest(&self) -> u64 {
        digest_json(self)
    }
}

/// The digest of an encoded assignment. Digests are added up, so all of their bits are mixed.
pub fn digest(encoded: &[u8]) -> u64 {
    hash::mix(hash::of_bytes(&[encoded]))
}

/// The digest of an assignment, or of a part of one, that is not encoded.
pub fn digest_json(value: &impl Serialize) -> u64 {
    digest(&serde_json::to_vec(value).expect("agents save their assignments as JSON"))
}
