//! The last and the next run of a cron job, in words.

use jiff::Timestamp;
use swarm_api::swarm::cron::{CronRun, CronStatus};

use crate::format::{human, time};

/// What `service ls` shows in place of the replicas.
pub(super) fn summary(status: &CronStatus, now: Timestamp) -> String {
    let last = status.last_run.as_ref();
    let last = last.map_or_else(|| "never run".to_owned(), |run| outcome(run, now));
    match &status.next_run {
        Some(_) if status.delayed => format!("{last}, next delayed"),
        Some(next) => format!("{last}, next in {}", until(next, now)),
        None => format!("{last}, suspended"),
    }
}

/// The labels and values of the lines of `service inspect --pretty`.
pub(super) fn details(status: &CronStatus, now: Timestamp) -> Vec<(&'static str, String)> {
    let last = status.last_run.as_ref().map(|run| {
        let due = run.scheduled_at.as_deref().unwrap_or("manual");
        format!("{due} ({})", outcome(run, now))
    });
    let next = match &status.next_run {
        Some(next) if status.delayed => format!("{next} (delayed)"),
        Some(next) => format!("{next} (in {})", until(next, now)),
        None => "suspended".to_owned(),
    };
    let success = status.last_success.as_ref();
    let success = success.map(|at| format!("{} ago", since(at, now)));
    let or_never = |text: Option<String>| text.unwrap_or_else(|| "never".to_owned());
    vec![
        (" Last run:\t", or_never(last)),
        (" Last success:\t", or_never(success)),
        (" Next run:\t", next),
    ]
}

fn outcome(run: &CronRun, now: Timestamp) -> String {
    match &run.ended_at {
        Some(end) => format!("{} {} ago", run.state.replace('-', " "), since(end, now)),
        None => format!("running for {}", since(&run.started_at, now)),
    }
}

fn since(stamp: &str, now: Timestamp) -> String {
    time::age(stamp, now).to_lowercase()
}

fn until(stamp: &str, now: Timestamp) -> String {
    human::duration(time::nanos_since(stamp, now).saturating_neg()).to_lowercase()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::client::decode;

    #[test]
    fn the_last_and_the_next_run_are_shown() {
        let (before, after) = ("2026-03-01T03:00:00Z", "2026-03-02T03:00:00Z");
        let now = "2026-03-01T05:00:00Z".parse().unwrap();
        let running = json!({"StartedAt": before, "State": "running"});
        let ended = json!({"ScheduledAt": before, "EndedAt": before, "State": "timed-out"});
        for (status, listed, inspected) in [
            (
                json!({"NextRun": after}),
                "never run, next in 22 hours",
                "never|never|2026-03-02T03:00:00Z (in 22 hours)",
            ),
            (
                json!({"LastRun": running, "NextRun": before, "Delayed": true}),
                "running for 2 hours, next delayed",
                "manual (running for 2 hours)|never|2026-03-01T03:00:00Z (delayed)",
            ),
            (
                json!({"LastRun": ended, "LastSuccess": before}),
                "timed out 2 hours ago, suspended",
                "2026-03-01T03:00:00Z (timed out 2 hours ago)|2 hours ago|suspended",
            ),
        ] {
            let status: CronStatus = decode("test", &status.to_string()).unwrap();
            assert_eq!(summary(&status, now), listed);
            let values = details(&status, now).into_iter().map(|(_, value)| value);
            assert_eq!(values.collect::<Vec<_>>().join("|"), inspected);
        }
    }
}
