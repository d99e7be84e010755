//! When a manager takes a snapshot of its state, and which log entries it deletes afterwards
//! (`swarm update --snapshot-interval`). Each manager decides this for itself from the replicated
//! settings. Entries differ in size by a factor of ten thousand, so their bytes count as well:
//! otherwise a few busy services with long specifications could fill the disk.

use alloc::collections::VecDeque;

use swarm_model::types::ClusterSpec;

/// Bytes of entries after which a snapshot is made, whatever their number.
const SNAPSHOT_BYTES: u64 = 128 * 1024 * 1024;
/// Bytes of entries that are kept for slow followers at most. A follower that needs older ones gets
/// the snapshot.
const KEPT_BYTES: u64 = 32 * 1024 * 1024;

/// The sizes of the entries that were applied since this manager was started.
#[derive(Clone, Debug, Default)]
pub struct LogSizes {
    /// Indexes of entries with the bytes of all entries up to and including this one.
    ends: VecDeque<(u64, u64)>,
    /// The bytes up to the first of them.
    start: u64,
}

impl LogSizes {
    /// Adds the entry that was applied last.
    pub fn add(&mut self, index: u64, bytes: usize) {
        let bytes = u64::try_from(bytes).unwrap_or(u64::MAX);
        self.ends
            .push_back((index, self.total().saturating_add(bytes)));
    }

    /// Forgets the entries up to and including `index`.
    pub fn forget(&mut self, index: u64) {
        while let Some((_, end)) = self.ends.pop_front_if(|(at, _)| *at <= index) {
            self.start = end;
        }
    }

    fn total(&self) -> u64 {
        self.ends.back().map_or(self.start, |(_, end)| *end)
    }

    /// Bytes of the entries after `index`.
    fn after(&self, index: u64) -> u64 {
        let next = self.ends.partition_point(|(at, _)| *at <= index);
        let before = next.checked_sub(1).and_then(|last| self.ends.get(last));
        self.total() - before.map_or(self.start, |(_, end)| *end)
    }

    /// The entry up to which the log has to be deleted, so that at most `bytes` are left up to the
    /// entry `last`. 0 if there are not more now.
    fn excess(&self, last: u64, bytes: u64) -> u64 {
        let room = self.after(last).saturating_add(bytes);
        if self.total() - self.start <= room {
            return 0;
        }
        let excess = |(_, end): &(u64, u64)| self.total() - end > room;
        let first = self.ends.get(self.ends.partition_point(excess));
        first.map_or(0, |(at, _)| *at)
    }
}

/// The state of a manager's log, as indexes of entries.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct LogExtent {
    /// Last applied entry.
    pub applied: u64,
    /// Last entry that the newest snapshot holds; 0 if there is no snapshot.
    pub snapshot: u64,
    /// Last deleted entry; 0 if there is none.
    pub purged: u64,
    /// Last applied entry when the last snapshot was started; that snapshot may not be finished
    /// yet.
    pub asked: u64,
}

/// What to do with the log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Compaction {
    /// Make a snapshot.
    Snapshot,
    /// Delete the entries up to and including this one.
    Purge(u64),
}

/// The next step, if there is one. Only entries that a snapshot holds are deleted.
pub fn compaction(log: LogExtent, sizes: &LogSizes, spec: &ClusterSpec) -> Option<Compaction> {
    let last = log.snapshot.max(log.asked);
    let since = log.applied.saturating_sub(last);
    if since >= spec.snapshot_interval.max(1) || sizes.after(last) >= SNAPSHOT_BYTES {
        return Some(Compaction::Snapshot);
    }
    let upto = log
        .snapshot
        .saturating_sub(spec.log_entries_for_slow_followers)
        .max(sizes.excess(log.snapshot, KEPT_BYTES));
    (upto > log.purged).then_some(Compaction::Purge(upto))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn snapshots_follow_the_interval_and_the_log_keeps_what_slow_followers_need() {
        let spec = |interval, kept| ClusterSpec {
            snapshot_interval: interval,
            log_entries_for_slow_followers: kept,
            ..ClusterSpec::default()
        };
        let log = |applied, snapshot, purged, asked| LogExtent {
            applied,
            snapshot,
            purged,
            asked,
        };
        let (snapshot, purge) = (Some(Compaction::Snapshot), Compaction::Purge);
        for (extent, interval, kept, expected) in [
            (log(0, 0, 0, 0), 100, 10, None),
            (log(99, 0, 0, 0), 100, 10, None),
            (log(100, 0, 0, 0), 100, 10, snapshot),
            // A snapshot is being taken.
            (log(130, 0, 0, 100), 100, 10, None),
            (log(200, 0, 0, 100), 100, 10, snapshot),
            (log(130, 100, 0, 100), 100, 10, Some(purge(90))),
            (log(130, 100, 90, 100), 100, 10, None),
            // The interval was changed after the last snapshot.
            (log(130, 100, 90, 100), 30, 10, snapshot),
            (log(130, 100, 90, 100), 100, 0, Some(purge(100))),
            (log(130, 100, 90, 100), 100, 500, None),
            // An interval of zero does not mean a snapshot for each entry.
            (log(1, 1, 0, 1), 0, 500, None),
        ] {
            assert_eq!(
                compaction(extent, &LogSizes::default(), &spec(interval, kept)),
                expected,
                "{extent:?} {interval} {kept}"
            );
        }
    }
    #[test]
    fn a_few_large_entries_are_worth_a_snapshot_too() {
        let spec = ClusterSpec::default();
        let large = 4 * 1024 * 1024;
        let mut sizes = LogSizes::default();
        let extent = |applied, snapshot, purged| LogExtent {
            applied,
            snapshot,
            purged,
            asked: snapshot,
        };
        for index in 1..=31 {
            sizes.add(index, large);
            assert_eq!(compaction(extent(index, 0, 0), &sizes, &spec), None);
        }
        sizes.add(32, large);
        let snapshot = Some(Compaction::Snapshot);
        assert_eq!(compaction(extent(32, 0, 0), &sizes, &spec), snapshot);
        // Eight entries are the 32 MiB that slow followers may need.
        let purge = Some(Compaction::Purge(24));
        assert_eq!(compaction(extent(32, 32, 0), &sizes, &spec), purge);
        sizes.forget(24);
        assert_eq!(compaction(extent(32, 32, 24), &sizes, &spec), None);
        // Entries after the snapshot are never deleted.
        sizes.add(33, large);
        assert_eq!(compaction(extent(33, 32, 24), &sizes, &spec), None);
    }
}
