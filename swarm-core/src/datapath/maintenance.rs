//! The schedule of the agent's periodic work on the kernel's maps.

use core::time::Duration;

/// The interval of the garbage collection of conntrack entries.
const SWEEP_PERIOD: Duration = Duration::from_secs(30);

/// Work that is due.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MaintenanceJob {
    /// Remove conntrack entries that have been idle for too long.
    SweepFlows,
    /// Compare the maps with the plan and repair them: an operator may have changed them by hand.
    Verify,
}

/// When each job is due next. Moments are given as the time since the agent has started.
#[derive(Clone, Copy, Debug)]
pub struct MaintenanceSchedule {
    verify_period: Duration,
    sweep_at: Duration,
    verify_at: Duration,
}

impl MaintenanceSchedule {
    /// `verify_period` is the time between two comparisons.
    pub fn new(verify_period: Duration, now: Duration) -> Self {
        Self {
            verify_period,
            sweep_at: now + SWEEP_PERIOD,
            verify_at: now + verify_period,
        }
    }

    /// How long there is nothing to do.
    pub fn until_due(&self, now: Duration) -> Duration {
        self.sweep_at.min(self.verify_at).saturating_sub(now)
    }

    /// A job that is due. It counts as done, and is due again after its period, however late it
    /// was.
    pub fn due(&mut self, now: Duration) -> Option<MaintenanceJob> {
        if self.sweep_at <= now {
            self.sweep_at = now + SWEEP_PERIOD;
            Some(MaintenanceJob::SweepFlows)
        } else if self.verify_at <= now {
            self.verify_at = now + self.verify_period;
            Some(MaintenanceJob::Verify)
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
        let mut schedule = MaintenanceSchedule::new(MINUTE, Duration::ZERO);
        let mut now = Duration::ZERO;
        let mut done = alloc::vec::Vec::new();
        while now < MINUTE * 2 {
            now += schedule.until_due(now);
            while let Some(job) = schedule.due(now) {
                done.push((now.as_secs(), job));
            }
        }
        let expected = [
            (30, MaintenanceJob::SweepFlows),
            (60, MaintenanceJob::SweepFlows),
            (60, MaintenanceJob::Verify),
            (90, MaintenanceJob::SweepFlows),
            (120, MaintenanceJob::SweepFlows),
            (120, MaintenanceJob::Verify),
        ];
        assert_eq!(done, expected);
        // A machine that has slept for an hour does each job once.
        now += MINUTE * 60;
        assert_eq!(schedule.due(now), Some(MaintenanceJob::SweepFlows));
        assert_eq!(schedule.due(now), Some(MaintenanceJob::Verify));
        assert_eq!(schedule.due(now), None);
    }
}
