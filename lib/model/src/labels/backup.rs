//! The labels of off-site backups.
//!
//! | label | of | effect |
//! |---|---|---|
//! | `swarm.backup.schedule=@daily` | a secret | turns backups on, to the store that the secret names |
//! | `swarm.backup.keep=7d,4w,6m` | that secret | the snapshots that stay, or `all` |
//! | `swarm.volume.backup=none` | a service | its volumes are left out |

use alloc::{format, string::String};

use serde::{Deserialize, Serialize};
use swarm_go::value::given;

use super::{cron::Schedule, volume::copy_schedule};
use crate::{time::Timestamp, types::Labels};

/// The label that makes a secret the one for backups.
pub const SCHEDULE: &str = "swarm.backup.schedule";
/// The label with a [`Retention`].
pub const KEEP: &str = "swarm.backup.keep";
/// The value of [`KEEP`] for an append-only store: nothing is removed.
pub const KEEP_ALL: &str = "all";
/// The label with which a service opts out.
pub const OPT_OUT: &str = "swarm.volume.backup";

/// The number of hours, days, weeks, months and years of which the last snapshot stays. Only those
/// with a snapshot count, so a pause of the backups removes nothing.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Retention {
    pub hours: u32,
    pub days: u32,
    pub weeks: u32,
    pub months: u32,
    pub years: u32,
}

impl Retention {
    /// The numbers of the hour, day, week, month and year of a time, in UTC. Weeks begin on Monday.
    pub fn periods(time: Timestamp) -> [i64; 5] {
        let seconds = (time.0 / 1_000_000_000).cast_signed();
        let instant = jiff::Timestamp::from_second(seconds).unwrap_or_default();
        let date = jiff::tz::TimeZone::UTC.to_datetime(instant);
        let (day, year) = (seconds / 86_400, i64::from(date.year()));
        // The epoch began on a Thursday.
        [
            seconds / 3600,
            day,
            (day + 3) / 7,
            year * 12 + i64::from(date.month()),
            year,
        ]
    }
}

/// The schedule of a secret with these labels, if it is the one for backups.
pub fn schedule(labels: &Labels) -> Result<Option<Schedule>, String> {
    let read = |text: &String| {
        copy_schedule(text).map_err(|reason| {
            format!(
                "label {SCHEDULE}: {text:?} is not a schedule like \"0 3 * * *\" or @daily: {reason}"
            )
        })
    };
    labels.get(SCHEDULE).map(read).transpose()
}

/// The retention of a secret with these labels. `None` if all snapshots stay.
pub fn retention(labels: &Labels) -> Result<Option<Retention>, String> {
    let text = labels.get(KEEP).and_then(|it| given(it));
    let text = text.unwrap_or("7d,4w,6m");
    if text == KEEP_ALL {
        return Ok(None);
    }

    let mut keep = Retention::default();
    let mut read = |part: &str| {
        let (number, unit) = part.split_at_checked(part.len().checked_sub(1)?)?;
        let count = match unit {
            "h" => &mut keep.hours,
            "d" => &mut keep.days,
            "w" => &mut keep.weeks,
            "m" => &mut keep.months,
            "y" => &mut keep.years,
            _ => return None,
        };
        let number = number.parse().ok().filter(|it| *it > 0)?;
        (core::mem::replace(count, number) == 0).then_some(())
    };
    if text.split(',').all(|part| read(part.trim()).is_some()) {
        return Ok(Some(keep));
    }
    Err(format!(
        "label {KEEP}: {text:?} is neither {KEEP_ALL} nor a list like 7d,4w,6m: each of h, d, w, m (months) and y may stand once, after a number above zero"
    ))
}

/// Whether a service with these labels opts out.
pub fn opts_out(labels: &Labels) -> Result<bool, String> {
    match labels.get(OPT_OUT).and_then(|it| given(it)) {
        None => Ok(false),
        Some("none") => Ok(true),
        Some(other) => Err(format!(
            "label {OPT_OUT}: {other:?} is not none; without the label, the volumes are saved"
        )),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_retention_names_each_unit_once_with_a_number_above_zero() {
        let read = |text: &str| {
            let keep = retention(&[(KEEP.into(), text.into())].into()).ok()??;
            Some([keep.hours, keep.days, keep.weeks, keep.months, keep.years])
        };
        assert_eq!(read(""), Some([0, 7, 4, 6, 0]));
        assert_eq!(read("2y, 48h"), Some([48, 0, 0, 0, 2]));
        for text in ["0d", "7d,0w", "7", "d", "7d,", "7d,8d", "-1d", "7ä", "1.5d"] {
            assert_eq!(read(text), None, "{text}");
        }
    }
}
