//! The schedule of the agent's periodic work on the kernel's maps.

use core::time::Duration;

/// The interval of the garbage collection of conntrack entries.
const SWEEP_PERIOD: Duration = Duration::from_secs(30);

/// Work that is due.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Chore {
    /// Remove conntrack entries that have been idle for too long.
    SweepFlows,
    /// Compare the maps with the plan and repair them: an operator may have changed them by hand.
    Compare,
}

/// When each job is due next. Moments are given as the time since the agent has started.
#[derive(Clone, Copy, Debug)]
pub struct Upkeep {
    compare_period: Duration,
    sweep_at: Duration,
    compare_at: Duration,
}

impl Upkeep {
    /// `compare_period` is the time between two comparisons.
    pub fn new(compare_period: Duration, now: Duration) -> Self {
        Self {
            compare_period,
            sweep_at: now + SWEEP_PERIOD,
            compare_at: now + compare_period,
        }
    }

    /// How long there is nothing to do.
    pub fn rest(&self, now: Duration) -> Duration {
        self.sweep_at.min(self.compare_at).saturating_sub(now)
    }

    /// A job that is due. It counts as done, and is due again after its period, however late it
    /// was.
    pub fn due(&mut self, now: Duration) -> Option<Chore> {
        if self.sweep_at <= now {
            self.sweep_at = now + SWEEP_PERIOD;
            Some(Chore::SweepFlows)
        } else if self.compare_at <= now {
            self.compare_at = now + self.compare_period;
            Some(Chore::Compare)
        } else {
            None
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_job_comes_back_after_its_period() {
        const MINUTE: Duration = Duration::from_mins(1);
        let mut upkeep = Upkeep::new(MINUTE, Duration::ZERO);
        let mut now = Duration::ZERO;
        let mut done = alloc::vec::Vec::new();
        while now < MINUTE * 2 {
            now += upkeep.rest(now);
            while let Some(chore) = upkeep.due(now) {
                done.push((now.as_secs(), chore));
            }
        }
        let expected = [
            (30, Chore::SweepFlows),
            (60, Chore::SweepFlows),
            (60, Chore::Compare),
            (90, Chore::SweepFlows),
            (120, Chore::SweepFlows),
            (120, Chore::Compare),
        ];
        assert_eq!(done, expected);
        // A machine that has slept for an hour does each job once.
        now += MINUTE * 60;
        assert_eq!(upkeep.due(now), Some(Chore::SweepFlows));
        assert_eq!(upkeep.due(now), Some(Chore::Compare));
        assert_eq!(upkeep.due(now), None);
    }
}
