//! The schedule of the agent's periodic work on the kernel's maps.

use core::time::Duration;

use swarm_model::matrix::SAMPLE_PERIOD;

/// The interval of the garbage collection of conntrack entries.
const SWEEP_PERIOD: Duration = Duration::from_secs(30);
/// The least time between two sweeps. Each walks all buckets of the maps, for milliseconds.
const MIN_SWEEP_INTERVAL: Duration = Duration::from_millis(250);

/// How often the ejected backends are read.
const EJECTIONS_PERIOD: Duration = Duration::from_secs(2);
/// How often the pins, the links and the tasks' interfaces are checked.
const REPAIR_PERIOD: Duration = Duration::from_secs(10);

/// Work that is due.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MaintenanceJob {
    /// Remove conntrack entries that have been idle for too long.
    SweepFlows,
    /// Compare the maps with the plan and repair them: an operator may have changed them by hand.
    Verify,
    /// Restore the pins, links and interfaces that another process has removed or set down.
    Repair,
    /// Report the backends that the programs have ejected.
    ReportEjections,
    /// End a sample of the traffic matrix, and free its idle edges.
    SampleTraffic,
}

/// When each job is due next. Moments are given as the time since the agent has started.
#[derive(Clone, Copy, Debug)]
pub struct MaintenanceSchedule {
    verify_period: Duration,
    swept_at: Duration,
    sweep_at: Duration,
    verify_at: Duration,
    repair_at: Duration,
    ejections_at: Duration,
    sample_at: Duration,
}

impl MaintenanceSchedule {
    /// `verify_period` is the time between two comparisons.
    pub fn new(verify_period: Duration, now: Duration) -> Self {
        Self {
            verify_period,
            swept_at: now,
            sweep_at: now + SWEEP_PERIOD,
            verify_at: now + verify_period,
            repair_at: now + REPAIR_PERIOD,
            ejections_at: now + EJECTIONS_PERIOD,
            sample_at: now + SAMPLE_PERIOD,
        }
    }

    /// Makes the next sweep due as early as possible. Containers that end together share one.
    pub fn hasten_sweep(&mut self) {
        self.sweep_at = self.swept_at + MIN_SWEEP_INTERVAL;
    }

    /// How long there is nothing to do.
    pub fn until_due(&self, now: Duration) -> Duration {
        let next = self.sweep_at.min(self.verify_at).min(self.ejections_at);
        next.min(self.sample_at)
            .min(self.repair_at)
            .saturating_sub(now)
    }

    /// A job that is due. It counts as done, and is due again after its period, however late it
    /// was.
    pub fn due(&mut self, now: Duration) -> Option<MaintenanceJob> {
        // The other jobs need the pins.
        if self.repair_at <= now {
            self.repair_at = now + REPAIR_PERIOD;
            Some(MaintenanceJob::Repair)
        } else if self.sweep_at <= now {
            (self.swept_at, self.sweep_at) = (now, now + SWEEP_PERIOD);
            Some(MaintenanceJob::SweepFlows)
        } else if self.verify_at <= now {
            self.verify_at = now + self.verify_period;
            Some(MaintenanceJob::Verify)
        } else if self.ejections_at <= now {
            self.ejections_at = now + EJECTIONS_PERIOD;
            Some(MaintenanceJob::ReportEjections)
        } else if self.sample_at <= now {
            self.sample_at = now + SAMPLE_PERIOD;
            Some(MaintenanceJob::SampleTraffic)
        } else {
            None
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_hastened_sweep_is_due_at_once_unless_one_has_just_run() {
        let mut schedule = MaintenanceSchedule::new(Duration::from_mins(1), Duration::ZERO);
        let now = Duration::from_secs(5);
        schedule.hasten_sweep();
        assert_eq!(schedule.due(now), Some(MaintenanceJob::SweepFlows));
        assert_eq!(schedule.due(now), Some(MaintenanceJob::ReportEjections));
        assert_eq!(schedule.until_due(now), EJECTIONS_PERIOD);
        schedule.hasten_sweep();
        schedule.hasten_sweep();
        assert_eq!(schedule.until_due(now), MIN_SWEEP_INTERVAL);
    }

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
        let all = done.len();
        done.retain(|(_, job)| *job != MaintenanceJob::ReportEjections);
        assert_eq!(all - done.len(), 60);
        done.retain(|(_, job)| *job != MaintenanceJob::SampleTraffic);
        assert_eq!(all - done.len(), 60 + 12);
        done.retain(|(_, job)| *job != MaintenanceJob::Repair);
        assert_eq!(all - done.len(), 60 + 12 + 12);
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
        assert_eq!(schedule.due(now), Some(MaintenanceJob::Repair));
        assert_eq!(schedule.due(now), Some(MaintenanceJob::SweepFlows));
        assert_eq!(schedule.due(now), Some(MaintenanceJob::Verify));
        assert_eq!(schedule.due(now), Some(MaintenanceJob::ReportEjections));
        assert_eq!(schedule.due(now), Some(MaintenanceJob::SampleTraffic));
        assert_eq!(schedule.due(now), None);
    }
}
