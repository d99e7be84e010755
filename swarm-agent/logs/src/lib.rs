//! Container logs on disk, in Docker's json-file form: one JSON object per line, rotated by size.
//!
//! ```text
//! container -- pipes --> shim::run (own process per container) -- appends --> ID-json.log, .1, ...
//!                                                                                 ^
//!                                            reader (in the agent) -- inotify ----+
//! ```
//!
//! With the drivers `journald` and `syslog` the shim also sends each line to that server
//! (`forward`), and with `fluentd`, `gelf`, `splunk`, `awslogs` and plugins to a `collector`.
//! Attached clients get the output from its socket, unchanged (`live`).
//!
//! The writer is a process of its own, so the agent may be killed at any instant: nothing passes
//! through the agent on its way to the log.

pub mod collector;
mod connection;
pub(crate) mod files;
pub(crate) mod format;
pub mod forward;
pub(crate) mod framing;
pub mod live;
mod losses;
mod queue;
pub mod reader;
mod rotation;
pub mod shim;
mod stream;
mod tls;
pub(crate) mod writer;

use std::collections::BTreeMap;

use futures::stream::BoxStream;
use swarm_executor_base::{Error, Timestamp};
pub use swarm_model::logs::query::{LogQuery, LogSource};

pub use self::{losses::LogLosses, rotation::LogRotation};

/// One line as the container wrote it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LogLine {
    pub source: LogSource,
    pub time: Timestamp,
    /// Ends with a newline, unless it is a part of a line longer than 16 KiB, or the container
    /// ended without one.
    pub text: String,
    /// What the log driver adds to each line: its tag, labels and variables of the container.
    pub attributes: BTreeMap<String, String>,
}

pub type LogStream = BoxStream<'static, Result<LogLine, Error>>;
