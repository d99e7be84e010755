//! The health of a container: when the next probe is due, and what the result of a probe changes.
//! The rules and the defaults are Docker's.
//!
//! ```text
//!              a probe succeeds                 `retries` probes in a row fail
//!  Starting ─────────────────────► Healthy ──────────────────────────────────────► Unhealthy
//!      │                                                                               ▲
//!      └────── `retries` probes in a row fail; those of the start period do not count ─┘
//! ```

use alloc::{borrow::ToOwned, format, string::String, vec::Vec};
use core::time::Duration;

use serde::{Deserialize, Serialize};

use crate::{time::Timestamp, types::Healthcheck};

const DEFAULT_INTERVAL: Duration = Duration::from_secs(30);
const DEFAULT_TIMEOUT: Duration = Duration::from_secs(30);
const DEFAULT_START_INTERVAL: Duration = Duration::from_secs(5);
const DEFAULT_RETRIES: u32 = 3;
const DEFAULT_SHELL: [&str; 2] = ["/bin/sh", "-c"];

/// Longest output of a probe that is kept, in bytes.
pub const MAX_PROBE_OUTPUT: usize = 4096;
/// How many results of probes are kept.
const MAX_RESULTS: usize = 5;

/// A complete health check.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct HealthPlan {
    /// The probe as the user or the image wrote it, see [`Healthcheck::test`].
    pub test: Vec<String>,
    /// The command that is run in the container. Exit code 0 means healthy.
    pub command: Vec<String>,
    /// Pause between two probes, and before the first one.
    pub interval: Duration,
    /// How long a probe may take.
    pub timeout: Duration,
    /// How many probes in a row must fail before the container is unhealthy.
    pub retries: u32,
    /// How long after the container's start failed probes do not count, until the first one has
    /// succeeded.
    pub start_period: Duration,
    /// Pause between probes during the start period.
    pub start_interval: Duration,
}

impl HealthPlan {
    /// The check of a container: the user's values, then those of the image, then the defaults.
    /// `shell` is the image's shell, if it names one. `None` if the container's health is not
    /// checked.
    pub fn of(
        user: Option<&Healthcheck>,
        image: Option<&Healthcheck>,
        shell: &[String],
    ) -> Option<Self> {
        let sources = || user.into_iter().chain(image);
        let mut tests = sources().map(|check| &check.test);
        let test = tests.find(|test| !test.is_empty())?;
        let (kind, rest) = test.split_first()?;
        let mut command = Vec::new();
        match kind.as_str() {
            "CMD" => {}
            "CMD-SHELL" if shell.is_empty() => {
                command.extend(DEFAULT_SHELL.map(ToOwned::to_owned));
            }
            "CMD-SHELL" => command.extend_from_slice(shell),
            // `NONE` switches the check off. Docker ignores checks of a kind that it does not know.
            _ => return None,
        }
        command.extend_from_slice(rest);
        let time = |value: fn(&Healthcheck) -> Duration, default| {
            let mut values = sources().map(value);
            values.find(|value| !value.is_zero()).unwrap_or(default)
        };
        let mut retries = sources().filter_map(|check| u32::try_from(check.retries).ok());
        Some(Self {
            test: test.clone(),
            command,
            interval: time(|check| check.interval, DEFAULT_INTERVAL),
            timeout: time(|check| check.timeout, DEFAULT_TIMEOUT),
            retries: retries
                .find(|retries| *retries > 0)
                .unwrap_or(DEFAULT_RETRIES),
            start_period: time(|check| check.start_period, Duration::ZERO),
            start_interval: time(|check| check.start_interval, DEFAULT_START_INTERVAL),
        })
    }
}

/// Whether a container is healthy.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum HealthStatus {
    /// No probe has succeeded yet, and not too many have failed.
    #[default]
    Starting,
    /// The container works.
    Healthy,
    /// Too many probes in a row have failed.
    Unhealthy,
}

/// A probe that has ended.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Probe {
    /// When it began.
    pub start: Timestamp,
    /// When it ended.
    pub end: Timestamp,
    /// The exit code of the command; -1 if it could not be run or took too long.
    pub exit_code: i32,
    /// What it printed, or why there is no exit code.
    pub output: String,
}

/// What is known about the health of a container.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Health {
    /// Whether the container is healthy.
    pub status: HealthStatus,
    /// How many probes in a row have failed.
    pub failing_streak: u32,
    /// The last probes, oldest first.
    pub log: Vec<Probe>,
    /// The reason for which probes cannot be run. The status is then the last known one.
    pub unknown: Option<String>,
}

