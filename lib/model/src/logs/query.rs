//! The output of tasks: where a line comes from, and which lines a client requests.

use serde::{Deserialize, Serialize};

use crate::time::Timestamp;

/// The stream that a line was written to.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum LogSource {
    /// Standard output.
    #[default]
    Stdout,
    /// Standard error.
    Stderr,
}

/// Selects a part of the output. The default is everything that has been written until now.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LogQuery {
    /// Include standard output.
    pub stdout: bool,
    /// Include standard error.
    pub stderr: bool,
    /// Continue with new output after the existing output, until the container has ended.
    pub follow: bool,
    /// The number of lines at the end of each task's output, both streams together. `None` means
    /// all lines.
    pub tail: Option<u64>,
    /// Only output since this time. Zero means no limit.
    pub since: Timestamp,
    /// Only output until this time. Zero means no limit.
    pub until: Timestamp,
}

impl Default for LogQuery {
    fn default() -> Self {
        Self {
            stdout: true,
            stderr: true,
            follow: false,
            tail: None,
            since: Timestamp::default(),
            until: Timestamp::default(),
        }
    }
}

impl LogQuery {
    /// Whether a line of this stream and time is wanted. `tail` is not considered.
    pub fn wants(&self, source: LogSource, time: Timestamp) -> bool {
        let is_wanted = match source {
            LogSource::Stdout => self.stdout,
            LogSource::Stderr => self.stderr,
        };
        is_wanted && time >= self.since && !self.is_past(time)
    }

    /// Whether lines from this time on are later than wanted.
    pub fn is_past(&self, time: Timestamp) -> bool {
        !self.until.is_zero() && time > self.until
    }
}
