//! Measures the synced writes of the log, for the metrics and the problem `slow-disk`.

use std::{
    sync::Arc,
    time::{Duration, Instant},
};

use parking_lot::{Mutex, MutexGuard};

/// A sync that has run for this long counts before it ends, because it may never end.
const HUNG_AFTER: Duration = Duration::from_secs(10);

/// The syncs since the manager's start.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct SyncTimes {
    pub(crate) count: u64,
    pub(crate) total: Duration,
    /// The newest first.
    recent: [Duration; 3],
    running_since: Option<Instant>,
}

impl SyncTimes {
    fn record(&mut self, took: Duration) {
        self.count += 1;
        self.total += took;
        self.recent = [took, self.recent[0], self.recent[1]];
        self.running_since = None;
    }

    pub(super) const fn last(&self) -> Duration {
        self.recent[0]
    }

    /// The time that each of the recent syncs has taken at least. A busy disk has single slow ones.
    pub(crate) fn sustained(&self, now: Instant) -> Duration {
        let running = self.running_since.map(|since| now - since);
        let hung = running.filter(|it| *it >= HUNG_AFTER);
        hung.max(self.recent.into_iter().min()).unwrap_or_default()
    }
}

/// Shares the times between the log's thread and their readers.
#[derive(Clone, Debug, Default)]
pub(crate) struct SyncTimer(Arc<Mutex<SyncTimes>>);

impl SyncTimer {
    fn lock(&self) -> MutexGuard<'_, SyncTimes> {
        self.0.lock()
    }

    pub(crate) fn times(&self) -> SyncTimes {
        *self.lock()
    }

    pub(super) fn measure<T>(&self, write: impl FnOnce() -> T) -> T {
        let began = Instant::now();
        self.lock().running_since = Some(began);
        let written = write();
        self.lock().record(began.elapsed());
        written
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_disk_is_slow_after_three_slow_syncs_in_a_row_or_while_one_hangs() {
        let (mut times, now) = (SyncTimes::default(), Instant::now());
        let sustained = [900, 1, 900, 800, 700, 2].map(|took| {
            times.record(Duration::from_millis(took));
            times.sustained(now).as_millis()
        });
        assert_eq!(sustained, [0, 0, 1, 1, 700, 2]);
        assert_eq!((times.count, times.total.as_millis()), (6, 3303));
        times.running_since = Some(now);
        assert_eq!(times.sustained(now + HUNG_AFTER / 2).as_millis(), 2);
        assert_eq!(times.sustained(now + HUNG_AFTER), HUNG_AFTER);
    }
}
