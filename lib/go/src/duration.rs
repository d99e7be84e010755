//! Go's durations: `1h2m3.5s` to nanoseconds and back. Unlike Go, the parser also takes days.

use alloc::{
    borrow::ToOwned as _,
    format,
    string::{String, ToString as _},
};
use core::time::Duration;

const UNITS: [(&str, f64); 9] = [
    ("ns", 1.0),
    ("us", 1e3),
    ("µs", 1e3),
    ("μs", 1e3),
    ("ms", 1e6),
    ("s", 1e9),
    ("m", 60e9),
    ("h", 3600e9),
    ("d", 86_400e9),
];

/// Reads a duration as nanoseconds.
pub fn parse(text: &str) -> Result<i64, String> {
    i64::try_from(total(text)?).map_err(|_| format!("time: invalid duration {text:?}"))
}

/// Reads a duration that is not negative. One of more than 584 years saturates.
pub fn unsigned(text: &str) -> Option<Duration> {
    let nanos = total(text).ok().filter(|nanos| *nanos >= 0)?;
    Some(Duration::from_nanos(nanos.try_into().unwrap_or(u64::MAX)))
}

fn total(text: &str) -> Result<i128, String> {
    let text = text.trim();
    let invalid = || format!("time: invalid duration {text:?}");
    let (sign, mut rest) = match text.as_bytes().first() {
        Some(b'-') => (-1, &text[1..]),
        Some(b'+') => (1, &text[1..]),
        _ => (1, text),
    };
    if rest == "0" {
        return Ok(0);
    }
    if rest.is_empty() {
        return Err(invalid());
    }
    let mut total: i128 = 0;
    while !rest.is_empty() {
        let digits = rest
            .find(|c: char| !c.is_ascii_digit() && c != '.')
            .unwrap_or(rest.len());
        let number = &rest[..digits];
        if number.is_empty() || number == "." || number.matches('.').count() > 1 {
            return Err(invalid());
        }
        rest = &rest[digits..];
        let letters = rest
            .find(|c: char| c.is_ascii_digit() || c == '.')
            .unwrap_or(rest.len());
        let unit = &rest[..letters];
        if unit.is_empty() {
            return Err(format!("time: missing unit in duration {text:?}"));
        }
        let Some((_, nanos)) = UNITS.iter().find(|(name, _)| *name == unit) else {
            return Err(format!("time: unknown unit {unit:?} in duration {text:?}"));
        };
        total = total.saturating_add(nanoseconds(number, *nanos).ok_or_else(invalid)?);
        rest = &rest[letters..];
    }
    Ok(total * sign)
}

/// `number` (digits with at most one point) times a whole number of nanoseconds.
fn nanoseconds(number: &str, unit: f64) -> Option<i128> {
    let (whole, fraction) = number.split_once('.').unwrap_or((number, ""));
    #[expect(
        clippy::cast_possible_truncation,
        reason = "units are whole numbers below 2^53"
    )]
    let unit = unit as i128;
    let whole: i128 = if whole.is_empty() {
        0
    } else {
        whole.parse().ok()?
    };
    let mut nanos = whole.checked_mul(unit)?;
    let mut scale = unit;
    for digit in fraction.chars().take(18) {
        scale /= 10;
        nanos = nanos.checked_add(i128::from(digit.to_digit(10)?) * scale)?;
    }
    Some(nanos)
}

/// Prints nanoseconds as Go does: `2160h0m0s`, `1.5s`, `20ms`.
pub fn format(nanos: i64) -> String {
    let sign = if nanos < 0 { "-" } else { "" };
    let total = nanos.unsigned_abs();
    if total == 0 {
        return "0s".to_owned();
    }
    if total < 1_000_000_000 {
        let (unit, name) = match total {
            0..1_000 => (1, "ns"),
            1_000..1_000_000 => (1_000, "µs"),
            _ => (1_000_000, "ms"),
        };
        return format!("{sign}{}{name}", decimal(total, unit));
    }
    let seconds = total / 1_000_000_000;
    let (hours, minutes) = (seconds / 3600, seconds / 60 % 60);
    let rest = decimal(total - (seconds / 60 * 60) * 1_000_000_000, 1_000_000_000);
    match (hours, minutes) {
        (0, 0) => format!("{sign}{rest}s"),
        (0, minutes) => format!("{sign}{minutes}m{rest}s"),
        (hours, minutes) => format!("{sign}{hours}h{minutes}m{rest}s"),
    }
}

/// `value / unit` without trailing zeros.
fn decimal(value: u64, unit: u64) -> String {
    let (whole, fraction) = (value / unit, value % unit);
    if fraction == 0 {
        return whole.to_string();
    }
    let width = unit.ilog10() as usize;
    let digits = format!("{fraction:0width$}");
    format!("{whole}.{}", digits.trim_end_matches('0'))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn durations_read_and_print_as_in_go() {
        for (text, nanos, printed) in [
            ("0", 0, "0s"),
            ("5s", 5_000_000_000, "5s"),
            ("1.5s", 1_500_000_000, "1.5s"),
            ("90s", 90_000_000_000, "1m30s"),
            ("2160h", 7_776_000_000_000_000, "2160h0m0s"),
            ("1h30m", 5_400_000_000_000, "1h30m0s"),
            ("1d12h", 129_600_000_000_000, "36h0m0s"),
            ("20ms", 20_000_000, "20ms"),
            ("1500us", 1_500_000, "1.5ms"),
            ("7ns", 7, "7ns"),
            ("-5s", -5_000_000_000, "-5s"),
            (".5s", 500_000_000, "500ms"),
        ] {
            assert_eq!(parse(text), Ok(nanos), "{text}");
            assert_eq!(format(nanos), printed, "{text}");
        }
    }

    #[test]
    fn bad_durations_have_the_texts_of_go() {
        for (text, error) in [
            ("x", "time: invalid duration \"x\""),
            ("", "time: invalid duration \"\""),
            ("5", "time: missing unit in duration \"5\""),
            ("5w", "time: unknown unit \"w\" in duration \"5w\""),
            ("1.2.3s", "time: invalid duration \"1.2.3s\""),
            ("300000000h", "time: invalid duration \"300000000h\""),
        ] {
            assert_eq!(parse(text).unwrap_err(), error);
        }
    }

    proptest::proptest! {
        #[test]
        fn what_is_printed_reads_back(nanos in proptest::prelude::any::<i64>()) {
            proptest::prop_assume!(nanos != i64::MIN);
            proptest::prop_assert_eq!(parse(&format(nanos)), Ok(nanos));
        }

        #[test]
        fn no_text_panics(text in ".{0,20}") {
            drop(parse(&text));
        }
    }
}
