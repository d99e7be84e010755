//! The pace of the dispatcher's rounds. A round sends the changes of the store to all nodes that
//! they concern, and costs a message for each. Rounds get half of the time at most, so the leader
//! has time for its decisions, and the changes of a pause travel together.

use core::time::Duration;

/// For how long rounds may follow each other without a pause after a quiet time.
const BURST: Duration = Duration::from_millis(250);
/// The most time that counts for each session of a round. A round that took longer has waited for
/// something else, or the process was suspended.
const MAX_PER_SESSION: Duration = Duration::from_micros(200);

/// A token bucket of time. Times are the manager's uptime.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct RoundPace {
    /// When the bucket is full again.
    full: Duration,
}

impl RoundPace {
    /// Notes a round over this many sessions, and returns the pause before the next one.
    pub fn pause_after(&mut self, began: Duration, ended: Duration, sessions: usize) -> Duration {
        let most = MAX_PER_SESSION.saturating_mul(u32::try_from(sessions).unwrap_or(u32::MAX));
        let cost = ended.saturating_sub(began).min(most);
        let debt = self.full.saturating_sub(began).saturating_add(cost);
        self.full = ended.saturating_add(debt);
        debt.saturating_sub(BURST)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const fn ms(millis: u64) -> Duration {
        Duration::from_millis(millis)
    }

    #[test]
    fn a_burst_of_rounds_has_no_pauses_and_further_ones_get_half_of_the_time() {
        let (mut pace, mut now) = (RoundPace::default(), ms(5000));
        let pauses = [100; 5].map(|took| {
            let pause = pace.pause_after(now, now + ms(took), 1000);
            now += ms(took) + pause;
            pause
        });
        assert_eq!(pauses, [0, 0, 50, 100, 100].map(ms));
        now += ms(250);
        assert_eq!(pace.pause_after(now, now + ms(250), 2000), ms(0));
    }

    #[test]
    fn a_suspended_round_does_not_delay_the_next_one() {
        let pause = RoundPace::default().pause_after(ms(0), ms(60_000), 3);
        assert_eq!(pause, ms(0));
    }
}
