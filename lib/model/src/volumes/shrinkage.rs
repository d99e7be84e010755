//! The loss of data after which a volume looks wiped.

use alloc::{format, string::String};

/// The least loss of files that looks like a wipe. Locks, sockets and journals come and go.
const MIN_LOST_FILES: u64 = 16;
/// The least loss of bytes that looks like a wipe, unless none are left.
const MIN_LOST_BYTES: u64 = 64 << 10;

/// Describes such a loss, given the files and the bytes before and after it.
pub fn shrinkage([old, new]: [u64; 2], [before, after]: [u64; 2]) -> Option<String> {
    // Closing SQLite leaves one file of three.
    if new.saturating_mul(3) < old && old - new >= MIN_LOST_FILES {
        Some(format!("has shrunk from {old} to {new} files"))
    } else if after.saturating_mul(2) < before && (after == 0 || before - after >= MIN_LOST_BYTES) {
        Some(format!("has shrunk from {before} to {after} bytes"))
    } else {
        None
    }
}
