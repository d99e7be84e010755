//! The times of a move's passes. The leader decides when the writers stop, so a move that has
//! converged waits, and keeps its copy fresh meanwhile. A pass that breaks off is repeated.

use core::time::Duration;

use swarm_model::{backoff::Backoff, types::MovePhase};

/// Passes that may break off in a row, as they do when the leader changes or the source restarts.
const MAX_FAILURES: u32 = 12;
const RETRY: Backoff = Backoff::new(Duration::from_millis(200), Duration::from_secs(5));
/// The time between two passes while other volumes of the group are still copied.
const IDLE: Duration = Duration::from_secs(10);

#[derive(Debug)]
pub(super) struct Pacing {
    failures: u32,
    pauses: Backoff,
    next_live_pass: Duration,
    next_last_pass: Duration,
    /// The length of the last live pass, if the passes have converged.
    pub(super) estimate: Option<Duration>,
}

impl Pacing {
    pub(super) const fn new() -> Self {
        Self {
            failures: 0,
            pauses: RETRY,
            next_live_pass: Duration::ZERO,
            next_last_pass: Duration::ZERO,
            estimate: None,
        }
    }

    /// The time of the next pass in a phase of the record. There is none while the writers stop.
    pub(super) const fn next_pass(&self, phase: MovePhase) -> Option<Duration> {
        match phase {
            MovePhase::Copying => Some(self.next_live_pass),
            MovePhase::Final => Some(self.next_last_pass),
            MovePhase::Checking | MovePhase::Stopping | MovePhase::Sealing => None,
        }
    }

    /// Notes a live pass that has ended, with its length if the passes have converged.
    pub(super) fn note_pass(&mut self, estimate: Option<Duration>, now: Duration) {
        self.failures = 0;
        self.pauses.reset();
        self.estimate = estimate;
        self.next_live_pass = estimate.map_or(now, |_| now + IDLE);
    }

    /// Notes a pass that has broken off, and returns whether it is repeated.
    pub(super) fn retry(&mut self, is_last: bool, now: Duration) -> bool {
        self.failures += 1;
        self.estimate = None;

        let next = now + self.pauses.pause();
        if is_last {
            self.next_last_pass = next;
        } else {
            self.next_live_pass = next;
        }
        self.failures < MAX_FAILURES
    }
}
