//! The assignments that a node needs, as a snapshot and deltas. The leader's `dispatch` computes
//! them, and `delta` applies them on the agent.

mod activity;
mod assignment;
mod attach;
mod delta;
mod fingerprint;
mod held;
mod set;
mod shared_map;

pub use activity::Activity;
pub use assignment::{
    Assignment, AssignmentKey, Delta, EndpointInfo, FileInfo, Former, Peer, Phase, ProtectedPort,
    ServiceInfo, VolumeInfo,
};
pub use attach::{AttachRequest, WantedNetwork, corrections};
pub use delta::{apply, key_of, snapshot};
pub use fingerprint::{Fingerprint, digest, digest_json};
pub use held::{Held, HeldItem, Resume};
pub use set::{Assignments, tasks, volumes};
