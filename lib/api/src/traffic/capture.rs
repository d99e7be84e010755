//! The route that captures a service's packets on all nodes, and what it shares with the capture on
//! one node.

use swarm_model::agent_call::CaptureBatch;

use super::pcapng;

/// `GET`, with the parameter [`super::SERVICE`]: an endless [multiplexed](crate::logs::frame)
/// stream, with pcapng as its stdout and lines for the operator as its stderr.
pub const PATH: &str = "/traffic/capture";
/// Query parameter: a port that the packets must have.
pub const PORT: &str = "port";
/// Query parameter: the maximal number of bytes of each packet, see [`snap_len`].
pub const LENGTH: &str = "length";
/// The default of [`LENGTH`]: all headers of an encapsulated packet, and some of its payload.
pub const DEFAULT_LENGTH: u32 = 256;
/// The refusal of both command lines.
pub const NOT_TO_TERMINAL: &str =
    "refusing to write pcapng to a terminal: use --write FILE, or pipe to `tcpdump -r -`";

/// The snapshot length for a user's length, of which 0 means whole packets, as in tcpdump.
pub fn snap_len(length: u32) -> u32 {
    match length {
        1..pcapng::MAX_SNAP_LEN => length,
        _ => pcapng::MAX_SNAP_LEN,
    }
}

/// The number of frames that one node has lost.
#[derive(Debug, Default)]
pub struct Losses(u64);

impl Losses {
    /// Adds a batch's losses, appends the interface's statistics to `blocks`, and returns a warning
    /// about a gap. An empty batch gets statistics too, because only a write shows that the reader
    /// has gone.
    pub fn record(
        &mut self,
        batch: &CaptureBatch,
        interface: u32,
        blocks: &mut Vec<u8>,
    ) -> Option<String> {
        self.0 = self.0.saturating_add(batch.lost);
        let warning = if batch.pause.is_zero() {
            (batch.lost != 0).then(|| {
                format!(
                    "{} frames lost so far: select a port or a shorter length, or read faster",
                    self.0
                )
            })
        } else {
            let seconds = batch.pause.as_secs_f64();
            Some(format!(
                "the capture was off for {seconds:.1} s, because its reader had stalled"
            ))
        };
        if warning.is_some() || batch.frames.is_empty() {
            blocks.extend(pcapng::statistics(
                interface,
                batch.time,
                self.0,
                warning.as_deref(),
            ));
        }
        warning
    }

    /// The sum so far.
    pub const fn total(&self) -> u64 {
        self.0
    }
}
