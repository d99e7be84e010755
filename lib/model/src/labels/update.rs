//! The `swarm.update.*` labels, which try an update on canaries and restore an earlier release.
//!
//! | label | effect |
//! |---|---|
//! | `swarm.update.canary=1` | an update starts one new task beside the old ones, and waits |
//! | `swarm.update.canary=1:10m` | it goes on by itself after ten healthy minutes |
//! | `swarm.update.promote=14` | the rollout of release 14 begins |
//! | `swarm.update.restore=13` | the service returns to release 13 |
//!
//! The last two are commands for clients that can only set labels. The leader does not store them.

use alloc::{format, string::String};
use core::time::Duration;

use swarm_go::value::given;

use super::node_wait;
use crate::types::Labels;

/// How these labels begin.
pub const PREFIX: &str = "swarm.update.";
/// The label with the number of canaries, and the time until their promotion.
pub const CANARY: &str = "swarm.update.canary";
/// The label that promotes the canaries of a release.
pub const PROMOTE: &str = "swarm.update.promote";
/// The label that returns a service to a release.
pub const RESTORE: &str = "swarm.update.restore";
/// The most canaries of a service.
const MAX_CANARIES: u64 = 100;

/// The value of [`CANARY`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Canaries {
    /// How many start. A service gets no more than it has replicas.
    pub count: u64,
    /// How long they run before they are promoted. `None` waits for a user.
    pub promote_after: Option<Duration>,
}

/// A command in a label, with the number of its release.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ReleaseCommand {
    /// See [`PROMOTE`].
    Promote(u64),
    /// See [`RESTORE`].
    Restore(u64),
}

impl ReleaseCommand {
    /// The name of its label.
    pub const fn label(self) -> &'static str {
        match self {
            Self::Promote(_) => PROMOTE,
            Self::Restore(_) => RESTORE,
        }
    }
}

/// Reads [`CANARY`].
pub fn canaries(labels: &Labels) -> Result<Option<Canaries>, String> {
    let Some(value) = labels.get(CANARY).and_then(|value| given(value)) else {
        return Ok(None);
    };
    let (count, time) = match value.split_once(':') {
        Some((count, time)) => (count, Some(time)),
        None => (value, None),
    };

    let count = count.trim().parse().ok();
    let count = count.filter(|count| (1..=MAX_CANARIES).contains(count));
    let count = count.ok_or_else(|| {
        format!("label {CANARY}: {value:?} does not begin with a number of tasks from 1 to {MAX_CANARIES}, as in 1 or 2:10m")
    })?;
    let read_time = |text: &str| {
        let time = node_wait::duration(text.trim()).filter(|time| !time.is_zero());
        time.ok_or_else(|| format!("label {CANARY}: {text:?} is not a duration like 90s or 10m"))
    };
    Ok(Some(Canaries {
        count,
        promote_after: time.map(read_time).transpose()?,
    }))
}

/// Reads [`PROMOTE`] and [`RESTORE`].
pub fn command(labels: &Labels) -> Result<Option<ReleaseCommand>, String> {
    let number = |name: &str| {
        let read = |value: &String| {
            let number = value.trim().parse::<u64>();
            number.map_err(|_| format!("label {name}: {value:?} is not the number of a release"))
        };
        labels.get(name).map(read).transpose()
    };
    match (number(PROMOTE)?, number(RESTORE)?) {
        (Some(_), Some(_)) => Err(format!(
            "the labels {PROMOTE} and {RESTORE} exclude each other"
        )),
        (Some(release), None) => Ok(Some(ReleaseCommand::Promote(release))),
        (None, restored) => Ok(restored.map(ReleaseCommand::Restore)),
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn read(value: &str) -> Result<Option<Canaries>, String> {
        canaries(&[(CANARY.into(), value.into())].into())
    }

    #[test]
    fn canaries_are_a_number_of_tasks_and_perhaps_a_time() {
        let expected = |count, minutes: Option<u64>| {
            let promote_after = minutes.map(Duration::from_mins);
            Ok(Some(Canaries {
                count,
                promote_after,
            }))
        };
        assert_eq!(read("1"), expected(1, None));
        assert_eq!(read(" 2 : 10m "), expected(2, Some(10)));
        assert_eq!(read(""), Ok(None));
        for value in ["0", "101", "25%", "-1", "one", "1:", "1:10", "1:0s", ":10m"] {
            assert!(read(value).unwrap_err().contains(CANARY), "{value}");
        }
    }

    proptest! {
        #[test]
        fn no_value_gives_a_count_outside_the_limits(value in "(\\PC|[0-9:ms% ]){0,8}") {
            if let Ok(Some(found)) = read(&value) {
                prop_assert!((1..=MAX_CANARIES).contains(&found.count));
            }
        }
    }
}
