//! The instants of schedules, and the labels that are refused.

use alloc::{string::ToString as _, vec::Vec};

use proptest::prelude::*;

use super::*;
use crate::types::ServiceMode;

fn time(text: &str) -> Timestamp {
    let time: jiff::Timestamp = text.parse().unwrap();
    Timestamp(time.as_nanosecond().try_into().unwrap())
}

fn schedule(expression: &str, zone: &str) -> Schedule {
    let labels = [(SCHEDULE, expression), (TIMEZONE, zone)];
    let labels = labels.map(|(name, value)| (name.into(), value.into()));
    Settings::of(&labels.into()).unwrap().unwrap().schedule
}

#[test]
fn daylight_saving_neither_loses_nor_doubles_a_fixed_time() {
    // Berlin skips 02:00 to 03:00 on 29 March, at 01:00 UTC, and repeats it on 25 October.
    let (spring, autumn) = ("2026-03-28T23:00:00Z", "2026-10-24T23:00:00Z");
    for (expression, from, expected) in [
        ("30 2 * * *", spring, "03-29T01:00 03-30T00:30"),
        ("30 2 * * *", autumn, "10-25T00:30 10-26T01:30"),
        ("30 2,14 * * *", spring, "03-29T01:00 03-29T12:30"),
        ("30 2,14 * * *", autumn, "10-25T00:30 10-25T13:30"),
        ("30 * * * *", spring, "03-28T23:30 03-29T00:30 03-29T01:30"),
        ("30 * * * *", autumn, "10-24T23:30 10-25T00:30 10-25T01:30"),
        ("@daily", spring, "03-29T22:00 03-30T22:00"),
    ] {
        let schedule = schedule(expression, "Europe/Berlin");
        let first = schedule.after(time(from));
        let all = core::iter::successors(first, |at| schedule.after(*at));
        let expected = expected.split(' ').map(|at| format!("2026-{at}:00Z"));
        let expected: Vec<String> = expected.collect();
        let found: Vec<String> = all.take(expected.len()).map(show).collect();
        assert_eq!(found, expected, "{expression}");
    }
}

#[test]
fn the_searches_in_both_directions_agree_around_changes_of_the_offset() {
    // Lord Howe changes by half an hour, and Santiago at midnight.
    for (zone, change) in [
        ("Europe/Berlin", "2026-03-29T01:00:00Z"),
        ("Europe/Berlin", "2026-10-25T01:00:00Z"),
        ("Australia/Lord_Howe", "2026-04-04T15:00:00Z"),
        ("Australia/Lord_Howe", "2026-10-03T15:30:00Z"),
        ("America/Santiago", "2026-04-05T03:00:00Z"),
        ("America/Santiago", "2026-09-06T04:00:00Z"),
    ] {
        for expression in [
            "0,15,45 0-3,23 * * *",
            "30 2 * * *",
            "@daily",
            "*/20 * * * *",
        ] {
            let schedule = schedule(expression, zone);
            let from = Timestamp(time(change).0 - 7200 * 1_000_000_000);
            let mut last = schedule.latest(from).unwrap();
            for step in 0..48 {
                let now = from + step * Duration::from_mins(5);
                while let Some(next) = schedule.after(last).filter(|next| *next <= now) {
                    last = next;
                }
                for now in [now, now + Duration::from_millis(1500)] {
                    let case = format!("{expression} in {zone} at {}", show(now));
                    assert_eq!(schedule.latest(now), Some(last), "{case}");
                    assert_eq!(schedule.after(now), schedule.after(last), "{case}");
                }
            }
        }
    }
}

