//! When the leader looks at its cron jobs again. The leader's other timers are monotonic. A
//! schedule follows the wall clock instead, also when that is set. A timeout does not, so that no
//! step of the clock stops a run.

use alloc::{collections::BTreeMap, vec::Vec};
use core::time::Duration;

use swarm_model::{id::ServiceId, time::Timestamp, types::Version};

/// The longest sleep of a leader with cron jobs: nothing wakes it when the clock is set.
const CLOCK_CHECK: Duration = Duration::from_secs(1);

/// Volatile state of the leader.
#[derive(Debug, Default)]
pub(crate) struct CronTimers {
    alarms: BTreeMap<ServiceId, Timestamp>,
    /// No alarm is earlier, so an idle step does not depend on the number of jobs.
    earliest: Option<Timestamp>,
    /// The wall clock at the last step.
    seen: Timestamp,
    runs: BTreeMap<ServiceId, Stopwatch>,
}

/// Measures a run on the leader's uptime, from when this leader has first seen it.
#[derive(Debug)]
struct Stopwatch {
    iteration: Version,
    began: Duration,
    timeout_at: Option<Duration>,
}

impl CronTimers {
    /// Takes the jobs that need a decision. After a step back, those are all.
    pub(crate) fn expire(&mut self, now: Timestamp, uptime: Duration) -> Vec<ServiceId> {
        let went_back = now < core::mem::replace(&mut self.seen, now);
        let mut due = Vec::new();
        if went_back || self.earliest.is_some_and(|at| at <= now) {
            let rung = self.alarms.extract_if(.., |_, at| went_back || *at <= now);
            due.extend(rung.map(|(id, _)| id));
            self.earliest = self.alarms.values().min().copied();
        }
        for (id, run) in &mut self.runs {
            if run.timeout_at.take_if(|at| *at <= uptime).is_some() {
                due.push(id.clone());
            }
        }
        due
    }

    /// How long the leader may sleep.
    pub(crate) fn rest(&self, now: Timestamp, uptime: Duration) -> Option<Duration> {
        let alarm = self.earliest.filter(|_| !self.alarms.is_empty());
        let alarm = alarm.map(|at| at.since(now).min(CLOCK_CHECK));
        let timeouts = self.runs.values().filter_map(|run| run.timeout_at);
        let timeouts = timeouts.map(|at| at.saturating_sub(uptime));
        timeouts.chain(alarm).min()
    }

    pub(super) fn set_alarm(&mut self, id: &ServiceId, at: Option<Timestamp>) {
        match at {
            Some(at) => {
                self.earliest = Some(self.earliest.map_or(at, |earliest| earliest.min(at)));
                self.alarms.insert(id.clone(), at);
            }
            None => _ = self.alarms.remove(id),
        }
    }

    /// Measures a run, and returns whether it has reached its timeout.
    pub(super) fn measure(
        &mut self,
        id: &ServiceId,
        iteration: Version,
        timeout: Option<Duration>,
        uptime: Duration,
    ) -> bool {
        let known = self.runs.get(id).filter(|run| run.iteration == iteration);
        let began = known.map_or(uptime, |run| run.began);
        let end = timeout.map(|timeout| began.saturating_add(timeout));
        let run = Stopwatch {
            iteration,
            began,
            timeout_at: end.filter(|end| *end > uptime),
        };
        self.runs.insert(id.clone(), run);
        end.is_some_and(|end| end <= uptime)
    }

    pub(super) fn forget_run(&mut self, id: &ServiceId) {
        self.runs.remove(id);
    }
}