impl Health {
    /// The health of a container that an earlier agent started. Probes that failed then do not
    /// count, because their age is unknown. `was_healthy` is whether one has ever succeeded.
    pub fn resumed(was_healthy: bool) -> Self {
        Self {
            status: if was_healthy {
                HealthStatus::Healthy
            } else {
                HealthStatus::Starting
            },
            ..Self::default()
        }
    }

    /// How long to wait before the next probe.
    pub fn pause(&self, plan: &HealthPlan, started_at: Timestamp, now: Timestamp) -> Duration {
        if self.is_in_start_period(plan, started_at, now) {
            plan.start_interval
        } else {
            plan.interval
        }
    }

    /// Takes the result of a probe into account.
    pub fn record(&mut self, plan: &HealthPlan, started_at: Timestamp, probe: Probe) {
        self.unknown = None;
        if probe.exit_code == 0 {
            self.failing_streak = 0;
            self.status = HealthStatus::Healthy;
        } else if !self.is_in_start_period(plan, started_at, probe.start) {
            self.failing_streak = self.failing_streak.saturating_add(1);
            if self.failing_streak >= plan.retries {
                self.status = HealthStatus::Unhealthy;
            }
        }
        if self.log.len() >= MAX_RESULTS {
            self.log.remove(0);
        }
        self.log.push(probe);
    }

    /// Whether the container may still fail probes.
    fn is_in_start_period(&self, plan: &HealthPlan, started_at: Timestamp, now: Timestamp) -> bool {
        self.status == HealthStatus::Starting && now.since(started_at) < plan.start_period
    }
}

/// The output of a probe as it is kept: bytes that are not UTF-8 are replaced, and what is too long
/// is truncated.
pub fn probe_output(bytes: &[u8]) -> String {
    let kept = bytes.get(..MAX_PROBE_OUTPUT).unwrap_or(bytes);
    let text = String::from_utf8_lossy(kept);
    if kept.len() < bytes.len() {
        format!("{text}...")
    } else {
        text.into_owned()
    }
}

/// What is kept of a probe that was ended because it took too long, in Docker's words.
pub fn timeout_output(plan: &HealthPlan, printed: &[u8]) -> String {
    let text = format!("Health check exceeded timeout ({:?})", plan.timeout);
    if printed.is_empty() {
        text
    } else {
        format!("{text}: {}", probe_output(printed))
    }
}

#[cfg(test)]
mod tests {
    use HealthStatus::{Healthy, Starting, Unhealthy};

    use super::*;
    use crate::fixtures::at;

    fn check(test: &[&str]) -> Healthcheck {
        Healthcheck {
            test: test.iter().map(|word| (*word).to_owned()).collect(),
            ..Healthcheck::default()
        }
    }

    fn plan(retries: u32, start_period: u64) -> HealthPlan {
        HealthPlan {
            retries,
            start_period: Duration::from_secs(start_period),
            ..HealthPlan::of(Some(&check(&["CMD", "probe"])), None, &[]).unwrap()
        }
    }

    #[test]
    fn the_command_comes_from_the_user_or_the_image() {
        let shell = ["/bin/bash".to_owned(), "-ec".to_owned()];
        for (user, image, shell, expected) in [
            (None, None, &[][..], None),
            (None, Some(&["CMD", "a", "b"][..]), &[], Some("a b")),
            (Some(&["CMD", "u"][..]), Some(&["CMD", "a"]), &[], Some("u")),
            (Some(&[]), Some(&["CMD", "a"]), &[], Some("a")),
            (Some(&[]), None, &[], None),
            (Some(&["NONE"]), Some(&["CMD", "a"]), &[], None),
            (Some(&["HTTP", "/"]), Some(&["CMD", "a"]), &[], None),
            (
                Some(&["CMD-SHELL", "a || b"]),
                None,
                &[],
                Some("/bin/sh -c a || b"),
            ),
            (
                None,
                Some(&["CMD-SHELL", "a"]),
                &shell,
                Some("/bin/bash -ec a"),
            ),
        ] {
            let (user, image) = (user.map(check), image.map(check));
            let found = HealthPlan::of(user.as_ref(), image.as_ref(), shell);
            let command = found.map(|plan| plan.command.join(" "));
            assert_eq!(command.as_deref(), expected, "{user:?} {image:?}");
        }
    }

