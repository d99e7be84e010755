//! A capture of a service's packets on one node.

use alloc::{string::String, vec::Vec};
use core::time::Duration;

use serde::{Deserialize, Serialize};

use crate::time::Timestamp;

/// Selects the packets.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct CaptureRequest {
    /// The service's name. The node need not know it yet.
    pub service: String,
    /// A port that the packets must have; 0 for any.
    pub port: u16,
    /// Maximal number of bytes of each packet.
    pub snap_len: u32,
}

/// The frames and losses since the last batch. The first batch is empty, and so are those that an
/// idle capture sends every few seconds.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct CaptureBatch {
    /// The node's clock.
    pub time: Timestamp,
    pub frames: Vec<CapturedFrame>,
    /// Frames for which the node's buffer had no room.
    pub lost: u64,
    /// How long the capture was off because its reader had stalled.
    pub pause: Duration,
}

/// An Ethernet frame as a program saw it.
#[derive(Clone, derive_more::Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct CapturedFrame {
    pub time: Timestamp,
    /// Whether it has come from the underlay, and not from a task.
    pub is_from_underlay: bool,
    /// Whether the program has run.
    pub is_after: bool,
    /// The frame's full length.
    pub length: u32,
    /// The frame's beginning.
    #[debug(skip)]
    pub data: Vec<u8>,
}
