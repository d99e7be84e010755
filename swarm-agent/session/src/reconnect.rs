//! When an agent opens its next session, and how long it waits for a manager. After an election all
//! agents do that together, so the leader of a large swarm names a window over which they spread.

use std::time::Duration;

use swarm_model::backoff::Backoff;

/// Pauses between attempts. SwarmKit waits up to 8 s. A manager that restarts is back in less than
/// one, and its nodes count as unknown until their agents are connected again.
const PAUSES: Backoff = Backoff::new(Duration::from_millis(100), Duration::from_secs(1));

/// How long a manager may take to open a session, before another one is tried. A manager waits for
/// the election of a leader, and for a commit. The limit grows, because many nodes may return at
/// the same time.
const WELCOME_TIMEOUT: Backoff = Backoff::new(Duration::from_millis(1500), Duration::from_secs(10));

/// The attempts to open one session. `chance` is a random number from 0 to 1.
#[derive(Debug)]
pub(crate) struct Attempts {
    window: Duration,
    pauses: Backoff,
    timeouts: Backoff,
}

impl Attempts {
    pub(crate) const fn new(window: Duration) -> Self {
        Self {
            window,
            pauses: PAUSES,
            timeouts: WELCOME_TIMEOUT,
        }
    }

    /// The delay of the first attempt, for a node that can spare this much time before the leader
    /// takes it for dead.
    pub(crate) fn delay(&self, spare: Duration, chance: f64) -> Duration {
        self.window.min(spare).mul_f64(chance)
    }

    /// The pause before a further attempt.
    pub(crate) fn pause(&mut self, chance: f64) -> Duration {
        self.pauses.pause() + (self.window / 2).mul_f64(chance)
    }

    /// How long a manager that all agents return to may be silent. Giving up earlier would double
    /// its work.
    pub(crate) fn tolerance(&self) -> Duration {
        self.window * 2 / 3
    }

    /// The time limit for the welcome of the next attempt.
    pub(crate) fn timeout(&mut self) -> Duration {
        self.timeouts.pause().max(self.tolerance())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_agents_of_a_large_swarm_spread_their_attempts_and_never_beyond_their_deadline() {
        for (window, spare, chance, expected) in [
            (0, 2000, 1.0, [0, 100, 200, 1500]),
            (7500, 9000, 0.0, [0, 100, 200, 5000]),
            (7500, 9000, 1.0, [7500, 3850, 3950, 5000]),
            (7500, 3000, 0.5, [1500, 1975, 2075, 5000]),
        ] {
            let mut attempts = Attempts::new(Duration::from_millis(window));
            let times = [
                attempts.delay(Duration::from_millis(spare), chance),
                attempts.pause(chance),
                attempts.pause(chance),
                attempts.timeout(),
            ];
            assert_eq!(times, expected.map(Duration::from_millis), "{window} ms");
        }
    }
}
