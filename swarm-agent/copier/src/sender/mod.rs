//! Sends a directory, or what has changed in it since the last pass.

mod clones;
mod index;
mod links;
mod output;
mod scan;
pub(crate) mod settling;
mod snapshot;

use std::io::{self, Write};
use std::path::Path;
use std::time::{Duration, SystemTime};

use crate::frame::Summary;
pub use clones::{clone_time, has_reflinks};
pub use snapshot::Snapshot;

/// File systems round their times down by less than this.
const GRANULARITY: Duration = Duration::from_secs(2);

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Pass {
    /// The last pass that the receiver has completed, if it has begun none since. Unless the
    /// sender's index is of that pass, all is sent.
    pub base: Option<u64>,
    /// Nothing writes to the source any more. A file that is seen to change or vanish is an error.
    pub is_last: bool,
}

/// Sends one pass. `index_dir` is created, and holds what the next pass needs to know of this one.
/// It belongs to one pair of source and destination, and may be removed between passes.
///
/// Something is written and flushed at least every second, and an error of `out` ends the pass.
pub fn send(
    source: &Path,
    index_dir: &Path,
    pass: Pass,
    out: &mut dyn Write,
) -> io::Result<Summary> {
    send_at(SystemTime::now(), source, index_dir, pass, out)
}

pub(crate) fn send_at(
    now: SystemTime,
    source: &Path,
    index_dir: &Path,
    pass: Pass,
    out: &mut dyn Write,
) -> io::Result<Summary> {
    output::relay(out, |output| {
        scan::run(source, index_dir, pass, now - GRANULARITY, None, output)
    })
}
