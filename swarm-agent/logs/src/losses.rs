//! The count of lines that a log driver has not delivered. The shim keeps it in a file beside the
//! log, where the agent reads it.

use std::fs::{self, File};
use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use parking_lot::Mutex;

/// Has both numbers at a fixed width, so that one write replaces them.
const FILE: &str = "log-losses";

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct LogLosses {
    /// In all runs of the container.
    pub dropped: u64,
    /// Those that wait for a failing collector after the container's exit.
    pub pending: u64,
}

impl LogLosses {
    /// Those of the container with this log.
    pub fn read(log: &Path) -> Self {
        let text = fs::read_to_string(log.with_file_name(FILE)).unwrap_or_default();
        let mut numbers = text.split_whitespace().map(|it| it.parse().unwrap_or(0));
        let mut next = || numbers.next().unwrap_or(0);
        Self {
            dropped: next(),
            pending: next(),
        }
    }
}

/// The shim's side. The default has no file.
#[derive(Clone, Debug, Default)]
pub(crate) struct LossCounter(Arc<Mutex<Counted>>);

#[derive(Debug, Default)]
struct Counted {
    losses: LogLosses,
    path: PathBuf,
    /// Made at the first loss.
    file: Option<File>,
}

impl LossCounter {
    pub(crate) fn beside(log: &Path) -> Self {
        let (losses, path) = (LogLosses::read(log), log.with_file_name(FILE));
        let counter = Self(Arc::new(Mutex::new(Counted {
            losses,
            path,
            file: None,
        })));
        counter.set_pending(0);
        counter
    }

    pub(crate) fn add(&self, lines: u64) {
        self.change(|losses| losses.dropped += lines);
    }

    pub(crate) fn set_pending(&self, lines: u64) {
        self.change(|losses| losses.pending = lines);
    }

    fn change(&self, change: impl FnOnce(&mut LogLosses)) {
        let Counted { losses, path, file } = &mut *self.0.lock();
        let before = *losses;
        change(losses);
        if *losses == before {
            return;
        }
        if file.is_none() {
            *file = File::options()
                .write(true)
                .create(true)
                .truncate(false)
                .open(path)
                .ok();
        }
        if let Some(file) = file {
            // On a full disk the next loss tries again.
            let text = format!("{:20} {:20}\n", losses.dropped, losses.pending);
            drop(file.write_all_at(text.as_bytes(), 0));
        }
    }
}
