//! How agents notify each other of tasks that have ended, without a manager: by UDP between the
//! nodes' own addresses on the ingress network.

/// Source and destination port of a notification. It is below 1024, so only a privileged process of
/// a node can send from it.
pub const PORT: u16 = 1012;
