//! What the delivery needs of a collector's client.

use std::collections::VecDeque;
use std::io;
use std::time::Duration;

use swarm_executor_base::Timestamp;

use crate::LogSource;

/// A line without its newline.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Line {
    pub(super) source: LogSource,
    pub(super) time: Timestamp,
    pub(super) text: String,
    pub(super) part: Option<Part>,
}

/// Marks a piece of a line longer than 16 KiB.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Part {
    /// The same for all pieces of a line.
    pub(super) id: [u8; 32],
    /// From 1.
    pub(super) ordinal: u32,
    pub(super) is_last: bool,
}

impl Line {
    pub(super) const fn since_epoch(&self) -> Duration {
        Duration::from_nanos(self.time.0)
    }

    pub(super) const fn stream(&self) -> &'static str {
        match self.source {
            LogSource::Stdout => "stdout",
            LogSource::Stderr => "stderr",
        }
    }
}

/// Why lines were not delivered. The text contains no secret.
#[derive(Debug, thiserror::Error)]
pub(super) enum Failure {
    /// Another attempt may succeed.
    #[error("{0}")]
    Temporary(String),
    /// Sending the same lines again is of no use.
    #[error("{0}")]
    Final(String),
    /// The batch is too large or has an invalid line, so a part of it may pass.
    #[error("{0}")]
    Batch(String),
}

impl From<io::Error> for Failure {
    fn from(error: io::Error) -> Self {
        // That is how a socket reports its timeout.
        if error.kind() == io::ErrorKind::WouldBlock {
            return Self::Temporary("timed out".to_owned());
        }
        Self::Temporary(error.to_string())
    }
}

/// How lines are batched, and how a failure is retried.
#[derive(Clone, Copy, Debug)]
pub(super) struct Policy {
    /// How long the first line of a batch waits for others.
    pub(super) linger: Duration,
    pub(super) batch_lines: usize,
    /// The most lines that may wait for a batch.
    pub(super) buffer_lines: Option<u64>,
    /// The pause after a failure grows by half from the first of these to the second.
    pub(super) pauses: (Duration, Duration),
    /// After so many retries a batch is dropped.
    pub(super) max_retries: Option<u32>,
    /// After the container's exit, how long a collector may fail before the backlog is dropped.
    pub(super) exit_timeout: Duration,
}

impl Default for Policy {
    fn default() -> Self {
        Self {
            linger: Duration::ZERO,
            batch_lines: 1000,
            buffer_lines: None,
            pauses: (Duration::from_secs(1), Duration::from_secs(30)),
            max_retries: None,
            exit_timeout: Duration::from_mins(1),
        }
    }
}

pub(super) trait Protocol: Send {
    fn policy(&self) -> Policy;

    /// Runs in the agent, before the container starts.
    fn check(&mut self) -> Result<(), Failure> {
        Ok(())
    }

    /// Runs in the thread that sends, before the first line.
    fn begin(&mut self) {}

    /// Connects if need be. After a failure some of the lines may have arrived.
    fn send(&mut self, lines: &[Line]) -> Result<(), Failure>;

    /// Makes a line ready to be sent, unless it is held back to be joined with later ones.
    fn admit(&mut self, line: Line, ready: &mut VecDeque<Line>) {
        ready.push_back(line);
    }

    /// Gives up the lines that were held back since `before` or longer. Returns whether some
    /// remain.
    fn release(&mut self, _before: Timestamp, _ready: &mut VecDeque<Line>) -> bool {
        false
    }
}

pub(super) fn hostname() -> String {
    let name = nix::unistd::gethostname().unwrap_or_default();
    name.to_string_lossy().into_owned()
}
