//! The dispatcher's data: the assignments that each node needs, sent as a snapshot and deltas.
//! `feed` computes them on the leader, `delta` applies them on the agent. Sessions and heartbeats
//! are in `leader::Leader`.

mod assignment;
mod attach;
mod feed;
mod fingerprint;
mod heartbeat;
mod held;
mod pace;
mod progress;
mod set;
mod shared_map;
mod view;

pub use assignment::{
    Assignment, AssignmentKey, Delta, EndpointInfo, FileInfo, Former, Peer, Phase, ProtectedPort,
    ServiceInfo, VolumeInfo,
};
pub use attach::{AttachRequest, WantedNetwork, corrections};
pub use delta::{apply, key_of, snapshot};
pub use feed::{Cursor, Feed, assignments_for};
pub use fingerprint::{digest, digest_json};
pub use heartbeat::HeartbeatTimes;
pub use held::{Held, HeldItem, Resume};
pub use notifications::{Notification, PeerNotifications, withdraw};
pub use pace::RoundPace;
pub use progress::Progress;
pub use set::{Assignments, tasks, volumes};

mod delta;
mod notifications;
#[cfg(test)]
mod tests;
