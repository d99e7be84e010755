//! When a standalone container is started again, or removed: after an exit, and when an agent
//! finds it stopped.

use core::time::Duration;

use serde::{Deserialize, Serialize};

/// The delay before the first restart. It doubles with each one after it, as in Docker.
const MIN_BACKOFF: Duration = Duration::from_millis(100);
const MAX_BACKOFF: Duration = Duration::from_mins(1);
/// A container that has run this long starts over with [`MIN_BACKOFF`].
const STABLE_AFTER: Duration = Duration::from_secs(10);
/// The longest delay while a start waits for the swarm or for another container.
const MAX_WAITING_BACKOFF: Duration = Duration::from_secs(2);

/// Docker's `--restart`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum RestartPolicy {
    /// Never.
    #[default]
    No,
    /// After every exit, and after a reboot even if it was stopped.
    Always,
    /// After every exit and after a reboot, unless it was stopped.
    UnlessStopped,
    /// After an exit with a code other than 0.
    OnFailure {
        /// How often; 0 for no limit.
        max_retries: u32,
    },
}

/// What decides about a container that does not run.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Supervision {
    /// Its restart policy.
    pub policy: RestartPolicy,
    /// Whether it is removed when it exits.
    pub auto_remove: bool,
    /// Whether a user has started it, and neither a user nor the policy has stopped it since.
    pub is_wanted: bool,
    /// How often the policy has started it since a user did.
    pub restart_count: u32,
}

/// What happens to a container that does not run.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Next {
    /// Nothing.
    Stay,
    /// It is removed with its anonymous volumes.
    Remove,
    /// It is started.
    Start,
}

impl Supervision {
    /// Decides after an exit, and after a restart that failed.
    pub fn after_exit(&mut self, code: u32) -> Next {
        if self.auto_remove {
            return Next::Remove;
        }
        self.is_wanted &= self.restarts_after(code);
        if !self.is_wanted {
            return Next::Stay;
        }
        self.restart_count = self.restart_count.saturating_add(1);
        Next::Start
    }

    /// Decides when an agent starts and finds the container stopped. `exit_code` is `None` if it
    /// never ran. Only a reboot overrides a user's stop: an upgrade of the agent does not.
    pub fn after_recovery(&mut self, exit_code: Option<u32>, has_rebooted: bool) -> Next {
        let Some(code) = exit_code else {
            return if self.is_wanted {
                Next::Start
            } else {
                Next::Stay
            };
        };
        if self.auto_remove {
            return Next::Remove;
        }
        if has_rebooted {
            self.is_wanted |= self.policy == RestartPolicy::Always;
            self.restart_count = 0;
        }
        self.is_wanted &= self.restarts_after(code);
        if self.is_wanted {
            Next::Start
        } else {
            Next::Stay
        }
    }

    /// Whether a reboot needs to know [`Self::is_wanted`]. If not, starts and stops do not save it.
    pub fn outlives_reboot(&self) -> bool {
        self.policy != RestartPolicy::No
    }

    fn restarts_after(&self, code: u32) -> bool {
        match self.policy {
            RestartPolicy::No => false,
            RestartPolicy::Always | RestartPolicy::UnlessStopped => true,
            RestartPolicy::OnFailure { max_retries } => {
                code != 0 && (max_retries == 0 || self.restart_count < max_retries)
            }
        }
    }
}

/// The delay before a restart.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct RestartDelay(Duration);

impl RestartDelay {
    /// The delay after a run of this length.
    pub fn after_run(&mut self, ran_for: Duration) -> Duration {
        if ran_for >= STABLE_AFTER {
            self.0 = Duration::ZERO;
        }
        self.double(MAX_BACKOFF)
    }

    /// The delay after a start that needs something which is not there yet.
    pub fn while_waiting(&mut self) -> Duration {
        self.double(MAX_WAITING_BACKOFF)
    }

