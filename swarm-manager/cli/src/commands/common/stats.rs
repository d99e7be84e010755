//! What `stats`, `service stats` and `node stats` have in common: a table that is printed again
//! each second, and its figures.

use std::time::Duration;

use swarm_api::swarm::extensions::stats::{PATH, Stats};
use tokio::time::{Interval, MissedTickBehavior};

use crate::app::App;
use crate::client::Query;
use crate::error::Outcome;
use crate::flags::{Flag, Kind, Matches, flag};
use crate::format::human;
use crate::format::table::{Columns, Row, render};

/// The shortest time between two tables.
const PERIOD: Duration = Duration::from_secs(1);
/// Moves the cursor to the upper left corner, and clears the screen from there.
const CLEAR: &str = "\x1b[H\x1b[J";
/// 100 %, as in `docker stats`.
pub(crate) const ONE_CPU: u64 = 1_000_000_000;

pub(crate) const NO_STREAM: Flag = flag(
    "no-stream",
    Kind::Bool,
    "Disable streaming stats and only pull the first result",
);

/// Paces the tables.
pub(crate) struct Screen {
    period: Interval,
    is_streaming: bool,
    has_shown: bool,
}

impl Screen {
    pub(crate) fn new(matches: &Matches) -> Self {
        Self::with_period(PERIOD, !matches.on("no-stream"))
    }

    pub(crate) fn with_period(period: Duration, is_streaming: bool) -> Self {
        let mut period = tokio::time::interval(period);
        period.set_missed_tick_behavior(MissedTickBehavior::Delay);
        Self {
            period,
            is_streaming,
            has_shown: false,
        }
    }

    /// Waits until the next table is due. Returns whether there is one.
    pub(crate) async fn next(&mut self) -> bool {
        let is_due = self.is_streaming || !self.has_shown;
        if is_due {
            self.period.tick().await;
        }
        is_due
    }

    /// On a terminal, a table of a stream replaces the last one.
    pub(crate) fn show(&mut self, app: &mut App, table: &str) -> Outcome {
        self.has_shown = true;
        let replaces = self.is_streaming && app.terminal.screen.is_some();
        let clear = if replaces { CLEAR } else { "" };
        app.put(&format!("{clear}{table}"))
    }
}

/// Prints readings of the swarm, and names the nodes that are missing from each.
pub(crate) async fn follow(
    app: &mut App,
    matches: &Matches,
    query: Query<'_>,
    columns: &Columns,
    rows: fn(&Stats, &Matches) -> Vec<Row>,
) -> Outcome {
    let mut screen = Screen::new(matches);
    while screen.next().await {
        let stats: Stats = app.client.get(PATH, query).await?;
        let table = render(
            columns,
            matches.text("format"),
            false,
            &rows(&stats, matches),
        )?;
        screen.show(app, &table)?;
        if let Some(warning) = stats.warning {
            app.warn(warning)?;
        }
    }
    Ok(())
}

#[expect(clippy::cast_precision_loss, reason = "two decimals are shown")]
pub(crate) fn percent(part: i64, whole: i64) -> String {
    let share = if part > 0 && whole > 0 {
        part as f64 / whole as f64
    } else {
        0.0
    };
    format!("{:.2}%", share * 100.0)
}

pub(crate) fn share(part: u64, whole: u64) -> String {
    percent(signed(part), signed(whole))
}

pub(crate) fn memory(bytes: u64) -> String {
    human::bytes(signed(bytes))
}

/// Bytes in and out.
pub(crate) fn transfer(bytes: [u64; 2]) -> String {
    bytes.map(signed).map(human::decimal_bytes).join(" / ")
}

fn signed(number: u64) -> i64 {
    number.try_into().unwrap_or(i64::MAX)
}
