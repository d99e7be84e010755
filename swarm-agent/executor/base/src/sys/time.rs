//! The clock, and points in time as containerd and log files write them. Only the parts of the
//! crate that talk to the outside read the clock; everything else gets its times passed in.

use std::path::Path;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use swarm_model::time::Timestamp;

pub fn now() -> Timestamp {
    of_system(SystemTime::now())
}

/// When a file was last written; now, if there is none.
pub fn modified(path: &Path) -> Timestamp {
    let modified = path.metadata().and_then(|metadata| metadata.modified());
    modified.map_or_else(|_| now(), of_system)
}

fn of_system(time: SystemTime) -> Timestamp {
    Timestamp::default() + time.duration_since(UNIX_EPOCH).unwrap_or_default()
}

/// What containerd sends: seconds and nanoseconds since the Unix epoch.
pub fn from_parts(seconds: i64, nanos: i32) -> Timestamp {
    let (seconds, nanos) = (u64::try_from(seconds), u32::try_from(nanos));
    let since_epoch = Duration::from_secs(seconds.unwrap_or(0));
    Timestamp::default() + since_epoch + Duration::from_nanos(nanos.unwrap_or(0).into())
}

/// RFC 3339 with as many fractional digits as needed: Go's `RFC3339Nano`, Docker's log time.
pub fn rfc3339(time: Timestamp) -> String {
    jiff::Timestamp::from_nanosecond(i128::from(time.0)).map_or_else(
        |_| String::from("0001-01-01T00:00:00Z"),
        |time| time.to_string(),
    )
}

/// The time of syslog messages, which is local and has no year (RFC 3164 section 4.1.2).
pub fn rfc3164(time: Timestamp) -> String {
    jiff::Timestamp::from_nanosecond(i128::from(time.0)).map_or_else(
        |_| String::from("Jan  1 00:00:00"),
        |time| {
            let local = time.to_zoned_datetime(jiff::tz::TimeZone::system());
            local.strftime("%b %e %H:%M:%S").to_string()
        },
    )
}

/// The time of RFC 5424 section 6.2.3, with so many fractional digits.
pub fn rfc5424(time: Timestamp, digits: usize) -> String {
    let time = jiff::Timestamp::from_nanosecond(i128::from(time.0));
    format!("{:.digits$}", time.unwrap_or_default())
}

/// `None` if the text is not RFC 3339.
pub fn parse(text: &str) -> Option<Timestamp> {
    let parsed: jiff::Timestamp = text.parse().ok()?;
    u64::try_from(parsed.as_nanosecond()).ok().map(Timestamp)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn times_are_written_as_go_does_and_read_back() {
        for (nanos, text) in [
            (0, "1970-01-01T00:00:00Z"),
            (1_732_291_200_500_000_000, "2024-11-22T16:00:00.5Z"),
            (1_732_291_200_000_000_001, "2024-11-22T16:00:00.000000001Z"),
        ] {
            assert_eq!(rfc3339(Timestamp(nanos)), text);
            assert_eq!(parse(text), Some(Timestamp(nanos)));
        }
        assert_eq!(parse("yesterday"), None);
    }
}