    #[test]
    fn every_value_is_the_users_the_images_or_the_default() {
        let seconds = Duration::from_secs;
        let user = Healthcheck {
            interval: seconds(1),
            retries: 7,
            ..Healthcheck::default()
        };
        let image = Healthcheck {
            interval: seconds(2),
            timeout: seconds(3),
            start_period: seconds(4),
            retries: 8,
            ..check(&["CMD", "a"])
        };
        let of_both = HealthPlan::of(Some(&user), Some(&image), &[]).unwrap();
        let expected = HealthPlan {
            test: ["CMD", "a"].map(ToOwned::to_owned).into(),
            command: ["a".to_owned()].into(),
            interval: seconds(1),
            timeout: seconds(3),
            retries: 7,
            start_period: seconds(4),
            start_interval: seconds(5),
        };
        assert_eq!(of_both, expected);
        let defaults = HealthPlan::of(None, Some(&check(&["CMD", "a"])), &[]).unwrap();
        let expected = HealthPlan {
            interval: seconds(30),
            timeout: seconds(30),
            retries: 3,
            start_period: seconds(0),
            ..expected
        };
        assert_eq!(defaults, expected);
    }

    /// Each row: retries, start period, the probes (second of their start and exit code), and
    /// status and streak after them.
    #[test]
    fn probes_decide_about_the_health() {
        for (retries, start_period, probes, status, streak) in [
            (3, 0, &[][..], Starting, 0),
            (3, 0, &[(30, 0)], Healthy, 0),
            (3, 0, &[(30, 1), (60, 1)], Starting, 2),
            (3, 0, &[(30, 1), (60, 1), (90, 1)], Unhealthy, 3),
            (3, 0, &[(30, 1), (60, 1), (90, 0), (120, 1)], Healthy, 1),
            (1, 0, &[(30, 0), (60, -1)], Unhealthy, 1),
            (1, 0, &[(30, 1), (60, 0)], Healthy, 0),
            // Within the start period only a success counts.
            (1, 60, &[(5, 1), (10, 1), (59, 1)], Starting, 0),
            (1, 60, &[(5, 1), (60, 1)], Unhealthy, 1),
            // The first success ends the start period early.
            (2, 60, &[(5, 0), (10, 1)], Healthy, 1),
            (2, 60, &[(5, 0), (10, 1), (15, 1)], Unhealthy, 2),
        ] {
            let plan = plan(retries, start_period);
            let mut health = Health::default();
            for (second, exit_code) in probes {
                let probe = Probe {
                    start: at(*second),
                    exit_code: *exit_code,
                    ..Probe::default()
                };
                health.record(&plan, at(0), probe);
            }
            let found = (health.status, health.failing_streak);
            assert_eq!(
                found,
                (status, streak),
                "{retries} {start_period} {probes:?}"
            );
        }
    }

    #[test]
    fn probes_are_frequent_only_until_the_container_is_healthy_or_should_be() {
        let plan = plan(3, 60);
        for (status, second, pause) in [
            (Starting, 0, 5),
            (Starting, 59, 5),
            (Starting, 60, 30),
            (Healthy, 10, 30),
            (Unhealthy, 10, 30),
        ] {
            let health = Health {
                status,
                ..Health::default()
            };
            let found = health.pause(&plan, at(0), at(second)).as_secs();
            assert_eq!(found, pause, "{status:?} {second}");
        }
    }

    #[test]
    fn a_restarted_agent_never_begins_with_an_unhealthy_container() {
        let plan = plan(2, 0);
        for (was_healthy, status) in [(true, Healthy), (false, Starting)] {
            let mut health = Health::resumed(was_healthy);
            let failed = Probe {
                exit_code: 1,
                ..Probe::default()
            };
            health.record(&plan, at(0), failed);
            assert_eq!(health.status, status, "one failure is not enough");
        }
    }

    #[test]
    fn only_the_last_results_and_the_begin_of_their_output_are_kept() {
        let mut health = Health::default();
        for exit_code in 0..7 {
            let probe = Probe {
                exit_code,
                ..Probe::default()
            };
            health.record(&plan(3, 0), at(0), probe);
        }
        let codes: Vec<i32> = health.log.iter().map(|probe| probe.exit_code).collect();
        assert_eq!(codes, [2, 3, 4, 5, 6]);
        assert_eq!(probe_output(b"ok\xff"), "ok\u{fffd}");
        assert_eq!(probe_output(&[b'x'; MAX_PROBE_OUTPUT]).len(), 4096);
        let truncated = probe_output(&[b'x'; MAX_PROBE_OUTPUT + 1]);
        assert_eq!((truncated.len(), truncated.ends_with("x...")), (4099, true));
        let plan = plan(3, 0);
        let text = "Health check exceeded timeout (30s)";
        assert_eq!(timeout_output(&plan, b""), text);
        assert_eq!(timeout_output(&plan, b"half"), format!("{text}: half"));
    }
}
