//! The limits of a container's log files.

use serde::{Deserialize, Serialize};

/// When a container's log is rotated. Sizes are those on disk, where each line takes about 70 bytes
/// more than its text.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LogRotation {
    /// A file is rotated before it grows beyond this; `None`: never.
    pub max_size_bytes: Option<u64>,
    /// At least 1; the current file counts.
    pub max_files: u32,
}

impl Default for LogRotation {
    /// 30 MiB per container. Docker's json-file logs grow without bound by default.
    fn default() -> Self {
        Self {
            max_size_bytes: Some(10 << 20),
            max_files: 3,
        }
    }
}
