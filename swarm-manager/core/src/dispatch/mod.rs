//! The dispatcher's data: the assignments that each node needs, sent as a snapshot and deltas.
//! `feed` computes them; their types are in [`swarm_model::assignments`]. Sessions and heartbeats
//! are in `leader::Leader`.

mod feed;
mod heartbeat;
mod pace;
mod progress;
mod view;

pub use feed::{Cursor, Feed, assignments_for};
pub use heartbeat::HeartbeatTimes;
pub use pace::RoundPace;
pub use progress::Progress;

#[cfg(test)]
mod tests;
