//! Go's JSON encoding where it differs from serde's: empty optional fields are omitted, and times
//! are RFC 3339 with nanoseconds. [`parse`] decodes JSON as Go does. `convert` and [`enum_names`]
//! map fields from and to core types.

mod changes;
pub(crate) mod convert;
pub(crate) mod decode;
pub mod enum_names;
pub(crate) mod unsupported_fields;

use serde::Serializer;
use serde_json::Value;
use swarm_model::time::Timestamp;

pub use crate::json::{
    changes::changed_members,
    decode::{Parsed, parse, parse_request, parse_response},
};

/// Go's zero time. Its encoder writes this for a time that was never set.
pub const ZERO_TIME: &str = "0001-01-01T00:00:00Z";

/// Whether a JSON value contains only zero values, so that omitting it has the same meaning.
pub fn is_empty(value: &Value) -> bool {
    match value {
        Value::Null => true,
        Value::Bool(set) => !set,
        Value::Number(number) => number.as_f64() == Some(0.0),
        Value::String(text) => text.is_empty(),
        Value::Array(items) => items.is_empty(),
        Value::Object(map) => map.values().all(is_empty),
    }
}

/// Whether a field has its zero value. For `skip_serializing_if`.
pub fn is_default<T: Default + PartialEq>(value: &T) -> bool {
    *value == T::default()
}

/// Writes a ratio as Go does: `0` and not `0.0`.
#[expect(clippy::trivially_copy_pass_by_ref, reason = "serde passes references")]
pub(crate) fn ratio<S: Serializer>(value: &f64, serializer: S) -> Result<S::Ok, S::Error> {
    if value.total_cmp(&0.0).is_eq() {
        serializer.serialize_u64(0)
    } else if value.total_cmp(&1.0).is_eq() {
        serializer.serialize_u64(1)
    } else {
        serializer.serialize_f64(*value)
    }
}

/// Formats a time as Go does: RFC 3339 in UTC, with only as many fractional digits as necessary.
pub fn rfc3339(time: Timestamp) -> String {
    if time.is_zero() {
        return String::from(ZERO_TIME);
    }
    jiff::Timestamp::from_nanosecond(i128::from(time.0))
        .map_or_else(|_| String::from(ZERO_TIME), |time| time.to_string())
}

/// Formats a time as Docker does in front of log lines: with nine fractional digits, so that lines
/// are aligned and can be sorted.
pub fn rfc3339_fixed(time: Timestamp) -> String {
    jiff::Timestamp::from_nanosecond(i128::from(time.0))
        .map_or_else(|_| String::from(ZERO_TIME), |time| format!("{time:.9}"))
}

/// Parses a time in RFC 3339. Go's zero time and times before 1970 mean "never".
pub fn parse_rfc3339(text: &str) -> Option<Timestamp> {
    if text == ZERO_TIME {
        return Some(Timestamp::default());
    }
    let time: jiff::Timestamp = text.parse().ok()?;
    Some(Timestamp(u64::try_from(time.as_nanosecond()).unwrap_or(0)))
}

/// Converts a time to seconds since the epoch, for some fields of containers and images.
pub fn unix_seconds(time: Timestamp) -> i64 {
    i64::try_from(time.0 / 1_000_000_000).unwrap_or(i64::MAX)
}

/// Parses the parameters `since` and `until`: seconds since the epoch with an optional fraction, or
/// RFC 3339.
pub fn parse_timestamp(text: &str) -> Option<Timestamp> {
    if text.is_empty() {
        return Some(Timestamp::default());
    }
    let (seconds, fraction) = text.split_once('.').unwrap_or((text, ""));
    if let Ok(seconds) = seconds.parse::<u64>() {
        if fraction.len() > 9 || !fraction.bytes().all(|byte| byte.is_ascii_digit()) {
            return None;
        }
        let nanoseconds = format!("{fraction:0<9}").parse::<u64>().ok()?;
        return Some(Timestamp(
            seconds
                .checked_mul(1_000_000_000)?
                .checked_add(nanoseconds)?,
        ));
    }
    parse_rfc3339(text)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn times_are_formatted_like_gos_and_can_be_parsed() {
        for (nanoseconds, text) in [
            (1_795_359_157_770_847_500, "2026-11-22T14:52:37.7708475Z"),
            (1_795_359_157_000_000_000, "2026-11-22T14:52:37Z"),
            (0, ZERO_TIME),
        ] {
            assert_eq!(rfc3339(Timestamp(nanoseconds)), text);
            assert_eq!(parse_rfc3339(text), Some(Timestamp(nanoseconds)));
        }
    }

    #[test]
    fn times_in_log_requests_are_parsed() {
        for (text, expected) in [
            ("", Some(0)),
            ("12", Some(12_000_000_000)),
            ("12.5", Some(12_500_000_000)),
            ("12.000000001", Some(12_000_000_001)),
            ("2026-11-22T14:52:37Z", Some(1_795_359_157_000_000_000)),
            ("yesterday", None),
            ("1.x", None),
        ] {
            assert_eq!(parse_timestamp(text), expected.map(Timestamp), "{text}");
        }
    }
}
