//! Assignments: what each node must run and know, sent as a snapshot and deltas. Sessions and heartbeats are in
//! `leader::Leader`.

mod assignment;
mod diff;
mod feed;
mod follow;
mod notices;
mod progress;
mod topic;
mod view;

pub use assignment::{
    Assignment, AssignmentKey, Assignments, Delta, EndpointInfo, FileInfo, Former, Peer, Phase,
    ServiceInfo, tasks,
};
pub use diff::{apply, key_of, snapshot};
pub use feed::{Cursor, Feed, assignments_for};
pub use notices::{Heard, Notice, withdraw};
pub use progress::Progress;

#[cfg(test)]
mod tests;
