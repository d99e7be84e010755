//! The text of a schedule, read as by Debian's cron and by robfig/cron, swarm-cronjob's library.

use alloc::{
    boxed::Box,
    format,
    string::{String, ToString as _},
    vec::Vec,
};
use core::num::NonZeroU64;

use croner::{
    Cron,
    parser::{CronParser, FixedTimeRule, Year},
};
use jiff::tz::{TimeZone, TimeZoneDatabase};
use swarm_go::duration;

/// The longest expression, in bytes. The leader parses it at every decision.
const MAX_LEN: usize = 512;
/// The highest value of each field, from the second to the weekday.
const HIGHEST: [u8; 6] = [59, 59, 23, 31, 12, 6];

/// A parsed schedule.
pub(super) struct Expression {
    pub(super) times: Times,
    /// The zone of a leading `CRON_TZ=` or `TZ=`.
    pub(super) zone: Option<TimeZone>,
    /// Whether the two schedulers combine its day and its weekday differently.
    pub(super) is_ambiguous: bool,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Times {
    Fields(Box<Cron>),
    /// The multiples of so many seconds since the epoch, on which all managers agree.
    Every(NonZeroU64),
}

pub(super) fn parse(text: &str) -> Result<Expression, String> {
    if text.len() > MAX_LEN {
        return Err(format!("it is longer than {MAX_LEN} bytes"));
    }
    let words: Vec<&str> = text.split_whitespace().collect();
    let (zone, words) = match words.first().and_then(|word| word.split_once('=')) {
        Some(("CRON_TZ" | "TZ", name)) => {
            let unknown = || format!("{name} is not a time zone like Europe/Berlin");
            (Some(zone(name).ok_or_else(unknown)?), &words[1..])
        }
        Some(_) | None => (None, &words[..]),
    };
    let (times, is_ambiguous) = match words {
        ["@every", period] => (every(period)?, false),
        [name] if name.starts_with('@') => {
            let names = "the names are @hourly, @daily, @weekly, @monthly, @yearly and @every 5m";
            (with_croner(name, false).map_err(|_| names)?, false)
        }
        [_, _, day, _, weekday] | [_, _, _, day, _, weekday] => {
            let (in_debian, in_robfig) = must_both_match([day, weekday]);
            let fields = words.iter().zip(&HIGHEST[HIGHEST.len() - words.len()..]);
            let fields: Vec<_> = fields.map(|(it, highest)| explicit(it, *highest)).collect();
            let times = with_croner(&fields.join(" "), in_debian && in_robfig)?;
            (times, in_debian != in_robfig && !weekday.starts_with('+'))
        }
        _ => return Err("it needs the fields [SECOND] MINUTE HOUR DAY MONTH WEEKDAY".into()),
    };
    Ok(Expression {
        times,
        zone,
        is_ambiguous,
    })
}

pub(super) fn zone(name: &str) -> Option<TimeZone> {
    let found = TimeZoneDatabase::bundled().get(name).ok();
    found.filter(|zone| !zone.is_unknown())
}

fn every(period: &str) -> Result<Times, String> {
    let seconds = duration::unsigned(period).and_then(|it| NonZeroU64::new(it.as_secs()));
    let invalid = || "@every takes a duration of at least a second, like 90s or 1h30m".into();
    seconds.map(Times::Every).ok_or_else(invalid)
}

/// Whether a date must match both fields, in Debian's cron and in robfig/cron. The former looks for
/// a `*` at a field's start, and the latter for one without a step.
fn must_both_match(fields: [&str; 2]) -> (bool, bool) {
    let mut entries = fields.into_iter().flat_map(|field| field.split(','));
    (
        fields.iter().any(|field| field.starts_with(['*', '?'])),
        entries.any(|entry| matches!(entry, "*" | "?" | "*/1" | "?/1")),
    )
}

/// Rewrites `N/STEP` as a range, and `?` as `*`.
fn explicit(field: &str, highest: u8) -> String {
    let entries = field.split(',').map(|entry| match entry.split_once('/') {
        Some((first, step)) if !first.contains(['*', '?', '-']) => {
            format!("{first}-{highest}/{step}")
        }
        Some(_) | None => entry.replace('?', "*"),
    });
    entries.collect::<Vec<_>>().join(",")
}

fn with_croner(text: &str, must_both_match: bool) -> Result<Times, String> {
    let parser = CronParser::builder()
        .year(Year::Disallowed)
        .dom_and_dow(must_both_match)
        .fixed_time_rule(FixedTimeRule::NoWildcard);
    let parsed = parser.build().parse(text).map_err(|it| it.to_string())?;
    Ok(Times::Fields(Box::new(parsed)))
}
