//! The clock skew between a node and a manager: its limit at a join, and its measurement in a
//! session.

use alloc::{format, string::String};
use core::time::Duration;

use crate::error::{Code, ControlError};
use crate::time::Timestamp;

/// Largest difference of two clocks at a join. Certificates are valid from an hour before they are
/// signed; half of that is left for drift after the join.
const MAX_SKEW: Duration = Duration::from_mins(30);

/// Refuses a join when the clocks of this host and of the manager differ so much that one of them
/// would reject the other's certificate.
pub fn check_clock(ours: Timestamp, managers: Timestamp) -> Result<(), ControlError> {
    let ahead = ours.since(managers);
    let behind = managers.since(ours);
    let (skew, direction) = if ahead > behind {
        (ahead, "ahead of")
    } else {
        (behind, "behind")
    };
    if skew <= MAX_SKEW {
        return Ok(());
    }
    let minutes = skew.as_secs() / 60;
    let (hours, minutes) = (minutes / 60, minutes % 60);
    Err(ControlError::new(
        Code::FailedPrecondition,
        format!(
            "the clock of this host is {hours}h{minutes}m {direction} the manager's: set both by the same source (NTP) and join again"
        ),
    ))
}

/// The seconds by which one clock is ahead of another.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct ClockSkew(pub i64);

impl ClockSkew {
    /// The skew from which it is a problem. No delay in a working session comes near it.
    const PROBLEM_SECS: u64 = 30;

    pub fn between(one: Timestamp, other: Timestamp) -> Self {
        Self(seconds(one) - seconds(other))
    }

    pub const fn is_problem(self) -> bool {
        self.0.unsigned_abs() >= Self::PROBLEM_SECS
    }

    /// Names both clocks at the moment when that of `other` says `now`.
    pub fn describe(self, one: &str, other: &str, now: Timestamp) -> String {
        let (ones, others) = (utc(seconds(now).saturating_add(self.0)), utc(seconds(now)));
        format!("the clock of {one} says {ones}, and that of {other} says {others}")
    }
}

fn seconds(time: Timestamp) -> i64 {
    (time.0 / 1_000_000_000).cast_signed()
}

fn utc(seconds: i64) -> String {
    match jiff::Timestamp::from_second(seconds) {
        Ok(time) => format!("{time}"),
        Err(_) => format!("{seconds} s after 1970"),
    }
}

/// Estimates a node's skew from the leader's times in the acknowledgements of its heartbeats. A
/// delay makes the node seem ahead, so the least sample of each window counts.
#[derive(Clone, Copy, Debug, Default)]
pub struct ClockMonitor {
    /// The uptime at the window's first sample, and its least one.
    window: Option<(Duration, ClockSkew)>,
    reported: ClockSkew,
}

impl ClockMonitor {
    const WINDOW: Duration = Duration::from_secs(5);
    /// A smaller change is not reported, because each report is a write to the Raft log.
    const STEP_SECS: u64 = 5;

    /// Returns the skew to report, which is zero unless it is a problem.
    pub fn observe(&mut self, sample: ClockSkew, uptime: Duration) -> ClockSkew {
        let (began, least) = self.window.take().unwrap_or((uptime, sample));
        let least = least.min(sample);
        if uptime < began + Self::WINDOW {
            self.window = Some((began, least));
        } else if least.0.abs_diff(self.reported.0) >= Self::STEP_SECS {
            self.reported = if least.is_problem() {
                least
            } else {
                ClockSkew(0)
            };
        }
        self.reported
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_lasting_skew_is_reported_and_a_delay_or_a_small_drift_is_not() {
        let mut monitor = ClockMonitor::default();
        let mut uptime = (0..).map(|step| Duration::from_secs(3 * step));
        for (samples, expected) in [
            ([300, 150, 0], 0),
            ([0, 0, 300], 0),
            ([29, 29, 29], 0),
            ([31, 30, 90], 30),
            ([29, 29, 29], 30),
            ([-600, -599, -600], -600),
            ([1, 0, 1], 0),
        ] {
            let seen = samples.map(|it| monitor.observe(ClockSkew(it), uptime.next().unwrap()));
            assert_eq!(seen[2], ClockSkew(expected), "{samples:?}");
        }
        assert_eq!(
            ClockSkew(-600).describe("a", "b", Timestamp(1_700_000_000_000_000_000)),
            "the clock of a says 2023-11-14T22:03:20Z, and that of b says 2023-11-14T22:13:20Z"
        );
    }

    #[test]
    fn a_clock_that_is_hours_off_is_named() {
        let at = |minutes: u64| Timestamp(1_800_000_000_000_000_000) + Duration::from_mins(minutes);
        for (ours, managers, expected) in [
            (100, 100, None),
            (130, 100, None),
            (100, 130, None),
            (250, 100, Some("is 2h30m ahead of the manager's")),
            (100, 131, Some("is 0h31m behind the manager's")),
            (100, 5 * 24 * 60, Some("is 118h20m behind the manager's")),
        ] {
            match (check_clock(at(ours), at(managers)), expected) {
                (Ok(()), None) => {}
                (Err(error), Some(text)) => {
                    assert!(error.message.contains(text), "{}", error.message);
                }
                (outcome, _) => panic!("{ours} {managers}: {outcome:?}"),
            }
        }
    }
}