#[test]
fn labels_that_would_start_no_run_are_refused() {
    for (labels, expected) in [
        ("schedule=*/5 * * * * *|timeout=1h30m|deadline=1s", ""),
        ("schedule=0 0 29 2 *|overlap=replace|suspend=true", ""),
        ("schedule=@weekly|timezone=asia/kathmandu", ""),
        ("schedule=0 3 * *", "it needs the fields"),
        ("schedule=0 0 3 * * * 2030", "it needs the fields"),
        ("schedule=@every 5", "takes a duration"),
        ("schedule=TZ=Mars @daily", "not a time zone"),
        ("schedule=TZ=Asia/Tokyo @daily|timezone=Asia/Tokyo", ""),
        ("schedule=TZ=Asia/Tokyo @daily|timezone=UTC", "not the time"),
        ("schedule=@reboot", "the names are @hourly"),
        ("schedule=61 * * * *", "is not a schedule"),
        ("schedule=*/0 * * * *", "is not a schedule"),
        ("schedule=0 0 30 2 *", "never fires"),
        ("schedule=* 2 * 3 SUN#L|timezone=Europe/Rome", "never fires"),
        ("schedule=@daily|timezone=Mars/Olympus", "not a time zone"),
        ("schedule=@daily|timezone=Etc/Unknown", "not a time zone"),
        ("schedule=@daily|overlap=allow", "neither forbid nor"),
        ("schedule=@daily|deadline=0s", "at least a second"),
        ("schedule=@daily|timeout=-1h", "at least a second"),
        ("schedule=@daily|suspend=maybe", "neither true nor false"),
        ("timezone=UTC", ""),
    ] {
        let mut spec = ServiceSpec {
            mode: ServiceMode::GlobalJob,
            ..ServiceSpec::default()
        };
        let pairs = labels.split('|').filter_map(|it| it.split_once('='));
        let pairs = pairs.map(|(name, value)| (format!("{PREFIX}{name}"), value.into()));
        spec.annotations.labels = pairs.collect();
        let refusal = check(&spec, time("2026-01-01T00:00:00Z")).err();
        let refusal = refusal.map_or_default(|it| it.to_string());
        assert_eq!(
            refusal.is_empty(),
            expected.is_empty(),
            "{labels}: {refusal}"
        );
        assert!(refusal.contains(expected), "{labels}: {refusal}");
    }
}

#[test]
fn expressions_mean_what_they_mean_elsewhere_and_ambiguous_ones_get_a_warning() {
    // A Thursday.
    let now = time("2026-01-01T12:00:00Z");
    for (expression, expected, is_ambiguous) in [
        ("0 3 */1 * MON", "01-05T03:00 01-12T03:00", false),
        ("0 3 15 * */1", "01-15T03:00 02-15T03:00", false),
        ("0 3 */2 * *", "01-03T03:00 01-05T03:00", false),
        ("0 3 2 * MON", "01-02T03:00 01-05T03:00", false),
        ("0/5 * * * *", "01-01T12:05 01-01T12:10", false),
        ("0 7/30 ? * * ?", "01-01T12:07 01-01T12:37", false),
        ("0 3 * * MON/2", "01-02T03:00 01-05T03:00", false),
        ("@every 1h30m", "01-01T13:30 01-01T15:00", false),
        (
            "CRON_TZ=Asia/Tokyo @daily",
            "01-01T15:00 01-02T15:00",
            false,
        ),
        ("0 3 1-7 * */7", "01-02T03:00 01-03T03:00", true),
        ("0 3 */2 * FRI", "01-02T03:00 01-03T03:00", true),
        ("0 3 1-7 * +*/7", "01-04T03:00 02-01T03:00", false),
    ] {
        let mut spec = ServiceSpec::default();
        spec.annotations.labels = [(SCHEDULE.into(), expression.into())].into();
        assert!(warning(&spec, now).unwrap().contains("only a job"));
        spec.mode = ServiceMode::GlobalJob;
        let settings = Settings::of(&spec.annotations.labels).unwrap().unwrap();
        let (warning, mut at) = (warning(&spec, now), now);
        assert_eq!(warning.is_some(), is_ambiguous, "{expression}");
        for run in expected.split(' ') {
            at = settings.schedule.after(at).unwrap();
            assert_eq!(show(at), format!("2026-{run}:00Z"), "{expression}");
            assert_eq!(settings.schedule.latest(at), Some(at));
            assert!(warning.iter().all(|text| text.contains(run)));
        }
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(64))]

    #[test]
    fn any_expression_is_refused_or_leads_forward(
        text in r"((\*|\*/[0-9]|[1-7]|[1-3]-[3-7]|[-0-9*,/#LW?+é]{1,4}) ){5,6}",
        now: u64,
    ) {
        if let Ok(expression::Expression { times, .. }) = expression::parse(&text) {
            let (schedule, now) = (Schedule { times, zone: TimeZone::UTC }, Timestamp(now));
            if let Some(next) = schedule.after(now) {
                prop_assert_eq!(schedule.latest(next), Some(next));
            }
        }
    }
}
