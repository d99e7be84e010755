//! Which instants of a schedule have been started.
//!
//! The latest one alone would do if clocks only went forward. But one run under a clock that is
//! years ahead would then stop the job for years, and to forget it when the clock returns would
//! repeat runs after every step back. So the instants are kept as ranges, and a jump leaves a gap.

use alloc::vec::Vec;

use swarm_model::{labels::cron::Schedule, time::Timestamp, types::TimeRange};

/// With more ranges, the shortest gap is closed.
const MAX_RANGES: usize = 32;

pub(super) fn range_of(ranges: &[TimeRange], at: Timestamp) -> Option<&TimeRange> {
    (ranges.iter()).find(|range| (range.first..=range.last).contains(&at))
}

/// The first instant after `now` that has not been started.
pub(super) fn next(ranges: &[TimeRange], schedule: &Schedule, now: Timestamp) -> Option<Timestamp> {
    let mut next = schedule.after(now)?;
    while let Some(range) = range_of(ranges, next) {
        next = schedule.after(range.last)?;
    }
    Some(next)
}

/// Adds an instant that is in no range.
pub(super) fn add(ranges: &mut Vec<TimeRange>, schedule: &Schedule, at: Timestamp) {
    let place = ranges.partition_point(|range| range.first < at);
    let before = ranges[..place].last_mut();
    if let Some(range) = before.filter(|range| schedule.after(range.last) == Some(at)) {
        range.last = at;
        return;
    }
    let (first, last) = (at, at);
    ranges.insert(place, TimeRange { first, last });
    if ranges.len() <= MAX_RANGES {
        return;
    }
    // The gap before the new range may be a jump, and the one after it has the coming runs.
    let ends = (1..ranges.len()).filter(|end| *end != place && *end != place + 1);
    if let Some(end) = ends.min_by_key(|end| ranges[*end].first.since(ranges[end - 1].last)) {
        let merged = ranges.remove(end);
        ranges[end - 1].last = merged.last;
    }
}
