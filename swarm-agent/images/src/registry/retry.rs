//! Whether and when a failed request is repeated. Pure: the time and the jitter come in.

use std::time::Duration;

use swarm_executor_base::PullFailure;
use swarm_model::backoff::Backoff;

/// A registry that asks for a longer pause is not waited for: the task is better off elsewhere.
const MAX_RETRY_AFTER: Duration = Duration::from_mins(2);
/// The longest pause, as a multiple of the first one.
const MAX_GROWTH: u32 = 16;

/// The failure of one attempt.
#[derive(Clone, Debug)]
pub struct Fault {
    pub failure: PullFailure,
    pub retry: Retry,
}

/// Whether the same server is worth another attempt. Of several, the greatest decides the pause.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Retry {
    Never,
    Backoff,
    /// Not before the server's `Retry-After`.
    After(Duration),
    /// A download got further than ever, so the attempt does not count.
    Resume,
}

impl Retry {
    pub(super) fn is_possible(self) -> bool {
        match self {
            Self::Never => false,
            Self::After(pause) => pause <= MAX_RETRY_AFTER,
            Self::Backoff | Self::Resume => true,
        }
    }
}

impl From<PullFailure> for Fault {
    fn from(failure: PullFailure) -> Self {
        let retry = if matches!(failure, PullFailure::Unavailable { .. }) {
            Retry::Backoff
        } else {
            Retry::Never
        };
        Self { failure, retry }
    }
}

/// The attempts of one request.
#[derive(Debug)]
pub(super) struct Attempts {
    backoff: Backoff,
    limit: u32,
    failures: u32,
}

impl Attempts {
    pub(super) fn new(first: Duration, limit: u32) -> Self {
        Self {
            backoff: Backoff::new(first, first * MAX_GROWTH),
            limit,
            failures: 0,
        }
    }

    /// The pause before the next attempt, `None` to give up. `jitter` adds up to a quarter, so that
    /// the nodes of a swarm do not return together.
    pub(super) fn pause(&mut self, retry: Retry, jitter: u8) -> Option<Duration> {
        let at_least = match retry {
            _ if !retry.is_possible() => return None,
            Retry::After(pause) => pause,
            Retry::Never | Retry::Backoff => Duration::ZERO,
            Retry::Resume => {
                self.failures = 0;
                self.backoff.reset();
                let mut preview = self.backoff;
                return Some(preview.pause() / 10);
            }
        };
        let pause = self.backoff.pause();
        self.failures += 1;
        let jitter = pause * u32::from(jitter) / 1024;
        (self.failures < self.limit).then_some(pause.max(at_least) + jitter)
    }
}

/// The value of `Retry-After`: seconds, or a date (RFC 9110 section 10.2.3).
pub(super) fn retry_after(value: &str, now: jiff::Timestamp) -> Option<Duration> {
    if let Ok(seconds) = value.trim().parse() {
        return Some(Duration::from_secs(seconds));
    }
    let date = jiff::fmt::rfc2822::DateTimeParser::new().parse_timestamp(value);
    Some(Duration::try_from(date.ok()?.duration_since(now)).unwrap_or_default())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pauses_grow_and_end_unless_a_download_makes_progress() {
        use Retry::{Backoff as Again, Never, Resume};
        let after = |seconds| Retry::After(Duration::from_secs(seconds));
        let pauses = |attempts, retries: &[Retry]| {
            let mut backoff = Attempts::new(Duration::from_secs(1), attempts);
            let pauses = retries.iter().map_while(|retry| backoff.pause(*retry, 0));
            pauses.map(|pause| pause.as_millis()).collect::<Vec<_>>()
        };
        let growing = [1000, 2000, 4000, 8000, 16_000, 16_000];
        assert_eq!(pauses(7, &[Again; 9]), growing);
        assert_eq!(pauses(2, &[Again, Resume, Again, Again]), [1000, 100, 1000]);
        assert_eq!(
            pauses(5, &[after(30), after(0), after(121)]),
            [30_000, 2000]
        );
        assert_eq!(pauses(5, &[Again, Never, Again]), [1000]);
        let jittered = Attempts::new(Duration::from_secs(8), 2).pause(Again, 128);
        assert_eq!(jittered, Some(Duration::from_secs(9)));
    }

    #[test]
    fn retry_after_is_seconds_or_a_date() {
        let now = "2015-10-21T07:28:00Z".parse().unwrap();
        for (value, seconds) in [
            ("7", Some(7)),
            ("Wed, 21 Oct 2015 07:28:30 GMT", Some(30)),
            ("Wed, 21 Oct 2015 07:00:00 GMT", Some(0)),
            ("-1", None),
            ("soon", None),
        ] {
            let expected = seconds.map(Duration::from_secs);
            assert_eq!(retry_after(value, now), expected, "{value}");
        }
    }
}
