//! The instants of a cron expression in a time zone. The zones are compiled in, so all managers of
//! one release agree on them.
//!
//! A time of day without `*` and `/` is fixed: if daylight saving skips it, its instant is the end
//! of the gap, and if it is repeated, only the first counts. Other expressions follow the clock.

use alloc::{
    format,
    string::{String, ToString as _},
};

use croner::{Cron, CronComponent};
use jiff::{ZonedDateTime, tz::TimeZone};

use super::expression::Times;
use crate::time::Timestamp;

/// How far a search looks. Leap days are at most eight years apart. Without a limit, croner takes
/// seconds to give up an expression whose times all fall into the gaps of daylight saving.
pub(super) const SEARCH_YEARS: i16 = 10;
const NANOS: u64 = 1_000_000_000;

/// When a job runs.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Schedule {
    pub(super) times: Times,
    pub(super) zone: TimeZone,
}

impl Schedule {
    /// An expression by itself: in UTC, unless it names a time zone.
    pub fn parse(text: &str) -> Result<Self, String> {
        let found = super::expression::parse(text)?;
        Ok(Self {
            times: found.times,
            zone: found.zone.unwrap_or(TimeZone::UTC),
        })
    }

    /// The first instant that is later than `at`.
    pub fn after(&self, at: Timestamp) -> Option<Timestamp> {
        let (search, start) = match &self.times {
            Times::Fields(fields) => self.search_from(fields, at)?,
            Times::Every(seconds) => {
                let period = seconds.get().checked_mul(NANOS)?;
                return self.latest(at)?.0.checked_add(period).map(Timestamp);
            }
        };
        instant(&search.find_next_occurrence(&start, false).ok()?).filter(|next| *next > at)
    }

    /// The last instant that is not later than `at`.
    pub fn latest(&self, at: Timestamp) -> Option<Timestamp> {
        let (search, start) = match &self.times {
            Times::Fields(fields) => self.search_from(fields, at)?,
            Times::Every(seconds) => {
                return Some(Timestamp(at.0 / NANOS / *seconds * seconds.get() * NANOS));
            }
        };
        instant(&search.find_previous_occurrence(&start, true).ok()?).filter(|last| *last <= at)
    }

    /// The expression, limited to the years around `at`, and the whole second of `at`.
    fn search_from(&self, fields: &Cron, at: Timestamp) -> Option<(Cron, ZonedDateTime)> {
        let start = whole_second(at)?.to_zoned_datetime(self.zone.clone());
        let (first, last) = (start.year() - SEARCH_YEARS, start.year() + SEARCH_YEARS);
        let mut search = fields.clone();
        let all = &search.pattern.years;
        let mut years = CronComponent::new(all.min, all.max, 0, 0);
        years.parse(&format!("{first}-{last}")).ok()?;
        search.pattern.years = years;
        Some((search, start))
    }
}

fn whole_second(at: Timestamp) -> Option<jiff::Timestamp> {
    jiff::Timestamp::from_second(i64::try_from(at.0 / NANOS).ok()?).ok()
}

fn instant(time: &ZonedDateTime) -> Option<Timestamp> {
    let seconds = u64::try_from(time.timestamp().as_second()).ok()?;
    seconds.checked_mul(NANOS).map(Timestamp)
}

/// An instant in messages: `2026-03-29T01:00:00Z`.
pub fn show(at: Timestamp) -> String {
    whole_second(at).map_or_else(|| at.to_string(), |time| time.to_string())
}
