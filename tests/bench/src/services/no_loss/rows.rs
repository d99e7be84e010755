//! What was lost in each phase, with its target, as a table and as JSON.

use std::{fmt::Write as _, time::Duration};

use serde_json::json;
use swarm_tests_netns::load::Tally;

const NO_ERROR: &str = "writing to a string cannot fail";

/// What a phase may lose. No target allows a connection that fails before it has reached a task.
#[derive(Debug, Clone, Copy)]
pub(super) struct Target {
    /// New connections that may fail after their handshake.
    pub(super) accepted: u64,
    pub(super) may_lose_open: bool,
    /// Whether requests may wait for a retransmission.
    pub(super) may_delay: bool,
    /// Requests per second, below which a phase proves nothing.
    pub(super) least_rate: u32,
}

impl Target {
    pub(super) const NO_LOSS: Self = Self {
        accepted: 0,
        may_lose_open: false,
        may_delay: true,
        least_rate: 2_000,
    };

    fn text(self) -> String {
        let lost = match (self.accepted, self.may_lose_open) {
            (0, false) => "0 failed".to_owned(),
            (most, _) => format!("0 connecting, <= {most} accepted"),
        };
        let delayed = if self.may_delay { "" } else { ", 0 delayed" };
        lost + delayed
    }
}

/// What was lost in one phase.
#[derive(Debug)]
pub(crate) struct Row {
    server: &'static str,
    phase: &'static str,
    /// `None` for a peer.
    target: Option<Target>,
    pub(super) tally: Tally,
    pub(super) took: Duration,
}

impl Row {
    pub(super) fn new(server: &'static str, phase: &'static str, target: Option<Target>) -> Self {
        Self {
            server,
            phase,
            target,
            tally: Tally::default(),
            took: Duration::ZERO,
        }
    }

    pub(crate) fn is_met(&self) -> bool {
        let tally = &self.tally;
        let is_within = |target: Target| {
            tally.failed_connecting == 0
                && tally.failed_accepted <= target.accepted
                && (target.may_lose_open || tally.failed_open == 0)
                && (target.may_delay || tally.delayed == 0)
                && self.per_second() >= target.least_rate.into()
        };
        tally.sent > 0 && self.target.is_none_or(is_within)
    }

    fn per_second(&self) -> u128 {
        u128::from(self.tally.sent) * 1000 / self.took.as_millis().max(1)
    }

    #[expect(clippy::print_stderr, reason = "progress of a benchmark of minutes")]
    pub(super) fn print_progress(&self) {
        eprintln!("{}, {}: {}", self.server, self.phase, self.tally);
    }
}

pub(crate) fn text(rows: &[Row]) -> String {
    let mut text = format!(
        "New connections fail while `connecting`, or when a task has `accepted` them. Requests also fail on\n\
         connections that are `open`. One that is `delayed` succeeds after more than 0.9 s.\n\
         {:<20} {:<20} {:>8} {:>6} {:>10} {:>8} {:>6} {:>7} {:>6}   {:<39} verdict\n",
        "case",
        "phase or route",
        "requests",
        "/s",
        "connecting",
        "accepted",
        "open",
        "delayed",
        "gap ms",
        "target"
    );
    for row in rows {
        let verdict = match (row.is_met(), row.target) {
            (false, _) => "MISSED",
            (true, Some(_)) => "ok",
            (true, None) => "",
        };
        let tally = &row.tally;
        let line = format!(
            "{:<20} {:<20} {:>8} {:>6} {:>10} {:>8} {:>6} {:>7} {:>6}   {:<39} {verdict}",
            row.server,
            row.phase,
            tally.sent,
            row.per_second(),
            tally.failed_connecting,
            tally.failed_accepted,
            tally.failed_open,
            tally.delayed,
            tally.gap.as_millis(),
            row.target.map_or_default(Target::text)
        );
        writeln!(text, "{}", line.trim_end()).expect(NO_ERROR);
        // A loss that should not have been may never come again.
        for error in tally.errors.iter().filter(|_| !row.is_met()) {
            writeln!(text, "    {error}").expect(NO_ERROR);
        }
    }
    text
}

/// One object per row and line.
pub(crate) fn json(rows: &[Row]) -> String {
    let mut text = String::new();
    for row in rows {
        let object = json!({
            "bench": "no-loss",
            "row": format!("{}, {}", row.server, row.phase),
            "unit": "failed requests",
            "ours": row.tally.failed,
            "connecting": row.tally.failed_connecting,
            "accepted": row.tally.failed_accepted,
            "open": row.tally.failed_open,
            "delayed": row.tally.delayed,
            "sent": row.tally.sent,
            "errors": row.tally.errors,
            "gap_ms": row.tally.gap.as_secs_f64() * 1000.0,
            "peers": {},
            "ratios": {},
            "target": row.target.map(Target::text),
            "ok": row.is_met(),
        });
        writeln!(text, "{object}").expect(NO_ERROR);
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_failure_may_cost_only_the_connections_at_the_task() {
        let killed = Target {
            accepted: 2,
            may_lose_open: true,
            may_delay: false,
            least_rate: 100,
        };
        // Sent, failed while connecting, accepted and open, delayed; the verdicts.
        for (counts, verdicts) in [
            ([2_000, 0, 0, 0, 0], [true, true]),
            ([2_000, 1, 0, 0, 0], [false, false]),
            ([2_000, 0, 2, 0, 0], [true, false]),
            ([2_000, 0, 3, 0, 0], [false, false]),
            ([2_000, 0, 0, 9, 0], [true, false]),
            ([2_000, 0, 0, 0, 1], [false, true]),
            ([100, 0, 0, 0, 0], [true, false]),
        ] {
            let [
                sent,
                failed_connecting,
                failed_accepted,
                failed_open,
                delayed,
            ] = counts;
            let row = |target| Row {
                tally: Tally {
                    sent,
                    failed_connecting,
                    failed_accepted,
                    failed_open,
                    delayed,
                    ..Tally::default()
                },
                took: Duration::from_secs(1),
                ..Row::new("", "", Some(target))
            };
            let met = [killed, Target::NO_LOSS].map(|target| row(target).is_met());
            assert_eq!(met, verdicts, "{counts:?}");
        }
    }
}
