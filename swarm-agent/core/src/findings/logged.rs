//! The warnings of the agent's log that need an operator, and how long each one is reported. Times
//! are uptimes of the agent.

use alloc::{collections::BTreeMap, string::String, vec::Vec};
use core::time::Duration;

use swarm_model::types::{HostFindings, LoggedFault};

/// How long a single event is reported.
const EVENT_SHOWN_FOR: Duration = Duration::from_mins(5);
/// How long attempts must have failed before they are reported. Most failures end sooner.
const RETRIES_SHOWN_AFTER: Duration = Duration::from_secs(10);
/// How long after its usual pause the next failure of a retry may come.
const RETRY_MARGIN: Duration = Duration::from_secs(15);
/// The longest pause between two failures that belong to one fault.
const LONGEST_RETRY: Duration = Duration::from_mins(11);

/// The agent's next step after a warning.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Sequel {
    /// The agent does not try again, so the fault lasts until its restart.
    Restart,
    /// The agent tries again, and logs each failure.
    Retry,
    /// The warning is repeated whenever the fault shows.
    Event,
}

impl Sequel {
    /// Reads the field `finding` of a warning.
    pub fn named(name: &str) -> Self {
        match name {
            "restart" => Self::Restart,
            "retry" => Self::Retry,
            _ => Self::Event,
        }
    }
}

#[derive(Debug)]
struct Series {
    /// The first warning's text, because each change of a finding is a write to the Raft log.
    text: String,
    sequel: Sequel,
    first: Duration,
    last: Duration,
    /// The time between the last two warnings.
    pause: Duration,
}

impl Series {
    fn is_over(&self, now: Duration) -> bool {
        let silence = now.saturating_sub(self.last);
        match self.sequel {
            Sequel::Restart => false,
            Sequel::Event => silence > EVENT_SHOWN_FOR,
            Sequel::Retry if self.first == self.last => silence > LONGEST_RETRY,
            // A backoff doubles its pause.
            Sequel::Retry => silence > self.pause * 2 + RETRY_MARGIN,
        }
    }

    fn is_shown(&self) -> bool {
        self.sequel != Sequel::Retry || self.last >= self.first + RETRIES_SHOWN_AFTER
    }
}

/// The warnings of one agent, by the place in the code that logs them.
#[derive(Debug, Default)]
pub struct LoggedWarnings(BTreeMap<&'static str, Series>);

impl LoggedWarnings {
    pub const fn new() -> Self {
        Self(BTreeMap::new())
    }

    pub fn note(&mut self, place: &'static str, sequel: Sequel, text: String, now: Duration) {
        self.0.retain(|_, series| !series.is_over(now));
        let series = self.0.entry(place).or_insert(Series {
            text,
            sequel,
            first: now,
            last: now,
            pause: Duration::ZERO,
        });
        series.pause = now.saturating_sub(series.last);
        series.last = now;
    }

    /// The faults that stand now.
    pub fn faults(&self, now: Duration) -> Vec<LoggedFault> {
        let standing = self
            .0
            .values()
            .filter(|series| series.is_shown() && !series.is_over(now));
        let faults = standing.map(|series| LoggedFault {
            text: series.text.clone(),
            needs_restart: series.sequel == Sequel::Restart,
        });
        faults.take(HostFindings::MAX).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The first and the last second of an hour in which a fault stands.
    fn shown(sequel: Sequel, warnings: &[u64]) -> Option<(u64, u64)> {
        let mut logged = LoggedWarnings::new();
        let stands = |second: &u64| {
            let now = Duration::from_secs(*second);
            if warnings.contains(second) {
                logged.note("place", sequel, "it fails".into(), now);
            }
            !logged.faults(now).is_empty()
        };
        let seconds: Vec<u64> = (0..3600).filter(stands).collect();
        let first = *seconds.first()?;
        let last = *seconds.last()?;
        assert_eq!(seconds.len() as u64, last - first + 1, "it blinks");
        Some((first, last))
    }

    #[test]
    fn a_fault_stands_until_the_restart_for_five_minutes_or_while_its_retries_fail() {
        assert_eq!(shown(Sequel::Restart, &[5]), Some((5, 3599)));
        assert_eq!(shown(Sequel::Event, &[5, 100]), Some((5, 400)));
        assert_eq!(shown(Sequel::Retry, &[0, 5, 10, 15]), Some((10, 40)));
        assert_eq!(shown(Sequel::Retry, &[0, 1, 3, 7, 15, 31]), Some((15, 78)));
        assert_eq!(shown(Sequel::Retry, &[0, 600]), Some((600, 1815)));
    }

    #[test]
    fn a_failure_that_passes_is_no_fault() {
        assert_eq!(shown(Sequel::Retry, &[5]), None);
        assert_eq!(shown(Sequel::Retry, &[5, 6, 8, 100, 101]), None);
    }
}