    fn double(&mut self, max: Duration) -> Duration {
        self.0 = (self.0 * 2).clamp(MIN_BACKOFF, max);
        self.0
    }
}

/// Whether `docker kill` with this signal counts as a stop, which the restart policy respects.
/// A signal such as SIGHUP, which asks a server to reload, does not.
pub fn is_stop_signal(signal: u32, of_container: Option<u32>) -> bool {
    const SIGINT: u32 = 2;
    const SIGQUIT: u32 = 3;
    const SIGKILL: u32 = 9;
    const SIGTERM: u32 = 15;
    matches!(signal, SIGINT | SIGQUIT | SIGKILL | SIGTERM) || of_container == Some(signal)
}

#[cfg(test)]
mod tests {
    use super::{Next::*, RestartPolicy::*, *};

    fn supervision(policy: RestartPolicy, is_wanted: bool) -> Supervision {
        Supervision {
            policy,
            is_wanted,
            ..Supervision::default()
        }
    }

    #[test]
    fn an_exit_is_followed_by_a_start_only_if_the_policy_and_the_user_want_it() {
        for (policy, code, expected) in [
            (No, 1, Stay),
            (Always, 0, Start),
            (UnlessStopped, 0, Start),
            (OnFailure { max_retries: 0 }, 0, Stay),
            (OnFailure { max_retries: 0 }, 1, Start),
        ] {
            assert_eq!(supervision(policy, true).after_exit(code), expected);
            assert_eq!(supervision(policy, false).after_exit(code), Stay);
        }
    }

    #[test]
    fn retries_are_counted_and_a_container_that_gave_up_stays_down_after_a_reboot() {
        let mut failing = supervision(OnFailure { max_retries: 2 }, true);
        let decisions = [1, 1, 1].map(|code| failing.after_exit(code));
        assert_eq!(decisions, [Start, Start, Stay]);
        assert_eq!(failing.restart_count, 2);
        assert_eq!(failing.after_recovery(Some(1), true), Stay);
    }

    #[test]
    fn only_always_overrides_a_stop_and_only_at_a_reboot() {
        for (policy, is_wanted, code, has_rebooted, expected) in [
            (Always, false, Some(0), true, Start),
            (Always, false, Some(0), false, Stay),
            (Always, false, None, true, Stay),
            (UnlessStopped, false, Some(0), true, Stay),
            (UnlessStopped, true, Some(255), true, Start),
            (UnlessStopped, true, None, false, Start),
            (OnFailure { max_retries: 1 }, true, Some(255), true, Start),
            (OnFailure { max_retries: 1 }, true, Some(0), true, Stay),
            (No, true, Some(255), true, Stay),
        ] {
            let next = supervision(policy, is_wanted).after_recovery(code, has_rebooted);
            assert_eq!(next, expected, "{policy:?} {is_wanted} {code:?}");
        }
    }

    #[test]
    fn auto_remove_applies_once_a_container_has_run() {
        let mut once = Supervision {
            auto_remove: true,
            ..Supervision::default()
        };
        assert_eq!(once.after_recovery(None, true), Stay);
        assert_eq!(once.after_recovery(Some(255), true), Remove);
        assert_eq!(once.after_exit(0), Remove);
    }

    #[test]
    fn the_backoff_doubles_up_to_a_minute_and_starts_over_after_a_stable_run() {
        let mut backoff = RestartDelay::default();
        let delays = [0; 12].map(|_| backoff.after_run(Duration::ZERO).as_millis());
        assert_eq!(delays[..3], [100, 200, 400]);
        assert_eq!(delays[11], 60_000);
        assert_eq!(backoff.while_waiting(), MAX_WAITING_BACKOFF);
        assert_eq!(backoff.after_run(STABLE_AFTER), MIN_BACKOFF);
    }

    #[test]
    fn a_reload_signal_is_no_stop() {
        assert!(is_stop_signal(9, None) && is_stop_signal(28, Some(28)));
        assert!(!is_stop_signal(1, Some(28)));
    }
}
